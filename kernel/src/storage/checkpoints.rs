//! Hashes the state at checkpoints, which are the same log positions on every member.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kelson_state::State;
use kelson_state::codec::{StateHash, TableHashes};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Entries between two checkpoints.
const CHECKPOINT_INTERVAL: u64 = 256;
/// Hashes retained for repeated requests.
const KEPT_HASHES: usize = 64;
/// States retained for slightly lagging members and for row diffs. They share unchanged data.
const KEPT_STATES: usize = 8;
/// Unused incremental hashes are dropped after this many checkpoints, because they keep old rows
/// alive.
const MAX_BASE_AGE: u64 = 400;

/// A shared handle to a member's checkpoints.
#[derive(Clone)]
pub(crate) struct Checkpoints {
    retained: Arc<Mutex<Retained>>,
    newest: Arc<watch::Sender<u64>>,
    /// Held while a state is hashed.
    hashing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Retained {
    hashes: VecDeque<(u64, StateHash)>,
    states: VecDeque<(u64, State)>,
    /// The most recent hashes, from which the next are computed incrementally.
    base: Arc<TableHashes>,
    /// The newest checkpoint at that time.
    base_checkpoint: u64,
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self {
            retained: Arc::default(),
            newest: Arc::new(watch::Sender::new(0)),
            hashing: Arc::default(),
        }
    }
}

impl Checkpoints {
    fn retained(&self) -> MutexGuard<'_, Retained> {
        self.retained.lock()
    }

    /// Retains the state if the entry at `next` crosses a checkpoint. The state's own index is not
    /// enough, because not every log entry reaches the state machine.
    pub(crate) fn observe(&self, state: &State, next: u64) {
        let number = next / CHECKPOINT_INTERVAL;
        if number == state.index.0 / CHECKPOINT_INTERVAL {
            return;
        }
        let mut retained = self.retained();
        let is_old = number > retained.base_checkpoint.saturating_add(MAX_BASE_AGE);
        let old_hashes = is_old.then(|| std::mem::take(&mut retained.base));
        retained.states.push_back((number, state.clone()));
        let old = (retained.states.len() > KEPT_STATES).then(|| retained.states.pop_front());
        drop(retained);
        // Freeing unshared data is slow, so do it outside the lock.
        drop((old, old_hashes));
        self.newest.send_replace(number);
    }

    /// Hashes a state incrementally on a blocking thread.
    ///
    /// *Guarantees:* only one hash runs at a time, and it becomes the next base even if its caller
    /// is cancelled. Otherwise each timeout would add to a slow member's work.
    pub(crate) async fn hash_of(&self, state: State) -> StateHash {
        let (guard, own) = (Arc::clone(&self.hashing).lock_owned().await, self.clone());
        let hash = spawn_blocking(move || {
            let base = Arc::clone(&own.retained().base);
            let base_checkpoint = *own.newest.borrow();
            let hashed = Arc::new(state.hashed_from(&base));
            let hash = hashed.hash();
            let mut retained = own.retained();
            (retained.base, retained.base_checkpoint) = (hashed, base_checkpoint);
            // Release the locks before `base` is freed, which is slow.
            drop((retained, guard));
            hash
        });
        hash.await.unwrap_or_else(|_| TableHashes::default().hash())
    }

    /// Watches the latest checkpoint number.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// Waits for a checkpoint and returns its hash, or `None` on timeout or if it was evicted.
    pub(crate) async fn hash(&self, number: u64, max_wait: Duration) -> Option<StateHash> {
        let state = self.state(number, max_wait).await;
        let known = |retained: &Retained| {
            let found = retained.hashes.iter().find(|(known, _)| *known == number);
            found.map(|(_, hash)| *hash)
        };
        if let Some(hash) = known(&self.retained()) {
            return Some(hash);
        }
        let hash = self.hash_of(state?).await;
        let mut retained = self.retained();
        retained.hashes.push_back((number, hash));
        if retained.hashes.len() > KEPT_HASHES {
            retained.hashes.pop_front();
        }
        Some(hash)
    }

    /// Like [`Self::hash`], but returns the state.
    pub(crate) async fn state(&self, number: u64, max_wait: Duration) -> Option<State> {
        self.reach(number, max_wait).await?;
        let retained = self.retained();
        let found = retained.states.iter().find(|(known, _)| *known == number);
        found.map(|(_, state)| state.clone())
    }

    async fn reach(&self, number: u64, max_wait: Duration) -> Option<()> {
        let mut newest = self.newest.subscribe();
        let reached = timeout(max_wait, newest.wait_for(|newest| *newest >= number)).await;
        reached.ok()?.ok().map(drop)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use futures_util::FutureExt;
    use kelson_state::Records;

    use super::*;

    #[test]
    fn cancelled_callers_start_one_hash_whose_result_is_reused() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(1).build().unwrap();
        let state = |number: u32| {
            State::from(Records {
                cluster: number.to_string(),
                ..Records::default()
            })
        };
        runtime.block_on(async {
            let (resume, slow) = std::sync::mpsc::channel::<()>();
            spawn_blocking(move || slow.recv());
            let checkpoints = Checkpoints::default();
            for number in 1..=10 {
                assert_eq!(checkpoints.hash_of(state(number)).now_or_never(), None);
            }
            drop(resume);
            spawn_blocking(|| ()).await.unwrap();
            assert_eq!(checkpoints.retained().base.hash(), state(1).hash());
        });
    }
}
