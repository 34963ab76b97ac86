//! Dispatches the binary's internal modes: `shim`, `gate` and `check`, which supervise a task, and
//! `volume-copy`, `watch-trial` and `network-proxy`.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use crate::node_lifecycle::upgrade::{WATCH_TRIAL, watch_trial};

/// Runs the mode that the arguments name, if any.
///
/// These are not clap subcommands: they need a single thread and a fast start.
pub(crate) fn run() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    match arguments.as_slice() {
        [mode, data_dir, parent, millis] if mode == WATCH_TRIAL => {
            watch_trial(Path::new(data_dir), parent, millis, || {
                drop(super::log::start())
            })
        }
        [mode, data_dir] if mode == kelson_agent_proxy::MODE => {
            drop(super::log::start());
            Some(kelson_agent_proxy::run(Path::new(data_dir)))
        }
        _ => kelson_agent::run_copy_mode(&arguments)
            .or_else(|| kelson_agent::run_shim_mode(&arguments)),
    }
}
