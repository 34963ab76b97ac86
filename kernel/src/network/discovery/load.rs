//! Passes the load reports of this member's streams on to the leader.
//!
//! *Flow*: one batch is in flight, and the reports that arrive meanwhile form the next. While any
//! workload is autoscaled, one batch a second also lists the proxies that report here.
//!
//! *Guarantees*: a report has the agent that its stream authenticated. Nothing is retried, since a
//! proxy repeats its held and open requests; the leader learns that reports were lost.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::AgentId;
use kelson_model::load::{LoadReport, MAX_REPORTED_SERVICES, MAX_REPORTED_TASKS};
use kelson_proto::v1::discovery_client::DiscoveryClient;
use kelson_proto::v1::{ForwardedLoad, LoadBatch, LoadReporters};
use kelson_state::authz::Requester;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use crate::handle::kernel::Kernel;
use crate::handle::load_reports::{AgentLoad, MemberLoad};

const LIST_INTERVAL: Duration = Duration::from_secs(1);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);
/// A proxy that had traffic and has not reported for this long is missing.
const SILENCE: Duration = Duration::from_secs(2);
/// Leaves room in a message for the framing and the list of reporters.
const MAX_BATCH_BYTES: usize = kelson_proto::MAX_MESSAGE / 4 * 3;

#[derive(Default)]
pub(super) struct LoadForwarder {
    outbox: Mutex<Outbox>,
    wake: Notify,
}

#[derive(Default)]
struct Outbox {
    last_stream: u64,
    /// For each open stream, when it stops counting as a reporter unless it reports again.
    streams: BTreeMap<(AgentId, u64), Option<Instant>>,
    reports: Vec<ForwardedLoad>,
    bytes: usize,
    has_gap: bool,
}

/// A stream whose proxy reports load.
pub(super) struct Reporter {
    forwarder: Arc<LoadForwarder>,
    key: (AgentId, u64),
}

impl LoadForwarder {
    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock()
    }

    /// `claimed` counts only in a cluster without authentication.
    pub(super) fn reporter(
        self: &Arc<Self>,
        who: &Requester,
        claimed: AgentId,
    ) -> Option<Reporter> {
        let agent = match who {
            Requester::Known(known) => known.agent()?,
            Requester::Local | Requester::Anonymous(_) => claimed,
        };
        let mut outbox = self.outbox();
        outbox.last_stream += 1;
        let key = (agent, outbox.last_stream);
        outbox.streams.insert(key, None);
        Some(Reporter {
            forwarder: Arc::clone(self),
            key,
        })
    }

    pub(super) async fn run(&self, kernel: &Kernel) -> Infallible {
        let (mut leadership, mut next_list) = (kernel.member().watch_leadership(), Instant::now());
        loop {
            tokio::select! {
                () = self.wake.notified() => {}
                () = sleep_until(next_list) => {}
            }
            let is_due = next_list <= Instant::now();
            if is_due {
                next_list = Instant::now() + LIST_INTERVAL;
            }
            let lists = is_due && kernel.state().autoscaled().next().is_some();
            let Some(batch) = self.take(kernel.member().id(), lists) else {
                continue;
            };
            let (leader, would_lose) = (
                leadership.borrow().leader,
                batch.has_gap || !batch.reports.is_empty(),
            );
            let is_replaced = async { leadership.wait_for(|it| it.leader != leader).await.is_ok() };
            let sent = tokio::select! {
                sent = forward(kernel, leader, batch) => sent,
                true = is_replaced => Err(Status::aborted("the leader has changed")),
                () = sleep(FORWARD_TIMEOUT) => Err(Status::deadline_exceeded("no answer")),
            };
            if let Err(status) = sent {
                tracing::debug!(%status, "cannot pass load reports on to the leader");
                self.outbox().has_gap |= would_lose;
            }
        }
    }

    pub(super) fn take(&self, member: u64, lists: bool) -> Option<LoadBatch> {
        let (mut outbox, now) = (self.outbox(), Instant::now());
        let current = outbox
            .streams
            .iter()
            .filter(|it| it.1.is_none_or(|until| now < until));
        let reporters = lists.then(|| LoadReporters {
            agents: current.map(|((agent, _), _)| agent.0).collect(),
        });
        outbox.bytes = 0;
        (lists || !outbox.reports.is_empty()).then(|| LoadBatch {
            member,
            reports: take(&mut outbox.reports),
            reporters,
            has_gap: take(&mut outbox.has_gap),
        })
    }
}

impl Reporter {
    pub(super) fn send(&self, report: &LoadReport) -> Result<(), Status> {
        let tasks: usize = report.services.iter().map(|it| it.tasks.len()).sum();
        if report.services.len() > MAX_REPORTED_SERVICES || tasks > MAX_REPORTED_TASKS {
            return Err(Status::invalid_argument(
                "the load report has too many services or tasks",
            ));
        }
        let json = serde_json::to_vec(report).map_err(|it| Status::internal(it.to_string()))?;
        let until = match report.is_partial {
            true => Some(Instant::now()),
            false => report.services.first().map(|_| Instant::now() + SILENCE),
        };
        let mut outbox = self.forwarder.outbox();
        outbox.streams.insert(self.key, until);
        if outbox.bytes + json.len() > MAX_BATCH_BYTES {
            outbox.has_gap = true;
        } else {
            outbox.bytes += json.len();
            outbox.reports.push(ForwardedLoad {
                agent: self.key.0.0,
                report: json.into(),
            });
        }
        self.forwarder.wake.notify_one();
        Ok(())
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.forwarder.outbox().streams.remove(&self.key);
    }
}

async fn forward(kernel: &Kernel, leader: Option<u64>, batch: LoadBatch) -> Result<(), Status> {
    if leader == Some(kernel.member().id()) {
        return accept(kernel, batch);
    }
    let members = kernel.member().members();
    let leader = members.iter().find(|it| Some(it.id) == leader);
    let leader = leader.ok_or_else(|| Status::unavailable("there is no leader"))?;
    let channel = kernel.links().channel(leader.id, &leader.address);
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    DiscoveryClient::new(channel)
        .forward_load(batch)
        .await
        .map(drop)
}

/// The leader's end.
pub(super) fn accept(kernel: &Kernel, batch: LoadBatch) -> Result<(), Status> {
    let reports = batch.reports.iter().map(|it| {
        let agent = AgentId(it.agent);
        serde_json::from_slice(&it.report).map(|report| AgentLoad { agent, report })
    });
    let load = MemberLoad {
        reports: reports
            .collect::<Result<_, _>>()
            .map_err(|it| Status::invalid_argument(format!("invalid load report: {it}")))?,
        reporters: batch
            .reporters
            .map(|it| it.agents.into_iter().map(AgentId).collect()),
        has_gap: batch.has_gap,
    };
    match kernel.load_reports().deliver(batch.member, load) {
        true => Ok(()),
        false => Err(Status::unavailable(
            "this member does not run the autoscaler",
        )),
    }
}
