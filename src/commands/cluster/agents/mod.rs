//! `kelson agents`: the machines, and what people decide about them.

mod change;
mod command;
mod list;

pub(crate) use command::{Agents, run};
