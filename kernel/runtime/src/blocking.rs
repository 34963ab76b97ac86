//! Work that blocks: on a thread of its own, and in the simulation where the dice say.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, block_in_place};

/// Does something that blocks, where it holds up nobody.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "testing")]
    if crate::simulation::context::is_simulated() {
        crate::simulation::context::take_time(std::time::Duration::from_millis(20)).await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// Takes a lock that somebody may hold for long. While it waits, the other tasks of its thread go
/// on elsewhere.
pub fn lock_aside<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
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
    fn whoever_waits_for_a_lock_keeps_no_other_task_waiting() {
        static MUTEX: Mutex<()> = Mutex::new(());
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).build().unwrap();
        let _held = MUTEX.lock().unwrap();
        let (say, said) = channel();
        runtime.spawn(async move {
            tokio::spawn(async move { say.send(()) });
            drop(lock_aside(&MUTEX));
        });
        said.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
