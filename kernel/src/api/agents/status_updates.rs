//! Commits an agent's status updates and other reports to the log, in order.
//!
//! *Guarantees:* an acknowledged update is committed. An update that cannot be committed closes the
//! session.

use std::sync::Arc;
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::TaskId;
use kelson_model::node_health::NodeCondition;
use kelson_model::session::SessionEnd;
use kelson_model::task::{MAX_TAKEN_PORTS, TaskStatus};
use kelson_model::volume::VolumeLabel;
use kelson_proto::v1;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_state::command::{
    AgentCommand, Command, RecordAgentDrift, RecordNodeHealth, RecordProxy, RecordStatuses,
    RecordUnknownTasks, RecordVolumes, SetAgentState,
};
use kelson_state::record::MAX_UNKNOWN_TASKS;
use serde_json::Value;
use tokio::time::sleep;
use tracing::debug;

use crate::api::agents::attach::propose_for_agent;
use crate::api::agents::task_messages::record_task_messages;
use crate::handle::kernel::Kernel;
use crate::sessions::{CloseReason, Outbox, Session, kernel_message};

/// Maximum size of the updates in one entry: about half the entry limit.
const BATCH_BYTES: usize = 120 << 10;
/// Upper bound on the encoded numeric fields of an update, excluding ports.
const NUMBER_BYTES: usize = 100;
/// Upper bound on an encoded port.
const PORT_BYTES: usize = 3;
/// Delay before asking an agent to resend task messages that were not admitted.
const RESEND_DELAY: Duration = Duration::from_secs(1);
/// Maximum length of a message or drifted value from an agent.
const MAX_CHARACTERS: usize = 1000;
/// Problems that are stored per proxy.
const MAX_PROBLEMS: usize = 8;

/// Consumes a session's inbox.
pub(crate) struct UpdateRecorder {
    pub(crate) kernel: Kernel,
    pub(crate) session: Arc<Session>,
    pub(crate) control: Outbox,
}

impl UpdateRecorder {
    /// Processes messages until the session closes, then cleans it up.
    pub(crate) async fn run(self) {
        let session = &self.session;
        tokio::select! {
            ending = self.process_inbox() => session.close(ending),
            () = session.inbox.idle_timeout(self.kernel.config().lease) => {
                session.close(CloseReason::silent("the agent's lease expired without a heartbeat"));
            }
            () = self.control.closed() => {
                session.close(CloseReason::silent("the session has no reader"));
            }
            () = session.closed() => {}
        }
        // Other messages are resent in the next session, but a leaving agent has none.
        if session.inbox.has_leaving() {
            let (kernel, leaving) = (self.kernel.clone(), self.leaving());
            // Spawned, so that the goodbye does not wait. The proposal timeout bounds it.
            tokio::spawn(async move { kernel.propose_batched(leaving).await });
        }
        self.kernel.sessions().unregister(session);
        let ending = session.close_reason();
        debug!(
            end = ?ending.as_ref().map(|ending| ending.end),
            reason = ending.map(|ending| ending.message),
            "session ended"
        );
    }

    async fn process_inbox(&self) -> CloseReason {
        loop {
            if let Err(reason) = self.handle(self.session.inbox.take().await).await {
                return reason;
            }
        }
    }

    /// Handles one message. Each future is boxed separately, because most sessions are idle and the
    /// most frequent future, for statuses, is the smallest.
    async fn handle(&self, up: Up) -> Result<(), CloseReason> {
        match up {
            Up::Heartbeat(_) | Up::Log(_) | Up::Stream(_) => Ok(()),
            Up::Attach(_) => Err(CloseReason::new(
                SessionEnd::Misspoken,
                "the session is already attached",
            )),
            Up::Statuses(updates) => Box::pin(self.record_statuses(updates)).await,
            Up::Drift(drift) => Box::pin(self.record_drift(drift)).await,
            Up::Strangers(unknown) => Box::pin(self.record_unknown_tasks(unknown)).await,
            Up::Health(health) => Box::pin(self.record_health(health)).await,
            Up::Proxy(report) => Box::pin(self.record_proxy(report)).await,
            Up::Volumes(volumes) => Box::pin(self.record_volumes(volumes)).await,
            Up::Words(messages) => Box::pin(self.record_messages(messages)).await,
            Up::Leaving(_) => Box::pin(self.propose_batched(self.leaving())).await,
        }
    }

