//! Cross-field validation of a Service, beyond its schema and template.

use std::collections::BTreeSet;

use kelson_sdk::serde_json::Value;
use kelson_sdk::template::Port;
use kelson_sdk::{Amount, Field, Problem, Span, field};

use crate::containers::items;
use crate::manifest::Manifest;
use crate::spec::Ports;
use crate::steps::held_steps;
use crate::{actions, containers, group_placement, groups};

/// Maximum number of tasks of a Service with sidecars, so that one pass fits in a turn's fuel.
const MAX_GROUP_TASKS: u64 = 10_000;

/// All validation errors of a normalised specification.
pub(crate) fn problems(whole: &Value) -> Vec<Problem> {
    let spec = &match Manifest::read(whole) {
        Ok(manifest) => manifest,
        Err(problem) => return vec![problem],
    };
    let mut problems = Vec::new();
    check_update(spec, &mut problems);
    check_times(spec, &mut problems);
    let sidecars = spec.sidecars.iter().map(|it| &it.name);
    check_named(sidecars.collect(), "sidecars", &mut problems);
    check_group(spec, whole, &mut problems);
    containers::check(whole, &mut problems);
    check_service_ports(whole, &mut problems);
    let actions = spec.actions.iter().map(|it| &it.name);
    check_named(actions.collect(), "actions", &mut problems);
    check_gates(spec, &mut problems);
    crate::analysis::check(
        spec,
        field!(autoscale.max).of(whole).as_u64(),
        &mut problems,
    );
    if spec.kill_selection.is_some() && spec.template.has_volumes {
        problems.push(Problem::new(
            field!(killSelection),
            "a Service with volumes always removes its highest slots first: remove killSelection",
        ));
    }
    problems
}

/// The variables passed to the templates in `list`, or to the main task for `None`.
pub(crate) fn variables(spec: &Value, list: Option<&str>) -> Vec<String> {
    match list {
        None if field!(sidecars[0]).of(spec).is_null() => Vec::new(),
        None | Some("sidecars") => vec![group_placement::SLOT.to_owned()],
        _ => Manifest::read(spec).map_or(Vec::new(), |it| actions::variable_names(&it)),
    }
}

/// Checks that the names in a list of templates are unique.
fn check_named(items: Vec<&String>, field: &str, problems: &mut Vec<Problem>) {
    let mut names = BTreeSet::new();
    for (place, name) in items.into_iter().enumerate() {
        if !names.insert(name) {
            let message = format!("two {field} are named '{name}': rename one");
            problems.push(Problem::new(field!([field][place].name), message));
        }
    }
}

/// Checks that the sidecars can always run with the main task.
fn check_group(spec: &Manifest, whole: &Value, problems: &mut Vec<Problem>) {
    let mut ports: Vec<&Port> = spec.task.ports.iter().collect();
    let sidecars = &spec.sidecars;
    for (place, sidecar) in sidecars.iter().map(|it| &it.task).enumerate() {
        let mut wrong = |at: Field, message: String| {
            problems.push(Problem::new(at, message).within(&field!(sidecars[place])));
        };
        if sidecar.priority != spec.task.priority {
            let own = spec.task.priority;
            let message =
                format!("a group is preempted as a whole: set `priority: {own}` here too");
            wrong(field!(), message);
        }
        for (number, port) in sidecar.ports.iter().enumerate() {
            let message = "is already used by another task of the group: choose another";
            if ports.iter().any(|other| other.name == port.name) {
                wrong(field!(ports[number].name), message.to_owned());
            } else if port.number.is_some() && ports.iter().any(|other| other.number == port.number)
            {
                wrong(field!(ports[number].port), message.to_owned());
            }
        }
        ports.extend(&sidecar.ports);
    }
    if ports.len() > groups::MAX_PORTS {
        let message = format!("a group can have at most {} ports", groups::MAX_PORTS);
        problems.push(Problem::new(field!(sidecars), message));
    }
    let max = MAX_GROUP_TASKS / u64::try_from(sidecars.len() + 1).unwrap_or(1);
    let (count, at) = match field!(autoscale.max).of(whole).as_u64() {
        Some(count) => (count, field!(autoscale.max)),
        None => (spec.instances.into(), field!(instances)),
    };
    if !sidecars.is_empty() && count > max {
        let message = format!("must be at most {max} with these sidecars");
        problems.push(Problem::new(at, message));
    }
}

