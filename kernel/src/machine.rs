//! The machine behind the log: decodes entries, applies them to the state, shows the state to
//! everybody else.

use std::io::Read;
use std::sync::{Arc, OnceLock};

use kelson_model::id::Index;
use kelson_model::request::Refusal;
use kelson_state::codec::Decoded;
use kelson_state::version::{CLUSTER_VERSION, keep_up, too_old};
use kelson_state::{State, apply_form};
use tokio::sync::watch;

use crate::codec;
use crate::comparison::Checkpoints;
use crate::metrics::{Metrics, Since};
use kelson_kernel_raft::{Encode, Machine, MachineError, Position};

/// The state of one member. Readers get clones, which cost nothing.
pub(crate) struct KernelMachine {
    state: State,
    view: watch::Sender<State>,
    /// The revision of the rules of who may do what: few follow every state for them.
    rules: watch::Sender<u64>,
    metrics: Metrics,
    checkpoints: Checkpoints,
    /// Why this program cannot go on with its cluster, once it cannot.
    outgrown: Arc<OnceLock<Refusal>>,
    /// Makes the state another one than that of the other members.
    #[cfg(test)]
    pub(crate) bent: std::sync::Arc<std::sync::atomic::AtomicBool>,
}

impl KernelMachine {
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
                outgrown: Arc::default(),
                #[cfg(test)]
                bent: std::sync::Arc::default(),
            },
            receiver,
        )
    }

    /// Sees each revision of the rules of who may do what, once the state with it is shown.
    pub(crate) fn watch_rules(&self) -> watch::Receiver<u64> {
        self.rules.subscribe()
    }

    /// Where it is told that this program is too old for its cluster, before the member stops.
    pub(crate) fn outgrown(&self) -> Arc<OnceLock<Refusal>> {
        Arc::clone(&self.outgrown)
    }

    /// Gives up because the program is too old; the first reason stays.
    fn give_up(&self, refusal: Refusal) -> String {
        self.outgrown.get_or_init(|| refusal).message.clone()
    }

    /// Says why this program cannot go on with the state, where it is too old.
    fn keep_up(&self) -> Result<(), String> {
        let known = keep_up(CLUSTER_VERSION, self.state.cluster_version);
        known.map_err(|refusal| self.give_up(refusal))
    }
}

#[cfg(test)]
impl KernelMachine {
    fn bend(&mut self, entry: &kelson_state::Entry) {
        use kelson_model::request::{Request, SetNamespace};
        if self.bent.swap(false, std::sync::atomic::Ordering::Relaxed) {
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
            apply_form(&mut self.state, index, &entry, 0);
        }
    }
}

impl Machine for KernelMachine {
    fn apply(&mut self, at: Position, payload: &[u8]) -> Result<Vec<u8>, MachineError> {
        let refuse = |error: codec::CodecError| MachineError::Payload {
            at,
            reason: error.to_string(),
        };
        let begun = Since::now();
        let Decoded { entry, since } = codec::decode_entry(payload).map_err(refuse)?;
        self.checkpoints.pass(&self.state, at.index);
        #[cfg(test)]
        self.bend(&entry);
        let reply = apply_form(&mut self.state, Index(at.index), &entry, since);
        self.metrics.applied(entry.command.name(), begun);
        let kept_up = self.keep_up();
        kept_up.map_err(|reason| MachineError::Payload { at, reason })?;
        codec::encode_reply(&reply, self.state.cluster_version).map_err(refuse)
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

    fn restore(&mut self, snapshot: &mut dyn Read) -> Result<(), MachineError> {
        let refuse = |reason: String| MachineError::Snapshot { reason };
        let read = codec::read_snapshot(snapshot);
        self.state = read.map_err(|error| {
            let reason = error.to_string();
            refuse(match error.is_newer() {
                true => self.give_up(too_old(reason)),
                false => reason,
            })
        })?;
        self.keep_up().map_err(refuse)
    }
}