    fn leaving(&self) -> AgentCommand {
        AgentCommand::State(SetAgentState {
            agent: self.session.agent,
            incarnation: self.session.incarnation,
            session: Some(self.session.id.since),
            state: AgentState::Unreachable,
            is_leaving: true,
        })
    }

    async fn record_statuses(&self, updates: v1::StatusUpdates) -> Result<(), CloseReason> {
        let statuses: Result<Vec<TaskStatus>, _> = updates
            .statuses
            .into_iter()
            .map(TaskStatus::try_from)
            .collect();
        let statuses =
            statuses.map_err(|error| CloseReason::new(SessionEnd::Misspoken, error.to_string()))?;
        for batch in into_batches(statuses) {
            let acks = batch
                .iter()
                .map(|status| v1::StatusAck {
                    task: status.task.0,
                    sequence: status.sequence,
                })
                .collect();
            let command = RecordStatuses {
                agent: self.session.agent,
                incarnation: self.session.incarnation,
                statuses: batch,
            }
            .restricted_to(self.kernel.state().cluster_version);
            self.propose_batched(AgentCommand::Statuses(command))
                .await?;
            self.send(Down::Acks(v1::StatusAcks { acks })).await?;
        }
        Ok(())
    }

    async fn send(&self, down: Down) -> Result<(), CloseReason> {
        let lease = self.kernel.config().lease;
        let sent = self
            .control
            .send_timeout(Ok(kernel_message(down)), lease)
            .await;
        sent.map_err(|_| CloseReason::silent("the agent is not reading its session"))
    }

    async fn record_proxy(&self, report: v1::ProxyReport) -> Result<(), CloseReason> {
        let problems = report.problems.into_iter().take(MAX_PROBLEMS);
        let report = kelson_model::agent::ProxyReport {
            dns: report.dns.map(truncate),
            ingress: report.ingress.map(truncate),
            ingress_tls: report.ingress_tls.map(truncate),
            problems: problems.map(truncate).collect(),
            repairs: report.repairs,
        };
        let (state, agent) = (self.kernel.state(), self.session.agent);
        let known = state.agents.get(&agent).and_then(|it| it.proxy.as_deref());
        // The agent repeats its report, which covers an upgrade and a stale read here.
        if !state.has(Feature::ProxyReports) || known == Some(&report) {
            return Ok(());
        }
        let command = RecordProxy {
            agent,
            incarnation: self.session.incarnation,
            report,
        };
        self.propose(Command::RecordProxy(command)).await
    }

    async fn record_health(&self, health: v1::NodeHealth) -> Result<(), CloseReason> {
        let state = self.kernel.state();
        let conditions = health.conditions.iter().filter_map(|json| {
            let it: NodeCondition = serde_json::from_str(json).ok()?;
            state.has(it.kind.feature()).then(|| NodeCondition {
                kind: it.kind,
                reason: truncate(it.reason),
                message: truncate(it.message),
                remedy: truncate(it.remedy),
            })
        });
        let command = RecordNodeHealth {
            agent: self.session.agent,
            incarnation: self.session.incarnation,
            conditions: conditions.collect(),
            probes: health.probes.and_then(|it| serde_json::from_str(&it).ok()),
        }
        .normalized();
        let known = state
            .agents
            .get(&command.agent)
            .and_then(|it| it.health.clone())
            .unwrap_or_default();
        // The agent repeats its report, which covers an upgrade and a stale read here.
        if !state.has(Feature::NodeHealth)
            || known.reported == command.conditions && known.probes == command.probes
        {
            return Ok(());
        }
        self.propose(Command::RecordNodeHealth(command)).await
    }

