//! `kelson tasks`: lists live and terminated tasks.

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::code::Code;
use kelson_model::report::{ExitRow, TaskList, TaskRow};
use kelson_model::task::{CheckState, TaskState};

use crate::commands::options::agent::find_agent;
use crate::commands::options::lists::TaskFilter;
use crate::commands::options::selector::SelectorFlags;
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::{Target, in_launch_order};
use crate::commands::options::watch::WatchFlag;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, Tint, age, eprint_line, now};

/// The arguments of `tasks`.
#[derive(Debug, Args)]
pub(crate) struct Tasks {
    /// Only the tasks of these objects
    #[arg(value_name = "[KIND/]NAME")]
    objects: Vec<Target>,
    /// Show only active tasks
    #[arg(long)]
    live: bool,
    /// Only the tasks on this agent (ID or name), in all namespaces unless -n is given
    #[arg(long, value_name = "AGENT")]
    agent: Option<String>,
    #[command(flatten)]
    selecting: SelectorFlags,
    #[command(flatten)]
    watching: WatchFlag,
    #[command(flatten)]
    freshness: Freshness,
}

impl Tasks {
    /// The equivalent of `kelson get tasks`.
    pub(super) fn all(selecting: SelectorFlags, watching: WatchFlag, freshness: Freshness) -> Self {
        Self {
            objects: Vec::new(),
            live: false,
            agent: None,
            selecting,
            watching,
            freshness,
        }
    }
}

pub(crate) async fn run(arguments: &Tasks, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let (limit, agent) = match &arguments.agent {
        None => (context.namespace_filter()?, None),
        Some(name) => match find_agent(&client, name).await {
            // A user of one namespace cannot list agents, but sees their names on its tasks.
            Err(failure) if failure.code == Some(Code::Denied.into()) => {
                (context.namespace_filter()?, Some(name.clone()))
            }
            found => (context.explicit_namespace_filter()?, Some(found?.id)),
        },
    };
    let palette = context.palette();
    let filter = TaskFilter {
        namespace: limit.as_ref(),
        agent: agent.as_deref(),
        is_live: arguments.live,
        ..TaskFilter::default()
    };
    for target in &arguments.objects {
        if let Err(error) = target.ensure_exists(&client, limit.as_ref()).await {
            // A deleted object may still have tasks.
            let everywhere = TaskFilter {
                namespace: limit.as_ref(),
                ..TaskFilter::default()
            };
            if tasks_of(&client, everywhere, target)
                .await?
                .items
                .is_empty()
            {
                return Err(error);
            }
        }
    }
    let fetch = async || {
        let mut list = match arguments.objects.split_first() {
            None => filter.fetch(&client).await?,
            Some((first, others)) => {
                let mut list = tasks_of(&client, filter, first).await?;
                for target in others {
                    let more = tasks_of(&client, filter, target).await?;
                    list.items.extend(more.items);
                }
                list.items = in_launch_order(list.items);
                list.items.dedup_by(|one, other| one.id == other.id);
                list
            }
        };
        if let Some(selected) = arguments.selecting.objects(&client, limit.as_ref()).await? {
            list.items.retain(|task| selected.contains(&task.workload));
        }
        Ok(list)
    };
    let list = arguments
        .watching
        .show(&client, context, limit.as_ref(), fetch, |list, is_wide| {
            table(list, is_wide, palette)
        })
        .await?;
    if list.items.is_empty() && (agent.is_some() || arguments.selecting.is_set()) {
        eprint_line("no tasks match");
    } else if list.items.is_empty() {
        match &limit {
            Some(namespace) => eprint_line(&format!(
                "no tasks in namespace {namespace}; -A shows all namespaces"
            )),
            None => eprint_line("no tasks"),
        }
    }
    Ok(Exit::Success)
}

async fn tasks_of(client: &Client, filter: TaskFilter<'_>, target: &Target) -> Result<TaskList> {
    let filter = TaskFilter {
        name: Some(&target.name),
        ..filter
    };
    let mut list = filter.fetch(client).await?;
    list.items
        .retain(|it| target.matches(&it.workload.kind, &it.workload.name));
    Ok(list)
}

