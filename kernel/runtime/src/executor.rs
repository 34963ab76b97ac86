//! Runtimes beside that of the API, whose queue is long when thousands of agents attach. The log
//! has one, so that no heartbeat is late, and rounds have one, so that no placement is.

use std::io;
use std::sync::{Mutex, PoisonError};

use tokio::runtime::{Builder, Handle, Runtime};

/// Threads of each: one for its loop, one for what that has begun.
const THREADS: usize = 2;

/// A runtime; it ends when this is dropped, wherever that is.
pub struct OwnRuntime {
    runtime: Mutex<Option<Runtime>>,
    handle: Handle,
}

impl OwnRuntime {
    /// Starts it, with threads of this name.
    pub fn start(name: &str) -> io::Result<Self> {
        #[cfg(feature = "testing")]
        if crate::simulation::context::is_simulated() {
            return Ok(Self {
                runtime: Mutex::default(),
                handle: Handle::current(),
            });
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name(name)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        Ok(Self {
            runtime: Mutex::new(Some(runtime)),
            handle,
        })
    }

    /// Gives the way to run things on it.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Ends it, with all that runs on it.
    pub fn end(&self) {
        let runtime = self
            .runtime
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(runtime) = runtime {
            // Waiting for its tasks is not allowed here: one of them may be who ends it.
            runtime.shutdown_background();
        }
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        self.end();
    }
}
