//! `kelson secret`: the files of secrets in a working tree, and the keys of the cluster.

mod folder;
mod typing;
mod verb;

pub(crate) use verb::{Secret, run};
