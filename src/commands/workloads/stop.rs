//! `kelson stop`: stops a task manually.

use anyhow::Result;
use clap::Args;
use kelson_model::id::TaskId;
use kelson_model::request::{Request, StopTask};
use kelson_model::view::StopResult;

use crate::commands::options::target::task;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::print;

/// The arguments of `stop`.
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Task ID (tsk_7) or name (web.0)
    task: String,
}

pub(crate) async fn run(arguments: &Stop, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    // An ID needs no lookup, since the kernel validates it.
    let (id, name): (TaskId, String) = match arguments.task.parse() {
        Ok(id) => (id, arguments.task.clone()),
        Err(_) => {
            let row = task(&client, context, &arguments.task).await?;
            (row.id.parse()?, format!("{} ({})", row.name, row.id))
        }
    };
    client
        .submit(Request::StopTask(StopTask { task: id }))
        .await?;
    let answer = StopResult {
        task: id.to_string(),
    };
    print(context.format(), &answer, |_| {
        format!("stopping {name}; if its scheduler replaces it, `kelson drift` reports that\n")
    })?;
    Ok(Exit::Success)
}
