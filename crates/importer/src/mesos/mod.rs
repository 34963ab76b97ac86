//! Marathon and Chronos.

pub(crate) mod chronos;
pub(crate) mod marathon;
mod pod;
mod ports;
mod task;
