//! `kelson backup restore`: previews and starts restores of volumes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::view::{List, VolumeView};
use kelson_model::volume_transfer::{ChangeVolumes, RestorePreview, RestoreQuery, TransferPhase};
use serde_json::json;

use super::backup::method_label;
use super::transfers::{agent_id, follow, show, submit, transfers};
use crate::commands::options::lists::{scope, source_statuses};
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, age, eprint_line, now, print, sanitize};

/// How long `--all --wait` waits for the next wave of a source.
const WAVE_TIMEOUT: Duration = Duration::from_secs(300);

/// The arguments of `backup restore`.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// The workload or Volume that gets the data: NAME or KIND/NAME
    #[arg(required_unless_present = "all")]
    object: Option<Target>,
    /// Restore every volume that has backups and no data, in all namespaces unless -n is given
    #[arg(long, conflicts_with_all = ["object", "backup", "from", "from_namespace", "slot", "volume"])]
    all: bool,
    /// The start of a backup's ID [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Use the backups of this NAME or KIND/NAME, which need not exist any more
    #[arg(long, value_name = "OBJECT")]
    from: Option<Target>,
    /// Use the stores of this namespace; needs the admin role
    #[arg(long, value_name = "NAMESPACE")]
    from_namespace: Option<Namespace>,
    /// Use only this BackupStore
    #[arg(long, value_name = "NAME")]
    store: Option<String>,
    /// Restore only this slot
    #[arg(long, value_name = "N")]
    slot: Option<u32>,
    /// Restore only the volume of this name
    #[arg(long, value_name = "NAME")]
    volume: Option<String>,
    /// Agent ID or unique name [default: the current one, or an eligible one]
    #[arg(long, value_name = "AGENT")]
    to: Option<String>,
    /// Leave the dependencies of a package instance as they are
    #[arg(long, conflicts_with = "empty")]
    without_dependencies: bool,
    /// Run `backup.mask` also for the backups of this namespace, as in a staging cluster
    #[arg(long, conflicts_with_all = ["empty", "no_mask"])]
    mask: bool,
    /// Do not run `backup.mask` for the backups of another namespace
    #[arg(long, conflicts_with = "empty")]
    no_mask: bool,
    /// Restore nothing, and let the volumes that wait for a restore start empty
    #[arg(long, conflicts_with_all = ["all", "backup", "from", "from_namespace", "store", "slot", "volume", "to"])]
    empty: bool,
    /// Proceed after the preview
    #[arg(long)]
    yes: bool,
    /// Wait until the new volumes are in use and dumps are loaded; exit 1 if a restore fails
    ///
    /// With --all, it includes the objects of later waves, and waits up to 5 minutes for each wave.
    #[arg(long)]
    wait: bool,
}

impl Restore {
    pub(super) async fn run(&self, client: &Client, context: &Context) -> Result<Exit> {
        let Some(target) = &self.object else {
            return self.restore_all(client, context).await;
        };
        // A Volume often has the name of its workload, so the one with volumes takes precedence.
        let limit = context.namespace_filter()?;
        let volumes: List<VolumeView> =
            client.get_as("/v1/volumes", &scope(limit.as_ref())).await?;
        let owned = volumes
            .items
            .into_iter()
            .filter(|it| it.orphaned_at.is_none());
        let key = match target.select(BTreeSet::from_iter(owned.map(|it| it.object)))? {
            Some(key) => key,
            None => target.find(client, context).await?,
        };
        if self.empty {
            return self.start_empty(client, context, key).await;
        }
        let preview = self.preview(client, &key).await?;
        if !self.yes {
            return show_previews(context, vec![preview]);
        }
        let id = start(client, preview).await?;
        show(
            context,
            follow(client, Some(&key.namespace), &[id], self.wait).await?,
        )
    }

    async fn preview(&self, client: &Client, key: &ObjectKey) -> Result<RestorePreview> {
        let query = RestoreQuery {
            from_kind: self.from.as_ref().and_then(|it| it.kind.clone()),
            from_name: self.from.as_ref().map(|it| it.name.clone()),
            from_namespace: self.from_namespace.clone(),
            store: self.store.clone(),
            backup: self.backup.clone(),
            slot: self.slot,
            volume: self.volume.clone(),
            to: agent_id(client, self.to.as_deref()).await?,
            only_missing: self.all,
            without_dependencies: self.without_dependencies,
            mask: (self.mask || self.no_mask).then_some(self.mask),
        };
        let _progress = Progress::start("Reading the store");
        let path = format!(
            "/v1/plan/restore?kind={}&namespace={}&name={}",
            key.kind, key.namespace, key.name
        );
        Ok(client.post_as(&path, &query).await?)
    }

    async fn start_empty(
        &self,
        client: &Client,
        context: &Context,
        key: ObjectKey,
    ) -> Result<Exit> {
        eprint_line(&sanitize(&format!(
            "The waiting volumes of {key} start empty. Their backups become the newest, and retention then deletes the older ones."
        )));
        match self.yes {
            true => drop(submit(client, ChangeVolumes::StartEmpty(key.clone())).await?),
            false => eprint_line("nothing was changed; add --yes to proceed"),
        }
        print(
            context.format(),
            &json!({"object": key, "done": self.yes}),
            |_| String::new(),
        )?;
        Ok(if self.yes {
            Exit::Success
        } else {
            Exit::CheckFailed
        })
    }

