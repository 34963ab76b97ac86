//! `kelson describe` for an agent.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::view::{AgentView, List, VolumeView};
use serde_json::json;

use super::{events, tasks};
use crate::commands::cluster::agents::list::{devices, reserved, state_of};
use crate::commands::options::lists::TaskFilter;
use crate::commands::workloads::volumes;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Palette, details, print, sanitize, section};

pub(super) async fn run(agent: &AgentView, client: &Client, context: &Context) -> Result<Exit> {
    let tasks = TaskFilter::live_on(&agent.id).fetch(client).await?;
    let (on_agent, mentions) = ([("agent", &*agent.id)], [("q", &*agent.id)]);
    let volumes: List<VolumeView> = client.get_as("/v1/volumes", &on_agent).await?;
    let list = client.get_as("/v1/events", &mentions).await?;
    let events = events::mentioning(list, &[&agent.id]);
    let palette = context.palette();
    let answer =
        json!({"agent": agent, "tasks": tasks.items, "volumes": volumes.items, "events": events});
    print(context.format(), &answer, |is_wide| {
        let attributes = agent.attributes.iter();
        let attributes =
            attributes.map(|(name, value)| sanitize(&format!("  {name}={value}")) + "\n");
        summary(agent, palette)
            + &section("Attributes", &String::from_iter(attributes), palette)
            + &section("Tasks", &tasks::table(&tasks, is_wide, palette), palette)
            + &section("Volumes", &volumes::table(&volumes, palette), palette)
            + &section("Events", &events::table(&events, is_wide, palette), palette)
    })?;
    Ok(Exit::Success)
}

fn summary(agent: &AgentView, palette: Palette) -> String {
    let (cordon, drain) = (agent.cordon.as_ref(), agent.drain.as_ref());
    let mut rows = vec![
        ("State", Some(state_of(agent).0.to_owned())),
        (
            "Cordoned",
            cordon.map(|it| format!("by {} at {}", it.by, it.at)),
        ),
        ("Reason", cordon.and_then(|it| it.reason.clone())),
        (
            "Drained",
            drain.map(|it| format!("by {} at {}", it.by, it.at)),
        ),
        ("Reason", drain.and_then(|it| it.reason.clone())),
        ("Deadline", drain.and_then(|it| it.deadline.clone())),
        ("Address", Some(agent.address.clone())),
        ("Version", Some(agent.version.clone())),
        ("Capacity", Some(agent.resources.to_string())),
        ("Requested", Some(agent.used.to_string())),
        ("Reserved", Some(reserved(agent))),
        ("Devices", Some(devices(agent))),
        (
            "Ports",
            Some(format!("{}-{}", agent.ports.first, agent.ports.last)),
        ),
    ];
    rows.extend(
        agent
            .conditions
            .iter()
            .map(|it| ("Condition", Some(it.to_string()))),
    );
    details(
        &format!("Agent {} ({})", agent.id, agent.name),
        &rows,
        palette,
    )
}
