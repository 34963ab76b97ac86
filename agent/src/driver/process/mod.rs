//! The process driver: a program of the host or of the task's files, in a work directory.

mod prepare;
mod sandbox;

pub(super) use prepare::Process;
