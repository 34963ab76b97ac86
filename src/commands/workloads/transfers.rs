//! Starts moves, and lists, cancels and waits for moves and restores.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::Namespace;
use kelson_model::quantity::Bytes;
use kelson_model::request::Request;
use kelson_model::view::{List, VolumeResult, VolumeView};
use kelson_model::volume::VolumeState;
use kelson_model::volume_transfer::{ChangeVolumes, MoveVolume, TransferPhase, TransferView};

use crate::commands::options::agent::find_agent;
use crate::commands::options::lists::scope;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Palette, Progress, Table, Tint, age, eprint_line, now, print, sanitize};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a wait outlasts an outage of the kernel.
const PATIENCE: Duration = Duration::from_secs(60);

/// The arguments of `volumes move`.
#[derive(Debug, Args)]
pub(super) struct Move {
    /// A volume's ID (vol_3), or the NAME or KIND/NAME of a Volume or of a workload with one slot
    volume: String,
    /// Agent ID or unique name [default: an eligible one]
    #[arg(long, value_name = "AGENT")]
    to: Option<String>,
    /// Wait until the new volume is in place; exit 1 if the move fails
    #[arg(long)]
    wait: bool,
}

impl Move {
    pub(super) async fn run(&self, client: &Client, context: &Context) -> Result<Exit> {
        let volume = find_volume(client, context, &self.volume).await?;
        let request = MoveVolume {
            volume: volume.id.parse()?,
            to: agent_id(client, self.to.as_deref()).await?,
        };
        let id = submit(client, ChangeVolumes::Move(request)).await?;
        show(
            context,
            follow(client, Some(&volume.object.namespace), &[id], self.wait).await?,
        )
    }
}

/// The arguments of `volumes revert`.
#[derive(Debug, Args)]
pub(super) struct Revert {
    /// The ID of a replaced volume (vol_3)
    volume: VolumeId,
    /// Restart its tasks on it; the volumes in use are kept as orphans
    #[arg(long)]
    yes: bool,
    /// Wait until it is in place; exit 1 if that fails
    #[arg(long)]
    wait: bool,
}

impl Revert {
    pub(super) async fn run(&self, client: &Client, context: &Context) -> Result<Exit> {
        let volume = find_volume(client, context, &self.volume.to_string()).await?;
        if !self.yes {
            let message = format!(
                "slot {} of {} would restart with the data of {}",
                volume.slot, volume.object, volume.id
            );
            return Err(Failure::new(Exit::CheckFailed, message)
                .with_hint("add --yes; the volumes in use are kept as orphans")
                .into());
        }
        let id = submit(client, ChangeVolumes::Revert(self.volume)).await?;
        show(
            context,
            follow(client, Some(&volume.object.namespace), &[id], self.wait).await?,
        )
    }
}

/// An ID needs no lookup, which a role in one namespace may not make.
pub(super) async fn agent_id(client: &Client, name: Option<&str>) -> Result<Option<AgentId>> {
    let Some(name) = name else { return Ok(None) };
    match name.parse() {
        Ok(id) => Ok(Some(id)),
        Err(_) => Ok(Some(find_agent(client, name).await?.id.parse()?)),
    }
}

pub(super) async fn submit(client: &Client, change: ChangeVolumes) -> Result<u64> {
    Ok(client.submit(Request::ChangeVolumes(change)).await?.index.0)
}

async fn find_volume(client: &Client, context: &Context, text: &str) -> Result<VolumeView> {
    let (target, limit) = match text.parse::<VolumeId>() {
        Ok(_) => (None, context.explicit_namespace_filter()?),
        Err(_) => (
            Some(text.parse::<Target>().map_err(Failure::usage)?),
            context.namespace_filter()?,
        ),
    };
    let mut list: List<VolumeView> = client.get_as("/v1/volumes", &scope(limit.as_ref())).await?;
    list.items.retain(|it| match &target {
        Some(target) => is_current(it) && target.matches(&it.object.kind, &it.object.name),
        None => it.id == text,
    });
    list.items.dedup_by_key(|it| (it.object.clone(), it.slot));
    let message = match list.items.as_slice() {
        [one] => return Ok(one.clone()),
        [] => format!("no volume matches {text}"),
        _ => format!("{text} matches the volumes of several slots; give a volume's ID"),
    };
    Err(Failure::new(Exit::Refused, message)
        .with_hint("see `kelson volumes -A`")
        .into())
}

fn is_current(volume: &VolumeView) -> bool {
    volume.role.is_current() && volume.state != VolumeState::Going
}

pub(super) async fn transfers(
    client: &Client,
    limit: Option<&Namespace>,
) -> Result<List<TransferView>> {
    Ok(client
        .get_as("/v1/volumes/transfers", &scope(limit))
        .await?)
}

pub(super) async fn list(client: &Client, context: &Context) -> Result<Exit> {
    let list = transfers(client, context.namespace_filter()?.as_ref()).await?;
    print(context.format(), &list, |_| {
        table(&list.items, context.palette())
    })?;
    if list.items.is_empty() {
        eprint_line("no moves or restores; -A shows all namespaces");
    }
    Ok(Exit::Success)
}

pub(super) async fn cancel(client: &Client, context: &Context, volume: VolumeId) -> Result<Exit> {
    submit(client, ChangeVolumes::Cancel(volume)).await?;
    let answer = VolumeResult {
        volume: volume.to_string(),
        done: true,
    };
    print(context.format(), &answer, |_| {
        format!("the transfer of {volume} is cancelled; no data was changed\n")
    })?;
    Ok(Exit::Success)
}

