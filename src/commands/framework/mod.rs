//! `kelson framework`: inspecting, calling and developing schedulers.

pub(crate) mod authoring;
pub(crate) mod command;
pub(crate) mod dev;
pub(crate) mod replay;
