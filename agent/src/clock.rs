//! Reads the boot clock: milliseconds since boot, including suspend.

use std::time::Duration;

use kelson_agent_core::BootTime;

/// The current time on the boot clock, which all processes of a node share.
pub(crate) fn now() -> BootTime {
    BootTime(kelson_shim::lease::boot_ms())
}

/// Converts a boot clock time to an `Instant`, assuming no suspend; `None` on overflow.
pub(crate) fn to_instant(moment: BootTime) -> Option<tokio::time::Instant> {
    let wait = moment.since(now()).0;
    tokio::time::Instant::now().checked_add(Duration::from_millis(wait))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kelson_model::quantity::Millis;

    #[test]
    fn the_boot_clock_agrees_with_process_start_times() {
        let own = kelson_shim::proc::stat(std::process::id());
        let started =
            BootTime(own.map_or(0, |stat| stat.start_ticks * kelson_shim::proc::MS_PER_TICK));
        let now = now();
        assert!(started.0 > 0 && started <= now.after(Millis(20)), "{now:?}");
    }
}
