//! Chooses the task that `exec` or `port-forward` enters.

use std::cmp::Reverse;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::report::TaskRow;
use kelson_model::task::TaskState;

use crate::commands::options::lists::TaskFilter;
use crate::commands::options::target::{Target, newest_task};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::eprint_line;

/// The named task, or an object's running task in its lowest slot, which puts main tasks before
/// sidecars. During a rollout, a ready task comes before a newer one.
pub(super) async fn running_task(
    client: &Client,
    context: &Context,
    what: &str,
) -> Result<TaskRow> {
    if what.starts_with("tsk_") || what.contains('.') {
        return Ok(newest_task(client, context, what).await?.0);
    }
    let target: Target = what.parse().map_err(Failure::usage)?;
    let key = target.find_workload(client, context).await?;
    let mut rows = TaskFilter::of_object(&key).fetch(client).await?.items;
    rows.retain(|row| row.state == TaskState::Running);
    let count = rows.len();
    let chosen = rows.into_iter().min_by_key(|row| {
        let slot = row
            .name
            .rsplit('.')
            .next()
            .and_then(|it| it.parse::<u32>().ok());
        (slot, !row.ready, Reverse(row.id.parse::<TaskId>().ok()))
    });
    let chosen = chosen.ok_or_else(|| {
        Failure::new(Exit::Refused, format!("{key} has no running task"))
            .with_code(Code::NoSuchTask)
            .with_hint(format!("see `kelson why {what} -n {}`", key.namespace))
    })?;
    if count > 1 {
        eprint_line(&format!(
            "using {} ({}), one of {count} running tasks",
            chosen.name, chosen.id
        ));
    }
    Ok(chosen)
}
