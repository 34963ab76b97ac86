//! `kelson volumes`: lists, moves and deletes persistent volumes.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::Client;
use kelson_model::backup_status::{BackupStatus, describe_age};
use kelson_model::id::VolumeId;
use kelson_model::report::ObjectStatus;
use kelson_model::request::{DeleteVolume, Request};
use kelson_model::view::{List, VolumeResult, VolumeView};
use kelson_model::volume::{VolumeRole, VolumeState};

use super::{backup, transfers};
use crate::commands::options::lists::{scope, status};
use crate::commands::options::stale::Freshness;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::now as wall;
use crate::output::{Cell, Palette, Table, Tint, age, eprint_line, now, print, sanitize};

/// The arguments of `volumes`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Volumes {
    #[command(subcommand)]
    verb: Option<VolumeAction>,
    #[command(flatten)]
    freshness: Freshness,
}

/// What to do with volumes; otherwise they are listed.
#[derive(Debug, Subcommand)]
enum VolumeAction {
    /// Copy a volume to another node while its tasks run, then restart them there
    ///
    /// It needs the operator role.
    Move(transfers::Move),
    /// Undo a restore: put a volume that it replaced back in use
    ///
    /// Without --yes, it changes nothing and exits with 1. It needs the operator role.
    Revert(transfers::Revert),
    /// List moves and restores with their progress
    Transfers,
    /// Cancel a move or restore, and keep the data as it was
    Cancel {
        /// The ID of the old or the new volume
        volume: VolumeId,
    },
    /// Delete a volume and its data
    ///
    /// A volume in use exits with 1 unless you pass --yes. The only other command that deletes
    /// volumes is `kelson dev --reset --yes`.
    Delete {
        /// The volume's id (vol_3)
        volume: VolumeId,
        /// Delete even if in use: the task stops, and its slot starts empty or waits for a restore
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(arguments: &Volumes, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    if let Some(verb) = &arguments.verb {
        return match verb {
            VolumeAction::Delete { volume, yes } => delete(&client, context, *volume, *yes).await,
            VolumeAction::Move(request) => request.run(&client, context).await,
            VolumeAction::Revert(request) => request.run(&client, context).await,
            VolumeAction::Transfers => transfers::list(&client, context).await,
            VolumeAction::Cancel { volume } => transfers::cancel(&client, context, *volume).await,
        };
    }
    let client = arguments.freshness.apply(client);
    let limit = context.namespace_filter()?;
    let list: List<VolumeView> = client.get_as("/v1/volumes", &scope(limit.as_ref())).await?;
    print(context.format(), &list, |_| table(&list, context.palette()))?;
    if list.items.is_empty() {
        match &limit {
            Some(namespace) => eprint_line(&format!(
                "no volumes in namespace {namespace}; -A shows all namespaces"
            )),
            None => eprint_line("no volumes"),
        }
    } else {
        let report = status(&client, limit.as_ref()).await?;
        for line in report.objects.iter().filter_map(resize_warning) {
            eprint_line(&line);
        }
    }
    Ok(Exit::Success)
}

/// A warning if an object's status reports that its volumes could not grow.
fn resize_warning(object: &ObjectStatus) -> Option<String> {
    let is_small = object.reason.as_deref() == Some("VolumeSmall");
    let message = object.message.as_deref().filter(|_| is_small)?;
    Some(sanitize(&format!(
        "{message}; see `kelson why {}/{} -n {}`",
        object.kind, object.name, object.namespace
    )))
}

/// Deletes a volume. If an object owns it, shows what would be lost and requires `--yes`.
async fn delete(client: &Client, context: &Context, id: VolumeId, yes: bool) -> Result<Exit> {
    let limit = context.explicit_namespace_filter()?;
    let list: List<VolumeView> = client.get_as("/v1/volumes", &scope(limit.as_ref())).await?;
    let known = list.items.iter().find(|known| known.id == id.to_string());
    let Some(volume) = known else {
        return Err(
            Failure::new(Exit::Refused, format!("volume {id} not found"))
                .with_hint("see `kelson volumes -A`")
                .into(),
        );
    };
    let is_owned = volume.orphaned_at.is_none();
    if is_owned {
        // If this fails, the warning omits backups.
        let statuses = backup::statuses(client, Some(&volume.object.namespace)).await;
        let series = statuses.iter().flatten().find(|it| {
            it.object == volume.object
                && it.volume == volume.name
                && it.slot.is_none_or(|slot| slot == volume.slot)
        });
        eprint_line(&data_loss_warning(volume, series));
    }
    let done = !is_owned || yes;
    if done {
        // An object may have adopted it since it was listed.
        let delete = DeleteVolume {
            volume: id,
            owned: yes,
        };
        let request = Request::DeleteVolume(delete);
        client.submit(request).await?;
    } else {
        eprint_line(&format!(
            "nothing was changed; run `kelson volumes delete {id} --yes` to delete it"
        ));
    }
    let answer = VolumeResult {
        volume: id.to_string(),
        done,
    };
    print(context.format(), &answer, |_| match done {
        true => format!("{id} is marked for deletion; its agent will remove the data\n"),
        false => String::new(),
    })?;
    Ok(if done {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

/// Describes what deleting an owned volume destroys.
fn data_loss_warning(volume: &VolumeView, series: Option<&BackupStatus>) -> String {
    let (id, slot) = (&volume.id, volume.slot);
    let size = volume.size.humanize();
    if volume.role == VolumeRole::Standby {
        return format!("{id} is being filled. Deleting it cancels its move or restore.");
    }
    let age = series.map_or(String::new(), |it| {
        format!(" ({})", describe_age([it], wall()))
    });
    let next = match series.map(|it| it.last.is_some()) {
        None => "restarts empty",
        Some(true) => "waits for `kelson backup restore` unless a replica has the data",
        Some(false) => "restarts empty unless its store may have an earlier backup",
    };
    if volume.object.kind == kelson_model::volume::VOLUME {
        return sanitize(&format!(
            "{id} ({size}) is the data of {}. All of it will be lost{age}, and every task that mounts it will be stopped.",
            volume.object
        ));
    }
    let ends = volume
        .task
        .as_ref()
        .map(|task| format!("; {task} will be stopped"));
    sanitize(&format!(
        "{id} ({}, {size}) belongs to slot {slot} of {}. All its data will be lost{age}, and the \
         slot {next}{}.",
        volume.name,
        volume.object,
        ends.unwrap_or_default()
    ))
}

pub(crate) fn table(list: &List<VolumeView>, palette: Palette) -> String {
    let mut table = Table::new([
        "ID",
        "NAME",
        "SLOT",
        "NAMESPACE",
        "SIZE",
        "AGENT",
        "STATE",
        "AGE",
        "ORPHANED",
        "AGENT-NAME",
    ]);
    let now = now();
    for volume in &list.items {
        let slot = match volume.object.kind == kelson_model::volume::VOLUME
            && volume.name == volume.object.name
        {
            true => "shared".to_owned(),
            false => format!("{}.{}", volume.object.name, volume.slot),
        };
        let tint = match volume.state {
            VolumeState::Missing => Tint::Bad,
            VolumeState::Creating | VolumeState::Ready | VolumeState::Going => Tint::Plain,
        };
        let state = match (volume.state, volume.role) {
            (VolumeState::Creating, VolumeRole::Standby) => "standby",
            (VolumeState::Ready, VolumeRole::Replaced) => "replaced",
            (VolumeState::Creating, _) if volume.held => "held",
            (state, _) => state.as_str(),
        };
        table.push([
            volume.id.as_str().into(),
            volume.name.as_str().into(),
            slot.into(),
            volume.object.namespace.as_str().into(),
            volume.size.humanize().into(),
            volume.agent.as_str().into(),
            Cell::new(state, tint),
            age(&volume.made_at, now).into(),
            Cell::optional(volume.orphaned_at.as_deref().map(|at| age(at, now))),
            Cell::optional(volume.agent_name.as_deref()),
        ]);
    }
    table.render(palette)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    fn volume(id: &str, task: Option<&str>, orphaned: Option<&str>) -> VolumeView {
        serde_json::from_value(json!({
            "id": id, "name": "data", "slot": 1, "agent": "agt_2", "agentName": "node-2",
            "size": "10Gi", "state": "ready",
            "object": {"kind": "Service", "namespace": "shop", "name": "db"},
            "madeAt": "2999-01-01T00:00:00Z", "orphanedAt": orphaned, "task": task,
        }))
        .unwrap()
    }

    #[test]
    fn volumes_are_listed_with_their_current_or_former_owner() {
        let orphaned = Some("2999-01-01T00:00:00Z");
        let items = vec![volume("vol_1", None, None), volume("vol_2", None, orphaned)];
        assert_eq!(
            table(&List::new("VolumeList", items), Palette::plain()),
            "\
ID     NAME  SLOT  NAMESPACE  SIZE  AGENT  STATE  AGE  ORPHANED  AGENT-NAME
vol_1  data  db.1  shop       10Gi  agt_2  ready  0s   -         node-2
vol_2  data  db.1  shop       10Gi  agt_2  ready  0s   0s        node-2
"
        );
    }

    #[test]
    fn a_volume_that_could_not_grow_points_to_why() {
        let reported = |reason: &str| {
            let row = json!({"kind": "Service", "namespace": "shop", "name": "db", "generation": 2,
                "sync": "Synced", "health": "Healthy", "reason": reason, "message": "vol_1 has 5Gi",
                "tasks": {"desired": 1, "running": 1, "healthy": 1}});
            resize_warning(&serde_json::from_value(row).unwrap())
        };
        let line = "vol_1 has 5Gi; see `kelson why Service/db -n shop`";
        assert_eq!(reported("VolumeSmall").as_deref(), Some(line));
        assert_eq!(reported("RolledBack"), None);
    }

    #[test]
    fn deleting_an_owned_volume_warns_of_the_data_loss() {
        assert_eq!(
            data_loss_warning(&volume("vol_1", Some("tsk_7"), None), None),
            "vol_1 (data, 10Gi) belongs to slot 1 of Service shop/db. All its data will be lost, and the slot restarts empty; tsk_7 will be stopped."
        );
    }
}
