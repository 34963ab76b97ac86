//! Puts: clients that repeatedly write 256 bytes, to the kernel and to etcd.
//!
//! `ours.rs` is a client of the kernel; `etcd.rs` starts etcd beside it and is a client of that.
//! *Guarantees:* both have the same number of members, each a process with a log on the same disk;
//! TLS with the same certificates; and the same number of connections, all to the leader.
//! *Caveats:* both are up all the time, so each also bears the other's idle load.

mod etcd;
mod ours;

use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_testkit::{Look, Members, wait_for};
use kelson_trust::{ClientTls, Dialer, Protocol};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tonic::transport::{Channel, Endpoint};

use crate::admin_client::administrator;
use crate::load::Load;
use etcd::Etcd;
use ours::Submitter;

/// What is written by each put.
const BYTES: usize = 256;
/// The maximum number of connections; the clients share them.
const CONNECTIONS: usize = 100;
/// The timeout for electing a leader.
const PATIENCE: Duration = Duration::from_secs(60);

/// The system and the protocol under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Road {
    /// The kernel, by a call for each put.
    Unary,
    /// The kernel, by one call of each client that all its puts go through.
    Streamed,
    /// etcd, by a call for each put: it knows no other way.
    Etcd,
}

impl Road {
    /// The display name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::Streamed => "streamed",
            Self::Etcd => "etcd",
        }
    }
}

/// Members of the kernel, and beside them as many of etcd where it is on the `PATH`. They end when
/// this is dropped.
#[derive(Debug)]
pub struct Rivals {
    runtime: Runtime,
    tls: ClientTls,
    etcd: Option<Etcd>,
    members: Members,
    count: usize,
    /// Counts up, so that no two clients of the kernel have one name.
    runs: u32,
}

impl Rivals {
    /// Starts both, with their data in this folder, and waits until both have a leader and are
    /// idle.
    ///
    /// # Errors
    /// That times out.
    pub fn raise(folder: TempDir, count: usize) -> Result<Rivals> {
        let members = Members::raise_in(folder, count)?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let tls = administrator(&members, Protocol::Http2)?;
        let etcd = Etcd::raise_beside(&members, count)?;
        if let Some(etcd) = &etcd {
            wait_for("a member of etcd leads", PATIENCE, || {
                let leader = runtime.block_on(etcd.leader(&tls));
                Ok(match leader {
                    Ok(_) => Look::Found(()),
                    Err(error) => Look::NotYet(format!("{error:#}")),
                })
            })?;
        }
        crate::compile_cache::fill()?;
        Ok(Rivals {
            runtime,
            tls,
            etcd,
            members,
            count,
            runs: 0,
        })
    }

    /// The version that etcd reports; `None` without etcd.
    #[must_use]
    pub fn etcd_version(&self) -> Option<&str> {
        self.etcd.as_ref().map(Etcd::version)
    }

    /// All available targets.
    #[must_use]
    pub fn roads(&self) -> &'static [Road] {
        match &self.etcd {
            Some(_) => &[Road::Unary, Road::Streamed, Road::Etcd],
            None => &[Road::Unary, Road::Streamed],
        }
    }

    /// The members of the kernel.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        let members = (0..self.count).map(|member| self.members.pid(member));
        members.flatten().collect()
    }

    /// Runs this many clients for a while, each with sequential puts.
    ///
    /// # Errors
    /// There is no leader, or a put was not acknowledged.
    pub fn put(&mut self, road: Road, clients: usize, span: Duration) -> Result<Load> {
        self.runs += 1;
        let (runtime, tls) = (&self.runtime, &self.tls);
        if road == Road::Etcd {
            let etcd = self.etcd.as_ref().context("there is no etcd")?;
            let putters = runtime.block_on(async {
                let leader = etcd.leader(tls).await?;
                let channels = connect(tls, leader, clients).await?;
                anyhow::Ok(etcd::putters(&channels, clients))
            })?;
            return Load::put_on(runtime, putters, span, &etcd.pids());
        }
        let leader = self.members.address(self.members.settle()?)?;
        let submitters = runtime.block_on(async {
            let channels = connect(tls, leader, clients).await?;
            let mut submitters = Vec::new();
            for (number, channel) in (0..clients).zip(channels.iter().cycle()) {
                let name = format!("put-{}-{number}", self.runs);
                let begun = Submitter::begin(channel.clone(), name, number, road);
                submitters.push(begun.await?);
            }
            anyhow::Ok(submitters)
        })?;
        Load::put_on(runtime, submitters, span, &self.pids())
    }
}

/// Connects to one member, as often as so many clients need it.
async fn connect(tls: &ClientTls, address: &str, clients: usize) -> Result<Vec<Channel>> {
    let dialer = Dialer::secure(address.parse()?, tls.clone());
    // The dialer chooses the address.
    let endpoint = Endpoint::from_static("http://members.kelson.internal");
    let mut channels = Vec::new();
    for _ in 0..clients.min(CONNECTIONS) {
        channels.push(endpoint.connect_with_connector(dialer.clone()).await?);
    }
    Ok(channels)
}
