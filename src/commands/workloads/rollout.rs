//! `kelson rollout`: the CLI for the rollout commands of the `service` framework.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;

use super::rollout_status::{self, RolloutStatus};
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
        RolloutAction::Promote(which) => ("promote", which),
        RolloutAction::Pause(which) => ("pause", which),
        RolloutAction::Resume(which) => ("resume", which),
    };
    call_for_workload(context, "service", verb, json!({"name": name})).await
}
