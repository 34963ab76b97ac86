//! The nftables data plane. Linux forwards the packets, also while no Kelson process runs.

mod connections;
mod holds;
mod monitor;
mod plane;
mod table;

pub(crate) use plane::{Nat, UDP_GRACE};
