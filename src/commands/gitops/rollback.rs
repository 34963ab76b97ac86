//! `kelson rollback`: undoes the last change of a source with a pin.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_kernel::api::WithWarnings;
use kelson_model::code::Code;
use kelson_model::history::Operation;
use kelson_model::id::Revision;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::overrides::Order;
use kelson_model::reason::HoldReason;
use kelson_model::repository::RollbackTarget;
use kelson_model::request::{Confirm, Request};
use kelson_model::rollback::RestoredField;
use kelson_model::source::Held;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::overrides::{OverrideFlags, new_override, pin_notice};
use super::source::{SourceFlag, check_local, warn_of_remote_instances};
use crate::commands::options::lists::{scope, source_statuses};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, print, sanitize};

/// How long a rollback waits to learn whether it is held as destructive.
const GUARD_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of `rollback`.
#[derive(Debug, Args)]
pub(crate) struct Rollback {
    #[command(flatten)]
    which: SourceFlag,
    #[command(flatten)]
    terms: OverrideFlags,
    /// Confirm the deletion of objects that the last change did not create
    #[arg(long)]
    yes: bool,
    /// Roll back even to a revision with a release that was itself rolled back
    #[arg(long)]
    anyway: bool,
    /// Show the plan and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(arguments: &Rollback, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (source, limit) = arguments.which.find(&client, context).await?;
    check_local(&source)?;
    warn_of_remote_instances(&source, &client, context).await;
    let (source, mut query) = (source.name, scope(limit.as_ref()));
    query.push(("source", &source));
    let preview: WithWarnings<RollbackTarget> =
        client.get_as("/v1/history/rollback", &query).await?;
    let plan = &preview.plan;
    let refused =
        |message: String| Failure::new(Exit::Refused, message).with_code(Code::RollbackRefused);
    let Some(revision) = &plan.revision else {
        let message = format!("the history of {source} has no revision before its last change");
        let hint = "list revisions with `kelson history`, then run `kelson pin REVISION`";
        return Err(refused(message).with_hint(hint).into());
    };
    let order = Order::Pin(revision.clone());
    let text = render(plan, revision) + &render_warnings(&preview.warnings);
    let message = if arguments.dry_run {
        format!("{source} would be {order}; nothing was changed")
    } else if plan.needs_confirmation && !arguments.yes {
        text.lines().for_each(eprint_line);
        let message = "the rollback would delete objects that the last change did not create";
        let hint = "add --yes to delete them, or roll back one workload with `kelson rollout undo`";
        return Err(refused(message.to_owned()).with_hint(hint).into());
    } else {
        let mut set = new_override(&source, order.clone(), Some(&arguments.terms));
        set.anyway = arguments.anyway;
        client.submit(Request::SetOverride(set)).await?;
        if let Err(error) = release_guard(&client, limit.as_ref(), &source, revision, plan).await {
            eprint_line(&sanitize(&format!("warning: {error}; see `kelson status`")));
        }
        format!(
            "{source}: {order}; {}",
            pin_notice(&source, &arguments.terms)
        )
    };
    let answer = json!({"source": source, "message": message, "plan": preview});
    print(context.format(), &answer, |_| {
        format!("{text}{}\n", sanitize(&message))
    })?;
    Ok(Exit::Success)
}

/// Waits until the pin is applied, and confirms a hold that only counts the planned deletions.
async fn release_guard(
    client: &Client,
    limit: Option<&Namespace>,
    source: &str,
    revision: &Revision,
    plan: &RollbackTarget,
) -> Result<()> {
    let deadline = Instant::now() + GUARD_TIMEOUT;
    while Instant::now() < deadline {
        let mut sources = source_statuses(client, limit).await?.into_iter();
        if let Some(found) = sources
            .find(|it| it.name == source && it.observed.as_deref() == Some(revision.as_str()))
        {
            let expected = found.holds.iter().find(|it| is_expected(it, plan));
            if let Some(digest) = expected.and_then(|it| it.digest.as_ref()) {
                let confirm = Confirm {
                    source: source.to_owned(),
                    revision: revision.to_string(),
                    hold: digest.to_string(),
                };
                client.submit(Request::Confirm(confirm)).await?;
                return Ok(());
            }
            let is_applied = found.applied == found.observed;
            if let Some(held) = found.held.filter(|it| !is_applied || it.confirm.is_some()) {
                let fix = held
                    .confirm
                    .map(|it| format!("; run `{it}`"))
                    .unwrap_or_default();
                anyhow::bail!("the rollback is held: {}{fix}", held.message);
            }
            if is_applied {
                return Ok(());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    anyhow::bail!("the rollback has not been applied yet")
}

/// Other effects, such as a suspected rename or detached data, warn of more than the plan shows.
fn is_expected(held: &Held, plan: &RollbackTarget) -> bool {
    let deletions = || {
        plan.changes
            .iter()
            .filter(|it| it.operation == Operation::Removed)
    };
    let is_planned = |key: &ObjectKey| deletions().any(|it| it.object == *key);
    held.reason == HoldReason::PruneGuard
        && held.message.starts_with("the revision ")
        && held.message.matches("; ").count() == 1
        && held.objects.iter().all(is_planned)
        && held.objects.len() as u64 + held.more <= deletions().count() as u64
}

fn render(plan: &RollbackTarget, revision: &Revision) -> String {
    let undone = plan
        .undoes
        .as_ref()
        .map_or("the last change", Revision::short);
    let mut text = format!(
        "Undo all commits up to {undone} by returning to {}:\n",
        revision.short()
    );
    for change in &plan.changes {
        let verb = match change.operation {
            Operation::Created => "create",
            Operation::Removed => "delete",
            Operation::Changed
            | Operation::Transferred
            | Operation::Renamed
            | Operation::Formerly => "update",
        };
        let note = if change.needs_confirmation {
            " (not created by that change)"
        } else {
            ""
        };
        text.push_str(&format!("  {verb} {}{note}\n", change.object));
        text.push_str(&render_fields(&change.fields));
    }
    if plan.omitted > 0 {
        text.push_str(&format!("  and {} more changes\n", plan.omitted));
    }
    text
}

/// One line per warning.
pub(crate) fn render_warnings(warnings: &[String]) -> String {
    warnings
        .iter()
        .map(|it| format!("warning: {}\n", sanitize(it)))
        .collect()
}

/// One indented line per field, with its live and restored value.
pub(crate) fn render_fields(fields: &[RestoredField]) -> String {
    let show = |value: &Option<Value>| {
        value.as_ref().map_or("(unset)".to_owned(), |it| {
            format!("{:.200}", it.to_string())
        })
    };
    let commit = |value: &Option<Value>| {
        let revision = value
            .as_ref()
            .and_then(|it| it.as_str()?.parse::<Revision>().ok());
        revision.map_or_else(|| show(value), |it| it.short().to_owned())
    };
    let line = |it: &RestoredField| match it.before == it.after {
        false if it.path == "/spec/instance/revision" => {
            format!("commit {} -> {}", commit(&it.before), commit(&it.after))
        }
        true => it.path.clone(),
        false => format!("{}: {} -> {}", it.path, show(&it.before), show(&it.after)),
    };
    fields
        .iter()
        .map(|it| format!("    {}\n", sanitize(&line(it))))
        .collect()
}
