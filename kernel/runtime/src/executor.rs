//! Dedicated Tokio runtimes for Raft, scheduling rounds and TLS handshakes. They keep these apart
//! from the API's run queue, which is long when thousands of agents attach.

use std::io;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

/// One thread for the main loop and one for the tasks that it spawns.
const THREADS: usize = 2;

/// A runtime that can be dropped from any context.
pub struct DedicatedRuntime {
    runtime: Mutex<Option<Runtime>>,
    handle: Handle,
}

impl DedicatedRuntime {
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

    /// The handle for spawning tasks.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Shuts down the runtime and cancels its tasks.
    pub fn shutdown(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            // Do not wait for its tasks, since the caller may be one of them.
            runtime.shutdown_background();
        }
    }
}

impl Drop for DedicatedRuntime {
    fn drop(&mut self) {
        self.shutdown();
    }
}
