//! Starts the leader's loops when this member is elected, and stops them when its term ends.
//!
//! *Flow:* after an election, a read barrier applies all earlier commits and cluster time resumes.
//! The loops then start with no round state or scheduler instances from earlier terms, but with
//! the instances that this member has prepared as a follower (`standby.rs`).
//! *Guarantees:* a loop sees everything committed before its term, and its proposals are fenced by
//! that term. One term's loops stop before the next term's start. *Caveats:* a loop is cancelled at
//! its next await, and a turn in the sandbox runs to completion without effect.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_scheduling::round::RoundMemory;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{info, warn};

use super::isolation::run_isolation;
use super::memory_quotas::run_memory_quotas;
use super::standby::Standbys;
use super::{
    TransferAttempts, run_clock, run_evictions, run_frameworks, run_leases, run_rounds, run_upgrade,
};
use crate::backups::run_backups;
use crate::handle::kernel::{Inner, Kernel};
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::membership::member_changes::run_membership;
use crate::network::ingress::run_routes;
use crate::network::reachability::run_reachability;
use crate::replication::blobs::sync::run_blob_records;
use kelson_kernel_raft::{Leadership, ReadError};
use kelson_kernel_runtime::executor::DedicatedRuntime;

/// Delay after a failed barrier or an unexpected loop exit.
const RETRY_DELAY: Duration = Duration::from_millis(50);

type Running = Pin<Box<dyn Future<Output = LeaderLoopResult> + Send>>;

/// A task that runs while this member is the leader.
#[derive(Clone)]
pub struct LeaderLoop {
    name: &'static str,
    /// Whether it has threads of its own.
    has_own_runtime: bool,
    start: Arc<dyn Fn(LeaderTerm) -> Running + Send + Sync>,
}

impl LeaderLoop {
    /// Defines a loop, whose future is dropped when the term ends. `name` must match its watchdog
    /// name, if it has one.
    pub fn new<F: Future<Output = LeaderLoopResult> + Send + 'static>(
        name: &'static str,
        start: impl Fn(LeaderTerm) -> F + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            has_own_runtime: false,
            start: Arc::new(move |leader| Box::pin(start(leader))),
        }
    }

    /// The loops that every leader runs: frameworks, rounds, isolation, leases, evictions, Routes,
    /// memory quotas, autoscaling, backups, membership, clocks, blobs and upgrades.
    pub fn defaults() -> Vec<Self> {
        let transfer = TransferAttempts::default();
        vec![
            Self::new("frameworks", |leader| async {
                run_frameworks(leader).await;
                Ok(())
            }),
            Self {
                has_own_runtime: true,
                ..Self::new("rounds", |leader| async {
                    run_rounds(leader).await;
                    Ok(())
                })
            },
            Self::new("isolation", |leader| async {
                run_isolation(leader).await;
                Ok(())
            }),
            Self::new("leases", |leader| async {
                // The log has stopped, which ends the member.
                drop(run_leases(leader).await);
                Ok(())
            }),
            Self::new("fleet", |leader| async {
                // As above.
                drop(run_evictions(leader).await);
                Ok(())
            }),
            Self::new("routes", |leader| async {
                run_routes(leader).await;
                Ok(())
            }),
            Self::new("reachability", |leader| async {
                run_reachability(leader).await;
                Ok(())
            }),
            Self::new("memory quotas", run_memory_quotas),
            Self::new("autoscaler", super::autoscaler::run_autoscaler),
            Self::new("backups", run_backups),
            Self::new("idle images", crate::images::run_keep_warm),
            Self::new("alerts", super::alerts::run_alerts),
            Self::new("canary analysis", super::canary::run_canaries),
            Self::new("volume transfers", super::transfers::run_transfers),
            Self::new("volume holds", super::transfers::run_holds),
            Self::new("clusters", super::clusters::run_clusters),
            Self::new("workload CA", super::workload_ca::run_workload_ca),
            Self::new("members", run_membership),
            Self::new("clock", run_clock),
            Self::new("blob records", run_blob_records),
            Self::new("upgrade", move |leader| {
                run_upgrade(leader, transfer.clone())
            }),
        ]
    }
}

