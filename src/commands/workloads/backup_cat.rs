//! `kelson backup cat`: prints a dump.

use std::collections::BTreeSet;
use std::io::Write as _;

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::backup_status::{Backup, BackupList};

use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, sanitize};

/// The arguments of `backup cat`.
#[derive(Debug, Args)]
pub(super) struct Cat {
    /// The NAME or KIND/NAME that was backed up, which need not exist any more
    object: Target,
    /// The start of a backup's ID [default: the newest verified dump]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Use only this BackupStore
    #[arg(long, value_name = "NAME")]
    store: Option<String>,
    /// The slot, if several have dumps
    #[arg(long, value_name = "N")]
    slot: Option<u32>,
    /// The volume's name, if several have dumps
    #[arg(long, value_name = "NAME")]
    volume: Option<String>,
}

impl Cat {
    pub(super) async fn run(&self, client: &Client, context: &Context) -> Result<Exit> {
        let namespace = context.namespace()?;
        let mut query = vec![("namespace", namespace.as_str())];
        query.extend(self.store.as_deref().map(|it| ("store", it)));
        let list: BackupList = client.get_as("/v1/backups", &query).await?;
        for error in &list.errors {
            eprint_line(&sanitize(error));
        }
        let backup = self.choose(list.items)?;
        eprint_line(&sanitize(&format!(
            "backup {} of {}, taken at {} by cluster {:.8}",
            backup.short_id(),
            backup.object,
            backup.time,
            backup.cluster
        )));
        let query = [
            ("namespace", namespace.as_str()),
            ("store", backup.store.as_str()),
            ("backup", backup.id.as_str()),
        ];
        let mut chunks = client.stream("/v1/backups/dump", &query).await?;
        while let Some(chunk) = chunks.chunk().await? {
            std::io::stdout().write_all(&chunk)?;
        }
        std::io::stdout().flush()?;
        Ok(Exit::Success)
    }

    fn choose(&self, mut backups: Vec<Backup>) -> Result<Backup, Failure> {
        backups.retain(|it| {
            self.object.matches(&it.object.kind, &it.object.name)
                && self.backup.as_ref().is_none_or(|id| it.id.starts_with(id))
                && self.slot.is_none_or(|slot| slot == it.slot)
                && self.volume.as_ref().is_none_or(|name| *name == it.volume)
        });
        let has_backups = !backups.is_empty();
        backups.retain(|it| it.file.is_some());
        let series = BTreeSet::from_iter(backups.iter().map(|it| {
            let slot = it.role.is_none().then_some(it.slot);
            (&it.object.kind, &it.volume, slot)
        }));
        let name = &self.object.name;
        if series.len() > 1 || self.backup.is_some() && backups.len() > 1 {
            let failure = Failure::usage(format!("several dumps of {name} match"));
            return Err(failure.with_hint("choose one with --slot, --volume or --backup"));
        }
        let newest = backups
            .into_iter()
            .max_by_key(|it| (!it.unverified, it.time));
        newest.ok_or_else(|| match has_backups {
            true => Failure::new(
                Exit::Refused,
                format!("{name} is backed up as files, not as a dump"),
            )
            .with_hint("use `kelson backup restore`"),
            false => Failure::new(Exit::Refused, format!("no backup of {name} matches"))
                .with_hint("see `kelson backup list`"),
        })
    }
}
