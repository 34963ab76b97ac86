//! The thread-local state of a simulation: its seeded RNG and event counters.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Draws a seeded number below its argument.
type Draw = Box<dyn FnMut(u64) -> u64>;

thread_local! {
    static RNG: RefCell<Option<Draw>> = const { RefCell::new(None) };
    static COUNTS: RefCell<BTreeMap<String, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Whether anything has panicked, even a detached task.
static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// Simulates on this thread from now on; `draw` returns a seeded number below its argument.
pub fn begin(draw: impl FnMut(u64) -> u64 + 'static) {
    RNG.set(Some(Box::new(draw)));
}

/// Notes each panic of this process from now on.
pub fn watch_panics() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        previous_hook(panic);
        HAS_PANICKED.store(true, Ordering::Relaxed);
    }));
}

/// Completes soon after the first panic.
pub async fn panicked() {
    while !HAS_PANICKED.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Whether this thread runs a simulation.
pub fn is_simulated() -> bool {
    RNG.with_borrow(Option::is_some)
}

/// A random number in `0..limit`.
pub fn below(limit: u64) -> u64 {
    RNG.with_borrow_mut(|rng| rng.as_mut().map_or(0, |draw| draw(limit)))
}

/// A random element, if there is one.
pub fn one_of<T: Copy>(from: &[T]) -> Option<T> {
    let index = usize::try_from(below(from.len() as u64)).ok()?;
    from.get(index).copied()
}

/// Counts an event that runs should exercise.
pub fn count(what: &str) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(what.to_owned()).or_default() += 1);
}

/// Returns and resets the event counts.
pub fn take_counts() -> BTreeMap<String, u64> {
    COUNTS.take()
}

/// Sleeps for a random time that is usually short and at most `longest`.
pub async fn simulate_latency(longest: Duration) {
    let micros = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
    let max = if below(20) == 0 { micros } else { micros / 20 };
    tokio::time::sleep(Duration::from_micros(below(max + 1))).await;
}
