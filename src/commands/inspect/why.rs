//! `kelson why`: why an object or a task is pending, unhealthy or missing.

use std::str::FromStr;

use anyhow::Result;
use clap::Args;
use kelson_api_client::object_query;
use kelson_api_client::{Client, ClientError, ErrorKind};
use kelson_model::object::ObjectKey;
use kelson_model::report::TaskRow;
use kelson_model::view::WhyReport;

use super::tasks::{state_label, task_message};
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::{Target, is_task, newest_task, workload_of_slot};
use crate::context::Context;
use crate::exit::{Exit, exit_for_error};
use crate::output::{Palette, Tint, print, sanitize};

/// The arguments of `why`.
#[derive(Debug, Args)]
pub(crate) struct Why {
    /// An object, which may come from a rejected manifest, or a task (web.0, tsk_7)
    #[arg(value_name = "[KIND/]NAME")]
    object: Subject,
    /// Explain whether its workload can connect to a service or an address, such as db:5432
    ///
    /// The exit code is 0 for either answer, and `-o json` has `isReachable`.
    #[arg(long, value_name = "NAME:PORT")]
    to: Option<String>,
    #[command(flatten)]
    freshness: Freshness,
}

/// The object or task to explain.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Subject {
    Object(Target),
    /// A task ID or a slot name.
    Task(String),
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = match text.split_once('/') {
            Some((kind, name)) if kind.eq_ignore_ascii_case("task") => name,
            Some(_) | None => text,
        };
        if is_task(name) {
            return Ok(Self::Task(name.to_owned()));
        }
        text.parse().map(Self::Object)
    }
}

pub(crate) async fn run(arguments: &Why, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let (mut answer, task) = match &arguments.object {
        Subject::Object(target) if arguments.to.is_some() => {
            let key = target.find_workload(&client, context).await?;
            (
                client
                    .get_as::<WhyReport>("/v1/why", &object_query(&key))
                    .await?,
                None,
            )
        }
        Subject::Object(target) => (explain_object(target, &client, context).await?, None),
        Subject::Task(name) => {
            let (answer, line) = explain_task(name, &client, context).await?;
            (answer, Some(line))
        }
    };
    if let Some(to) = &arguments.to {
        answer = explain_connection(&answer.object, to, &client).await?;
    }
    let palette = context.palette();
    print(context.format(), &answer, |_| {
        let name = sanitize(answer.object.to_string().trim_start());
        let task = task.as_deref().map(|line| format!("{}\n", sanitize(line)));
        format!(
            "{}{}\n{}",
            task.unwrap_or_default(),
            palette.paint(Tint::Strong, &name),
            lines(&answer, palette)
        )
    })?;
    Ok(Exit::Success)
}

async fn explain_connection(from: &ObjectKey, to: &str, client: &Client) -> Result<WhyReport> {
    let mut query = object_query(from).to_vec();
    query.push(("to", to));
    let answer: WhyReport = client.get_as("/v1/why", &query).await?;
    anyhow::ensure!(
        answer.is_reachable.is_some(),
        "the kernel does not support --to: upgrade the cluster"
    );
    Ok(answer)
}

async fn explain_object(target: &Target, client: &Client, context: &Context) -> Result<WhyReport> {
    let limit = context.namespace_filter()?;
    let keys = target.candidates(client, limit.as_ref()).await?;
    let missing = || target.not_found(limit.as_ref(), &keys);
    let found = target.select(keys.iter().cloned())?;
    let answer: WhyReport = match found {
        Some(key) => client.get_as("/v1/why", &object_query(&key)).await?,
        None => {
            let mut query = vec![("name", target.name.as_str())];
            query.extend(target.kind.as_deref().map(|kind| ("kind", kind)));
            query.extend(limit.iter().map(|limit| ("namespace", limit.as_str())));
            // Either error means that the object does not exist and no source explains why.
            let not_found = |error: ClientError| match error.kind {
                ErrorKind::Refused | ErrorKind::Invalid => missing(),
                ErrorKind::Unavailable | ErrorKind::TimedOut => error.into(),
            };
            client.get_as("/v1/why", &query).await.map_err(not_found)?
        }
    };
    Ok(answer)
}

