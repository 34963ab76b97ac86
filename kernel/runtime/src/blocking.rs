//! Runs blocking work without stalling the async runtime.

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, block_in_place};

const BACKGROUND_NICE: i32 = 5;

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

/// Like [`blocking`], at about a third of the CPU weight of other threads.
pub async fn blocking_in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "testing")]
    if crate::simulation::context::is_simulated() {
        return blocking(work).await;
    }
    // An unprivileged thread cannot raise its priority again, so the pool's own stays as it is.
    let lowered = move || {
        if let Err(error) = rustix::process::nice(BACKGROUND_NICE) {
            tracing::debug!(%error, "cannot lower the priority of a thread");
        }
        work()
    };
    let joined = || std::thread::spawn(lowered).join();
    blocking(|| joined().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).await
}

/// Acquires a lock that may be held for long. While it waits, this worker's other tasks move to
/// another thread.
pub fn lock_blocking<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    if let Some(guard) = mutex.try_lock() {
        return guard;
    }
    let lock = || mutex.lock();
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

    #[tokio::test]
    async fn background_work_lowers_only_its_own_thread() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let own = nice();
        let lowered = blocking_in_background(nice).await.unwrap();
        assert_eq!(lowered, (own + BACKGROUND_NICE).min(19));
        assert_eq!(blocking(nice).await.unwrap(), own);
    }

    #[test]
    fn waiting_for_a_lock_blocks_no_other_task() {
        static MUTEX: Mutex<()> = Mutex::new(());
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).build().unwrap();
        let _held = MUTEX.lock();
        let (say, said) = channel();
        runtime.spawn(async move {
            tokio::spawn(async move { say.send(()) });
            drop(lock_blocking(&MUTEX));
        });
        said.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
