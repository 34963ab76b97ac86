//! `kelson rollout undo`, `abort` and `history`: returns one workload to an earlier version.

use anyhow::Result;
use clap::Args;
use kelson_api_client::object_query;
use kelson_kernel::api::WithWarnings;
use kelson_model::request::Request;
use kelson_model::rollback::{UndoPlan, UndoRollout};
use kelson_model::text::pluralize;
use kelson_model::workload_record::WorkloadRecordView;
use serde_json::json;

use crate::commands::gitops::rollback::{render_fields, render_warnings};
use crate::commands::inspect::workload_record::revisions_table;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{eprint_line, print, sanitize};

/// The arguments of `rollout undo`.
#[derive(Debug, Args)]
pub(super) struct Undo {
    /// The workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
    /// Reason to record
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// A generation from `kelson rollout history` [default: the previous version]
    #[arg(long, value_name = "GENERATION")]
    to: Option<u64>,
    /// Roll back; without this flag, only the plan is shown
    #[arg(long)]
    yes: bool,
    /// Override a Policy that denies the change; needs an administrator
    #[arg(long)]
    anyway: bool,
}

/// The arguments of `rollout abort`.
#[derive(Debug, Args)]
pub(super) struct Abort {
    /// The workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
    /// Reason to record
    #[arg(long, value_name = "TEXT", default_value = "the rollout was aborted")]
    reason: String,
    /// Accepted as for `undo`; an abort needs no confirmation
    #[arg(long = "yes", hide = true)]
    _yes: bool,
    /// Override a Policy that denies the change; needs an administrator
    #[arg(long)]
    anyway: bool,
}

/// The arguments of `rollout history`.
#[derive(Debug, Args)]
pub(super) struct RolloutHistory {
    /// The workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
}

pub(super) async fn undo(arguments: &Undo, context: &Context) -> Result<Exit> {
    let to = arguments.to.map(|it| it.to_string());
    let reason = arguments.reason.as_deref().unwrap_or_default();
    roll_back(
        context,
        &arguments.object,
        to.as_deref().map(|it| ("to", it)),
        reason,
        arguments.yes,
        arguments.anyway,
    )
    .await
}

pub(super) async fn abort(arguments: &Abort, context: &Context) -> Result<Exit> {
    roll_back(
        context,
        &arguments.object,
        Some(("abort", "true")),
        &arguments.reason,
        true,
        arguments.anyway,
    )
    .await
}

async fn roll_back(
    context: &Context,
    target: &Target,
    selection: Option<(&'static str, &str)>,
    reason: &str,
    is_confirmed: bool,
    anyway: bool,
) -> Result<Exit> {
    let client = context.client().await?;
    let key = target.find_workload(&client, context).await?;
    let query = Vec::from_iter(object_query(&key).into_iter().chain(selection));
    let preview: WithWarnings<UndoPlan> = client.get_as("/v1/plan/undo", &query).await?;
    let plan = &preview.plan;
    let mut generation = None;
    if is_confirmed {
        let undo = UndoRollout {
            object: key.clone(),
            generation: plan.generation,
            to: plan.target.generation,
            reason: reason.to_owned(),
            release: 0,
            anyway: false,
        };
        generation = client
            .submit_edit(Request::UndoRollout(undo), anyway)
            .await?
            .generation;
    }
    let answer = json!({"object": key, "generation": generation, "plan": preview});
    print(context.format(), &answer, |_| {
        render(plan) + &render_warnings(&preview.warnings)
    })?;
    if !is_confirmed {
        eprint_line("nothing was changed; add --yes to roll back");
        return Ok(Exit::CheckFailed);
    }
    let wait = format!("kelson wait {}/{} -n {}", key.kind, key.name, key.namespace);
    eprint_line(&format!(
        "rolling back until a commit changes {key}; `{wait}` waits for its tasks"
    ));
    Ok(Exit::Success)
}

fn render(plan: &UndoPlan) -> String {
    let info = plan.target.info.as_ref();
    let origin = info.and_then(|it| {
        Some(format!(
            " ({} by {})",
            it.revision.as_ref()?.short(),
            it.by.actor
        ))
    });
    format!(
        "Return {} from generation {} to {}{}, replacing {}:\n{}",
        plan.object,
        plan.generation,
        plan.target.generation,
        sanitize(&origin.unwrap_or_default()),
        pluralize(plan.replaced_tasks as u64, "task"),
        render_fields(&plan.fields)
    )
}

pub(super) async fn history(arguments: &RolloutHistory, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let key = arguments.object.find_workload(&client, context).await?;
    let record: WorkloadRecordView = client
        .get_as("/v1/object/record", &object_query(&key))
        .await?;
    print(context.format(), &record, |_| {
        revisions_table(&record.revisions, context.palette())
    })?;
    Ok(Exit::Success)
}
