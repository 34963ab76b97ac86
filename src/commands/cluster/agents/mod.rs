//! `kelson agents`: lists and manages nodes.

mod command;
mod lifecycle;
pub(crate) mod list;
pub(crate) mod pools;

pub(crate) use command::{Agents, run};
pub(crate) use lifecycle::{Cordon, Resume};
