//! `kelson describe`: shows an object's status, tasks, drift, events and specification.

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::drift::DriftState;
use kelson_model::object::ObjectKey;
use kelson_model::pool::PoolSize;
use kelson_model::report::{DriftReport, DriftRow, ObjectStatus, TaskList};
use kelson_model::view::{EventView, ObjectView, WhyReport};
use kelson_model::workload_record::WorkloadRecordView;
use serde::Serialize;

use super::events;
use super::events::EventList;
use super::status as status_verb;
use super::tasks as tasks_verb;
use super::{describe_agent, describe_task, why, workload_record};
use crate::commands::cluster::agents::pools;
use crate::commands::gitops::drift;
use crate::commands::options::agent::find_agent;
use crate::commands::options::kind::find_kind;
use crate::commands::options::lists::{TaskFilter, scope, status_named};
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::{Target, newest_task};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, Tint, print, sanitize, to_yaml};

/// The arguments of `describe`.
#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// An object, a task (tsk_7, web.0) or an agent (agt_2, agent/NAME)
    #[arg(value_name = "[KIND/]NAME")]
    subject: String,
    /// The name, if the first argument is a kind, "task" or "agent"
    name: Option<String>,
    #[command(flatten)]
    freshness: Freshness,
}

/// Everything about an object.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Description {
    object: ObjectView,
    why: WhyReport,
    tasks: TaskList,
    drift: Vec<DriftRow>,
    events: Vec<EventView>,
    /// Absent if it cannot be read.
    record: Option<WorkloadRecordView>,
    /// For an AgentPool: the nodes that it needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<PoolSize>,
}

/// Maximum number of events shown.
const MAX_EVENTS: usize = 20;

