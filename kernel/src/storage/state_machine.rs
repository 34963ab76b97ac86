//! The Raft state machine: decodes entries, applies them and publishes the resulting state.

use std::io::Read;
use std::sync::{Arc, OnceLock};

use kelson_model::id::Index;
use kelson_model::request::Refusal;
use kelson_state::codec::DecodedEntry;
use kelson_state::version::{CLUSTER_VERSION, binary_too_old, ensure_supported};
use kelson_state::{State, apply_versioned};
use tokio::sync::watch;

use crate::metrics::{Metrics, Stopwatch};
use crate::storage::checkpoints::Checkpoints;
use crate::storage::codec::{self, group};
use kelson_kernel_raft::{Encode, Position, StateMachine, StateMachineError};

/// The state of one member. Readers get cheap clones.
pub(crate) struct KernelStateMachine {
    state: State,
    view: watch::Sender<State>,
    /// The revision of the access rules, so that their watchers need not wake on every entry.
    rules: watch::Sender<u64>,
    metrics: Metrics,
    checkpoints: Checkpoints,
    /// Set when the binary turns out to be too old for the cluster.
    too_old_reason: Arc<OnceLock<Refusal>>,
    /// Makes the state diverge at the next entry.
    #[cfg(test)]
    pub(crate) diverged: std::sync::Arc<std::sync::atomic::AtomicBool>,
}

impl KernelStateMachine {
    /// Makes an empty machine and the receiver of its states.
    pub(crate) fn new(
        metrics: Metrics,
        checkpoints: Checkpoints,
    ) -> (Self, watch::Receiver<State>) {
        let (view, receiver) = watch::channel(State::default());
        (
            Self {
                state: State::default(),
                view,
                rules: watch::Sender::new(0),
                metrics,
                checkpoints,
                too_old_reason: Arc::default(),
                #[cfg(test)]
                diverged: std::sync::Arc::default(),
            },
            receiver,
        )
    }

    /// Watches the revision of the access rules. It changes after the state is published.
    pub(crate) fn watch_rules(&self) -> watch::Receiver<u64> {
        self.rules.subscribe()
    }

    /// The cell that is set, before the member stops, if the binary is too old for the cluster.
    pub(crate) fn too_old_reason(&self) -> Arc<OnceLock<Refusal>> {
        Arc::clone(&self.too_old_reason)
    }

    /// Applies one command of the Raft entry at `log_index`, and returns its encoded reply.
    ///
    /// Indexes identify tokens, sessions and audit records, so each command gets its own. After a
    /// group, the state's index is therefore ahead of the log's.
    fn apply_entry(&mut self, log_index: u64, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let started = Stopwatch::start();
        let DecodedEntry { entry, since } =
            codec::decode_entry(bytes).map_err(|error| error.to_string())?;
        let index = log_index.max(self.state.index.0 + 1);
        self.checkpoints.observe(&self.state, index);
        #[cfg(test)]
        self.inject_divergence(&entry);
        let reply = apply_versioned(&mut self.state, Index(index), &entry, since);
        self.metrics.record_apply(entry.command.name(), started);
        self.check_version()?;
        codec::encode_reply(&reply, self.state.cluster_version).map_err(|error| error.to_string())
    }

    /// Records that the binary is too old. The first reason wins.
    fn fail_too_old(&self, refusal: Refusal) -> String {
        self.too_old_reason.get_or_init(|| refusal).message.clone()
    }

    /// Fails if the binary does not support the cluster version.
    fn check_version(&self) -> Result<(), String> {
        let known = ensure_supported(CLUSTER_VERSION, self.state.cluster_version);
        known.map_err(|refusal| self.fail_too_old(refusal))
    }
}

#[cfg(test)]
impl KernelStateMachine {
    fn inject_divergence(&mut self, entry: &kelson_state::Entry) {
        use kelson_model::request::{Request, SetNamespace};
        if self
            .diverged
            .swap(false, std::sync::atomic::Ordering::Relaxed)
        {
            let namespace = kelson_model::object::Namespace::default_namespace();
            let entry = kelson_state::Entry {
                client: None,
                command: Request::SetNamespace(SetNamespace {
                    namespace,
                    weight: 4711,
                })
                .into(),
                ..entry.clone()
            };
            let index = self.state.index;
            apply_versioned(&mut self.state, index, &entry, 0);
        }
    }
}

impl StateMachine for KernelStateMachine {
    fn apply(&mut self, at: Position, payload: &[u8]) -> Result<Vec<u8>, StateMachineError> {
        let refuse = |reason: String| StateMachineError::Payload { at, reason };
        let entries = group::unpack(payload).map_err(|error| refuse(error.to_string()))?;
        let replies = entries.iter().map(|it| self.apply_entry(at.index, it));
        let replies = replies.collect::<Result<Vec<_>, _>>().map_err(refuse)?;
        Ok(group::pack(&replies))
    }

    fn publish(&mut self, _applied: Position) {
        self.view.send_replace(self.state.clone());
        self.rules.send_if_modified(|revision| {
            let before = std::mem::replace(revision, self.state.rules);
            before != self.state.rules
        });
    }

    fn snapshot(&self) -> Encode {
        let state = self.state.clone();
        Box::new(move |to| codec::write_snapshot(&state, to))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> Result<(), StateMachineError> {
        let refuse = |reason: String| StateMachineError::Snapshot { reason };
        let read = codec::read_snapshot(snapshot);
        self.state = read.map_err(|error| {
            let reason = error.to_string();
            refuse(match error.is_newer() {
                true => self.fail_too_old(binary_too_old(reason)),
                false => reason,
            })
        })?;
        self.check_version().map_err(refuse)
    }
}
