//! Retention and scrubs.

use kelson_model::backup_spec::Retention;

use crate::error::Error;
use crate::output::unreadable_snapshot;
use crate::repository::Repository;
use crate::tags::Series;

/// The number of scrubs that read all data once.
pub const SCRUB_PARTS: u32 = 30;

impl Repository {
    pub(crate) async fn expire(&self, series: &Series, keep: Retention) -> Result<(), Error> {
        let Retention {
            last,
            hourly,
            daily,
            weekly,
            monthly,
            yearly,
        } = keep;
        let counts = [
            ("last", last.max(1)),
            ("hourly", hourly),
            ("daily", daily),
            ("weekly", weekly),
            ("monthly", monthly),
            ("yearly", yearly),
        ];
        let (flags, selector) = (
            counts.map(|(name, count)| format!("--keep-{name}={count}")),
            series.selector(),
        );
        // A volume's path changes when it moves, so the selected snapshots are one group.
        let mut arguments = vec!["forget", "--quiet", "--group-by=", "--tag", &selector];
        arguments.extend(flags.iter().map(String::as_str));
        let warnings = self.run_locked(&arguments).await?;
        unreadable_snapshot(&warnings).map_or(Ok(()), Err)
    }

    pub(crate) async fn scrub(&self, number: u32) -> Result<(), Error> {
        let part = format!(
            "--read-data-subset={}/{SCRUB_PARTS}",
            number % SCRUB_PARTS + 1
        );
        let check = ["check", "--quiet", "--no-lock", &part];
        if let Some(error) = self.run(&check).await.err() {
            self.repair_for_read(error).await?;
            self.run(&check).await?;
        }
        self.run_locked(&["prune", "--quiet"]).await.map(drop)
    }
}
