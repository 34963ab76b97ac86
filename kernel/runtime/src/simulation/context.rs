//! Whether this thread simulates, its dice, and what has happened on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Draws a seeded number below its argument.
type Draw = Box<dyn FnMut(u64) -> u64>;

thread_local! {
    static DICE: RefCell<Option<Draw>> = const { RefCell::new(None) };
    static COUNTS: RefCell<BTreeMap<String, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Whether anything has panicked, be it in a task that nobody waits for.
static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// Simulates on this thread from now on; `draw` returns a seeded number below its argument.
pub fn begin(draw: impl FnMut(u64) -> u64 + 'static) {
    DICE.set(Some(Box::new(draw)));
}

/// Notes each panic of this process from now on.
pub fn watch_panics() {
    let say = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        say(panic);
        HAS_PANICKED.store(true, Ordering::Relaxed);
    }));
}

/// Completes soon after the first panic.
pub async fn panicked() {
    while !HAS_PANICKED.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Says whether this thread simulates.
pub fn is_simulated() -> bool {
    DICE.with_borrow(Option::is_some)
}

/// A number from 0 to below the limit.
pub fn below(limit: u64) -> u64 {
    DICE.with_borrow_mut(|dice| dice.as_mut().map_or(0, |draw| draw(limit)))
}

/// One of these, if there is one.
pub fn one_of<T: Copy>(from: &[T]) -> Option<T> {
    let place = usize::try_from(below(from.len() as u64)).ok()?;
    from.get(place).copied()
}

/// Counts something that runs should have seen.
pub fn count(what: &str) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(what.to_owned()).or_default() += 1);
}

/// How often what has happened; counts begin anew.
pub fn take_counts() -> BTreeMap<String, u64> {
    COUNTS.take()
}

/// Lets something take its time: rarely long.
pub async fn take_time(longest: Duration) {
    let micros = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
    let most = if below(20) == 0 { micros } else { micros / 20 };
    tokio::time::sleep(Duration::from_micros(below(most + 1))).await;
}
