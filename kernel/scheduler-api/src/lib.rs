//! The scheduler API as Rust types: what the kernel passes to a scheduler, and what it gets back.
//!
//! `wit/` defines the API for components. This crate is its counterpart between the kernel and the
//! WebAssembly host (`plugins/host`). Both depend on it and not on each other, so the kernel never
//! sees wasmtime, and a change to the state or the allocator does not rebuild the host.
//!
//! A *seat* is one scheduler instance per framework and namespace. A *turn* is one call of that
//! scheduler, and it is a transaction: it is either aborted without effect or committed as one log
//! entry, so a scheduler needs no storage of its own. [`turn_size`] bounds the size of that entry.
//! Offers are valid for one turn. Built-in schedulers use the same API as all others.
//!
//! The crate validates no operation and does no I/O. Read [`TurnRequest`], then [`TurnOutcome`] and
//! [`SchedulerHost`].

pub mod demand;
mod errors;
mod host;
mod limits;
mod outcome;
mod recording;
pub mod refusal;
mod request;
pub mod turn_size;

pub use self::errors::{ComponentLoadError, TurnError, UnsupportedImport};
pub use self::host::{
    COMPILE_TIMEOUT, ForkTurns, LogLine, Problem, SchedulerHost, SharedBytes, StandbyInstance,
};
pub use self::limits::{
    MAX_CALL_BYTES, MAX_CALLS, MAX_KEY_BYTES, MAX_MESSAGE_BYTES, MAX_MESSAGES, MAX_REFUSALS,
    MAX_SLOT, MAX_TASKS_PER_SEAT, MAX_VARIABLE_BYTES, MAX_VARIABLES, MAX_WAITING_BYTES,
    RETAINED_GENERATIONS, RETAINED_TERMINATED_PER_SLOT,
};
pub use self::outcome::{
    CallAnswer, Demand, GangSpec, NOT_OFFERED, Op, Operation, Placement, StateWrite, TurnOutcome,
};
pub use self::recording::{RecordingFormat, TurnRecorder};
pub use self::request::{
    AgentRow, Availability, CallRow, Endpoint, Message, Offer, Pairs, RefusalRow, SeatId, SeatRows,
    SeatView, Suitable, TaskRow, TurnRequest, WorkloadRow,
};
