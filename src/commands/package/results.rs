//! Prints what the tests of a package have measured.

use std::time::Duration;

use kelson_package_manager::EpisodeResult;

use crate::output::{Cell, Palette, Table, section};

pub(super) fn seconds(milliseconds: u64) -> String {
    format!("{:.1}s", Duration::from_millis(milliseconds).as_secs_f64())
}

/// Empty without episodes.
pub(super) fn episode_table(episodes: &[EpisodeResult], palette: Palette) -> String {
    let mut table = Table::new(["EPISODE", "LONGEST WRITE PAUSE", "LOST WRITES"]);
    for it in episodes {
        table.push([
            Cell::plain(&it.name),
            Cell::optional(it.longest_pause_ms.map(seconds)),
            it.lost_writes.to_string().into(),
        ]);
    }
    section("Drill", &table.render(palette), palette)
}
