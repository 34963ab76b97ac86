//! `kelson rollout`: the CLI for the rollout commands of the `service` framework.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;

use super::rollout_status::{self, RolloutStatus};
use crate::commands::framework::command::call_for_workload;
use crate::context::Context;
use crate::exit::Exit;

/// What may be typed behind `rollout`.
#[derive(Debug, Args)]
pub(crate) struct Rollout {
    #[command(subcommand)]
    verb: RolloutVerb,
}

#[derive(Debug, Subcommand)]
enum RolloutVerb {
    /// Follow a rollout until it completes or fails
    Status(RolloutStatus),
    /// Advance the rollout past its current step
    Promote(Which),
    /// Stop updating further slots
    Pause(Which),
    /// Resume a paused rollout
    Resume(Which),
}

#[derive(Debug, Args)]
struct Which {
    /// A Service
    #[arg(value_name = "[KIND/]NAME")]
    name: String,
}

pub(crate) async fn run(arguments: &Rollout, context: &Context) -> Result<Exit> {
    let (verb, Which { name }) = match &arguments.verb {
        RolloutVerb::Status(status) => return rollout_status::run(status, context).await,
        RolloutVerb::Promote(which) => ("promote", which),
        RolloutVerb::Pause(which) => ("pause", which),
        RolloutVerb::Resume(which) => ("resume", which),
    };
    call_for_workload(context, "service", verb, json!({"name": name})).await
}
