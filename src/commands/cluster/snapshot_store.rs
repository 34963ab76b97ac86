//! `kelson snapshot restore --from`: downloads the control plane's backup from a store.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_model::backup_status::Backup;
use kelson_model::backup_store::store_location;
use kelson_model::object::Namespace;
use kelson_restic::{Access, CONTROL_PLANE_FILE, Launcher, Repository};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::exit::{Exit, Failure};
use crate::output::{Progress, eprint_line};

/// The number of backups that a hint lists.
const MAX_LISTED: usize = 5;

/// The store to restore from.
#[derive(Debug, Args)]
pub(super) struct StoreFlags {
    /// Restore the control plane's backup from this BackupStore URL, using restic; S3 needs
    /// --endpoint, and its keys are read from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
    /// AWS_SESSION_TOKEN
    #[arg(
        long,
        value_name = "URL",
        requires = "passphrase_file",
        conflicts_with = "file"
    )]
    from: Option<String>,
    /// S3 server of that store
    #[arg(long, value_name = "URL", requires = "from", conflicts_with = "file")]
    endpoint: Option<String>,
    /// S3 region of that store
    #[arg(long, value_name = "NAME", requires = "endpoint")]
    region: Option<String>,
    /// PEM certificates that verify the S3 server
    #[arg(long, value_name = "FILE", requires = "endpoint")]
    endpoint_ca: Option<PathBuf>,
    /// Backup in that store; required if several clusters have written there [default: the newest]
    #[arg(long, value_name = "ID", requires = "from", conflicts_with = "file")]
    backup: Option<String>,
}

impl StoreFlags {
    /// Returns the snapshot file, and the temporary directory that holds it.
    pub(super) async fn download(
        &self,
        passphrase_file: Option<&Path>,
    ) -> Result<(PathBuf, TempDir)> {
        let access = self.access(passphrase_file)?;
        let refused = |error: kelson_restic::Error| Failure::new(Exit::Refused, error.to_string());
        let work = tempfile::tempdir().context("cannot create a temporary directory")?;
        let progress = Progress::start("Downloading the snapshot");
        let repository = Repository::open(&access, work.path())
            .await
            .map_err(refused)?;
        let listed = repository.list().await.map_err(refused)?;
        let backups = listed.items;
        if let Some(why) = listed.errors.first().filter(|_| self.backup.is_none()) {
            let message = format!("the newest backup may be unreadable: {why}");
            return Err(Failure::new(Exit::Refused, message)
                .with_hint(alternatives(&backups))
                .into());
        }
        let backup = choose(&backups, self.backup.as_deref())?;
        let launcher = Launcher {
            directory: work.path().join("snapshot"),
            ..Launcher::default()
        };
        crate::files::create_private_dir(&launcher.directory)?;
        let restored = repository
            .restore(&launcher, backup, ".", &watch::Sender::default())
            .await;
        restored.map_err(|it| refused(it).with_hint(alternatives(&backups)))?;
        drop(progress);
        eprint_line(&format!("using backup {}", describe(backup)));
        Ok((launcher.directory.join(CONTROL_PLANE_FILE), work))
    }

    fn access(&self, passphrase_file: Option<&Path>) -> Result<Access> {
        let given = self.from.as_ref().zip(passphrase_file);
        let (url, passphrase_file) =
            given.ok_or_else(|| Failure::usage("--from needs --passphrase-file"))?;
        let location = store_location(url, self.endpoint.as_deref()).map_err(|(field, why)| {
            Failure::usage(format!("--{} {why}", field.replace("url", "from")))
        })?;
        let key = |name: &str| match std::env::var(name).unwrap_or_default() {
            value if value.trim().is_empty() && self.endpoint.is_some() => {
                Err(Failure::usage(format!("set {name} to the store's key")))
            }
            value => Ok(value),
        };
        let read = |path: &PathBuf| crate::files::read_text(path, 1 << 20);
        let password = kelson_trust::read_passphrase(passphrase_file)?
            .expose()
            .to_owned();
        Ok(Access {
            is_control_plane: true,
            region: self.region.clone(),
            ca: self.endpoint_ca.as_ref().map(read).transpose()?,
            access_key: key("AWS_ACCESS_KEY_ID")?,
            secret_key: key("AWS_SECRET_ACCESS_KEY")?,
            session_token: std::env::var("AWS_SESSION_TOKEN")
                .ok()
                .filter(|it| !it.is_empty()),
            ..Access::new(Namespace::default_namespace(), location, password)
        })
    }
}

fn choose<'a>(backups: &'a [Backup], id: Option<&str>) -> Result<&'a Backup, Failure> {
    let unclear =
        |message: String| Failure::new(Exit::Refused, message).with_hint(alternatives(backups));
    let Some(newest) = backups.last() else {
        return Err(Failure::new(
            Exit::Refused,
            "the store has no backup of a control plane",
        ));
    };
    if let Some(id) = id {
        return match *Vec::from_iter(backups.iter().filter(|it| it.id.starts_with(id))) {
            [only] => Ok(only),
            ref found => Err(unclear(format!(
                "{} backups have an ID that starts with \"{id}\"",
                found.len()
            ))),
        };
    }
    // A restored cluster follows its predecessor. Interleaved backups are of unrelated clusters.
    let mut since_first = backups.iter().skip_while(|it| it.cluster != newest.cluster);
    match since_first.all(|it| it.cluster == newest.cluster) {
        true => Ok(newest),
        false => Err(unclear(
            "several clusters have backed up to this store".to_owned(),
        )),
    }
}

fn describe(backup: &Backup) -> String {
    format!(
        "{} (cluster {}, {})",
        backup.short_id(),
        backup.cluster,
        backup.time
    )
}

fn alternatives(backups: &[Backup]) -> String {
    let newest = Vec::from_iter(backups.iter().rev().take(MAX_LISTED).map(describe));
    format!(
        "choose one with --backup; the newest are {}",
        newest.join(", ")
    )
}
