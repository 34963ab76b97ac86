//! The program of one Compose service: its command, variables, check and hooks.

use std::collections::BTreeSet;

use super::merge::pairs;
use super::project::{Project, absolute};
use super::{container, unsupported, variables};
use crate::text::{self, duration, seconds};
use crate::tree::Node;
use crate::workload::{Application, Check, Task, Workload, literals, shell};
use crate::yaml::{Fields, map};

const SIGNALS: [(&str, &str); 8] = [
    ("HUP", "1"),
    ("INT", "2"),
    ("QUIT", "3"),
    ("KILL", "9"),
    ("USR1", "10"),
    ("USR2", "12"),
    ("TERM", "15"),
    ("WINCH", "28"),
];

fn command(node: &Node, app: &mut Application) -> Vec<String> {
    let Some(line) = node.text() else {
        return literals(&node.texts());
    };
    literals(&text::words(&line).unwrap_or_else(|| {
        app.error(node, "a quote in the command is not closed");
        Vec::new()
    }))
}

fn environment(service: &Node, project: &Project<'_>, task: &mut Task, app: &mut Application) {
    let own = pairs(&service.get("environment"));
    let mut scope = variables::Variables::from_iter(own.iter().filter(|it| it.1.exists()).cloned());
    scope.extend(project.variables.clone());
    let (mut earlier, mut seen) = (variables::Variables::new(), BTreeSet::new());
    for entry in service.get("env_file").one_or_many() {
        let Some(path) = entry.text().or_else(|| entry.get("path").text()) else {
            continue;
        };
        let (path, is_optional) = (
            project.path(entry, &path),
            entry.get("required").boolean() == Some(false),
        );
        if !seen.insert(absolute(&path)) {
            continue;
        }
        match variables::read_file(
            &path,
            &scope,
            &earlier,
            entry.get("format").is(&["raw"]),
            app,
        ) {
            Ok(found) => {
                for (name, it) in found {
                    task.set_literal(&name, &it.peek().unwrap_or_default(), &it);
                    earlier.insert(name, it);
                }
            }
            Err(_) if is_optional && !path.exists() => {}
            Err(reason) => app.error(entry, &format!("{}: {reason}", path.display())),
        }
    }
    for (name, node) in own {
        match project.value(&name, &node) {
            Some(value) => task.set_literal(&name, &value, &node),
            None => task.env.retain(|it| it.name != name),
        }
        node.accept();
    }
}

/// Docker does not restart an unhealthy container, so its check gates readiness only.
fn healthcheck(node: &Node, app: &mut Application) -> Option<Check> {
    let test = node.get("test");
    let words = test.texts();
    if node.get("disable").is_true() || words.first().is_some_and(|it| it == "NONE") {
        node.accept();
        return None;
    }
    let command = match words.split_first() {
        None => Vec::new(),
        Some((script, [])) if test.peek().is_some() => shell(script),
        Some((form, [script, rest @ ..])) if form == "CMD-SHELL" => {
            [shell(script), literals(rest)].concat()
        }
        Some((form, rest @ [_, ..])) if form == "CMD" => literals(rest),
        Some(_) => {
            app.error(
                &test,
                "test must be NONE, or CMD or CMD-SHELL and a command",
            );
            return None;
        }
    };
    // Kelson probes more often than this until the first success.
    node.get("start_interval").accept();
    let time = |key| node.get(key).read(seconds).filter(|it| *it > 0.0);
    let default = (!command.is_empty()).then_some(30.0);
    let fields = map! {
        "image" => command.is_empty().then_some(true),
        "interval" => time("interval").or(default).map(duration),
        "timeout" => time("timeout").or(default).map(duration),
        "grace" => time("start_period").map(duration),
        "failures" => node.get("retries").integer().filter(|it| ![0, 3].contains(it)).map(|it| it.min(1000)),
    };
    Some(Check {
        command,
        secrets: test.secrets(),
        fields,
    })
}

/// A task has one hook of each kind, so a shell runs several.
fn hook(
    list: &Node,
    service: &Node,
    project: &Project<'_>,
    app: &mut Application,
) -> Option<Check> {
    let mut steps = Vec::new();
    for node in list.items() {
        let user = node.get("user").text();
        if node.get("privileged").is_true()
            || (user.is_some() && user != service.get("user").peek())
        {
            app.action(node, "the hook runs with the user and privileges of its service; use an init step for others");
        }
        let variables = pairs(&node.get("environment")).into_iter();
        let mut words =
            literals(&Vec::from_iter(variables.filter_map(|(name, it)| {
                Some(format!("{name}={}", project.value(&name, &it)?))
            })));
        if !words.is_empty() {
            words.insert(0, "env".to_owned());
        }
        words.extend(command(&node.get("command"), app));
        steps.push((node.get("working_dir").text(), words));
    }
    let command = match steps.as_slice() {
        [] => return None,
        [(None, words)] => words.clone(),
        _ => {
            let lines = steps.iter().map(|(directory, words)| {
                let words = Vec::from_iter(
                    words
                        .iter()
                        .filter_map(|it| text::constant(it))
                        .map(|it| text::quote(&it)),
                );
                format!(
                    "(cd {} && {})",
                    text::quote(directory.as_deref().unwrap_or(".")),
                    words.join(" ")
                )
            });
            shell(&Vec::from_iter(lines).join(" && "))
        }
    };
    Some(Check {
        command,
        secrets: list.secrets(),
        ..Check::default()
    })
}

pub(super) fn convert(
    name: &str,
    service: &Node,
    project: &Project<'_>,
    app: &mut Application,
) -> Workload {
    let mut task = Task::new(service, name);
    task.image = service.get("image").text().filter(|it| !it.is_empty());
    task.command = command(&service.get("entrypoint"), app);
    if task.command.iter().all(String::is_empty) {
        task.command.clear();
    }
    task.args = command(&service.get("command"), app);
    task.secrets = ["entrypoint", "command"]
        .map(|it| service.get(it).secrets())
        .concat();
    if task.command.is_empty() && service.get("entrypoint").exists() {
        // An empty entrypoint clears the image's.
        task.command = std::mem::take(&mut task.args);
    }
    task.has_host_network = service.get("network_mode").is(&["host"]);
    task.readiness = healthcheck(&service.get("healthcheck"), app);
    let written = service
        .get("stop_signal")
        .text()
        .map(|it| it.to_ascii_uppercase().replace("SIG", ""));
    let signal = SIGNALS
        .iter()
        .find(|it| [Some(it.0), Some(it.1)].contains(&written.as_deref()));
    if written.is_some() && signal.is_none() {
        app.action(
            &service.get("stop_signal"),
            &format!("{name} gets its image's stop signal; send this one from pre_stop"),
        );
    }
    let grace = service.get("stop_grace_period").read(seconds).map(duration);
    task.fields.set(
        "stop",
        map! {"signal" => signal.map(|it| format!("SIG{}", it.0)), "grace" => grace},
    );
    for (key, field) in [("post_start", "postStart"), ("pre_stop", "preStop")] {
        task.hooks
            .extend(hook(&service.get(key), service, project, app).map(|it| (field, it)));
    }
    environment(service, project, &mut task, app);
    container::convert(service, &mut task, app);
    unsupported::report(&task.name, service, app);
    if task.image.is_none() && !service.get("build").exists() {
        app.error(service, &format!("{name} has neither image nor build"));
    }
    Workload::new("Service", &app.namespace, task)
}
