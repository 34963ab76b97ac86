//! Resolves `--since`, `--previous` and `--run` of `kelson logs`.

use std::collections::BTreeMap;

use anyhow::Result;
use jiff::Timestamp;
use kelson_api_client::Client;
use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::report::TaskRow;
use kelson_model::time::WallTime;

use crate::commands::options::lists::TaskFilter;
use crate::commands::options::target::{Target, in_launch_order, newest_task};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::now;

/// Parses a time, or a duration before now.
pub(super) fn parse_since(text: &str) -> Result<WallTime, &'static str> {
    let (time, before) = match (text.parse::<Timestamp>(), text.parse::<Millis>()) {
        (Ok(time), _) => (time, Millis(0)),
        (_, Ok(duration)) => (now(), duration),
        _ => return Err("expected a duration (5m) or an RFC 3339 time (2026-01-02T15:04:05Z)"),
    };
    let unix_ms = u64::try_from(time.as_millisecond()).unwrap_or(0);
    Ok(WallTime(unix_ms.saturating_sub(before.0)))
}

/// The last exited task of a slot, or of each slot of an object. For a task ID, its predecessor.
/// A task that has restarted in place is its own predecessor: its log covers all its runs.
pub(super) async fn previous_tasks(
    client: &Client,
    context: &Context,
    what: &str,
) -> Result<Vec<TaskRow>> {
    let (_, mut rows) = tasks_of(client, context, what).await?;
    let successor = what.parse::<TaskId>().ok();
    rows.retain(|row| {
        let (id, is_restarted) = (row.id.parse::<TaskId>().ok(), row.last_restart.is_some());
        (row.state.is_terminal() || is_restarted)
            && (successor.is_none() || id < successor || is_restarted && id == successor)
    });
    let last: BTreeMap<String, TaskRow> = rows
        .into_iter()
        .map(|row| (row.name.clone(), row))
        .collect();
    if last.is_empty() {
        let failure = Failure::new(Exit::Refused, format!("{what} has no previous task"));
        let hint = "`kelson tasks` lists the exited tasks that are retained";
        return Err(failure.with_code(Code::NoSuchTask).with_hint(hint).into());
    }
    Ok(last.into_values().collect())
}

/// The retained tasks of one run of a workload, or of one of its slots.
pub(super) async fn run_tasks(
    client: &Client,
    context: &Context,
    what: &str,
    run: u64,
) -> Result<Vec<TaskRow>> {
    let (key, mut rows) = tasks_of(client, context, what).await?;
    let has_newer = rows.iter().any(|it| it.run > Some(run));
    rows.retain(|it| it.run == Some(run));
    if rows.is_empty() {
        let (code, why) = match has_newer {
            true => (
                Code::LogsGone,
                "it has left the history, or started no task",
            ),
            false => (Code::NoSuchTask, "it has not started one"),
        };
        let message = format!("run {run} of {what} has no retained task: {why}");
        let hint = format!(
            "see `kelson jobs history {} -n {}`",
            key.name, key.namespace
        );
        let failure = Failure::new(Exit::Refused, message);
        return Err(failure.with_code(code).with_hint(hint).into());
    }
    Ok(rows)
}

/// The tasks of an object, or of the slot that a task's name or ID selects, in launch order.
async fn tasks_of(
    client: &Client,
    context: &Context,
    what: &str,
) -> Result<(ObjectKey, Vec<TaskRow>)> {
    let (key, slot) = if what.starts_with("tsk_") || what.contains('.') {
        let (row, _) = newest_task(client, context, what).await?;
        (row.workload, Some(row.name))
    } else {
        let target: Target = what.parse().map_err(Failure::usage)?;
        (target.find_workload(client, context).await?, None)
    };
    let filter = TaskFilter {
        slot: slot.as_deref(),
        ..TaskFilter::of_object(&key)
    };
    let rows = in_launch_order(filter.fetch(client).await?.items);
    Ok((key, rows))
}
