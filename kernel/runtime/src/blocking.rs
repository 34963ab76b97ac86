//! Runs blocking work without stalling the async runtime.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, block_in_place};

/// Runs `work` on a blocking thread. A simulation runs it inline after a random delay.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "testing")]
    if crate::simulation::context::is_simulated() {
        crate::simulation::context::simulate_latency(std::time::Duration::from_millis(20)).await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// Acquires a lock that may be held for long. While it waits, this worker's other tasks move to
/// another thread.
pub fn lock_blocking<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    if let Ok(guard) = mutex.try_lock() {
        return guard;
    }
    let lock = || mutex.lock().unwrap_or_else(PoisonError::into_inner);
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if flavor.is_ok_and(|flavor| flavor == RuntimeFlavor::MultiThread) {
        return block_in_place(lock);
    }
    lock()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    #[test]
    fn waiting_for_a_lock_blocks_no_other_task() {
        static MUTEX: Mutex<()> = Mutex::new(());
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).build().unwrap();
        let _held = MUTEX.lock().unwrap();
        let (say, said) = channel();
        runtime.spawn(async move {
            tokio::spawn(async move { say.send(()) });
            drop(lock_blocking(&MUTEX));
        });
        said.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
