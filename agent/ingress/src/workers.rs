//! The threads that serve client connections.
//!
//! Each has its own event loop and its own backend connections (`pool.rs`), so a request never
//! moves between threads. *Caveats*: all streams of an HTTP/2 connection share one thread.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

thread_local! {
    static POSITION: Cell<(usize, usize)> = const { Cell::new((0, 1)) };
}

/// The index of the calling worker, and the number of workers.
pub(crate) fn position() -> (usize, usize) {
    POSITION.get()
}

/// The threads exit when this is dropped.
pub(crate) struct Workers(Vec<Worker>);

struct Worker {
    runtime: Handle,
    /// Each of its connections holds a reference.
    connections: Arc<()>,
    _stop: oneshot::Sender<()>,
}

impl Workers {
    pub(crate) fn start(count: usize) -> io::Result<Self> {
        let start = |index| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (stop, stopped) = oneshot::channel();
            let worker = Worker {
                runtime: runtime.handle().clone(),
                connections: Arc::default(),
                _stop: stop,
            };
            let thread = std::thread::Builder::new().name("kelson-ingress".to_owned());
            thread.spawn(move || {
                POSITION.set((index, count));
                drop(runtime.block_on(stopped));
            })?;
            Ok(worker)
        };
        (0..count).map(start).collect::<io::Result<_>>().map(Self)
    }

    /// Serves a connection on the worker that has the fewest, or without workers on this runtime.
    pub(crate) fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let load = |it: &&Worker| Arc::strong_count(&it.connections);
        let Some(worker) = self.0.iter().min_by_key(load) else {
            tokio::spawn(connection);
            return;
        };
        let counted = Arc::clone(&worker.connections);
        // Boxed, or the task would hold the large future twice.
        let connection = Box::pin(connection);
        worker.runtime.spawn(async move {
            connection.await;
            drop(counted);
        });
    }
}
