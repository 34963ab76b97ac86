//! Follows the TCP connections to the virtual IPs of autoscaled services.
//!
//! *Flow*: the table logs the first packet of each. `connections.rs` then finds them in connection
//! tracking until they close, and `holds.rs` takes those that have no backend.
//!
//! *Guarantees*: no data passes through this process, and nothing runs without connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use kelson_agent_catalog::Catalog;
use kelson_agent_network::nftables::rules::virtual_ips::HELD;
use kelson_agent_network::{Netns, SynLog, TrackedFlow};
use kelson_model::discovery::ScopedName;
use kelson_model::id::TaskId;
use kelson_model::load::REPORT_INTERVAL;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::connections::Connections;
use super::holds::Holds;
use crate::vip::frontends::ANY_PORT;
use crate::vip::plane::during;
use crate::vip::site::Site;

/// How long after a change of the rules connections are counted without having been logged. The
/// table of a predecessor still translates some.
const ADOPTION: Duration = Duration::from_secs(2);
/// Reading a large connection table takes at most this fraction of the time.
const PAUSE_FACTOR: u32 = 20;
/// Shorter than Linux remembers a closed connection.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// How many logged packets are read before other work gets a turn.
const BATCH: usize = 1024;

/// A virtual IP of an autoscaled service, as the table serves it.
#[derive(PartialEq)]
pub(super) struct Target {
    pub(super) service: ScopedName,
    /// One backend of each TCP port that has any.
    pub(super) served: BTreeMap<u16, SocketAddrV4>,
    /// Includes the tasks that are not ready.
    pub(super) tasks: BTreeMap<SocketAddrV4, TaskId>,
}

impl Target {
    pub(super) fn backend(&self, port: u16) -> Option<SocketAddrV4> {
        let any = || Some(SocketAddrV4::new(*self.served.get(&ANY_PORT)?.ip(), port));
        self.served.get(&port).copied().or_else(any)
    }

    pub(super) fn task_at(&self, backend: SocketAddrV4) -> Option<TaskId> {
        let any = || self.tasks.get(&SocketAddrV4::new(*backend.ip(), ANY_PORT));
        self.tasks.get(&backend).or_else(any).copied()
    }
}

pub(super) type Targets = BTreeMap<Ipv4Addr, Target>;

/// Dropping it stops the monitor.
pub(super) struct Monitor {
    pub(super) group: u16,
    targets: watch::Sender<Targets>,
    /// Announces that connections may exist that were not logged.
    unlogged: watch::Sender<()>,
    _task: JoinSet<()>,
}

impl Monitor {
    pub(super) fn start(router: &Netns, site: &Site, catalog: &Catalog) -> io::Result<Self> {
        router
            .enter(|| TrackedFlow::for_each(drop))?
            .map_err(during("read connection tracking"))?;
        let log = router
            .enter(|| SynLog::open(site.log_seed()))?
            .map_err(during("bind a log group"))?;
        let (group, (targets, current), (unlogged, missed)) = (
            log.group,
            watch::channel(Targets::new()),
            watch::channel(()),
        );
        #[expect(
            deprecated,
            reason = "the successor is unsafe; this descriptor is owned"
        )]
        let log = AsyncFd::with_interest(log, Interest::READABLE)?;
        let follower = Follower {
            holds: Holds::new(
                router.clone(),
                site.clone(),
                catalog.clone(),
                current.clone(),
            ),
            connections: Connections::default(),
            adopts_until: None,
            router: router.clone(),
            catalog: catalog.clone(),
            targets: current,
        };
        Ok(Self {
            group,
            targets,
            unlogged,
            _task: JoinSet::from_iter([follower.run(log, missed)]),
        })
    }

    /// Call it once a new table is installed.
    pub(super) fn replace(&self, targets: Targets) {
        self.targets.send_replace(targets);
        self.unlogged.send_replace(());
    }

    /// Call it once the table has these changes. It releases the connections that can be served.
    pub(super) fn update(&self, changes: Vec<(Ipv4Addr, Option<Target>)>) {
        self.targets.send_if_modified(|targets| {
            let mut has_changed = false;
            for (address, new) in changes {
                let old = targets.remove(&address);
                has_changed |= old != new;
                if old.is_none() && new.is_some() {
                    self.unlogged.send_replace(());
                }
                targets.extend(new.map(|it| (address, it)));
            }
            has_changed
        });
    }
}

struct Follower {
    router: Netns,
    catalog: Catalog,
    targets: watch::Receiver<Targets>,
    holds: Holds,
    connections: Connections,
    adopts_until: Option<Instant>,
}

impl Follower {
    async fn run(mut self, log: AsyncFd<SynLog>, mut unlogged: watch::Receiver<()>) {
        let (mut reads, mut due, mut began) = (JoinSet::new(), Instant::now(), Instant::now());
        loop {
            let is_active = self.adopts_until.is_some() || !self.connections.is_empty();
            tokio::select! {
                Ok(mut ready) = log.readable() => match self.read_log(log.get_ref()) {
                    true => ready.clear_ready(),
                    false => tokio::task::yield_now().await,
                },
                Ok(()) = unlogged.changed() => self.adopt(),
                Some(()) = self.holds.reap() => {}
                () = sleep_until(due), if is_active && reads.is_empty() => {
                    let (router, targets) = (self.router.clone(), self.targets.clone());
                    reads.spawn_blocking(move || read_flows(&router, &targets));
                    began = Instant::now();
                }
                Some(flows) = reads.join_next() => {
                    let pause = began.elapsed() * PAUSE_FACTOR;
                    due = Instant::now() + pause.clamp(Duration::from_millis(REPORT_INTERVAL.0), MAX_PAUSE);
                    // The newest of these connections are still in the log.
                    self.read_log(log.get_ref());
                    self.sample(flows.map_err(io::Error::other).flatten(), began);
                }
                else => return,
            }
            if !is_active {
                // A sample right after a connection begins would overrate short ones.
                due = due.max(Instant::now() + Duration::from_millis(REPORT_INTERVAL.0));
            }
        }
    }

    fn adopt(&mut self) {
        self.adopts_until = Some(Instant::now() + ADOPTION);
    }

    /// Returns whether the log is empty.
    fn read_log(&mut self, log: &SynLog) -> bool {
        for _ in 0..BATCH {
            match log.read(HELD) {
                Ok(packets) => {
                    for (syn, is_dropped) in packets {
                        if is_dropped {
                            self.connections.forget(&syn);
                            self.holds.add(syn);
                        } else {
                            self.connections.add(&syn);
                        }
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Err(_) => self.adopt(),
            }
        }
        false
    }

    fn sample(&mut self, flows: io::Result<Vec<TrackedFlow>>, began: Instant) {
        self.catalog.load().set_partial(flows.is_err());
        match flows {
            Ok(flows) => {
                self.connections.sample(
                    flows,
                    self.adopts_until.is_some(),
                    &self.targets.borrow(),
                    &self.catalog,
                );
                self.adopts_until.take_if(|it| *it <= began);
            }
            Err(error) => tracing::warn!(%error, "cannot count the connections to virtual IPs"),
        }
    }
}

fn read_flows(router: &Netns, targets: &watch::Receiver<Targets>) -> io::Result<Vec<TrackedFlow>> {
    let (addresses, mut flows) = (Vec::from_iter(targets.borrow().keys().copied()), Vec::new());
    let is_wanted =
        |it: &TrackedFlow| !it.is_udp && addresses.binary_search(it.dialed.ip()).is_ok();
    router.enter(|| TrackedFlow::for_each(|it| flows.extend(Some(it).filter(is_wanted))))??;
    Ok(flows)
}
