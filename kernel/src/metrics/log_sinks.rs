//! The status of the log sinks on this member and on the agents that are attached to it.

use std::collections::BTreeMap;

use kelson_model::config::SinkStatus;
use kelson_model::id::AgentId;
use kelson_model::metrics;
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
        let mut registry = Registry::default();
        let [failing, pending] =
            [metrics::LOG_SINK_FAILING, metrics::LOG_SINK_PENDING_BYTES].map(|definition| {
                register(
                    &mut registry,
                    definition,
                    Family::<Labels, Number>::default(),
                )
            });
        let [sent, dropped, dropped_bytes] = [
            metrics::LOG_SINK_SENT_RECORDS,
            metrics::LOG_SINK_DROPPED_RECORDS,
            metrics::LOG_SINK_DROPPED_BYTES,
        ]
        .map(|definition| {
            register(
                &mut registry,
                definition,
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
