//! Checkpoints: the hash of the state at places of the log that are the same on every member.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kelson_state::State;
use kelson_state::codec::{Hashed, StateHash};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Entries between two checkpoints.
const ENTRIES: u64 = 256;
/// Hashes that are kept, for members that ask again.
const KEPT_HASHES: usize = 64;
/// States that are kept, for members that are a little behind, and to find the rows that differ.
/// They share all that has not changed.
const KEPT_STATES: usize = 8;
/// Checkpoints after which hashes that nobody has asked for again are let go: they hold the rows of
/// then.
const MOST_BEHIND: u64 = 400;

/// The checkpoints of one member; clones are the same.
#[derive(Clone)]
pub(crate) struct Checkpoints {
    kept: Arc<Mutex<Kept>>,
    newest: Arc<watch::Sender<u64>>,
    /// Held while a state is hashed.
    hashing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Kept {
    hashes: VecDeque<(u64, StateHash)>,
    states: VecDeque<(u64, State)>,
    /// The hashes that were made last: those of other states are made from them.
    base: Arc<Hashed>,
    /// The newest checkpoint at that time.
    made: u64,
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self {
            kept: Arc::default(),
            newest: Arc::new(watch::Sender::new(0)),
            hashing: Arc::default(),
        }
    }
}

impl Checkpoints {
    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the state before the first entry behind a checkpoint; `next` is the index of the entry
    /// that comes. Not every index is an entry of the state, so that its own says little.
    pub(crate) fn pass(&self, state: &State, next: u64) {
        let number = next / ENTRIES;
        if number == state.index.0 / ENTRIES {
            return;
        }
        let mut kept = self.kept();
        let is_old = number > kept.made.saturating_add(MOST_BEHIND);
        let old_hashes = is_old.then(|| std::mem::take(&mut kept.base));
        kept.states.push_back((number, state.clone()));
        let old = (kept.states.len() > KEPT_STATES).then(|| kept.states.pop_front());
        drop(kept);
        // What it alone holds takes a moment to let go.
        drop((old, old_hashes));
        self.newest.send_replace(number);
    }

    /// The hash of a state, made beside all others; those of later states cost less by it.
    ///
    /// *Guarantees:* one is made at a time, and it serves the next one also where nobody waits for
    /// it any more. Else each who gives up on a slow member would leave it more to do.
    pub(crate) async fn hash_of(&self, state: State) -> StateHash {
        let (turn, own) = (Arc::clone(&self.hashing).lock_owned().await, self.clone());
        let hash = spawn_blocking(move || {
            let base = Arc::clone(&own.kept().base);
            let made = *own.newest.borrow();
            let hashed = Arc::new(state.hashed_from(&base));
            let hash = hashed.hash();
            let mut kept = own.kept();
            (kept.base, kept.made) = (hashed, made);
            // What `base` alone holds takes a moment to let go.
            drop((kept, turn));
            hash
        });
        hash.await.unwrap_or_else(|_| Hashed::default().hash())
    }

    /// Watches the number of the newest.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// The hash at a checkpoint, once this member is there; `None` where it is not in time, or
    /// does not know it any more.
    pub(crate) async fn hash(&self, number: u64, patience: Duration) -> Option<StateHash> {
        let state = self.state(number, patience).await;
        let known = |kept: &Kept| {
            let found = kept.hashes.iter().find(|(known, _)| *known == number);
            found.map(|(_, hash)| *hash)
        };
        if let Some(hash) = known(&self.kept()) {
            return Some(hash);
        }
        let hash = self.hash_of(state?).await;
        let mut kept = self.kept();
        kept.hashes.push_back((number, hash));
        if kept.hashes.len() > KEPT_HASHES {
            kept.hashes.pop_front();
        }
        Some(hash)
    }

    /// The state at a checkpoint, likewise.
    pub(crate) async fn state(&self, number: u64, patience: Duration) -> Option<State> {
        self.reach(number, patience).await?;
        let kept = self.kept();
        let found = kept.states.iter().find(|(known, _)| *known == number);
        found.map(|(_, state)| state.clone())
    }

    async fn reach(&self, number: u64, patience: Duration) -> Option<()> {
        let mut newest = self.newest.subscribe();
        let reached = timeout(patience, newest.wait_for(|newest| *newest >= number)).await;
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
    fn of_many_who_give_up_one_has_a_hash_made_and_that_is_not_in_vain() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(1).build().unwrap();
        let state = |number: u32| {
            State::from(Records {
                cluster: number.to_string(),
                ..Records::default()
            })
        };
        runtime.block_on(async {
            let (go_on, slow) = std::sync::mpsc::channel::<()>();
            spawn_blocking(move || slow.recv());
            let checkpoints = Checkpoints::default();
            for number in 1..=10 {
                assert_eq!(checkpoints.hash_of(state(number)).now_or_never(), None);
            }
            drop(go_on);
            spawn_blocking(|| ()).await.unwrap();
            assert_eq!(checkpoints.kept().base.hash(), state(1).hash());
        });
    }
}
