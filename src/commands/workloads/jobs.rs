//! `kelson jobs`: the CLI for the commands of the `batch` framework.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::commands::framework::command::{call_for_workload, query};
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, Tint, eprint_line, print};

const BATCH: &str = "batch";

/// The arguments of `jobs`.
#[derive(Debug, Args)]
pub(crate) struct Jobs {
    #[command(subcommand)]
    verb: JobAction,
}

#[derive(Debug, Subcommand)]
enum JobAction {
    /// List recent runs and their results
    ///
    /// The list includes skipped and missed runs. `-o json` prints the total run counts `succeeded`
    /// and `failed`, the total duration of successful runs as `tookMs`, and `items`.
    ///
    /// Each item has `run`, `state`, `by`, `planned`, `until`, `began`, `ended`, `tookMs`,
    /// `message`, the number of indexes that have `succeeded` and `failed`, and the `task` whose
    /// log explains the run. The state is `running`, `ending`, `succeeded`, `failed`, `cancelled`,
    /// `replaced`, `skipped` or `missed`.
    History(WorkloadArgument),
    /// Start a run now
    ///
    /// It is rejected while a Job, or a CronJob with `concurrency: forbid`, has an active run.
    Run {
        #[command(flatten)]
        which: WorkloadArgument,
        /// Environment variables for the run's tasks
        #[arg(value_name = "NAME=VALUE", value_parser = parameter)]
        parameters: Vec<(String, String)>,
    },
    /// Cancel active runs
    Cancel(WorkloadArgument),
    /// Pause a Job, or stop a CronJob from starting runs
    ///
    /// A suspended CronJob satisfies `kelson wait`.
    Suspend(WorkloadArgument),
    /// Resume a Job or CronJob
    Resume(WorkloadArgument),
}

#[derive(Debug, Args)]
struct WorkloadArgument {
    /// A Job or CronJob
    #[arg(value_name = "[KIND/]NAME")]
    name: String,
}

/// Parses `NAME=VALUE`.
pub(crate) fn parameter(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The fields that are used from the `history` response.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct History {
    succeeded: u64,
    failed: u64,
    took_ms: u64,
    items: Vec<Record>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    run: Option<u64>,
    state: String,
    by: String,
    planned: Option<String>,
    until: Option<String>,
    began: Option<String>,
    took_ms: Option<u64>,
    message: String,
    task: Option<String>,
}

pub(crate) async fn run(arguments: &Jobs, context: &Context) -> Result<Exit> {
    let (verb, WorkloadArgument { name }, parameters) = match &arguments.verb {
        JobAction::History(WorkloadArgument { name }) => {
            let client = context.client().await?;
            let answer = query(&client, context, BATCH, "history", json!({"name": name})).await?;
            let history = History::deserialize(&answer)?;
            print(context.format(), &answer, |_| {
                table(&history, context.palette())
            })?;
            eprint_line(&totals(&history));
            if history.items.iter().any(|it| it.task.is_some()) {
                let namespace = context.namespace()?;
                eprint_line(&format!(
                    "read a run's output with `kelson logs {name} -n {namespace} --run RUN`"
                ));
            }
            return Ok(Exit::Success);
        }
        JobAction::Run { which, parameters } => ("run", which, parameters.as_slice()),
        JobAction::Cancel(which) => ("cancel", which, &[][..]),
        JobAction::Suspend(which) => ("suspend", which, &[][..]),
        JobAction::Resume(which) => ("resume", which, &[][..]),
    };
    let parameters = parameters.iter().cloned();
    let parameters: Map<String, Value> = parameters.map(|(name, it)| (name, it.into())).collect();
    call_for_workload(
        context,
        BATCH,
        verb,
        json!({"name": name, "parameters": parameters}),
    )
    .await
}

/// Formats a duration, with less precision the longer it is.
fn format_duration(ms: u64) -> String {
    match ms / 1000 {
        0..60 => format!("{}.{}s", ms / 1000, ms % 1000 / 100),
        seconds @ 60..3600 => format!("{}m{}s", seconds / 60, seconds % 60),
        seconds => format!("{}h{}m", seconds / 3600, seconds / 60 % 60),
    }
}

fn totals(history: &History) -> String {
    let History {
        succeeded, failed, ..
    } = history;
    let mean = history.took_ms.checked_div(*succeeded);
    let mean = mean.map(|ms| format!(", in {} on average", format_duration(ms)));
    let mean = mean.unwrap_or_default();
    format!("all runs: {succeeded} succeeded{mean}, {failed} failed")
}

fn table(history: &History, palette: Palette) -> String {
    let mut table = Table::new(["RUN", "STATE", "BY", "AT", "DURATION", "LOG", "MESSAGE"]);
    for record in &history.items {
        let tint = match record.state.as_str() {
            "succeeded" => Tint::Good,
            "failed" => Tint::Bad,
            "skipped" | "missed" | "cancelled" => Tint::Warn,
            _ => Tint::Plain,
        };
        let until = record.until.as_ref().map(|at| format!(" (until {at})"));
        table.push([
            Cell::optional(record.run.map(|run| run.to_string())),
            Cell::new(&record.state, tint),
            record.by.as_str().into(),
            Cell::optional(record.planned.as_deref().or(record.began.as_deref())),
            Cell::optional(record.took_ms.map(format_duration)),
            Cell::optional(record.task.as_deref()),
            Cell::plain(format!("{}{}", record.message, until.unwrap_or_default())),
        ]);
    }
    table.render(palette)
}