pub(crate) async fn run(arguments: &Describe, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let subject = match &arguments.name {
        Some(name) => format!("{}/{name}", arguments.subject),
        None => arguments.subject.clone(),
    };
    let mut failure: anyhow::Error = match subject.parse::<Target>() {
        Ok(target) => {
            let limit = context.namespace_filter()?;
            let keys = target.candidates(&client, limit.as_ref()).await?;
            match target.select(keys.iter().cloned())? {
                Some(key) => return describe_object(key, client, context).await,
                None => target.not_found(limit.as_ref(), &keys).into(),
            }
        }
        Err(error) => Failure::usage(error).into(),
    };
    let (kind, name) = match subject.split_once('/') {
        Some((kind, name)) => (find_kind(kind, ["task", "agent", "node"]), name),
        None if subject.starts_with("tsk_") => (Some("task"), subject.as_str()),
        None if subject.starts_with("agt_") => (Some("agent"), subject.as_str()),
        None => (None, subject.as_str()),
    };
    // A bare name with a dot is a slot, or else an agent's host name.
    let is_bare = kind.is_none() && name == subject;
    if kind == Some("task") || is_bare && name.contains('.') {
        match newest_task(&client, context, name).await {
            Ok((task, _)) => return describe_task::run(&task, &client, context).await,
            Err(error) => failure = error,
        }
    }
    if is_bare || matches!(kind, Some("agent" | "node")) {
        match find_agent(&client, name).await {
            Ok(agent) => return describe_agent::run(&agent, &client, context).await,
            Err(error) if is_bare && error.exit == Exit::Refused => {}
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

async fn describe_object(key: ObjectKey, client: Client, context: &Context) -> Result<Exit> {
    let namespace = Some(&key.namespace);
    let report = status_named(&client, namespace, &key.name).await?;
    let row = report
        .objects
        .into_iter()
        .find(|object| object.kind == key.kind && object.name == key.name);
    let own_tasks = TaskFilter::of_object(&key).fetch(&client).await?;
    let all_drift: DriftReport = client.get_as("/v1/drift", &scope(namespace)).await?;
    let mut event_list: EventList = client.get_as("/v1/events", &events_query(&key)).await?;
    if row.as_ref().is_some_and(|it| it.autoscale.is_some()) {
        thin_scaling_events(&mut event_list);
    }

    let skipped = event_list.items.len().saturating_sub(MAX_EVENTS);
    let description = Description {
        object: client.get_as("/v1/object", &object_query(&key)).await?,
        why: client.get_as("/v1/why", &object_query(&key)).await?,
        tasks: own_tasks,
        drift: all_drift
            .items
            .into_iter()
            .filter(|item| item.object == key)
            .collect(),
        events: event_list.items.split_off(skipped),
        record: client
            .get_as("/v1/object/record", &object_query(&key))
            .await
            .ok(),
        size: pools::size_of(&key, &client).await,
    };
    let palette = context.palette();
    print(context.format(), &description, |is_wide| {
        render(&key, row.as_ref(), &description, is_wide, palette)
    })?;
    Ok(Exit::Success)
}

/// Leaves out routine task events and older decisions, with which scaling would fill the list.
fn thin_scaling_events(events: &mut EventList) {
    let decisions = events
        .items
        .iter()
        .filter(|it| it.reason.starts_with("Scaled"));
    let mut remaining = decisions.count();
    events.items.retain(|it| match it.reason.as_str() {
        "TaskLaunched" | "TaskRunning" | "TaskStopping" | "TaskEnded" => false,
        "ScaledUp" | "ScaledDown" => {
            remaining -= 1;
            remaining < MAX_EVENTS / 2
        }
        _ => true,
    });
}

fn events_query(key: &ObjectKey) -> Vec<(&'static str, &str)> {
    let mut query = scope(Some(&key.namespace));
    query.extend([("kind", key.kind.as_str()), ("name", key.name.as_str())]);
    query
}

fn render(
    key: &ObjectKey,
    row: Option<&ObjectStatus>,
    description: &Description,
    is_wide: bool,
    palette: Palette,
) -> String {
    let heading = |title: &str| format!("\n{}\n", palette.paint(Tint::Strong, title));
    let mut text = format!("{}\n", palette.paint(Tint::Strong, &key.to_string()));
    if let Some(row) = row {
        let health = status_verb::health_tint(row.health);
        let sync = status_verb::sync_tint(row.sync);
        let tasks = match row.is_done() {
            true => "completed".to_owned(),
            false if row.tasks.desired == 0 => format!("{} tasks healthy", row.tasks.healthy),
            false => format!(
                "{} of {} tasks healthy",
                row.tasks.healthy, row.tasks.desired
            ),
        };
        text.push_str(&format!(
            "  {} and {}, generation {}, {tasks}\n",
            palette.paint(health, &row.health.to_string()),
            palette.paint(sync, &row.sync.to_string()),
            row.generation,
        ));
        if let Some(it) = &row.autoscale {
            text.push_str(&format!(
                "  autoscaled between {} and {}, at {} since {}\n",
                it.min, it.max, it.count, it.since
            ));
        }
        if let Some(origin) = &row.origin {
            let revision = status_verb::running_commit(row);
            let revision = revision.map_or("no revision", status_verb::short_revision);
            text.push_str(&format!(
                "  from {}:{} at {revision}\n",
                sanitize(&origin.file),
                origin.line
            ));
        }
    }
    if let Some(size) = &description.size {
        text.push_str(&format!("  {}\n", sanitize(&pools::summary(size))));
    }
    let object = &description.object;
    if !object.changed_by.actor.is_empty() {
        text.push_str(&format!(
            "  last changed by {} {}\n",
            sanitize(&object.changed_by.to_string()),
            sanitize(&object.changed_at),
        ));
    }
    text.push_str(&heading("Why"));
    text.push_str(&why::lines(&description.why, palette));
    if !description.tasks.items.is_empty() {
        text.push_str(&heading("Tasks"));
        text.push_str(&tasks_verb::table(&description.tasks, is_wide, palette));
    }
    if let Some(record) = &description.record {
        if !record.failures.is_empty() {
            text.push_str(&heading(&format!(
                "Last failures (total restarts: {})",
                record.total_restarts
            )));
            text.push_str(&workload_record::failures_table(
                key,
                &record.failures,
                palette,
            ));
        }
        if record.releases.iter().any(|it| it.by.is_some()) {
            text.push_str(&heading("Releases"));
            text.push_str(&workload_record::releases_table(&record.releases, palette));
        }
    }
    if !description.drift.is_empty() {
        text.push_str(&heading("Drift"));
        for item in &description.drift {
            let state = match item.state {
                DriftState::Open => palette.paint(Tint::Bad, "open"),
                DriftState::Healed => palette.paint(Tint::Good, "healed"),
            };
            text.push_str(&format!(
                "  {state} {} by {}\n",
                sanitize(&drift::summarize_fields(&item.fields)),
                sanitize(&item.changed_by.to_string())
            ));
        }
    }
    if !description.events.is_empty() {
        text.push_str(&heading("Events"));
        text.push_str(&events::table(&description.events, false, palette));
    }
    text.push_str(&heading("Specification, with all defaults"));
    let yaml = to_yaml(&object.spec).unwrap_or_else(|error| format!("{error:#}\n"));
    for line in yaml.lines() {
        text.push_str(&format!("  {line}\n"));
    }
    text
}
