//! Messages from a kernel process to its supervisor, as JSON lines on stdout.

use serde::{Deserialize, Serialize};

use crate::output::emit;

/// A message for the user at the terminal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SupervisorMessage {
    /// The text.
    pub(crate) message: String,
    /// Whether it reports startup progress; otherwise it is a warning.
    #[serde(default)]
    pub(crate) is_progress: bool,
}

impl SupervisorMessage {
    /// Prints a message. The supervisor may have stopped reading.
    pub(crate) fn print(message: String, is_progress: bool) {
        if let Ok(line) = serde_json::to_string(&Self {
            message,
            is_progress,
        }) {
            drop(emit(&format!("{line}\n")));
        }
    }
}
