//! The machine's boot clock: milliseconds since the machine's start, the time that it slept
//! included.

use std::time::Duration;

use kelson_agent_core::Moment;

/// The moment on the boot clock. All processes of a machine read the same one.
pub(crate) fn now() -> Moment {
    Moment(kelson_shim::lease::boot_ms())
}

/// When a moment comes, as far as the machine stays awake; absent: it is too far away to be said.
pub(crate) fn instant_of(moment: Moment) -> Option<tokio::time::Instant> {
    let wait = moment.since(now()).0;
    tokio::time::Instant::now().checked_add(Duration::from_millis(wait))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kelson_model::quantity::Millis;

    #[test]
    fn the_boot_clock_counts_as_process_starts_do() {
        let own = kelson_shim::proc::stat(std::process::id());
        let started =
            Moment(own.map_or(0, |stat| stat.start_ticks * kelson_shim::proc::MS_PER_TICK));
        let now = now();
        assert!(started.0 > 0 && started <= now.after(Millis(20)), "{now:?}");
    }
}
