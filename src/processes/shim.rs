//! `kelson shim`, `kelson gate` and `kelson check`: the agent's modes of this executable that hold
//! a task and look after it; `kelson watch-trial` and `kelson network-proxy`. Nobody types them.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use kelson_node::upgrade::{WATCH_TRIAL, watch_trial};

/// Runs the mode that the arguments name, if they name one.
///
/// They are not among the verbs: they need a single thread, and should not wait for clap.
pub(crate) fn run() -> Option<ExitCode> {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    match words.as_slice() {
        [mode, data_dir, parent, millis] if mode == WATCH_TRIAL => {
            watch_trial(Path::new(data_dir), parent, millis, || {
                drop(super::log::start())
            })
        }
        [mode, data_dir] if mode == kelson_agent_proxy::MODE => {
            drop(super::log::start());
            Some(kelson_agent_proxy::run(Path::new(data_dir)))
        }
        _ => kelson_agent::run_shim_mode(&words),
    }
}
