//! `kelson rollout`: follows, steers and reverses the rollout of a workload.

use anyhow::Result;
use clap::{Args, Subcommand};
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
    Status(RolloutStatus),
    /// Advance the rollout past its current step
    Promote(WorkloadArgument),
    /// Stop updating further slots
    Pause(WorkloadArgument),
    /// Resume a paused rollout
    Resume(WorkloadArgument),
    /// Stop a rollout in progress, and return to the release that it replaces
    Abort(Abort),
    /// Return a workload to its previous release, until git has a new one
    Undo(Undo),
    /// List the releases of a workload, with their commits
    History(RolloutHistory),
}

#[derive(Debug, Args)]
struct WorkloadArgument {
    /// A Service
    #[arg(value_name = "[KIND/]NAME")]
    name: String,
}

pub(crate) async fn run(arguments: &Rollout, context: &Context) -> Result<Exit> {
    let (verb, WorkloadArgument { name }) = match &arguments.verb {
        RolloutAction::Status(status) => return rollout_status::run(status, context).await,
        RolloutAction::Abort(it) => return rollout_undo::abort(it, context).await,
        RolloutAction::Undo(it) => return rollout_undo::undo(it, context).await,
        RolloutAction::History(it) => return rollout_undo::history(it, context).await,
        RolloutAction::Promote(which) => ("promote", which),
        RolloutAction::Pause(which) => ("pause", which),
        RolloutAction::Resume(which) => ("resume", which),
    };
    call_for_workload(context, "service", verb, json!({"name": name})).await
}
