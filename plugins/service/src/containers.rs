//! Groups of containers, which share one network namespace and the main task's volumes.

use std::collections::BTreeSet;

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Field, Problem, field};

/// The launch variable by which an agent recognizes the containers of one group.
pub(crate) const GROUP: &str = "KELSON_GROUP";

pub(crate) fn items(list: &Value) -> impl Iterator<Item = (usize, &Value)> {
    list.as_array().into_iter().flatten().enumerate()
}

fn run_field<'a>(template: &'a Value, name: &str) -> &'a Value {
    template["run"].get(name).unwrap_or(&Value::Null)
}

fn has_image(template: &Value) -> bool {
    run_field(template, "image").is_string()
}

/// Whether an instance is a container with at least one container sidecar.
pub(crate) fn is_group(spec: &Value) -> bool {
    has_image(spec) && items(&spec["sidecars"]).any(|(_, sidecar)| has_image(sidecar))
}

/// Checks what the containers of a group share.
pub(crate) fn check(spec: &Value, problems: &mut Vec<Problem>) {
    let is_on_host = |template: &Value| run_field(template, "network") == "host";
    let mut bound: BTreeSet<_> = items(&spec["ports"])
        .filter_map(|(_, it)| listener(it))
        .collect();
    for (place, action) in items(&spec["actions"]) {
        let found = volume_mounts(
            action,
            "an action may run on another agent, so it cannot mount a volume",
        );
        problems.extend(
            found
                .into_iter()
                .map(|it| it.within(&field!(actions[place]))),
        );
    }
    for (place, sidecar) in items(&spec["sidecars"]).filter(|(_, it)| has_image(it)) {
        let mut found = Vec::new();
        if !has_image(spec) {
            found = volume_mounts(
                sidecar,
                "only containers share volumes: give the main task an image",
            );
        } else if is_on_host(sidecar) != is_on_host(spec) {
            let message = "a group shares one network: set the same `network` as in the main task";
            found.push(Problem::new(field!(run), message));
        } else {
            let own = || items(&sidecar["ports"]).filter_map(|(at, it)| Some((at, listener(it)?)));
            for (index, (port, _)) in own().filter(|(_, it)| bound.contains(it)) {
                let message = format!(
                    "another container of the group listens on {port}, and they share one network: choose another port"
                );
                found.push(Problem::new(field!(ports[index]), message));
            }
            bound.extend(own().map(|(_, it)| it));
        }
        problems.extend(
            found
                .into_iter()
                .map(|it| it.within(&field!(sidecars[place]))),
        );
    }
}

/// The fixed port that a container binds, and whether it is UDP.
fn listener(port: &Value) -> Option<(u64, bool)> {
    let number = port["containerPort"].as_u64().or(port["port"].as_u64())?;
    Some((number, port["protocol"] == "udp"))
}

/// A problem for each volume mount of a template and its init steps.
fn volume_mounts(template: &Value, message: &str) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |at: Field, program: &Value| {
        for (index, _) in
            items(run_field(program, "mounts")).filter(|(_, it)| it["volume"].is_string())
        {
            found.push(Problem::new(field!(run.mounts[index].volume), message).within(&at));
        }
    };
    add(field!(), template);
    for (index, step) in items(&template["init"]) {
        add(field!(init[index]), step);
    }
    found
}
