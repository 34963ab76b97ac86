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

pub use self::errors::{LoadFault, TurnFault};
pub use self::host::{COMPILATION, ForkTurns, LogLine, Problem, SchedulerHost};
pub use self::limits::{
    KEPT_ENDED_OF_SLOT, KEPT_GENERATIONS, MAX_SLOT, MAX_TASKS_PER_SEAT, MOST_CALL_BYTES,
    MOST_CALLS, MOST_KEY_BYTES, MOST_MESSAGE_BYTES, MOST_MESSAGES, MOST_REFUSALS,
    MOST_VARIABLE_BYTES, MOST_VARIABLES, MOST_WAITING_BYTES,
};
pub use self::outcome::{
    CallAnswer, Demand, NOT_OFFERED, Op, Operation, Placement, StateWrite, Together, TurnOutcome,
};
pub use self::recording::{RecordingFormat, TurnRecorder};
pub use self::request::{
    AgentRow, Availability, CallRow, Endpoint, Message, Offer, Pairs, RefusalRow, SeatId, SeatRows,
    SeatView, Suitable, TaskRow, TurnRequest, WorkloadRow,
};
