//! The local terminal during `exec`.

use std::io::{self, IsTerminal as _, stdin, stdout};

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// Passes every key, including Ctrl-C, to the remote terminal until it is dropped.
pub(super) struct RawMode(Termios);

impl RawMode {
    /// Enters raw mode if stdin is a terminal.
    pub(super) fn enter() -> io::Result<Option<Self>> {
        if !stdin().is_terminal() {
            return Ok(None);
        }
        let original = tcgetattr(stdin())?;
        let mut raw = original.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        Ok(Some(Self(original)))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

/// The terminal's columns and rows; 80 by 24 if they are unknown.
pub(super) fn size() -> (u16, u16) {
    let size = tcgetwinsize(stdout())
        .or_else(|_| tcgetwinsize(stdin()))
        .ok();
    size.filter(|it| it.ws_col > 0)
        .map_or((80, 24), |it| (it.ws_col, it.ws_row))
}
