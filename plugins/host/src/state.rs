//! Implements the `state` import: the seat's key-value store, in which a turn reads its own writes.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::framework::Limits;
use kelson_scheduler_api::StateWrite;
use kelson_scheduler_api::turn_size::write_bytes;

use crate::bindings;
use crate::call_error::ApiViolation;
use crate::limits;
use crate::sandbox::Sandbox;

/// The committed state and the writes of one call.
#[derive(Default)]
pub(crate) struct State {
    committed: OrdMap<String, Arc<[u8]>>,
    /// The turn's uncommitted values. `None` marks a deletion.
    pending: BTreeMap<String, Option<Arc<[u8]>>>,
    writes: Vec<StateWrite>,
    written: u64,
    limits: Limits,
}

fn size(key: &str, value: &[u8]) -> u64 {
    u64::try_from(key.len() + value.len()).unwrap_or(u64::MAX)
}

impl State {
    /// Begins a call on these pairs.
    pub(crate) fn new(committed: OrdMap<String, Arc<[u8]>>, limits: &Limits) -> Self {
        Self {
            committed,
            limits: limits.clone(),
            ..Self::default()
        }
    }

    /// The writes, in the order in which they were made.
    pub(crate) fn into_writes(self) -> Vec<StateWrite> {
        self.writes
    }

    fn get(&self, key: &str) -> Option<&Arc<[u8]>> {
        match self.pending.get(key) {
            Some(value) => value.as_ref(),
            None => self.committed.get(key),
        }
    }

    fn write(
        &mut self,
        group: u32,
        key: String,
        value: Option<Vec<u8>>,
    ) -> Result<(), ApiViolation> {
        if key.is_empty() || key.len() > limits::KEY_BYTES {
            return Err(ApiViolation::malformed(format!(
                "a state key has {} bytes, not 1 to {}",
                key.len(),
                limits::KEY_BYTES
            )));
        }
        self.written = self.written_with(&key, value.as_deref());
        let uncommitted: Option<Arc<[u8]>> = value.as_deref().map(Arc::from);
        self.pending.insert(key.clone(), uncommitted);
        self.writes.push(StateWrite { group, key, value });
        Ok(())
    }

    fn written_with(&self, key: &str, value: Option<&[u8]>) -> u64 {
        self.written
            .saturating_add(size(key, value.unwrap_or_default()))
    }

    /// Whether the turn may write one more pair.
    fn fits(&self, key: &str, value: Option<&[u8]>) -> bool {
        let count = u64::try_from(self.writes.len()).unwrap_or(u64::MAX);
        self.written_with(key, value) <= self.limits.state_writes.0
            && count < self.limits.operations.into()
    }

    /// How many bytes the state may still grow after the pending writes. The kernel rejects any
    /// excess write with its group.
    fn remaining(&self) -> u64 {
        let committed = self.committed.iter();
        let kept = committed.filter(|(key, _)| !self.pending.contains_key(*key));
        let uncommitted = self.pending.iter();
        let uncommitted = uncommitted.filter_map(|(key, value)| Some((key, value.as_ref()?)));
        let used: u64 = kept
            .chain(uncommitted)
            .map(|(key, value)| size(key, value))
            .sum();
        self.limits.state.0.saturating_sub(used)
    }

    fn list(&self, prefix: &str, after: &str) -> Vec<String> {
        let first = if after >= prefix && !after.is_empty() {
            Bound::Excluded(after)
        } else {
            Bound::Included(prefix)
        };
        let range = (first, Bound::Unbounded);
        let mut committed = self
            .committed
            .range::<_, str>(range)
            .map(|(key, _)| key)
            .take_while(|key| key.starts_with(prefix))
            .filter(|key| !self.pending.contains_key(*key))
            .peekable();
        let mut uncommitted = self
            .pending
            .range::<str, _>(range)
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter_map(|(key, value)| value.as_ref().map(|_| key))
            .peekable();
        std::iter::from_fn(|| match (committed.peek(), uncommitted.peek()) {
            (Some(one), Some(other)) if one < other => committed.next(),
            (_, Some(_)) => uncommitted.next(),
            (_, None) => committed.next(),
        })
        .take(limits::KEYS_LISTED)
        .cloned()
        .collect()
    }
}

