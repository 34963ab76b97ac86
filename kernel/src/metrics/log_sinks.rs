//! The status of the log sinks on this member and on the agents that are attached to it.

use std::collections::BTreeMap;

use kelson_model::config::SinkStatus;
use kelson_model::id::AgentId;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Number, register};

type Labels = [(&'static str, String); 2];
/// `None` is the member itself.
type ByNode = BTreeMap<Option<AgentId>, Vec<SinkStatus>>;

#[derive(Default)]
pub(crate) struct LogSinks(Mutex<ByNode>);

impl LogSinks {
    fn lock(&self) -> MutexGuard<'_, ByNode> {
        self.0.lock()
    }

    pub(crate) fn set(&self, agent: Option<AgentId>, statuses: Vec<SinkStatus>) {
        match statuses.is_empty() {
            true => self.lock().remove(&agent),
            false => self.lock().insert(agent, statuses),
        };
    }

    pub(crate) fn retain_agents(&self, is_attached: impl Fn(AgentId) -> bool) {
        self.lock()
            .retain(|agent, _| agent.is_none_or(&is_attached));
    }

    pub(crate) fn select(&self, is_wanted: impl Fn(&&SinkStatus) -> bool) -> Vec<SinkStatus> {
        self.lock()
            .values()
            .flatten()
            .filter(is_wanted)
            .cloned()
            .collect()
    }

    pub(super) fn read(&self) -> Registry {
        let mut registry = Registry::with_prefix("kelson");
        let [failing, pending] = [
            (
                "log_sink_failing",
                "Whether a node cannot ship to a log sink",
            ),
            (
                "log_sink_pending_bytes",
                "Logs that a sink has not confirmed",
            ),
        ]
        .map(|(name, help)| {
            register(
                &mut registry,
                name,
                help,
                Family::<Labels, Number>::default(),
            )
        });
        let [sent, dropped, dropped_bytes] = [
            ("log_sink_sent_records", "Records that a sink has confirmed"),
            (
                "log_sink_dropped_records",
                "Records that a sink will never receive",
            ),
            ("log_sink_dropped_bytes", "Size of the dropped records"),
        ]
        .map(|(name, help)| {
            register(
                &mut registry,
                name,
                help,
                Family::<Labels, Counter>::default(),
            )
        });
        for status in self.select(|_| true) {
            // An agent chooses its name, and label values are not escaped.
            let node = status.node.replace(['"', '\\', '\n'], "_");
            let labels = [("sink", status.sink), ("node", node)];
            failing
                .get_or_create(&labels)
                .set(status.error.is_some().into());
            pending.get_or_create(&labels).set(status.pending_bytes);
            sent.get_or_create(&labels).inc_by(status.sent_records);
            dropped
                .get_or_create(&labels)
                .inc_by(status.dropped_records);
            dropped_bytes
                .get_or_create(&labels)
                .inc_by(status.dropped_bytes);
        }
        registry
    }
}
