//! `kelson secret`: manages secret files in a working tree, and the cluster's encryption keys.

mod command;
mod derived;
mod directory;
mod input;

pub(crate) use command::{Secret, decrypt_on_member, run};
