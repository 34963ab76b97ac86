//! When services start, restart and are replaced, and where they run.

use std::collections::BTreeSet;

use super::merge::pairs;
use super::project::Project;
use crate::text::{self, duration, seconds};
use crate::tree::Node;
use crate::workload::{Application, Dependency, Workload};
use crate::yaml::{Fields, map};

const MAX_RETRIES: u64 = 100;
/// Checks run far more often than Docker's, so they can pass against the temporary server that a
/// database image starts to initialize its data. These retries span half a minute.
const STARTUP_RETRIES: u64 = 5;

fn placement(service: &Node, workload: &mut Workload, app: &mut Application) {
    for node in service.get("deploy.placement.constraints").items() {
        workload.constraints.extend(node.read(|text| {
            let equal = text.split_once("==").map(|it| ("is", it));
            let (operator, (field, value)) =
                equal.or(text.split_once("!=").map(|it| ("unlike", it)))?;
            let attribute = match field.trim() {
                "node.hostname" => "machine",
                other => other.strip_prefix("node.labels.")?,
            };
            Some(map! {"attribute" => attribute, operator => value.trim()})
        }));
    }
    for node in service
        .get("deploy.placement.constraints")
        .items()
        .iter()
        .filter(|it| !it.is_read())
    {
        app.action(
            node,
            &format!(
                "{} ignores this constraint; use node.hostname or node.labels",
                workload.name
            ),
        );
        node.accept();
    }
    let most = service
        .get("deploy.placement.max_replicas_per_node")
        .integer()
        .filter(|it| *it > 0);
    workload
        .constraints
        .extend(most.map(|it| map! {"attribute" => "machine", "maxPer" => it}));
}

fn restart(service: &Node, workload: &mut Workload, app: &mut Application) {
    let node = service.first(&["deploy.restart_policy.condition", "restart"]);
    let default = if service.get("deploy.restart_policy").exists() {
        "any"
    } else {
        "no"
    };
    let written = node
        .text()
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| default.to_owned());
    let (policy, count) = written.split_once(':').unwrap_or((&written, ""));
    let count = count
        .parse()
        .ok()
        .or(service.get("deploy.restart_policy.max_attempts").integer());
    let delay = service
        .get("deploy.restart_policy.delay")
        .read(seconds)
        .map(duration);
    let is_never = ["no", "none", "false"].contains(&policy);
    let fields = &mut workload.fields;
    if workload.kind == "Job" {
        let retries = match is_never {
            true if !service
                .get("depends_on")
                .children()
                .any(|it| it.get("condition").is(&["service_healthy"])) =>
            {
                0
            }
            true => {
                app.note(service, &format!("{} is retried up to {STARTUP_RETRIES} times, in case its dependency is still initializing", workload.name));
                STARTUP_RETRIES
            }
            false => count.unwrap_or(MAX_RETRIES).min(MAX_RETRIES),
        };
        fields.set("retries", retries);
        fields.set(
            "backoff",
            map! {"initial" => delay, "factor" => (retries > 0).then_some(2u64)},
        );
        return;
    }
    let can_finish = workload.kind == "Service" && (is_never || policy == "on-failure");
    fields.set("restart", map! {"policy" => can_finish.then_some("onFailure"), "backoff" => map! {"initial" => delay}});
    if count.is_some() || (is_never && node.exists()) {
        app.action(
            &node,
            &format!(
                "{} restarts after every failure; make it a Job if it must not repeat",
                workload.name
            ),
        );
    }
}

fn update(service: &Node, is_awaited: bool, workload: &mut Workload) {
    let config = service.get("deploy.update_config");
    config.accept_defaults(&[("order", "stop-first"), ("failure_action", "rollback")]);
    let batch = config.get("parallelism").integer().unwrap_or(1).max(1);
    let (surge, unavailable) = if config.get("order").is(&["start-first"]) {
        (batch, 0)
    } else {
        (0, batch)
    };
    let monitor = config.get("monitor").read(seconds).map(duration);
    workload.fields.set(
        "update",
        map! {
            "maxSurge" => surge,
            "maxUnavailable" => unavailable,
            // Its dependents start at its first successful check.
            "minHealthyTime" => monitor.or(is_awaited.then(|| "0s".to_owned())),
            "onFailure" => config.get("failure_action").is(&["pause"]).then_some("pause"),
        },
    );
}

