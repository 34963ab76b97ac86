//! Prints the table of agents.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::agent::AgentState;
use kelson_model::text::pluralize;
use kelson_model::view::{AgentView, List};

use crate::commands::options::selector::SelectorFlags;
use crate::commands::options::watch::WatchFlag;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, Tint, eprint_line, sanitize, time_of_day};

/// Lists agents. Gone agents without tasks appear in the table only with `show_all`.
pub(crate) async fn run(
    client: &Client,
    watching: WatchFlag,
    show_all: bool,
    selecting: &SelectorFlags,
    context: &Context,
) -> Result<Exit> {
    let palette = context.palette();
    let fetch = async || {
        let mut list: List<AgentView> = client.get_as("/v1/agents", &[]).await?;
        list.items.retain(|it| selecting.matches(&it.attributes));
        Ok(list)
    };
    let list: List<AgentView> = watching
        .show(client, context, None, fetch, |list, is_wide| {
            if show_all {
                return table(list, is_wide, palette);
            }
            let (shown, left_out) = without_gone(list);
            table(&shown, is_wide, palette) + &left_out
        })
        .await?;
    if list.items.is_empty() && selecting.is_set() {
        eprint_line("no agents match the selector");
    } else if list.items.is_empty() {
        eprint_line("no agents; run `kelson agent` to start one on this node");
    }
    Ok(Exit::Success)
}

/// Removes gone agents without tasks, and returns a line that counts them.
fn without_gone(list: &List<AgentView>) -> (List<AgentView>, String) {
    let mut shown = list.clone();
    shown
        .items
        .retain(|agent| agent.state != AgentState::Gone || agent.tasks > 0);
    let left_out = match list.items.len().saturating_sub(shown.items.len()) {
        0 => String::new(),
        count => {
            let count = pluralize(u64::try_from(count).unwrap_or(u64::MAX), "agent");
            format!("not shown: {count} declared gone; use --all to include them\n")
        }
    };
    (shown, left_out)
}

fn table(list: &List<AgentView>, is_wide: bool, palette: Palette) -> String {
    let mut headers = vec!["ID", "NAME", "STATE", "TASKS", "CPUS", "MEMORY"];
    // Omit columns that are empty for every agent.
    let has_custom_resources = |agent: &AgentView| !agent.resources.custom.is_empty();
    let has_custom_resources = list.items.iter().any(has_custom_resources);
    if has_custom_resources {
        headers.push("OTHERS");
    }
    let has_reserved = list.items.iter().any(|it| !it.reservations.is_empty());
    if has_reserved {
        headers.push("RESERVED");
    }
    headers.push("ADDRESS");
    let has_devices = is_wide && list.items.iter().any(|agent| !agent.devices.is_empty());
    if has_devices {
        headers.push("DEVICES");
    }
    if is_wide {
        headers.extend(["PORTS", "PID", "VERSION", "ATTRIBUTES"]);
    }
    let mut table = Table::new(headers);
    for agent in &list.items {
        let (state, tint) = state_of(agent);
        let mut row: Vec<Cell> = vec![
            agent.id.as_str().into(),
            agent.name.as_str().into(),
            Cell::new(state, tint),
            agent.tasks.to_string().into(),
            format!("{}/{}", agent.used.cpus, agent.resources.cpus).into(),
            format!(
                "{}/{}",
                agent.used.memory.humanize(),
                agent.resources.memory.humanize()
            )
            .into(),
        ];
        if has_custom_resources {
            row.push(custom_resources(agent).into());
        }
        if has_reserved {
            row.push(reserved(agent).into());
        }
        row.push(agent.address.as_str().into());
        if has_devices {
            row.push(devices(agent).into());
        }
        if is_wide {
            let attributes: Vec<String> = agent
                .attributes
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            row.push(format!("{}-{}", agent.ports.first, agent.ports.last).into());
            row.push(agent.pid.to_string().into());
            row.push(agent.version.as_str().into());
            row.push(attributes.join(" ").into());
        }
        table.push(row);
    }
    let mut text = table.render(palette);
    for agent in &list.items {
        for condition in agent
            .conditions
            .iter()
            .filter(|_| agent.state == AgentState::Ready)
        {
            let line = sanitize(&format!("{} has {condition}", agent.id));
            text.push_str(&palette.paint(Tint::Bad, &line));
            text.push('\n');
        }
        if !agent.resources.fits(&agent.used) {
            text.push_str(&format!(
                "{} is overcommitted: its tasks keep running, but it gets no new ones\n",
                agent.id
            ));
        }
        if let Some(drain) = &agent.drain {
            let reason = drain.reason.as_ref();
            let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
            let until = drain.deadline.as_ref().map_or_else(String::new, |at| {
                format!("; remaining tasks are stopped at {}", time_of_day(at))
            });
            let by = format!("{} is drained by {}{reason}{until}", agent.id, drain.by);
            text.push_str(&sanitize(&by));
            text.push('\n');
        }
    }
    text + &unknown_tasks(list)
}

