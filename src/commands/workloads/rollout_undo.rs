//! `kelson rollout undo`, `abort` and `history`: returns one workload to an earlier release.

use anyhow::Result;
use clap::Args;
use kelson_api_client::object_query;
use kelson_kernel::api::WithWarnings;
use kelson_model::release::ReleaseState;
use kelson_model::request::Request;
use kelson_model::rollback::{UndoPlan, UndoRollout};
use kelson_model::text::pluralize;
use kelson_model::workload_record::WorkloadRecordView;
use serde_json::json;

use crate::commands::gitops::rollback::{render_fields, render_warnings};
use crate::commands::inspect::workload_record::{describe_release, releases_table};
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{eprint_line, print};

/// The arguments that `undo` and `abort` share.
#[derive(Debug, Args)]
struct Subject {
    /// The workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
    /// Refuse unless this release runs [default: the one in the plan]
    #[arg(long, value_name = "RELEASE", value_parser = clap::value_parser!(u64).range(1..))]
    release: Option<u64>,
    /// Restore a release that was rolled back; an administrator also overrides Policies
    #[arg(long)]
    anyway: bool,
}

/// The arguments of `rollout undo`.
#[derive(Debug, Args)]
pub(super) struct Undo {
    #[command(flatten)]
    subject: Subject,
    /// Reason to record
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// A release from `kelson rollout history` [default: the previous one]
    #[arg(long, value_name = "RELEASE")]
    to: Option<u64>,
    /// Roll back; without this flag, only the plan is shown
    #[arg(long)]
    yes: bool,
}

/// The arguments of `rollout abort`.
#[derive(Debug, Args)]
pub(super) struct Abort {
    #[command(flatten)]
    subject: Subject,
    /// Reason to record
    #[arg(long, value_name = "TEXT", default_value = "the rollout was aborted")]
    reason: String,
    /// Accepted as for `undo`; an abort needs no confirmation
    #[arg(long = "yes", hide = true)]
    _yes: bool,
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
    let selection = to.as_deref().map(|it| ("to", it));
    let reason = arguments.reason.as_deref().unwrap_or_default();
    roll_back(
        context,
        &arguments.subject,
        selection,
        reason,
        arguments.yes,
    )
    .await
}

pub(super) async fn abort(arguments: &Abort, context: &Context) -> Result<Exit> {
    let selection = Some(("abort", "true"));
    roll_back(
        context,
        &arguments.subject,
        selection,
        &arguments.reason,
        true,
    )
    .await
}

async fn roll_back(
    context: &Context,
    subject: &Subject,
    selection: Option<(&'static str, &str)>,
    reason: &str,
    is_confirmed: bool,
) -> Result<Exit> {
    let client = context.client().await?;
    let key = subject.object.find_workload(&client, context).await?;
    let query = Vec::from_iter(object_query(&key).into_iter().chain(selection));
    let preview: WithWarnings<UndoPlan> = client.get_as("/v1/plan/undo", &query).await?;
    let plan = &preview.plan;
    let mut generation = None;
    if is_confirmed {
        let undo = UndoRollout {
            object: key.clone(),
            generation: plan.generation,
            release: subject.release.unwrap_or(plan.release),
            to: plan.target.generation,
            anyway: subject.anyway,
            reason: reason.to_owned(),
        };
        let request = Request::UndoRollout(undo);
        generation = client
            .submit_edit(request, subject.anyway)
            .await?
            .generation;
    }
    let answer = json!({"object": key, "generation": generation, "plan": preview});
    print(context.format(), &answer, |_| {
        render(plan) + &render_warnings(&preview.warnings)
    })?;
    if !is_confirmed {
        let state = plan.restores.as_ref().map(|it| it.state);
        let (why, anyway) = match state == Some(ReleaseState::RolledBack) {
            true => ("that release was rolled back, so ", " --anyway"),
            false => ("", ""),
        };
        eprint_line(&format!(
            "nothing was changed; {why}add --release {} --yes{anyway} to restore it",
            plan.release
        ));
        return Ok(Exit::CheckFailed);
    }
    let wait = format!("kelson wait {}/{} -n {}", key.kind, key.name, key.namespace);
    eprint_line(&format!(
        "rolling back until git has a new release of {key}; `{wait}` waits for its tasks"
    ));
    Ok(Exit::Success)
}

fn render(plan: &UndoPlan) -> String {
    let target = plan.restores.as_ref().map(describe_release);
    format!(
        "Return {} from release {} to {}, replacing {}:\n{}",
        plan.object,
        plan.release,
        target.unwrap_or_else(|| format!("generation {}", plan.target.generation)),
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
        releases_table(&record.releases, context.palette())
    })?;
    Ok(Exit::Success)
}