fn dependencies(
    service: &Node,
    project: &Project<'_>,
    workload: &mut Workload,
    app: &mut Application,
) {
    let mut entries = pairs(&service.get("depends_on"));
    for link in service.get("links").items() {
        let written = link.text().unwrap_or_default();
        let name = written.split(':').next().unwrap_or_default();
        if entries.iter().all(|it| it.0 != name) {
            entries.push((name.to_owned(), link.clone()));
        }
    }
    // A set-up command may give up and exit with 0 while its server's image is still being pulled.
    let may_run_once = service.first(&["command", "entrypoint"]).exists()
        && !service.get("ports").exists()
        && !service.get("restart").is(&["always", "unless-stopped"]);
    for (name, node) in entries {
        node.accept_defaults(&[("condition", "service_started"), ("restart", "false")]);
        if node.get("restart").is_true() {
            app.note(
                &node,
                &format!(
                    "{} does not restart with {name}, whose virtual IP stays the same",
                    workload.name
                ),
            );
        }
        let is_required = node.get("required").boolean() != Some(false);
        let Some(other) = project.service(&name) else {
            if is_required {
                app.action(
                    &node,
                    &format!(
                        "{} does not wait for {name}, which is not defined or needs a --profile",
                        workload.name
                    ),
                );
            }
            node.accept();
            continue;
        };
        let needs_health = node
            .get("condition")
            .is(&["service_healthy", "service_completed_successfully"])
            || (may_run_once && !other.get("healthcheck").exists() && !is_job(&name, project));
        workload.dependencies.push(Dependency {
            namespace: workload.namespace.clone(),
            name: text::name(&name),
            needs_health,
            at: node,
        });
    }
}

/// Whether another service waits for this one to complete.
fn is_job(name: &str, project: &Project<'_>) -> bool {
    let waits = |it: &Node| {
        it.get("depends_on")
            .key(name)
            .get("condition")
            .is(&["service_completed_successfully"])
    };
    project.services.iter().any(|it| waits(&it.1))
}

/// Whether it is a command that must not repeat, and shows no sign of being a server.
fn runs_once(name: &str, service: &Node, project: &Project<'_>) -> bool {
    let is_needed = |it: &Node| pairs(&it.get("depends_on")).iter().any(|it| it.0 == name);
    service
        .first(&["deploy.restart_policy.condition", "restart"])
        .is(&["no", "none", "false"])
        && service.first(&["command", "entrypoint"]).exists()
        && !service
            .first(&["ports", "expose", "healthcheck", "deploy.mode"])
            .exists()
        && service
            .get("network_mode")
            .peek()
            .is_none_or(|it| !it.contains(':'))
        && !project.services.iter().any(|it| is_needed(&it.1))
}

pub(super) fn convert(project: &Project<'_>, workloads: &mut [Workload], app: &mut Application) {
    for ((name, service), workload) in project.services.iter().zip(workloads.iter_mut()) {
        let mode = service.get("deploy.mode");
        mode.is(&["replicated"]);
        if mode.is(&["replicated-job"])
            || is_job(name, project)
            || runs_once(name, service, project)
        {
            (workload.kind, workload.main.readiness) = ("Job", None);
        } else if mode.is(&["global"]) {
            workload.kind = "Daemon";
        }
        if workload.kind != "Daemon" {
            workload.instances = service.first(&["deploy.replicas", "scale"]).integer();
        }
        dependencies(service, project, workload, app);
        restart(service, workload, app);
        placement(service, workload, app);
    }
    let awaited = workloads
        .iter()
        .flat_map(|it| &it.dependencies)
        .filter(|it| it.needs_health);
    let awaited = BTreeSet::from_iter(awaited.map(|it| it.name.clone()));
    for workload in workloads.iter_mut().filter(|it| it.kind != "Job") {
        update(
            &workload.main.at.clone(),
            awaited.contains(&workload.name),
            workload,
        );
    }
}