pub(crate) fn state_of(agent: &AgentView) -> (&'static str, Tint) {
    match agent.state {
        AgentState::Ready if agent.drain.is_some() && agent.tasks == 0 => ("drained", Tint::Warn),
        AgentState::Ready if agent.drain.is_some() => ("draining", Tint::Warn),
        AgentState::Ready if agent.cordon.is_some() => ("cordoned", Tint::Warn),
        AgentState::Ready if !agent.conditions.is_empty() => ("ready", Tint::Warn),
        AgentState::Ready => ("ready", Tint::Good),
        AgentState::Unreachable => ("unreachable", Tint::Warn),
        AgentState::Gone => ("gone", Tint::Bad),
    }
}

/// `1.5/2 gpus, 0/4 tapes`.
fn custom_resources(agent: &AgentView) -> String {
    let all = agent.resources.custom.iter();
    let all = all.map(|(name, amount)| format!("{}/{amount} {name}", agent.used.custom.get(name)));
    all.collect::<Vec<_>>().join(", ")
}

/// `shop (db), data (cache)`.
pub(crate) fn reserved(agent: &AgentView) -> String {
    let all = agent.reservations.iter();
    let all = all.map(|one| format!("{} ({})", one.namespace, one.name));
    all.collect::<Vec<_>>().join(", ")
}

/// `gpus/0=1 gpus/1=0.5`.
pub(crate) fn devices(agent: &AgentView) -> String {
    let all = agent.devices.iter().flat_map(|(resource, devices)| {
        let devices = devices.iter();
        devices.map(move |device| format!("{resource}/{}={}", device.id, device.used))
    });
    all.collect::<Vec<_>>().join(" ")
}

