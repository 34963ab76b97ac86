//! Logs a scheduler's panic before it traps.

use crate::{Imports, Level, SchedulerApi};

/// Logs the message and location of a panic as an error. The kernel shows the last one with the
/// trap.
///
/// A module for `wasm32-unknown-unknown` has no other output, so every panic would otherwise be the
/// same `unreachable`.
pub fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        Imports.log(Level::Error as u32, &panic.to_string());
    }));
}
