//! Follows the output of a writing client on its node's disk, which works without a control plane.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::writes::Writes;

/// The resolution of the measured pauses.
const READ_INTERVAL: Duration = Duration::from_millis(25);

/// The record that all writers of a drill share.
#[derive(Clone, Default)]
pub(super) struct SharedWrites(Arc<Mutex<Writes>>);

impl SharedWrites {
    pub(super) fn lock(&self) -> MutexGuard<'_, Writes> {
        self.0.lock()
    }
}

/// A Job that runs `drill-write`. Dropping this stops reading its output.
pub(super) struct Writer {
    pub(super) job: String,
    _reading: Sender<()>,
}

impl Writer {
    /// Reads on a thread, because injecting a fault blocks the drill's own.
    pub(super) fn follow(
        job: String,
        path: PathBuf,
        writes: SharedWrites,
    ) -> std::io::Result<Self> {
        let (mut log, (sender, stopped)) = (None, channel());
        let mut line = Vec::new();
        std::thread::Builder::new().spawn(move || {
            while stopped.recv_timeout(READ_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The first output creates the file.
                log = log.or_else(|| File::open(&path).ok().map(BufReader::new));
                let Some(log) = &mut log else { continue };
                // An incomplete line stays in the buffer. A failed read shows as a pause.
                while log.read_until(b'\n', &mut line).is_ok() && line.ends_with(b"\n") {
                    let mut writes = writes.lock();
                    writes.record(Instant::now(), &String::from_utf8_lossy(&line));
                    line.clear();
                }
            }
        })?;
        Ok(Self {
            job,
            _reading: sender,
        })
    }
}
