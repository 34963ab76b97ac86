//! Marathon and Chronos.

pub(crate) mod chronos;
pub(crate) mod marathon;
pub(crate) mod names;
mod pod;
mod ports;
mod task;