    /// Objects of a later wave are applied only once the earlier ones are restored, so a wait
    /// repeats until the sources have none left.
    async fn restore_all(&self, client: &Client, context: &Context) -> Result<Exit> {
        let limit = context.explicit_namespace_filter()?;
        let limit = limit.as_ref();
        let (mut seen, mut previews, mut results) = (BTreeSet::new(), Vec::new(), Vec::new());
        let (mut has_failed, mut waiting_since) = (false, None);
        loop {
            let sources = source_statuses(client, limit).await?;
            let has_more = sources
                .iter()
                .any(|it| it.applied.is_none() || it.kept.iter().any(|it| it.reason.is_waiting()));
            let keys: List<ObjectKey> = client
                .get_as("/v1/volumes/restorable", &scope(limit))
                .await?;
            let (running, mut ids) = (transfers(client, limit).await?.items, Vec::new());
            // The restore of an object covers its own dependencies, whose names are longer.
            let mut keys = keys.items;
            keys.sort_by_key(|it| it.name.len());
            for key in keys {
                if !seen.insert(key.clone()) {
                    continue;
                }
                if let Some(it) = running.iter().find(|it| {
                    it.object == key && it.operation == "restore" && !it.phase.is_terminal()
                }) {
                    ids.push(it.id);
                    continue;
                }
                let attempt = async {
                    let preview = self.preview(client, &key).await?;
                    let dependencies = preview.request.dependencies.iter();
                    seen.extend(dependencies.map(|it| it.object.clone()));
                    match preview {
                        it if it.backups.is_empty() => eprint_line(&sanitize(&format!(
                            "{key} has no backups of its volumes without data"
                        ))),
                        it if self.yes => ids.push(start(client, it).await?),
                        it => previews.push(it),
                    }
                    anyhow::Ok(())
                };
                if let Err(error) = attempt.await {
                    eprint_line(&sanitize(&format!("{key} is not restored: {error}")));
                    has_failed = true;
                }
            }
            if !previews.is_empty() {
                return show_previews(context, previews);
            }
            results.extend(follow(client, limit, &ids, self.wait).await?);
            has_failed |= results.iter().any(|it| it.phase == TransferPhase::Failed);
            if has_failed || !has_more || !self.wait || !self.yes {
                if has_more {
                    eprint_line(
                        "a source has not applied all objects yet; repeat this command for them",
                    );
                } else if results.is_empty() && !has_failed {
                    eprint_line("nothing to restore");
                }
                return show(context, results)
                    .map(|it| if has_failed { Exit::CheckFailed } else { it });
            }
            waiting_since = waiting_since.filter(|_| ids.is_empty());
            let since = waiting_since.get_or_insert_with(|| {
                eprint_line("waiting until the sources have applied all objects");
                Instant::now()
            });
            if since.elapsed() > WAVE_TIMEOUT {
                show(context, results)?;
                let failure = Failure::new(Exit::TimedOut, "a source has not applied all objects");
                return Err(failure
                    .with_hint("see `kelson status -A`, then repeat this command")
                    .into());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn start(client: &Client, preview: RestorePreview) -> Result<u64> {
    eprint_line(describe(&preview).trim_end());
    submit(client, ChangeVolumes::Restore(Box::new(preview.request))).await
}

fn show_previews(context: &Context, previews: Vec<RestorePreview>) -> Result<Exit> {
    let list = List::new("RestorePreviewList", previews);
    print(context.format(), &list, |_| {
        list.items.iter().map(describe).collect()
    })?;
    eprint_line("nothing was changed; add --yes to restore");
    Ok(Exit::CheckFailed)
}

fn describe(preview: &RestorePreview) -> String {
    let (mut lines, now) = (Vec::new(), now());
    let mut sources = preview.backups.iter().zip(&preview.agents);
    let list = |title: &str, items: &[String]| {
        (!items.is_empty()).then(|| format!("  {title}: {}", items.join(", ")))
    };
    for restored in preview.request.objects() {
        lines.push(match lines.is_empty() {
            true => format!("Restore {}:", restored.object),
            false => format!("and its dependency {}:", restored.object),
        });
        for (volume, (backup, agent)) in restored.volumes.iter().zip(sources.by_ref()) {
            let size = backup
                .size
                .map(|it| format!(", {}", it.humanize()))
                .unwrap_or_default();
            lines.push(format!(
                "  {} of slot {} on {agent}, from backup {} of {} ({} old, {}{size}, cluster {:.8})",
                volume.name,
                volume.slot,
                backup.short_id(),
                backup.object,
                age(&backup.time.to_string(), now),
                method_label(backup),
                backup.cluster
            ));
        }
        let is_empty = |slot: &&u32| restored.volumes.iter().all(|it| it.slot != **slot);
        let empty = Vec::from_iter(restored.emptied.iter().filter(is_empty).map(u32::to_string));
        lines.extend(list("slots that restart empty", &empty));
    }
    lines.extend(preview.steps.iter().map(|it| format!("  {it}")));
    lines.extend(list("tasks that restart", &preview.stopped));
    lines.extend(list("kept as orphans", &preview.replaced));
    lines.iter().map(|it| sanitize(it) + "\n").collect()
}
