//! `kelson package`: browse catalogs, install by a commit, and write and test packages.

mod authoring;
mod browse;
mod catalogs;
mod change;
mod checks;
mod cluster;
mod command;
mod connections;
mod lock;
mod progress;
mod results;
mod testing;

pub(crate) use command::{Package, run};
