//! A single member with many tasks: a real log, a real disk, and no scheduler.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kelson_kernel::raft::{ClusterId, bootstrap_from_snapshot};
use kelson_kernel::{Kernel, KernelConfig, MemberIdentity, codec};
use kelson_model::framework::{Ceiling, Description, KindDescription};
use kelson_model::id::{Digest, TaskId};
use kelson_model::object::DesiredObject;
use kelson_model::principal::Principal;
use kelson_model::request::{Request, SetNamespace, Submission};
use kelson_model::task::TaskState;
use kelson_model::time::ClusterTime;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_state::Reply;
use serde_json::json;

use crate::crowd::Crowd;
use crate::revision::revision;

/// Writes a data directory whose snapshot has this many tasks, of 1,000 workloads on 5,000 agents.
/// All of them run; no scheduler here handles their kind.
///
/// # Errors
/// It cannot be written.
pub fn write_crowd(folder: &Path, tasks: u64) -> Result<()> {
    let description = Description {
        name: "service".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Service".to_owned(),
            schema: json!({}),
            templates: vec![String::new()],
            count: None,
        }],
        config_schema: None,
    };
    let workloads = 1000;
    let component = Digest::of(b"nobody runs it");
    let mut crowd = Crowd::new(5000, workloads, tasks / workloads, component, description)?;
    crowd.launch(tasks, |_| ())?;
    crowd.report_states((1..=tasks).map(TaskId), 1, TaskState::Running, |_| ())?;
    let state = crowd.state;
    let index = state.index.0;
    let cluster = ClusterId::from_bytes([7; 16]);
    let encode = Box::new(move |to: &mut dyn std::io::Write| codec::write_snapshot(&state, to));
    bootstrap_from_snapshot(&folder.join("raft"), cluster, "", index, encode)?;
    Ok(())
}

/// A member with this data directory and no frameworks.
#[must_use]
pub fn config_alone(folder: &Path) -> KernelConfig {
    KernelConfig {
        data_dir: folder.to_owned(),
        lease: Duration::from_secs(10),
        built_in: Vec::new(),
        ceiling: Ceiling::default(),
        repository: None,
        seal: None,
        own_seal: None,
        registries: Default::default(),
        timers: kelson_kernel::raft::Timers::default(),
        identity: MemberIdentity::default(),
    }
}

/// Starts the member with this data directory; it leads then.
///
/// # Errors
/// The directory cannot be used.
pub async fn start_alone(folder: &Path) -> Result<Kernel> {
    let host = WasmHost::new(HostConfig::new(folder.join("components")))?;
    Ok(Kernel::start(config_alone(folder), Arc::new(host)).await?)
}

/// A client of a kernel in this process, which asks for changes.
pub struct Insider {
    kernel: Kernel,
    name: String,
    since: ClusterTime,
    sequence: u64,
}

impl Insider {
    /// Begins; no other client has had this name.
    #[must_use]
    pub fn new(kernel: &Kernel, name: String) -> Insider {
        Insider {
            since: kernel.state().time,
            kernel: kernel.clone(),
            name,
            sequence: 0,
        }
    }

    /// Has something small changed; gives how long that took.
    ///
    /// # Errors
    /// It is refused.
    pub async fn change(&mut self) -> Result<Duration> {
        let small = SetNamespace {
            namespace: "team".parse()?,
            weight: u32::try_from(self.sequence % 1000)? + 1,
        };
        self.ask(Request::SetNamespace(small)).await
    }

    /// Has the revision with this number accepted; gives when that was asked for, with everything
    /// staged.
    ///
    /// # Errors
    /// It is refused.
    pub async fn accept(&mut self, number: u64, objects: &[DesiredObject]) -> Result<Instant> {
        let (stages, accept) = revision(number, objects)?;
        for stage in stages {
            self.ask(Request::Stage(stage)).await?;
        }
        let asked = Instant::now();
        self.ask(Request::Accept(accept)).await?;
        Ok(asked)
    }

    async fn ask(&mut self, request: Request) -> Result<Duration> {
        self.sequence += 1;
        let submission = Submission {
            client: self.name.clone(),
            sequence: self.sequence,
            since: self.since,
            principal: Principal::new("bench", "bench"),
            request,
        };
        let begun = Instant::now();
        let reply = self.kernel.submit(submission).await?;
        let took = begun.elapsed();
        ensure!(matches!(reply, Reply::Done { .. }), "{reply:?}");
        Ok(took)
    }
}