    async fn record_unknown_tasks(&self, unknown: v1::Strangers) -> Result<(), CloseReason> {
        // An agent that was once taken over reports in every session, mostly nothing.
        if unknown.tasks.is_empty()
            && self.kernel.member().read_barrier().await.is_ok()
            && !self
                .kernel
                .state()
                .unknown_tasks
                .contains_key(&self.session.agent)
        {
            return Ok(());
        }
        let has_addresses = self.kernel.state().task_network.is_some();
        let addresses = unknown
            .tasks
            .iter()
            .take(MAX_UNKNOWN_TASKS)
            .filter(|_| has_addresses);
        let addresses = addresses
            .filter_map(|it| Some((TaskId(it.task), it.task_address.parse().ok()?)))
            .collect();
        let told = unknown.tasks.into_iter().take(MAX_UNKNOWN_TASKS);
        let tasks = told.map(|task| (TaskId(task.task), truncate(task.name)));
        let command = RecordUnknownTasks {
            agent: self.session.agent,
            incarnation: self.session.incarnation,
            addresses,
            tasks: tasks.collect(),
        };
        self.propose(Command::RecordUnknownTasks(command)).await
    }

    /// Records differences from the known volumes. Usually there are none.
    async fn record_volumes(&self, volumes: v1::Volumes) -> Result<(), CloseReason> {
        let held: Result<Vec<VolumeLabel>, _> = volumes
            .volumes
            .into_iter()
            .map(VolumeLabel::try_from)
            .collect();
        let held =
            held.map_err(|error| CloseReason::new(SessionEnd::Misspoken, error.to_string()))?;
        let Session {
            agent, incarnation, ..
        } = *self.session;
        let (mut found, mut missing) = self.kernel.state().diff_volumes(agent, held);
        while !found.is_empty() || !missing.is_empty() {
            let later = |len: usize| len.saturating_sub(RecordVolumes::MAX_PER_ENTRY / 2);
            let command = RecordVolumes {
                agent,
                incarnation,
                found: found.split_off(later(found.len())),
                missing: missing.split_off(later(missing.len())),
            };
            self.propose(Command::RecordVolumes(command)).await?;
        }
        let state = self.kernel.state();
        let known = state.agents.get(&agent);
        if known.is_some_and(|known| known.is_awaited) {
            let all = RecordVolumes {
                agent,
                incarnation,
                found: Vec::new(),
                missing: Vec::new(),
            };
            self.propose(Command::RecordVolumes(all)).await?;
        }
        Ok(())
    }

    async fn propose(&self, command: Command) -> Result<(), CloseReason> {
        let recorded = self.kernel.propose(command).await;
        let unavailable = |error| CloseReason::new(SessionEnd::Unavailable, format!("{error}"));
        recorded.map(drop).map_err(unavailable)
    }

    async fn record_messages(&self, messages: v1::Words) -> Result<(), CloseReason> {
        let acks = record_task_messages(&self.kernel, &self.session, messages).await?;
        let (again, done): (Vec<_>, Vec<_>) = acks.into_iter().partition(|ack| ack.again);
        let told = |acks| Down::WordAcks(v1::WordAcks { acks });
        if !done.is_empty() {
            self.send(told(done)).await?;
        }
        if !again.is_empty() {
            // A weak sender does not keep the session alive.
            let control = self.control.downgrade();
            tokio::spawn(async move {
                sleep(RESEND_DELAY).await;
                if let Some(control) = control.upgrade() {
                    let _ = control.send(Ok(kernel_message(told(again)))).await;
                }
            });
        }
        Ok(())
    }

    async fn record_drift(&self, drift: v1::AgentDrift) -> Result<(), CloseReason> {
        let value = |text: String| {
            let text = truncate(text);
            serde_json::from_str(&text).unwrap_or(Value::String(text))
        };
        self.propose_batched(AgentCommand::Drift(RecordAgentDrift {
            agent: self.session.agent,
            incarnation: self.session.incarnation,
            task: TaskId(drift.task),
            field: truncate(drift.field),
            desired: value(drift.desired_json),
            live: value(drift.live_json),
            is_healed: drift.healed,
        }))
        .await
    }