impl Sandbox {
    /// Records a write, if it fits in the turn.
    fn put(&mut self, group: u32, key: String, value: Option<Vec<u8>>) -> Result<(), ApiViolation> {
        if !self.state.fits(&key, value.as_deref()) {
            let limits = &self.state.limits;
            self.output_size.mark_full(group, || {
                format!(
                    "state writes exceed the limits per turn: {} in {} writes",
                    limits.state_writes, limits.operations
                )
            });
            return Ok(());
        }
        let bytes = write_bytes(&key, value.as_deref());
        if self.output_size.try_add(group, bytes) {
            self.state.write(group, key, value)?;
        }
        Ok(())
    }
}

impl bindings::state::Host for Sandbox {
    fn get(&mut self, key: String) -> wasmtime::Result<Option<Vec<u8>>> {
        let value = self.state.get(&key);
        self.meter
            .charge(key.len() + value.map_or(0, |value| value.len()))?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn set(&mut self, group: u32, key: String, value: Vec<u8>) -> wasmtime::Result<()> {
        self.require_turn("state.set")?;
        self.meter.charge(key.len() + value.len())?;
        Ok(self.put(group, key, Some(value))?)
    }

    fn delete(&mut self, group: u32, key: String) -> wasmtime::Result<()> {
        self.require_turn("state.delete")?;
        self.meter.charge(key.len())?;
        Ok(self.put(group, key, None)?)
    }

    fn bytes_left(&mut self) -> wasmtime::Result<u64> {
        // This scans all pairs.
        self.meter.charge(self.state.committed.len() * 100)?;
        Ok(self.state.remaining())
    }

    fn list(&mut self, prefix: String, after: String) -> wasmtime::Result<Vec<String>> {
        let keys = self.state.list(&prefix, &after);
        self.meter
            .charge(keys.iter().map(|key| 100 + key.len()).sum())?;
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::quantity::Bytes;

    use super::*;

    fn state(keys: &[&str], limits: &Limits) -> State {
        let pairs = keys
            .iter()
            .map(|key| ((*key).to_owned(), Arc::<[u8]>::from(&b"old"[..])));
        State::new(pairs.collect(), limits)
    }

    #[test]
    fn a_read_sees_the_writes_of_the_same_turn() {
        let mut state = state(&["a", "b"], &Limits::default());
        state
            .write(0, "a".to_owned(), Some(b"new".to_vec()))
            .unwrap();
        state.write(0, "b".to_owned(), None).unwrap();
        state
            .write(0, "c".to_owned(), Some(b"new".to_vec()))
            .unwrap();
        assert_eq!(state.get("a").unwrap().as_ref(), b"new");
        assert!(state.get("b").is_none());
        assert_eq!(state.list("", ""), ["a", "c"]);
    }

    #[test]
    fn keys_are_listed_in_order_after_a_key_and_within_a_prefix() {
        let mut state = state(&["p/a", "p/c", "q"], &Limits::default());
        state.write(0, "p/b".to_owned(), Some(Vec::new())).unwrap();
        assert_eq!(state.list("p/", ""), ["p/a", "p/b", "p/c"]);
        assert_eq!(state.list("p/", "p/a"), ["p/b", "p/c"]);
        assert_eq!(state.list("p/", "a"), ["p/a", "p/b", "p/c"]);
        assert!(state.list("p/", "q").is_empty());
    }

    #[test]
    fn the_remaining_size_includes_the_pending_writes() {
        let limits = Limits {
            state: Bytes(14),
            ..Limits::default()
        };
        let mut state = state(&["a", "b", "c"], &limits);
        assert_eq!(state.remaining(), 2);
        state.write(0, "a".to_owned(), None).unwrap();
        state.write(0, "b".to_owned(), Some(Vec::new())).unwrap();
        assert_eq!(state.remaining(), 9);
        let more = Some(b"too much".to_vec());
        state.write(0, "d".to_owned(), more.clone()).unwrap();
        state.write(0, "e".to_owned(), more).unwrap();
        assert_eq!(state.remaining(), 0);
    }

    #[test]
    fn key_length_is_validated() {
        let mut state = state(&[], &Limits::default());
        assert!(state.write(0, String::new(), None).is_err());
        assert!(state.write(0, "k".repeat(257), None).is_err());
        assert!(state.write(0, "k".repeat(256), None).is_ok());
    }
}