/// Lists the tasks that agents still run for their previous cluster after a takeover.
fn unknown_tasks(list: &List<AgentView>) -> String {
    let mut lines = String::new();
    for agent in &list.items {
        for task in &agent.strangers {
            let (agent, id, name) = (&agent.id, &task.id, sanitize(&task.name));
            lines += &match task.ending {
                true => format!("{agent} is stopping unmanaged task {id}, {name}\n"),
                false => format!(
                    "{agent} runs unmanaged task {id}, {name}; stop it with `kelson stop {id}`\n"
                ),
            };
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use super::*;
    use kelson_model::quantity::Bytes;
    use serde_json::json;

    #[test]
    fn an_agent_shows_its_capacity_and_usage() {
        let answer = json!({"apiVersion": "kelson/v1", "kind": "AgentList", "items": [
            {"id": "agt_1", "name": "laptop", "state": "ready", "address": "127.0.0.1", "pid": 9, "version": "0.1.0",
             "resources": {"cpus": "8", "memory": "16Gi", "disk": "0"}, "used": {"cpus": "0.5", "memory": "256Mi", "disk": "0"},
             "ports": {"first": 20000, "last": 31999}, "attributes": {"os": "linux"}, "tasks": 3, "incarnation": 1}]});
        assert_eq!(
            table(
                &serde_json::from_value(answer).unwrap(),
                true,
                Palette::plain()
            ),
            "\
ID     NAME    STATE  TASKS  CPUS   MEMORY      ADDRESS    PORTS        PID  VERSION  ATTRIBUTES
agt_1  laptop  ready  3      0.5/8  256Mi/16Gi  127.0.0.1  20000-31999  9    0.1.0    os=linux
"
        );
    }

    #[test]
    fn agents_that_are_gone_are_counted_and_not_shown_unless_they_have_tasks() {
        let agent = |id: &str, state: &str, tasks: u64| {
            json!({"id": id, "name": "a", "state": state, "address": "10.0.0.1", "pid": 9, "version": "0.1.0",
                "resources": {"cpus": "8", "memory": "16Gi", "disk": "0"}, "used": {"cpus": "0", "memory": "0", "disk": "0"},
                "ports": {"first": 1, "last": 9}, "attributes": {}, "tasks": tasks, "incarnation": 1})
        };
        let items = [
            agent("agt_1", "ready", 0),
            agent("agt_2", "gone", 0),
            agent("agt_3", "gone", 1),
        ];
        let list = json!({"apiVersion": "kelson/v1", "kind": "AgentList", "items": items});
        let (shown, left_out) = without_gone(&serde_json::from_value(list).unwrap());
        let ids: Vec<&str> = shown.items.iter().map(|agent| agent.id.as_str()).collect();
        assert_eq!(ids, ["agt_1", "agt_3"]);
        assert!(left_out.starts_with("not shown: 1 agent "), "{left_out}");
    }

    #[test]
    fn optional_columns_appear_if_any_agent_uses_them() {
        let agent = |id: &str, others: &str| {
            let resources = format!(r#"{{"cpus": "8", "memory": "16Gi", "disk": "0"{others}}}"#);
            let mut agent = json!({"id": id, "name": "a", "state": "ready", "address": "10.0.0.1", "pid": 9, "version": "0.1.0",
                "used": {"cpus": "0", "memory": "0", "disk": "0"}, "ports": {"first": 1, "last": 9}, "attributes": {}, "tasks": 0, "incarnation": 1});
            agent["resources"] = serde_json::from_str(&resources).unwrap();
            agent
        };
        let mut one = agent("agt_1", r#", "gpus": "2", "tapes": "4""#);
        one["used"]["gpus"] = json!("1.5");
        let some = json!({"cpus": "2", "memory": "0", "disk": "0"});
        one["reservations"] =
            json!([{"namespace": "shop", "name": "db", "resources": some, "used": some}]);
        one["devices"] = json!({"gpus": [{"id": "a", "used": "1", "tasks": ["tsk_1"]}, {"id": "b", "used": "0.5", "tasks": ["tsk_2"]}]});
        let list = json!({"apiVersion": "kelson/v1", "kind": "AgentList", "items": [one, agent("agt_2", "")]});
        let list = serde_json::from_value(list).unwrap();
        assert_eq!(
            table(&list, false, Palette::plain()),
            "\
ID     NAME  STATE  TASKS  CPUS  MEMORY  OTHERS                 RESERVED   ADDRESS
agt_1  a     ready  0      0/8   0/16Gi  1.5/2 gpus, 0/4 tapes  shop (db)  10.0.0.1
agt_2  a     ready  0      0/8   0/16Gi  -                      -          10.0.0.1
"
        );
        let wide = table(&list, true, Palette::plain());
        assert!(wide.contains("  gpus/a=1 gpus/b=0.5  "), "{wide}");
    }

    #[test]
    fn a_drain_shows_its_requester_and_deadline() {
        let answer = json!({"apiVersion": "kelson/v1", "kind": "AgentList", "items": [
            {"id": "agt_1", "name": "a", "state": "ready", "address": "127.0.0.1", "pid": 9, "version": "0.1.0",
             "drain": {"by": {"actor": "alice", "via": "cli"}, "reason": "new disk", "at": "2026-01-01T10:00:00Z", "deadline": "2026-01-01T10:10:00Z"},
             "resources": {"cpus": "8", "memory": "16Gi", "disk": "0"}, "used": {"cpus": "0", "memory": "0", "disk": "0"},
             "ports": {"first": 20000, "last": 31999}, "attributes": {}, "tasks": 2, "incarnation": 1}]});
        let text = table(
            &serde_json::from_value(answer).unwrap(),
            false,
            Palette::plain(),
        );
        assert!(text.contains("draining"), "{text}");
        let last = text.lines().last();
        let message =
            "agt_1 is drained by alice (cli): new disk; remaining tasks are stopped at 10:10:00";
        assert_eq!(last, Some(message));
    }

    #[test]
    fn memory_is_shown_in_its_largest_unit() {
        for (exact, shown) in [("24684084Ki", "23.5Gi"), ("256Mi", "256Mi"), ("0", "0")] {
            assert_eq!(exact.parse::<Bytes>().unwrap().humanize(), shown);
        }
    }
}
