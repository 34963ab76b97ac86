//! Three members in one process, over real sockets.

use std::sync::Arc;
use std::time::Duration;

use kelson_kernel::leader::{LeaderLoop, run_leader};
use kelson_kernel::raft::{BootstrapMode, ClusterId};
use kelson_kernel::{
    Kernel, KernelConfig, MemberIdentity, SUPPORTED_VERSIONS, api, run_blob_sync,
    run_component_loader, run_divergence_check, run_heartbeats, run_self_registration,
};
use kelson_model::access::Role;
use kelson_model::enrol::Joining;
use kelson_model::framework::Ceiling;
use kelson_model::id::{Digest, MemberId};
use kelson_model::member::{MemberDescription, MemberRole};
use kelson_model::quantity::Millis;
use kelson_scheduler_api::SchedulerHost;
use kelson_state::Reply;
use kelson_state::command::{Command, CreateToken, UseToken};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// How long anything may take.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Waits until this holds.
pub(crate) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let reached = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let in_time = tokio::time::timeout(DEADLINE, reached).await;
    assert!(in_time.is_ok(), "never: {what}");
}

/// One member with all that it does.
pub(crate) struct Peer {
    pub(crate) kernel: Kernel,
    pub(crate) address: String,
    name: String,
    cluster: ClusterId,
    folder: Option<TempDir>,
    runtime: Option<Runtime>,
}

/// Has a further member admitted, as a machine is that joins by a token.
pub(crate) async fn admit(kernel: &Kernel, description: MemberDescription) -> MemberId {
    // Each token has a secret of its own.
    let hash = Digest::of(format!("secret of {}", description.name).as_bytes());
    let create = Command::CreateToken(CreateToken {
        role: Role::Member,
        namespace: None,
        name: String::new(),
        hash: hash.clone(),
        ttl: Millis(60_000),
        uses: 1,
    });
    let token = match kernel.propose(create).await.unwrap() {
        Reply::TokenCreated { token } => Some(token),
        _ => None,
    };
    let join = Command::UseToken(UseToken {
        token: token.unwrap(),
        hash,
        key: Digest::of(description.name.as_bytes()),
        joining: Joining::Member(description),
    });
    let admitted = match kernel.propose(join).await.unwrap() {
        Reply::Joined { id } => Some(MemberId(id)),
        _ => None,
    };
    admitted.unwrap()
}

/// How members are started.
#[derive(Clone)]
pub(crate) struct Start {
    pub(crate) lease: Duration,
    pub(crate) host: Arc<dyn Fn() -> Arc<dyn SchedulerHost>>,
}

impl Start {
    pub(crate) async fn found(&self, name: &str) -> Peer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let place = MemberIdentity {
            name: name.to_owned(),
            address,
            ..MemberIdentity::default()
        };
        self.raise(place, listener, tempfile::tempdir().unwrap())
            .await
    }

    pub(crate) async fn join(&self, known: &Peer, name: &str) -> Peer {
        self.join_in(known, name, tempfile::tempdir().unwrap())
            .await
    }

    /// The same on a data directory that a test has prepared.
    pub(crate) async fn join_in(&self, known: &Peer, name: &str, folder: TempDir) -> Peer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let description = MemberDescription {
            name: name.to_owned(),
            address: address.clone(),
            version: "test".to_owned(),
            supports: SUPPORTED_VERSIONS,
        };
        let member = admit(&known.kernel, description).await;
        let place = MemberIdentity {
            member,
            name: name.to_owned(),
            address,
            cluster: Some(known.cluster),
            bootstrap_mode: BootstrapMode::Join,
            ..MemberIdentity::default()
        };
        self.raise(place, listener, folder).await
    }

    /// Starts a member that was stopped on its data directory again, at the same address.
    pub(crate) async fn again(&self, stopped: Stopped) -> Peer {
        let listener = TcpListener::bind(&stopped.address).await.unwrap();
        let place = MemberIdentity {
            member: stopped.member,
            name: stopped.name,
            address: stopped.address,
            cluster: Some(stopped.cluster),
            ..MemberIdentity::default()
        };
        self.raise(place, listener, stopped.folder).await
    }

    async fn raise(&self, place: MemberIdentity, listener: TcpListener, folder: TempDir) -> Peer {
        let (name, address) = (place.name.clone(), place.address.clone());
        let config = KernelConfig {
            data_dir: folder.path().to_owned(),
            lease: self.lease,
            built_in: Vec::new(),
            ceiling: Ceiling::default(),
            repository: None,
            seal: None,
            own_seal: None,
            registries: Default::default(),
            timers: kelson_kernel::raft::Timers::LAN,
            identity: place,
        };
        // Of its own, so that nothing of a member that was stopped answers any more.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let host = (self.host)();
        let kernel = runtime.spawn(async move {
            let kernel = Kernel::start(config, host).await.unwrap();
            let own = kernel.clone();
            tokio::spawn(api::run_api(own, listener, std::future::pending()));
            tokio::spawn(run_leader(kernel.clone(), LeaderLoop::defaults()));
            tokio::spawn(api::run_dispatch(kernel.clone()));
            tokio::spawn(run_heartbeats(kernel.clone()));
            tokio::spawn(run_component_loader(kernel.clone()));
            tokio::spawn(run_blob_sync(kernel.clone()));
            tokio::spawn(run_divergence_check(kernel.clone()));
            tokio::spawn(run_self_registration(kernel.clone()));
            kernel
        });
        let kernel = kernel.await.unwrap();
        Peer {
            cluster: kernel.member().cluster(),
            kernel,
            address,
            name,
            folder: Some(folder),
            runtime: Some(runtime),
        }
    }

    /// Three members that all vote.
    pub(crate) async fn trio(&self) -> [Peer; 3] {
        let first = self.found("a").await;
        let second = self.join(&first, "b").await;
        let third = self.join(&first, "c").await;
        until("three voters", async || {
            let rows = first.kernel.member_rows();
            rows.len() == 3 && rows.iter().all(|row| row.role == MemberRole::Voter)
        })
        .await;
        [first, second, third]
    }
}

/// A member that does not run.
pub(crate) struct Stopped {
    member: MemberId,
    name: String,
    address: String,
    cluster: ClusterId,
    folder: TempDir,
}

impl Peer {
    pub(crate) fn id(&self) -> MemberId {
        MemberId(self.kernel.member().id())
    }

    /// Stops it immediately, without notifying its peers.
    pub(crate) async fn stop(mut self) -> Stopped {
        self.kernel.member().shutdown().await;
        Stopped {
            member: self.id(),
            name: self.name.clone(),
            address: self.address.clone(),
            cluster: self.cluster,
            folder: self.folder.take().unwrap(),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The index of the leader.
pub(crate) async fn leader(peers: &[Peer]) -> usize {
    let place = || {
        peers
            .iter()
            .position(|peer| peer.kernel.watch_leader_term().borrow().is_some())
    };
    until("a leader", async || place().is_some()).await;
    place().unwrap()
}
