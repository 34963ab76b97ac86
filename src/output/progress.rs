//! A spinner with the elapsed time, on stderr if that is a terminal.

use std::io::{IsTerminal as _, Write as _, stderr};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::escape::sanitize;

/// An operation that is quicker shows nothing.
const DELAY: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(100);
const FRAMES: &str = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏";
const ERASE: &str = "\r\x1b[K";

/// Whether the spinner is on the screen; `None` while there is no spinner.
static IS_DRAWN: Mutex<Option<bool>> = Mutex::new(None);

fn lock() -> MutexGuard<'static, Option<bool>> {
    IS_DRAWN.lock()
}

/// Shows progress until it is dropped. It has a thread, because many operations block.
pub(crate) struct Progress(Option<(mpsc::Sender<String>, JoinHandle<()>)>);

impl Progress {
    pub(crate) fn start(label: &str) -> Self {
        if !stderr().is_terminal() || std::env::var_os("TERM").is_some_and(|it| it == "dumb") {
            return Self(None);
        }
        let ((sender, labels), label) = (mpsc::channel(), label.to_owned());
        *lock() = Some(false);
        let thread = thread::Builder::new().spawn(move || animate(label, &labels));
        Self(thread.ok().map(|thread| (sender, thread)))
    }

    pub(crate) fn set(&self, label: String) {
        if let Some((sender, _)) = &self.0 {
            drop(sender.send(label));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            drop(thread.join());
            drop(hide());
            *lock() = None;
        }
    }
}

/// Erases the spinner, and keeps it away while the guard lives.
pub(super) fn hide() -> Option<MutexGuard<'static, Option<bool>>> {
    let mut is_drawn = lock();
    if std::mem::take(is_drawn.as_mut()?) {
        drop(write!(stderr(), "{ERASE}"));
    }
    Some(is_drawn)
}

fn animate(mut label: String, labels: &mpsc::Receiver<String>) {
    let started = Instant::now();
    let mut due = started + DELAY;
    for frame in FRAMES.chars().cycle() {
        while let Some(left) = due.checked_duration_since(Instant::now()) {
            match labels.recv_timeout(left) {
                Ok(next) => label = next,
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
        due = Instant::now() + TICK;
        // A line that wraps cannot be erased.
        let columns = rustix::termios::tcgetwinsize(stderr()).map_or(0, |it| it.ws_col);
        let width = usize::from(columns).checked_sub(1).unwrap_or(79);
        let line = format!(
            "{frame} {} ({}s)",
            sanitize(&label),
            started.elapsed().as_secs()
        );
        let mut is_drawn = lock();
        drop(stderr().write_all(format!("{ERASE}{line:.width$}").as_bytes()));
        *is_drawn = Some(true);
    }
}
