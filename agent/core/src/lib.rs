//! The agent's task state machine and other pure decision logic.
//!
//! This crate decides when a task is prepared, started, signalled, killed, probed and reported
//! ([`Task`]), which of the kernel's orders apply ([`Assignments`]), what must still be sent to the
//! kernel ([`UpdateQueue`], [`Mailbox`]), and a program's environment and arguments
//! ([`LaunchPlan`]). It never starts a process, opens a file or reads a clock: time is an argument,
//! and actions are returned as [`Effect`]s. Read `effect.rs` and `task.rs` first, then
//! `assignment.rs`.

mod assignment;
mod boot_time;
mod container;
mod effect;
mod environment;
mod health_state;
mod launch;
mod mailbox;
pub mod pressure;
mod redaction;
mod signal;
mod step;
mod task;
mod update_queue;

pub use assignment::{Assignments, Batch, Decision, Order};
pub use boot_time::BootTime;
pub use container::{CONTAINER_SOCKETS, SOCKET_NAME};
pub use effect::{CheckKind, Effect, HookKind, Input, ProcessExit, StopCheckpoint, TaskCheckpoint};
pub use environment::{
    Environment, EnvironmentInputs, InterpolateError, interpolate, port_variable,
};
pub use health_state::{ProbeCheckpoint, ProbeSchedule, ProbeTiming};
pub use launch::{
    CopyOf, FileContent, HookAction, LaunchError, LaunchPlan, PlannedFile, PlannedVolume, Probe,
    ProbeKind, TaskOrder, VolumeOrder,
};
pub use mailbox::{Mailbox, MessageError, OutgoingMessages};
pub use redaction::redact;
pub use signal::{SignalError, parse_image_signal, parse_signal, signal_name};
pub use step::{PlannedDependency, StepPlan};
pub use task::{AdoptedTask, RestartState, Task, TaskSettings};
pub use update_queue::{Report, UpdateQueue};
