//! Backs off drift correction for an object that keeps being changed, because each revert may cause
//! a rollout.
//!
//! *Caveats*: the state is local to this loop, so a new leader starts over.

use std::collections::BTreeMap;

use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;

/// The number of consecutive reverts without a delay.
const IMMEDIATE_REVERTS: u32 = 5;
/// The first delay after those. It doubles with each further revert.
const INITIAL_BACKOFF: Millis = Millis(10_000);
/// The maximum delay.
const MAX_BACKOFF: Millis = Millis(5 * 60_000);
/// An object's count is reset after this long without a revert.
const RESET_AFTER: Millis = Millis(15 * 60_000);
/// Maximum number of tracked objects. Others are reverted immediately.
const MAX_OBJECTS: usize = 10_000;

/// Each object's number of consecutive reverts, and the time of the last.
#[derive(Debug, Default)]
pub(crate) struct RevertBackoff(BTreeMap<ObjectKey, (u32, WallTime)>);

impl RevertBackoff {
    /// Records a revert.
    pub(crate) fn record(&mut self, key: &ObjectKey, now: WallTime) {
        if let Some((times, last)) = self.0.get_mut(key) {
            (*times, *last) = (times.saturating_add(1), now);
        } else if self.0.len() < MAX_OBJECTS {
            self.0.insert(key.clone(), (1, now));
        }
    }

    /// Drops idle entries, and those far in the future after the clock was set back.
    pub(crate) fn expire(&mut self, now: WallTime) {
        self.0
            .retain(|_, (_, last)| last.0.abs_diff(now.0) < RESET_AFTER.0);
    }

    /// When an object may next be reverted, or `None` for now.
    pub(crate) fn paused_until(&self, key: &ObjectKey, now: WallTime) -> Option<WallTime> {
        let (times, last) = self.0.get(key)?;
        let factor = 2_u64.saturating_pow(times.checked_sub(IMMEDIATE_REVERTS)?);
        let backoff = INITIAL_BACKOFF.0.saturating_mul(factor).min(MAX_BACKOFF.0);
        let due = WallTime(last.0.saturating_add(backoff));
        (now < due).then_some(due)
    }
}
