//! Back-off of putting back: each time may be a rollout, so an object that somebody keeps changing
//! is put back ever more seldom.
//!
//! *Caveats*: only this loop remembers it; another leader begins anew.

use std::collections::BTreeMap;

use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;

/// So many times in a row an object is put back at once.
const AT_ONCE: u32 = 5;
/// The pause after the last of those; each further one is twice as long.
const FIRST_PAUSE: Millis = Millis(10_000);
/// No pause is longer.
const LONGEST_PAUSE: Millis = Millis(5 * 60_000);
/// An object that was not put back for so long is forgotten.
const QUIET: Millis = Millis(15 * 60_000);
/// Most objects that are remembered; others are put back at once.
const MOST_OBJECTS: usize = 10_000;

/// How often objects were put back in a row, and when last.
#[derive(Debug, Default)]
pub(crate) struct Reverts(BTreeMap<ObjectKey, (u32, WallTime)>);

impl Reverts {
    /// Notes that an object was put back.
    pub(crate) fn note(&mut self, key: &ObjectKey, now: WallTime) {
        if let Some((times, last)) = self.0.get_mut(key) {
            (*times, *last) = (times.saturating_add(1), now);
        } else if self.0.len() < MOST_OBJECTS {
            self.0.insert(key.clone(), (1, now));
        }
    }

    /// Forgets what has been quiet, and what lies ahead of a clock that was set far back.
    pub(crate) fn forget_quiet(&mut self, now: WallTime) {
        self.0
            .retain(|_, (_, last)| last.0.abs_diff(now.0) < QUIET.0);
    }

    /// Until when an object is not put back; absent: it is now.
    pub(crate) fn pause(&self, key: &ObjectKey, now: WallTime) -> Option<WallTime> {
        let (times, last) = self.0.get(key)?;
        let factor = 2_u64.saturating_pow(times.checked_sub(AT_ONCE)?);
        let pause = FIRST_PAUSE.0.saturating_mul(factor).min(LONGEST_PAUSE.0);
        let due = WallTime(last.0.saturating_add(pause));
        (now < due).then_some(due)
    }
}