/// Returns the explanation of a task's workload, and a line about the task itself.
async fn explain_task(
    name: &str,
    client: &Client,
    context: &Context,
) -> Result<(WhyReport, String)> {
    let error = match newest_task(client, context, name).await {
        Ok((task, _)) => {
            let answer: WhyReport = client
                .get_as("/v1/why", &object_query(&task.workload))
                .await?;
            return Ok((answer, task_line(&task)));
        }
        Err(error) => error,
    };
    // A pending slot has no task record until it is placed, so only its workload can explain it.
    let Some(workload) = workload_of_slot(name).filter(|_| exit_for_error(&error) == Exit::Refused)
    else {
        return Err(error);
    };
    let target = Target {
        kind: None,
        name: workload.to_owned(),
    };
    let answer = explain_object(&target, client, context).await?;
    Ok((answer, format!("{name} is not assigned to an agent")))
}

fn task_line(task: &TaskRow) -> String {
    let line = format!("{} ({}) is {}", task.name, task.id, state_label(task.state));
    let message = task_message(task);
    if message.is_empty() {
        line
    } else {
        format!("{line}: {message}")
    }
}

/// Renders the explanation, one reason per line.
pub(crate) fn lines(answer: &WhyReport, palette: Palette) -> String {
    let mut text = String::new();
    for line in &answer.lines {
        let reason = match line.reason.as_str() {
            "AsItShouldBe" => palette.paint(Tint::Good, "No problems (AsItShouldBe)"),
            "NoRoom" => palette.paint(Tint::Warn, "Insufficient capacity (NoRoom)"),
            "GivesWay" => palette.paint(Tint::Warn, "Preempted (GivesWay)"),
            "MakesRoom" => palette.paint(Tint::Warn, "Preempting (MakesRoom)"),
            "TurnDue" | "TurnUnderWay" | "WaitsForChange" | "WaitsForTime" => {
                palette.paint(Tint::Dim, "Scheduler")
            }
            reason @ ("Reachable" | "Name" | "OutboundAllowed" | "InboundAllowed") => {
                palette.paint(Tint::Good, reason)
            }
            reason @ ("Autoscaled" | "LastScaled" | "ScaleDownPending") => {
                palette.paint(Tint::Dim, reason)
            }
            reason => palette.paint(Tint::Warn, &sanitize(reason)),
        };
        text.push_str(&format!("  {reason}: {}\n", sanitize(&line.message)));
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn the_subject_is_an_object_a_slot_or_a_task_id() {
        let subject = |text: &str| text.parse::<Subject>();
        for (text, task) in [
            ("web.2", "web.2"),
            ("tsk_7", "tsk_7"),
            ("Task/web.0", "web.0"),
        ] {
            assert_eq!(subject(text), Ok(Subject::Task(task.to_owned())));
        }
        for text in ["web", "Service/web", "Task/web"] {
            assert_eq!(subject(text), Ok(Subject::Object(text.parse().unwrap())));
        }
        for text in ["web.yaml", "web.", ".0", "tsk_"] {
            assert!(subject(text).unwrap_err().contains("KIND/NAME"), "{text}");
        }
    }

    #[test]
    fn a_healthy_object_has_a_sentence_beside_its_reason() {
        let answer = json!({"object": {"kind": "Service", "namespace": "shop", "name": "web"},
            "lines": [{"reason": "AsItShouldBe", "message": "it is Synced and Healthy"}]});
        assert_eq!(
            lines(&serde_json::from_value(answer).unwrap(), Palette::plain()),
            "  No problems (AsItShouldBe): it is Synced and Healthy\n"
        );
    }

    #[test]
    fn each_reason_has_a_line() {
        let answer = json!({"object": {"kind": "Service", "namespace": "shop", "name": "web"},
            "lines": [{"reason": "NoRoom", "message": "no agent has 4 cpus"}]});
        assert_eq!(
            lines(&serde_json::from_value(answer).unwrap(), Palette::plain()),
            "  Insufficient capacity (NoRoom): no agent has 4 cpus\n"
        );
    }
}
