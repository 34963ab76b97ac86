//! `kelson rollout`: follows, steers and reverses the rollout of a workload.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::object_query;
use kelson_model::object::ObjectKey;
use kelson_model::view::ObjectView;
use serde_json::json;

use super::rollout_status::{self, RolloutStatus};
use super::rollout_undo::{self, Abort, RolloutHistory, Undo};
use crate::commands::framework::command::call_for_workload;
use crate::context::Context;
use crate::exit::Exit;

/// The arguments of `rollout`.
#[derive(Debug, Args)]
pub(crate) struct Rollout {
    #[command(subcommand)]
    verb: RolloutAction,
}

#[derive(Debug, Subcommand)]
enum RolloutAction {
    /// Follow a rollout until it completes or fails
    ///
    /// It works for any workload, and has the exit codes of `kelson wait`. `-o json` prints the
    /// object's row of `kelson status`.
    Status(RolloutStatus),
    /// Advance the rollout past its current step
    ///
    /// The step's soak and gates are skipped.
    Promote(Promote),
    /// Stop updating further slots
    Pause(WorkloadArgument),
    /// Resume a paused rollout
    ///
    /// If the rollout is not paused, it runs the gates of the current step again.
    Resume(WorkloadArgument),
    /// Stop a rollout in progress, and return to the release that it replaces
    ///
    /// It needs no confirmation. `-o json` prints `object`, `plan` and the new `generation`.
    Abort(Abort),
    /// Return a workload to its previous release, until git has a new one
    ///
    /// Without --yes, it prints the plan and exits with 1. `-o json` prints `object`, `plan` and
    /// the new `generation`.
    Undo(Undo),
    /// List the releases of a workload, with their commits
    ///
    /// `-o json` prints the whole workload record.
    History(RolloutHistory),
}

#[derive(Debug, Args)]
struct WorkloadArgument {
    /// A Service
    #[arg(value_name = "[KIND/]NAME")]
    name: String,
}

#[derive(Debug, Args)]
struct Promote {
    #[command(flatten)]
    which: WorkloadArgument,
    /// Refuse unless the rollout is at this step [default: the step that it is at now]
    #[arg(long, value_name = "N")]
    step: Option<u32>,
    /// Refuse unless this generation is being rolled out [default: the current one]
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
}

/// Passes one step of one generation, even if another request or a commit gets there first.
async fn promote(arguments: &Promote, context: &Context) -> Result<Exit> {
    let name = &arguments.which.name;
    let bare = name.rsplit('/').next().unwrap_or(name);
    let key = ObjectKey::new("Service", context.namespace()?, bare);
    let client = context.client().await?;
    let ObjectView { status, .. } = client.get_as("/v1/object", &object_query(&key)).await?;
    let seen = json!({
        "name": name,
        "generation": arguments.generation.unwrap_or(status.generation),
        "step": arguments.step.or(status.rollout.and_then(|it| it.step)),
    });
    call_for_workload(context, "service", "promote", seen).await
}

pub(crate) async fn run(arguments: &Rollout, context: &Context) -> Result<Exit> {
    let (verb, WorkloadArgument { name }) = match &arguments.verb {
        RolloutAction::Status(status) => return rollout_status::run(status, context).await,
        RolloutAction::Abort(it) => return rollout_undo::abort(it, context).await,
        RolloutAction::Undo(it) => return rollout_undo::undo(it, context).await,
        RolloutAction::History(it) => return rollout_undo::history(it, context).await,
        RolloutAction::Promote(it) => return promote(it, context).await,
        RolloutAction::Pause(which) => ("pause", which),
        RolloutAction::Resume(which) => ("resume", which),
    };
    call_for_workload(context, "service", verb, json!({"name": name})).await
}