/// Moves the owned volumes of an agent. It fails only after it has tried all of them.
pub(crate) async fn evacuate(client: &Client, agent: AgentId, wait: bool) -> Result<()> {
    let volumes: List<VolumeView> = client
        .get_as("/v1/volumes", &[("agent", &agent.to_string())])
        .await?;
    let (mut ids, mut has_failed) = (Vec::new(), false);
    for volume in volumes
        .items
        .iter()
        .filter(|it| it.state == VolumeState::Ready)
    {
        // It may move with an earlier one.
        let mut known = transfers(client, None).await?.items.into_iter();
        let known = known.find(|it| {
            it.phase != TransferPhase::Failed && it.volumes.iter().any(|it| it.source == volume.id)
        });
        if let Some(transfer) = known {
            ids.push(transfer.id);
        } else if volume.orphaned_at.is_some() {
            eprint_line(&format!("{} is an orphan, and stays on {agent}", volume.id));
        } else {
            match submit(
                client,
                ChangeVolumes::Move(MoveVolume {
                    volume: volume.id.parse()?,
                    to: None,
                }),
            )
            .await
            {
                Ok(id) => ids.push(id),
                Err(error) => {
                    eprint_line(&sanitize(&format!("{} stays: {error}", volume.id)));
                    has_failed = true;
                }
            }
        }
    }
    if report_failures(&follow(client, None, &ids, wait).await?) || has_failed {
        let failure = Failure::new(
            Exit::CheckFailed,
            format!("{agent} is draining, but not all of its volumes move"),
        );
        return Err(failure
            .with_hint("fix the cause and repeat the command, or run `kelson agents resume`")
            .into());
    }
    Ok(())
}

/// Reads some transfers, and optionally waits for their end.
pub(super) async fn follow(
    client: &Client,
    limit: Option<&Namespace>,
    ids: &[u64],
    wait: bool,
) -> Result<Vec<TransferView>> {
    let (progress, mut answered) = (Progress::start("Copying"), Instant::now());
    let mut shown = std::collections::BTreeMap::new();
    loop {
        match transfers(client, limit).await {
            Ok(List { mut items, .. }) => {
                answered = Instant::now();
                items.retain(|it| ids.contains(&it.id));
                if let Some(id) = ids.iter().find(|id| items.iter().all(|it| it.id != **id)) {
                    return Err(Failure::new(
                        Exit::CheckFailed,
                        format!("the outcome of transfer {id} is no longer retained"),
                    )
                    .with_hint("see `kelson volumes -A`")
                    .into());
                }
                let active =
                    Vec::from_iter(items.iter().filter(|it| wait && !it.phase.is_terminal()));
                let Some(first) = active.first() else {
                    return Ok(items);
                };
                progress.set(sanitize(&format!(
                    "{}: {} {}",
                    first.object,
                    first.phase.as_str(),
                    copied(first)
                )));
                for it in active {
                    // A log gets a line for each tenth.
                    let step = (
                        it.phase,
                        it.message.clone(),
                        it.done_bytes / (it.total_bytes / 10).max(1),
                    );
                    if shown.insert(it.id, step.clone()) != Some(step) {
                        eprint_line(
                            sanitize(&format!(
                                "{}: {} {} {}",
                                it.object,
                                it.phase.as_str(),
                                copied(it),
                                it.message
                            ))
                            .trim_end(),
                        );
                    }
                }
            }
            Err(error) if !wait || answered.elapsed() > PATIENCE => return Err(error),
            Err(_) => progress.set("Waiting for the kernel".to_owned()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn copied(transfer: &TransferView) -> String {
    match transfer.total_bytes {
        0 => String::new(),
        total => format!(
            "{} of {}",
            Bytes(transfer.done_bytes).humanize(),
            Bytes(total).humanize()
        ),
    }
}

fn report_failures(transfers: &[TransferView]) -> bool {
    let failed = Vec::from_iter(
        transfers
            .iter()
            .filter(|it| it.phase == TransferPhase::Failed),
    );
    for it in &failed {
        eprint_line(&sanitize(&format!(
            "the {} of {} failed, and no data was changed: {}",
            it.operation, it.object, it.message
        )));
    }
    !failed.is_empty()
}

pub(super) fn show(context: &Context, transfers: Vec<TransferView>) -> Result<Exit> {
    let list = List::new("TransferList", transfers);
    print(context.format(), &list, |_| {
        table(&list.items, context.palette())
    })?;
    if list.items.iter().any(|it| !it.phase.is_terminal()) {
        eprint_line("`kelson volumes transfers` shows the progress");
    }
    Ok(if report_failures(&list.items) {
        Exit::CheckFailed
    } else {
        Exit::Success
    })
}

fn table(transfers: &[TransferView], palette: Palette) -> String {
    let mut table = Table::new([
        "OPERATION",
        "OBJECT",
        "TO",
        "PHASE",
        "COPIED",
        "AGE",
        "MESSAGE",
    ]);
    let now = now();
    for it in transfers {
        let targets = Vec::from_iter(
            it.volumes
                .iter()
                .map(|it| format!("{} on {}", it.volume, it.agent)),
        );
        let tint = if it.phase == TransferPhase::Failed {
            Tint::Bad
        } else {
            Tint::Plain
        };
        table.push([
            it.operation.as_str().into(),
            it.object.to_string().into(),
            targets.join(", ").into(),
            Cell::new(it.phase.as_str(), tint),
            Cell::optional(Some(copied(it)).filter(|it| !it.is_empty())),
            age(&it.started_at, now).into(),
            sanitize(&it.message).into(),
        ]);
    }
    table.render(palette)
}
