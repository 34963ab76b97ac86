//! Restores the files of a snapshot.

use std::process::Stdio;

use kelson_model::backup_status::{Backup, BackupProgress};
use tokio::sync::watch::Sender;

use crate::error::{Error, ErrorKind};
use crate::output::{is_absent, is_security_label, is_unmapped_owner};
use crate::process::{Launcher, Process, Watch};
use crate::program::{JSON_SINCE, SPARSE_SINCE, XATTR_FILTER_SINCE};
use crate::repository::Repository;

/// The labels of SELinux, IMA and the like belong to the node. File capabilities are data.
const WITHOUT_LABELS: [&str; 2] = [
    "--exclude-xattr=security.*",
    "--exclude-xattr=!security.capability",
];

impl Repository {
    /// Whether a restore leaves holes where files have zeros.
    pub fn restores_holes(&self) -> bool {
        self.version >= SPARSE_SINCE
    }

    /// Writes a backup's files to `target`, below the launcher's directory. Each block is
    /// authenticated as it is read.
    ///
    /// # Errors
    /// The backup cannot be read or written. `target` may then hold a part of it.
    pub async fn restore(
        &self,
        launcher: &Launcher,
        backup: &Backup,
        target: &str,
        progress: &Sender<BackupProgress>,
    ) -> Result<(), Error> {
        let holder = self.holder_of(backup).await?;
        let holder = holder.as_ref().unwrap_or(self);
        let attempt = || holder.restore_once(launcher, backup, target, progress);
        let Err(error) = attempt().await else {
            return Ok(());
        };
        holder.repair_for_read(error).await?;
        attempt().await
    }

    async fn restore_once(
        &self,
        launcher: &Launcher,
        backup: &Backup,
        target: &str,
        progress: &Sender<BackupProgress>,
    ) -> Result<(), Error> {
        progress.send_replace(BackupProgress {
            done: 0,
            total: backup.size.unwrap_or_default().0,
        });
        let mut command = self.transfer(Some(launcher), "restore")?;
        command.args(self.restores_holes().then_some("--sparse"));
        if self.version >= XATTR_FILTER_SINCE {
            command.args(WITHOUT_LABELS);
        }
        command.args(["--no-lock", "--target", target, "--", &backup.id]);
        let (mut process, _) = Process::spawn(&mut command, Stdio::null())?;
        let tolerates: fn(&str) -> bool = if launcher.is_single_user {
            |it| is_unmapped_owner(it) || is_security_label(it)
        } else {
            is_security_label
        };
        let watch = Watch {
            progress: Some(progress),
            counts_writes: self.version < JSON_SINCE,
            tolerates: Some(tolerates),
            ..Watch::default()
        };
        process.finish(watch).await.map_err(|mut error| {
            let has = |phrases: &[&str]| phrases.iter().any(|it| error.message.contains(it));
            match error.kind {
                ErrorKind::Full => error.kind = ErrorKind::TargetFull,
                ErrorKind::Failed if has(&["lchown "]) => error.message += "; the node lacks that owner: use a root agent, or one with more subordinate IDs",
                ErrorKind::Failed if is_absent(&error.message) || has(&[ "unexpected EOF", "circuit breaker"]) => error.kind = ErrorKind::Damaged,
                _ => {}
            }
            error
        })
    }
}