/// Checks that no `servicePort` would split its traffic between two tasks of a group.
fn check_service_ports(spec: &Value, problems: &mut Vec<Problem>) {
    let listener = |port: &Value| {
        let number = ["servicePort", "containerPort", "port"]
            .iter()
            .find_map(|it| port.get(it)?.as_u64());
        (number, port["protocol"] == "udp")
    };
    let collide = |one: &Value, other: &Value| {
        one.get("servicePort")
            .or(other.get("servicePort"))
            .is_some()
            && listener(one) == listener(other)
    };
    let mut earlier: Vec<_> = items(&spec["ports"]).collect();
    for (place, sidecar) in items(&spec["sidecars"]) {
        for (index, port) in items(&sidecar["ports"]) {
            if earlier.iter().any(|(_, other)| collide(port, other)) {
                let message = "another task of the group has this number at the virtual IP: give one of them another `servicePort`";
                problems.push(Problem::new(field!(sidecars[place].ports[index]), message));
            }
        }
        earlier.extend(items(&sidecar["ports"]));
    }
}

fn check_gates(spec: &Manifest, problems: &mut Vec<Problem>) {
    let actions = &spec.actions;
    let names: Vec<&str> = actions.iter().map(|it| &*it.name).collect();
    for (place, step) in spec.update.steps.iter().enumerate() {
        let gates = step.gates.iter().enumerate();
        for (number, gate) in gates.filter(|(_, gate)| !names.contains(&gate.as_str())) {
            let known = match names.is_empty() {
                true => format!("add `actions: [{{name: {gate}, run: …}}]`"),
                false => format!("there are {}", names.join(", ")),
            };
            problems.push(Problem::new(
                field!(update.steps[place].gates[number]),
                format!("no action is named '{gate}'; {known}"),
            ));
        }
    }
    for (place, action) in actions.iter().enumerate() {
        if action.timeout == Span(0) {
            let at = field!(actions[place].timeout);
            problems.push(Problem::new(at, "must be greater than zero, such as 10m"));
        }
    }
}

fn check_update(spec: &Manifest, problems: &mut Vec<Problem>) {
    let is_none = |amount| matches!(amount, Amount::Count(0) | Amount::Percent(0));
    let (surge, unavailable) = (spec.update.max_surge, spec.update.max_unavailable);
    let is_explicit = spec.update.has_explicit_surge();
    let (template, steps) = (&spec.template, &spec.update.steps);
    let has_fixed_port = !Ports::from_manifest(spec).fixed.is_empty();
    let is_alone = template.has_volumes || has_fixed_port;
    if let Some(place) = steps.iter().position(|step| step.keep_old && is_alone) {
        problems.push(Problem::new(
            field!(update.steps[place].keepOld),
            "with volumes or a fixed port, an old task cannot run beside its replacement: remove \
             keepOld",
        ));
    }
    let held = held_steps(steps);
    for (place, step) in steps.iter().enumerate().skip(held) {
        if step.hold_traffic == Some(true) {
            problems.push(Problem::new(
                field!(update.steps[place].holdTraffic),
                "both versions must run in full, and no earlier step may give the new one traffic: \
                 begin with {share: 100%, keepOld: true}",
            ));
        }
    }
    if template.has_volumes {
        if is_explicit {
            problems.push(Problem::new(
                field!(update.maxSurge),
                "a slot with volumes runs one task at a time: remove maxSurge, and use \
                 maxUnavailable to set the rollout speed",
            ));
        }
    } else if has_fixed_port {
        if is_explicit {
            problems.push(Problem::new(
                field!(update.maxSurge),
                "with a fixed port, at most one task starts beside the one it replaces, and only \
                 if their ports differ: remove maxSurge, and use maxUnavailable to set the \
                 rollout speed",
            ));
        }
    } else if is_none(surge) && is_none(unavailable) {
        problems.push(Problem::new(
            field!(update),
            "maxSurge and maxUnavailable are both 0: no task could ever be replaced; set one of them to 1",
        ));
    }
}

