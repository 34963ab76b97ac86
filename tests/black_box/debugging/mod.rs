//! `exec`, `port-forward`, `top`, `restart` and the filters of `logs`.

mod containers;
mod exec;
mod logs;
mod members;
mod port_forward;
mod restart;
mod support;
mod top;
