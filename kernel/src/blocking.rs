//! Work that blocks: on a thread of its own, and in the simulation where the dice say.

use tokio::task::JoinError;

/// Does something that blocks, where it holds up nobody.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(test)]
    if crate::simulation::here::is_simulated() {
        crate::simulation::here::take_time(std::time::Duration::from_millis(20)).await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}
