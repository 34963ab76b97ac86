//! `kelson agents`: the machines, and what people decide about them.

mod change;
mod command;
pub(crate) mod list;

pub(crate) use change::{Cordon, Resume};
pub(crate) use command::{Agents, run};
