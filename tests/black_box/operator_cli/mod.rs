//! The commands that operators know from other cluster managers.

mod contexts;
mod cordon;
mod environments;
mod explain;
mod listing;
mod plan;
mod scale;
mod support;
