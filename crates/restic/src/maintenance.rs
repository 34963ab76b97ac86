//! Retention, scrubs and changes of the password.

use futures_util::{StreamExt as _, stream};
use kelson_model::backup_spec::Retention;

use crate::error::{Error, ErrorKind};
use crate::listing::CONNECTIONS;
use crate::output::unreadable_snapshot;
use crate::repository::Repository;
use crate::tags::Series;
use crate::volumes::folder_of;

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
        let own = match folder_of(series) {
            Some(name) => self.volume(&name).await?,
            None => None,
        };
        let warnings = own.as_ref().unwrap_or(self).run_locked(&arguments).await?;
        unreadable_snapshot(&warnings).map_or(Ok(()), Err)
    }

    /// Gives the repository of each volume the current keys, also if the volume no longer exists.
    pub(crate) async fn distribute_keys(&self) -> Result<(), Error> {
        let open = |name: String| async move { self.volume(&name).await.err() };
        let opened = stream::iter(self.volume_names().await?).map(open);
        let errors: Vec<_> = opened.buffered(CONNECTIONS).collect().await;
        // The scrub and the volume's own backups report a lost or damaged one.
        let mut errors = errors.into_iter().flatten();
        let error =
            errors.find(|it| !matches!(it.kind, ErrorKind::Unexpected | ErrorKind::Damaged));
        error.map_or(Ok(()), Err)
    }

    /// Frees space only once every repository has passed.
    pub(crate) async fn scrub(&self, number: u32) -> Result<(), Error> {
        let (mut all, mut errors) = (vec![self.clone()], Vec::new());
        for name in self.volume_names().await? {
            match self.volume(&name).await {
                Ok(own) => all.extend(own),
                Err(error) if error.kind == ErrorKind::Unreachable => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        for repository in &all {
            match repository.check_part(number).await {
                Ok(()) => {}
                Err(error) if error.kind == ErrorKind::Unreachable => return Err(error),
                Err(error) => errors.push(repository.name_volume(error)),
            }
        }
        for error in &errors {
            tracing::warn!(%error, "a repository failed its scrub");
        }
        // Known damage makes the next backups check what they share.
        if let Some(error) = errors
            .into_iter()
            .min_by_key(|it| it.kind != ErrorKind::Damaged)
        {
            return Err(error);
        }
        for repository in &all {
            let pruned = repository.run_locked(&["prune", "--quiet"]).await;
            pruned.map_err(|it| repository.name_volume(it))?;
        }
        Ok(())
    }

    async fn check_part(&self, number: u32) -> Result<(), Error> {
        let part = format!(
            "--read-data-subset={}/{SCRUB_PARTS}",
            number % SCRUB_PARTS + 1
        );
        let check = ["check", "--quiet", "--no-lock", &part];
        if let Some(error) = self.run(&check).await.err() {
            self.repair_for_read(error).await?;
            self.run(&check).await?;
        }
        Ok(())
    }

    fn name_volume(&self, mut error: Error) -> Error {
        if self.access.volume.is_some() {
            error.message = format!("in {}: {}", self.access.folder(), error.message);
        }
        error
    }
}