/// Runs the loops in each term in which this member is the leader, until the log stops or a loop
/// fails.
///
/// # Errors
/// The loop's error, or a failure to start threads.
pub async fn run_leader(kernel: Kernel, loops: Vec<LeaderLoop>) -> Result<(), String> {
    let dedicated = DedicatedRuntime::start("kelson-rounds");
    let dedicated =
        dedicated.map_err(|error| format!("cannot start scheduling threads: {error}"))?;
    let here = Handle::current();
    let mut terms = kernel.watch_leader_term();
    let mut standbys = Standbys::default();
    loop {
        let Some(term) = *terms.borrow_and_update() else {
            tokio::select! {
                changed = terms.changed() => if changed.is_err() { return Ok(()) },
                never = standbys.maintain(&kernel) => match never {},
            }
            continue;
        };
        *kernel.memory() = standbys.activate();
        let leader = LeaderTerm::new(kernel.clone(), term);
        let mut work: JoinSet<(&'static str, LeaderLoopResult)> = JoinSet::new();
        for entry in &loops {
            let (name, running) = (entry.name, (entry.start)(leader.clone()));
            let runtime = if entry.has_own_runtime {
                dedicated.handle()
            } else {
                &here
            };
            work.spawn_on(async move { (name, running.await) }, runtime);
        }
        info!(term, "this member leads; starting the leader's loops");
        let verdict = tokio::select! {
            over = terms.wait_for(|now| *now != Some(term)) => over.map(drop).map_err(|_| None),
            ended = work.join_next() => Err(Some(ended)),
        };
        work.shutdown().await;
        for entry in &loops {
            kernel.watchdog().unregister(entry.name);
        }
        drop_instances(&kernel);
        *kernel.memory() = RoundMemory::default();
        info!(term, "stopped the leader's loops");
        match verdict {
            Ok(()) => {}
            // The member was shut down.
            Err(None) => return Ok(()),
            Err(Some(Some(Ok((name, Err(reason)))))) => return Err(format!("{name}: {reason}")),
            Err(Some(ended)) => {
                let name = ended.and_then(Result::ok).map(|(name, _)| name);
                warn!(
                    duty = name,
                    "a leader loop stopped unexpectedly; restarting all of them"
                );
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

fn drop_instances(kernel: &Kernel) {
    for seat in kernel.state().seats.keys() {
        kernel.host().drop_instance(seat);
    }
}

/// Begins and ends leader terms as Raft leadership changes, until the member stops or the kernel is
/// dropped.
pub(crate) async fn track_leadership(
    kernel: Weak<Inner>,
    mut leadership: watch::Receiver<Leadership>,
) {
    loop {
        let now = *leadership.borrow_and_update();
        let mine = |new: &Leadership| new.is_leader && new.term == now.term;
        if now.is_leader {
            while mine(&leadership.borrow()) {
                let Some(own) = kernel.upgrade().map(Kernel::from_inner) else {
                    return;
                };
                match own.member().read_barrier().await {
                    Ok(()) => {
                        own.begin_leader_term(now.term);
                        break;
                    }
                    Err(ReadError::Stopped { .. }) => return,
                    Err(error) => {
                        warn!(term = now.term, %error, "this member was elected, and is not confirmed yet");
                    }
                }
                drop(own);
                sleep(RETRY_DELAY).await;
            }
            let is_known = leadership.wait_for(|new| !mine(new)).await.is_ok();
            let Some(own) = kernel.upgrade().map(Kernel::from_inner) else {
                return;
            };
            own.end_leader_term();
            if !is_known {
                return;
            }
        } else if leadership.changed().await.is_err() {
            return;
        }
    }
}
