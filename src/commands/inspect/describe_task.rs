//! `kelson describe` for a task.

use anyhow::Result;
use kelson_api_client::{Client, object_query};
use kelson_model::code::Code;
use kelson_model::report::TaskRow;
use serde_json::json;

use super::events::{self, EventList};
use super::tasks::{check_label, state_label, table, task_message};
use crate::commands::options::agent::agent_label;
use crate::commands::options::lists::{TaskFilter, scope};
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Palette, details, print, section};

pub(super) async fn run(task: &TaskRow, client: &Client, context: &Context) -> Result<Exit> {
    let namespace = Some(&task.workload.namespace);
    let filter = TaskFilter {
        slot: Some(&task.name),
        ..TaskFilter::of_object(&task.workload)
    };
    let mut slot = filter.fetch(client).await?;
    slot.items.retain(|it| it.id != task.id);
    let query = object_query(&task.workload);
    let mut list: EventList = match client.get_as("/v1/events", &query).await {
        // The events of a deleted object remain in its namespace.
        Err(error) if error.code == Some(Code::NoSuchObject.into()) => {
            client.get_as("/v1/events", &scope(namespace)).await?
        }
        outcome => outcome?,
    };
    list.items
        .retain(|it| it.object.as_ref() == Some(&task.workload));
    let events = events::mentioning(list, &[&task.id, &task.name]);
    let palette = context.palette();
    let answer = json!({"task": task, "slotTasks": slot.items, "events": events});
    print(context.format(), &answer, |is_wide| {
        summary(task, palette)
            + &section(
                "Other tasks of this slot",
                &table(&slot, is_wide, palette),
                palette,
            )
            + &section("Events", &events::table(&events, is_wide, palette), palette)
    })?;
    Ok(Exit::Success)
}

fn summary(task: &TaskRow, palette: Palette) -> String {
    let ports = Vec::from_iter(
        task.ports
            .iter()
            .map(|(name, port)| format!("{name}:{port}")),
    );
    let readiness = if task.ready { "ready" } else { "not ready" };
    let health = format!("{}, {readiness}", check_label(task.health));
    let rows = [
        (
            "Workload",
            Some(format!("{}, generation {}", task.workload, task.generation)),
        ),
        ("State", Some(state_label(task.state).to_owned())),
        ("Health", (!task.state.is_terminal()).then_some(health)),
        ("Message", Some(task_message(task))),
        (
            "Agent",
            Some(agent_label(&task.agent, task.agent_name.as_deref())),
        ),
        ("Started", task.started_at.clone()),
        (
            "Restarts",
            Some(task.total_restarts.max(task.restarts).to_string()),
        ),
        ("Last restart", task.last_restart.clone()),
        ("PID", task.pid.map(|it| it.to_string())),
        ("Address", task.address.clone()),
        ("Ports", Some(ports.join(", "))),
        ("Requests", task.resources.as_ref().map(ToString::to_string)),
        ("Isolation", task.isolation.clone()),
        (
            "Logs",
            Some(format!(
                "kelson logs {} -n {}",
                task.id, task.workload.namespace
            )),
        ),
    ];
    details(&format!("Task {} ({})", task.id, task.name), &rows, palette)
}
