//! The traits through which the kernel calls schedulers. `plugins/host` implements them.

use std::sync::Arc;

use kelson_model::framework::{Description, Limits, LogLevel, SeatUsage};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;

use crate::errors::{ComponentLoadError, TurnError, UnsupportedImport};
use crate::outcome::TurnOutcome;
use crate::recording::RecordingFormat;
use crate::request::{SeatId, TurnRequest};

/// Maximum time that a host takes to compile a component. Callers must not time out earlier.
pub const COMPILE_TIMEOUT: Millis = Millis(900_000);

/// One line of a scheduler's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// The seat that wrote it.
    pub seat: SeatId,
    /// The turn's number, which is reused after an abort.
    pub turn_no: u64,
    /// When that turn began.
    pub at: ClusterTime,
    /// Its severity.
    pub level: LogLevel,
    /// The line.
    pub text: String,
    /// Whether that turn was aborted, so that only its log remains.
    pub is_aborted: bool,
}

/// A validation error that a component reports for a specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// A JSON pointer into the specification.
    pub pointer: String,
    /// What is wrong.
    pub message: String,
}

/// The content of a component, which a host may keep.
pub type SharedBytes = Arc<dyn AsRef<[u8]> + Send + Sync>;

/// A host of scheduler components. Calls block; different seats may be called at the same time from
/// different threads.
pub trait SchedulerHost: Send + Sync + 'static {
    /// Compiles a component, or takes it from the cache, and returns its description. Loading it
    /// again is cheap.
    ///
    /// # Errors
    /// The reason why the component cannot be used.
    fn load(
        &self,
        digest: &Digest,
        component: &[u8],
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError>;

    /// Like [`Self::load`], but the code may stay on disk until its first call or `load`.
    ///
    /// # Errors
    /// The reason why the component cannot be used.
    fn load_on_demand(
        &self,
        digest: &Digest,
        component: SharedBytes,
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        self.load(digest, (*component).as_ref(), limits)
    }

    /// Unloads a component that no framework uses. Calls to it fail until it is loaded again.
    fn unload(&self, component: &Digest);

    /// Has a loaded component validate a JSON specification.
    ///
    /// # Errors
    /// The call was aborted, or the component is not loaded.
    fn validate(
        &self,
        component: &Digest,
        kind: &str,
        spec: &str,
    ) -> Result<Vec<Problem>, TurnError>;

    /// Validates a specification and its change from `before`, if given.
    ///
    /// # Errors
    /// The call was aborted, or the component is not loaded.
    fn validate_change(
        &self,
        component: &Digest,
        kind: &str,
        spec: &str,
        before: Option<&str>,
    ) -> Result<Vec<Problem>, TurnError> {
        let _unused = before;
        self.validate(component, kind, spec)
    }

    /// Runs one turn, first restoring an instance if there is none.
    ///
    /// # Errors
    /// The turn was aborted, and the instance is dropped.
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError>;

    /// Runs one turn on a new instance, which stays apart from the seat until it is activated.
    ///
    /// # Errors
    /// The turn was aborted, or this host has no standby instances.
    fn standby(
        &self,
        _request: &TurnRequest,
    ) -> Result<(TurnOutcome, Box<dyn StandbyInstance>), TurnError> {
        let message = "this host has no standby instances".to_owned();
        Err(TurnError::Failed {
            call: "restore",
            message,
        })
    }

    /// Runs a read-only command on a throw-away instance, with JSON input and output.
    ///
    /// # Errors
    /// The call was aborted, or the component is not loaded.
    fn query(
        &self,
        request: &TurnRequest,
        command: &str,
        arguments: &str,
    ) -> Result<String, TurnError>;

    /// The newest lines that the schedulers of a framework wrote, in one namespace or in all,
    /// oldest first. They are kept in memory only.
    fn log_lines(&self, framework: &ObjectKey, namespace: Option<&Namespace>) -> Vec<LogLine> {
        let _unused = (framework, namespace);
        Vec::new()
    }

    /// The resource usage of each seat's turns since this host was created. It is kept in memory
    /// only.
    fn usage(&self) -> Vec<(SeatId, SeatUsage)> {
        Vec::new()
    }

    /// Starts recording the turns of a seat or, with `None`, discards its recording. Returns false
    /// if the host cannot record another seat.
    fn record(&self, _seat: &SeatId, _format: Option<RecordingFormat>) -> bool {
        false
    }

    /// The newest turns of a seat that is recorded, in the format passed to [`Self::record`].
    fn recording(&self, _seat: &SeatId) -> Option<Vec<u8>> {
        None
    }

    /// Drops a seat's instance because its last turn was not committed: it was aborted in apply,
    /// lost, or overtaken by a new leader.
    fn drop_instance(&self, seat: &SeatId);

    /// Begins turns on a fork of the state, for a preview.
    fn fork(&self) -> Box<dyn ForkTurns + '_>;
}

/// An instance that a follower holds for the time when it leads.
pub trait StandbyInstance: Send {
    /// Makes it the instance of its seat.
    fn activate(self: Box<Self>);
}

/// Runs turns on a fork of the state. The fork has its own instances, which persist between turns
/// like the cluster's and are dropped with it.
pub trait ForkTurns {
    /// Loads a component for this fork only.
    ///
    /// # Errors
    /// The reason why the component cannot be used.
    fn load(
        &mut self,
        _: &Digest,
        _component: &[u8],
        _: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        Err(ComponentLoadError::NotCompiled(
            "this host cannot compile components".to_owned(),
        ))
    }

    /// The first import of a component that a cluster of this version does not support.
    ///
    /// # Errors
    /// Neither the fork nor its host has loaded the component.
    fn unsupported_import(
        &self,
        _component: &Digest,
        _cluster_version: u32,
    ) -> Result<Option<UnsupportedImport>, TurnError> {
        Ok(None)
    }

    /// Runs one turn, first restoring an instance if there is none.
    ///
    /// # Errors
    /// The turn was aborted, and the instance is dropped.
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError>;
}