    async fn propose_batched(&self, command: AgentCommand) -> Result<(), CloseReason> {
        propose_for_agent(&self.kernel, command).await.map(drop)
    }
}

/// Truncates an overlong string from an agent.
fn truncate(text: String) -> String {
    match text.char_indices().nth(MAX_CHARACTERS) {
        Some((end, _)) => text.get(..end).unwrap_or_default().to_owned(),
        None => text,
    }
}

/// Splits updates into batches that fit in an entry.
fn into_batches(statuses: Vec<TaskStatus>) -> Vec<Vec<TaskStatus>> {
    let mut batches: Vec<Vec<TaskStatus>> = Vec::new();
    let mut bytes = 0;
    let mut statuses = statuses.into_iter();
    while let Some(mut status) = statuses.next() {
        status.message = truncate(status.message);
        status.isolation = truncate(status.isolation);
        if let Some(exit) = &mut status.exit {
            exit.reason = truncate(std::mem::take(&mut exit.reason));
            exit.taken_ports.truncate(MAX_TAKEN_PORTS);
        }
        let exit = status.exit.as_ref().map_or(0, |exit| {
            exit.reason.len() + PORT_BYTES * exit.taken_ports.len()
        });
        let restarts = status.restarts.as_mut().map_or(0, |it| {
            it.reason = truncate(std::mem::take(&mut it.reason));
            NUMBER_BYTES + it.reason.len()
        });
        let size = NUMBER_BYTES + status.message.len() + status.isolation.len() + exit + restarts;
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES => batch.push(status),
            Some(_) | None => {
                bytes = size;
                let max = BATCH_BYTES / NUMBER_BYTES;
                let mut batch = Vec::with_capacity(max.min(1 + statuses.len()));
                batch.push(status);
                batches.push(batch);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::storage::codec::encode_entry;
    use kelson_model::id::AgentId;
    use kelson_model::principal::Principal;
    use kelson_model::task::{CheckState, Exit, TaskState};
    use kelson_model::time::{ClusterTime, WallTime};
    use kelson_state::Entry;
    use kelson_state::command::Command;

    #[test]
    fn updates_of_any_length_fit_their_entries() {
        let status = |task: u64| TaskStatus {
            task: TaskId(task),
            sequence: u64::MAX,
            state: TaskState::Failed,
            health: CheckState::Unhealthy,
            ready: false,
            pid: Some(u32::MAX),
            started_at: None,
            healthy_for: u64::MAX,
            exit: Some(Exit {
                reason: "ü".repeat(10_000),
                ..Exit::default()
            }),
            isolation: "x".repeat(10_000),
            message: "x".repeat(10_000),
            restarts: None,
        };
        let with_ports = |task: u64| TaskStatus {
            exit: Some(Exit {
                taken_ports: vec![u16::MAX; 2 * MAX_TAKEN_PORTS],
                ..Exit::default()
            }),
            isolation: String::new(),
            message: String::new(),
            ..status(task)
        };
        let long: Vec<TaskStatus> = (0..200).map(status).collect();
        let of_ports: Vec<TaskStatus> = (0..200).map(with_ports).collect();
        for statuses in [long, of_ports] {
            let mut next = 0;
            for batch in into_batches(statuses) {
                for status in &batch {
                    assert_eq!(status.task, TaskId(next));
                    let ports = status.exit.as_ref().unwrap().taken_ports.len();
                    assert!(ports <= MAX_TAKEN_PORTS);
                    next += 1;
                }
                let record = RecordStatuses {
                    agent: AgentId(u64::MAX),
                    incarnation: u64::MAX,
                    statuses: batch,
                };
                let entry = Entry {
                    principal: Principal::kernel(),
                    at: ClusterTime(u64::MAX),
                    wall: WallTime(u64::MAX),
                    term: u64::MAX,
                    client: None,
                    since: None,
                    asked: None,
                    command: Command::RecordStatuses(record),
                };
                let bytes = encode_entry(&entry, 0).unwrap().len();
                assert!(bytes <= BATCH_BYTES + 100, "{bytes}");
            }
            assert_eq!(next, 200);
        }
    }
}