/// Renders the tasks as a table, live ones first.
pub(crate) fn table(list: &TaskList, is_wide: bool, palette: Palette) -> String {
    let mut headers = vec![
        "ID",
        "NAME",
        "NAMESPACE",
        "STATE",
        "HEALTH",
        "AGENT",
        "PID",
        "PORTS",
        "AGE",
    ];
    if is_wide {
        headers.extend(["GENERATION", "ADDRESS", "RESOURCES", "ISOLATION"]);
    }
    // New columns go here: scripts select the earlier ones by position.
    headers.extend(["RESTARTS", "AGENT-NAME"]);
    let has_addresses = list.items.iter().any(|it| it.task_address.is_some());
    headers.extend(has_addresses.then_some("TASK-ADDRESS"));
    let has_runs = list.items.iter().any(|it| it.run.is_some());
    headers.extend(has_runs.then_some("RUN"));
    headers.push("MESSAGE");
    let mut rows: Vec<&TaskRow> = list.items.iter().collect();
    rows.sort_by_key(|task| task.state.is_terminal());
    let now = now();
    let mut table = Table::new(headers);
    for task in rows {
        let ports: Vec<String> = task
            .ports
            .iter()
            .map(|(name, port)| format!("{name}:{port}"))
            .collect();
        let has_ended = task.state.is_terminal();
        let mut row: Vec<Cell> = vec![
            task.id.as_str().into(),
            task.name.as_str().into(),
            task.workload.namespace.as_str().into(),
            Cell::new(state_label(task.state), state_tint(task.state)),
            if has_ended {
                Cell::plain("")
            } else {
                Cell::new(check_label(task.health), check_tint(task.health))
            },
            task.agent.as_str().into(),
            Cell::optional(task.pid.map(|pid| pid.to_string())),
            ports.join(",").into(),
            Cell::optional(task.started_at.as_deref().map(|at| age(at, now))),
        ];
        if is_wide {
            row.push(task.generation.to_string().into());
            row.push(Cell::optional(task.address.as_deref()));
            let resources = task.resources.as_ref();
            row.push(Cell::optional(resources.map(ToString::to_string)));
            row.push(Cell::optional(task.isolation.as_deref()));
        }
        // Tasks from before cluster version 4 have no total.
        row.push(task.total_restarts.max(task.restarts).to_string().into());
        row.push(Cell::optional(task.agent_name.as_deref()));
        row.extend(
            has_addresses.then(|| Cell::optional(task.task_address.map(|it| it.to_string()))),
        );
        row.extend(has_runs.then(|| Cell::optional(task.run.map(|it| it.to_string()))));
        row.push(Cell::plain(task_message(task)));
        table.push(row);
    }
    table.render(palette)
}

/// A task's exit reason, or else its status message.
pub(crate) fn task_message(task: &TaskRow) -> String {
    if task.state.is_terminal() {
        describe_exit(&task.exit)
    } else {
        task.message.clone().unwrap_or_default()
    }
}

/// Describes how a task exited.
pub(crate) fn describe_exit(exit: &ExitRow) -> String {
    let mut text = match (&exit.reason, exit.code, exit.signal) {
        (Some(reason), _, _) => reason.clone(),
        (None, Some(code), _) => format!("exited with status {code}"),
        (None, None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None, None) => String::new(),
    };
    if exit.oom && !text.contains("out of memory") {
        text.push_str(" (out of memory)");
    }
    text
}

/// A task's state as scripts see it.
pub(crate) fn state_label(state: TaskState) -> &'static str {
    match state {
        TaskState::Staging => "staging",
        TaskState::Starting => "starting",
        TaskState::Running => "running",
        TaskState::Stopping => "stopping",
        TaskState::Finished => "finished",
        TaskState::Failed => "failed",
        TaskState::Killed => "killed",
        TaskState::Lost => "lost",
    }
}

/// The colour for a task state.
pub(crate) fn state_tint(state: TaskState) -> Tint {
    match state {
        TaskState::Running => Tint::Good,
        TaskState::Staging | TaskState::Starting | TaskState::Stopping => Tint::Warn,
        TaskState::Failed | TaskState::Lost => Tint::Bad,
        TaskState::Finished | TaskState::Killed => Tint::Dim,
    }
}

pub(super) fn check_label(check: CheckState) -> &'static str {
    match check {
        CheckState::Unknown => "unknown",
        CheckState::Healthy => "healthy",
        CheckState::Unhealthy => "unhealthy",
    }
}

fn check_tint(check: CheckState) -> Tint {
    match check {
        CheckState::Unknown => Tint::Dim,
        CheckState::Healthy => Tint::Good,
        CheckState::Unhealthy => Tint::Bad,
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn live_tasks_come_first_and_exit_reasons_are_shown() {
        let row = |id: &str, state: &str, exit: serde_json::Value| {
            json!({"id": id, "name": "web.0", "workload": {"kind": "Service", "namespace": "shop", "name": "web"}, "generation": 1,
                "agent": "agt_1", "state": state, "health": "healthy", "ready": true, "pid": 7, "address": "127.0.0.1", "ports": {"http": 20001},
                "agentName": "node-1", "restarts": 2, "startedAt": null, "exit": exit, "isolation": null, "message": null})
        };
        let list: TaskList = serde_json::from_value(json!({
            "apiVersion": "kelson/v1", "kind": "TaskList", "index": 1, "items": [
                row("tsk_1", "failed", json!({"code": 7, "signal": null, "oom": false, "reason": null})),
                row("tsk_2", "running", json!({"code": null, "signal": null, "oom": false, "reason": null}))
            ]
        }))
        .unwrap();
        assert_eq!(
            table(&list, false, Palette::plain()),
            "\
ID     NAME   NAMESPACE  STATE    HEALTH   AGENT  PID  PORTS       AGE  RESTARTS  AGENT-NAME  MESSAGE
tsk_2  web.0  shop       running  healthy  agt_1  7    http:20001  -    2         node-1      -
tsk_1  web.0  shop       failed   -        agt_1  7    http:20001  -    2         node-1      exited with status 7
"
        );
    }
}
