//! When a repository is asked again.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

use kelson_model::quantity::Millis;

const USUAL: Millis = Millis(30_000);
/// The longest that failures make of a shorter interval.
const LONGEST: u64 = 300_000;

/// The time until the next fetch, after so many failures in a row.
///
/// The first failure changes nothing; each further one doubles the interval, up to five minutes. So
/// a forge in trouble is never asked more often than one that does well. Chance takes up to a tenth
/// off, which parts sources that began together.
pub fn pause(interval: Option<Millis>, failures: u32) -> Duration {
    let Millis(interval) = interval.unwrap_or(USUAL);
    let factor = 2_u64.saturating_pow(failures.saturating_sub(1));
    let whole = interval.saturating_mul(factor).min(LONGEST.max(interval));
    let chance = RandomState::new().build_hasher().finish();
    Duration::from_millis(whole - chance % (whole / 10 + 1))
}
