//! `kelson rollout status`: follows the rollout of any workload, with the verdicts of `wait`.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kelson_api_client::object_query;
use kelson_model::object::RolloutState;
use kelson_model::report::ObjectStatus;
use kelson_model::view::ObjectView;

use crate::commands::inspect::wait;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{print, sanitize};

/// The arguments of `rollout status`.
#[derive(Debug, Args)]
pub(super) struct RolloutStatus {
    /// The workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
    /// Print the current state and exit with 0
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = wait::DEFAULT_TIMEOUT, value_parser = wait::parse_duration)]
    timeout: Duration,
}

pub(super) async fn run(arguments: &RolloutStatus, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let key = arguments.object.find_workload(&client, context).await?;
    if !arguments.no_wait {
        wait::until_healthy(&arguments.object, arguments.timeout, &client, context).await?;
    }
    let view: ObjectView = client.get_as("/v1/object", &object_query(&key)).await?;
    print(context.format(), &view.status, |_| {
        format!("{key}: {}\n", summary(&view.status))
    })?;
    Ok(Exit::Success)
}

fn summary(status: &ObjectStatus) -> String {
    let state = match status.rollout.as_ref().map(|it| it.state) {
        None => "no rollout",
        Some(RolloutState::Progressing) => "rollout in progress",
        Some(RolloutState::Complete) => "rollout complete",
        Some(RolloutState::RolledBack) => "rolled back",
        Some(RolloutState::Paused) => "rollout paused",
    };
    let mut text = format!(
        "{state}, generation {}, {}",
        status.generation, status.health
    );
    if status.tasks.desired > 0 {
        text.push_str(&format!(
            ", {} of {} tasks healthy",
            status.tasks.healthy, status.tasks.desired
        ));
    }
    text.extend(
        status
            .message
            .iter()
            .map(|it| format!("\n  {}", sanitize(it))),
    );
    text
}
