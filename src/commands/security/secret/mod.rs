//! `kelson secret`: the files of secrets in a working tree, and the keys of the cluster.

mod command;
mod folder;
mod typing;

pub(crate) use command::{Secret, run};
