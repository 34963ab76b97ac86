//! `exec`, `port-forward`, `top`, `restart` and the filters of `logs`.

mod containers;
mod exec;
mod logs;
mod members;
mod port_forward;
mod restart;
pub(crate) mod support;
mod top;