fn check_times(spec: &Manifest, problems: &mut Vec<Problem>) {
    if spec.update.progress_deadline <= spec.update.min_healthy_time {
        problems.push(Problem::new(
            field!(update.progressDeadline),
            "must be longer than minHealthyTime, or every rollout would fail",
        ));
    }
    problems.extend(spec.restart.backoff.problem(&field!(restart.backoff)));
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_sdk::Runner;
    use kelson_sdk::serde_json::json;
    use kelson_sdk::testing::Stage;

    /// The pointers that have errors, with the first message.
    fn of(spec: Value) -> Vec<(String, String)> {
        // The SDK checks how fields are spelt.
        let about = json!({"kind": "Service", "spec": spec}).to_string();
        let runner = Runner::<crate::Service>::default();
        runner.ask(&Stage::default(), "validate", &about).unwrap();
        let found = problems(&spec).into_iter();
        found
            .map(|problem| (problem.pointer, problem.message))
            .collect()
    }

    fn only(spec: Value, pointer: &str, word: &str) {
        let found = of(spec);
        let (at, message) = found.first().unwrap();
        assert_eq!((found.len(), at.as_str()), (1, pointer), "{message}");
        assert!(message.contains(word), "{message}");
    }

    #[test]
    fn a_main_task_may_name_its_slot_where_it_has_sidecars() {
        assert!(variables(&json!({"sidecars": []}), None).is_empty());
        assert_eq!(
            variables(&json!({"sidecars": [{}]}), None),
            [group_placement::SLOT]
        );
    }

    #[test]
    fn an_update_must_be_possible() {
        only(
            json!({"update": {"maxSurge": 0, "maxUnavailable": 0}}),
            "/update",
            "both 0",
        );
        only(
            json!({"update": {"maxSurge": "0%", "maxUnavailable": 0}}),
            "/update",
            "both 0",
        );
        let surge = json!({"volumes": [{"name": "a", "path": "a"}], "update": {"maxSurge": 2}});
        only(surge, "/update/maxSurge", "one task at a time");
        let green = json!({"steps": [{"share": 1, "keepOld": true}]});
        let green = json!({"ports": [{"name": "a", "port": 80}], "update": green});
        only(green, "/update/steps/0/keepOld", "fixed port");
        let fixed = |surge: Value| json!({"ports": [{"name": "a", "port": 80}], "update": {"maxSurge": surge, "maxUnavailable": 0}});
        only(fixed(json!(2)), "/update/maxSurge", "fixed port");
        assert_eq!(of(fixed(json!(1))), []);
        assert_eq!(of(fixed(json!(0))), []);
    }

    #[test]
    fn sidecars_must_be_compatible_with_their_main_task() {
        let with = |mut sidecar: Value| {
            sidecar
                .as_object_mut()
                .unwrap()
                .insert("name".into(), "log".into());
            json!({"ports": [{"name": "a", "port": 80}], "sidecars": [sidecar]})
        };
        only(with(json!({"priority": 5})), "/sidecars/0", "priority: 0");
        let same = json!({"ports": [{"name": "b", "port": 80}]});
        only(with(same), "/sidecars/0/ports/0/port", "another task");
        let many = json!({"instances": 5001, "sidecars": [{"name": "log"}]});
        only(many, "/instances", "5000");
    }

    #[test]
    fn a_gate_names_an_action_that_receives_the_service_ports() {
        let smoke = json!({"name": "smoke", "run": {"args": ["${TARGET_HTTP}"]}});
        let update = json!({"steps": [{"share": 1, "gates": ["smoke", "fog"]}]});
        let spec = json!({"ports": [{"name": "http"}], "actions": [smoke], "update": update});
        assert!(variables(&spec, Some("actions")).contains(&"TARGET_HTTP".to_owned()));
        only(spec, "/update/steps/0/gates/1", "there are smoke");
        let twice = json!({"actions": [{"name": "a"}, {"name": "a"}]});
        only(twice, "/actions/1/name", "two actions");
    }

    #[test]
    fn times_must_fit_together() {
        only(
            json!({"update": {"minHealthyTime": "10m", "progressDeadline": "10m"}}),
            "/update/progressDeadline",
            "longer",
        );
        only(
            json!({"restart": {"backoff": {"initial": "10s", "max": "5s"}}}),
            "/restart/backoff/max",
            "initial",
        );
    }
}
