//! Validates a Stateful beyond its schema and task templates.

use std::collections::BTreeSet;

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Field, Problem, field};

use crate::launches;
use crate::placement::counting_constraints;
use crate::plans::{self, DEPLOY, Gate, Phase, Plan, RECOVER, Role};
use crate::spec::{Goal, Group, Stateful, TaskType};

/// The ledger is written whole, and has to fit a turn.
const MAX_MEMBERS: u32 = 100;
const MAX_TASKS: usize = 250;
/// Each port becomes a variable of the followers, and a launch allows 32 variables.
const MAX_PORTS: usize = 8;

pub(crate) fn problems(spec: &Stateful, whole: &Value) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut report = |at: Field, found: Vec<Problem>| {
        problems.extend(found.into_iter().map(|it| it.within(&at)));
    };
    let groups = spec.groups.iter().map(|it| &it.name);
    report(field!(groups), duplicate_names(groups));
    let tasks = spec.tasks.iter().map(|it| (&it.group, &it.name));
    report(field!(tasks), duplicate_names(tasks));
    let plans = spec.plans.iter().map(|it| &it.name);
    report(field!(plans), duplicate_names(plans));
    for (place, task) in spec.tasks.iter().enumerate() {
        let at = field!(tasks[place]);
        let written = at.of(whole);
        report(at, check_task(spec, task, written));
    }
    for (place, group) in spec.groups.iter().enumerate() {
        report(field!(groups[place]), check_group(spec, group));
    }
    for (place, plan) in spec.plans.iter().enumerate() {
        report(field!(plans[place]), check_plan(spec, plan));
        let phases = plan.phases.iter().map(|it| &it.name);
        report(field!(plans[place].phases), duplicate_names(phases));
        for (number, phase) in plan.phases.iter().enumerate() {
            let at = field!(plans[place].phases[number]);
            report(at, check_phase(spec, plan, phase));
        }
    }
    for group in &spec.groups {
        problems.extend(check_constraints(spec, group, whole));
    }
    let members: u32 = spec.groups.iter().map(|group| group.count).sum();
    let tasks = spec.tasks.iter().map(|task| spec.slots(&task.group).len());
    if members > MAX_MEMBERS || tasks.sum::<usize>() > MAX_TASKS {
        let message = format!(
            "a Stateful can have at most {MAX_MEMBERS} members and {MAX_TASKS} tasks in total"
        );
        problems.push(Problem::new(field!(groups), message));
    }
    problems.extend(spec.restart.backoff.problem(&field!(restart.backoff)));
    problems
}

fn duplicate_names<N: Ord>(names: impl Iterator<Item = N>) -> Vec<Problem> {
    let mut seen = BTreeSet::new();
    let names = names.enumerate();
    let again = names.filter_map(|(place, name)| (!seen.insert(name)).then_some(place));
    let why = "this name is already used: choose another";
    again
        .map(|it| Problem::new(field!([it].name), why))
        .collect()
}

fn no_group(spec: &Stateful, name: &str) -> Option<String> {
    let names: Vec<&str> = spec.groups.iter().map(|it| it.name.as_str()).collect();
    let unknown = || format!("no group is named '{name}'; there are {}", names.join(", "));
    (!names.contains(&name)).then(unknown)
}

fn check_group(spec: &Stateful, group: &Group) -> Vec<Problem> {
    let mut errors = Vec::new();
    if spec.tasks_of(&group.name).next().is_none() {
        errors.push(Problem::new(field!(name), "no task belongs to this group"));
    } else if group.primary.is_some() && spec.server(&group.name).is_none() {
        errors.push(Problem::new(
            field!(primary),
            "needs a task with the goal running",
        ));
    }
    if group.update_order.is_some() && group.primary.is_none() {
        errors.push(Problem::new(field!(updateOrder), "needs `primary`"));
    }
    if group.switchover().is_some() && !spec.is_self_electing(&group.name) {
        errors.push(Problem::new(
            field!(primary.switchover),
            "needs a `roleCheck` on the group's server",
        ));
    }
    if group.catch_up().is_some() && spec.is_self_electing(&group.name) {
        errors.push(Problem::new(
            field!(primary.catchUp),
            "does not apply with a `roleCheck`: use `switchover`",
        ));
    }
    for (at, name) in [
        (field!(primary.catchUp), group.catch_up()),
        (field!(primary.switchover), group.switchover()),
        (field!(beforeStop), group.before_stop.as_ref()),
        (field!(decommission), group.decommission.as_ref()),
    ] {
        errors.extend(
            name.and_then(|it| check_hook(spec, group, it))
                .map(|why| Problem::new(at, why)),
        );
    }
    // A scheduler cannot detect that one of several volumes is empty, and followers would replicate
    // that.
    if group.primary.is_some() && spec.volumes(&group.name).len() > 1 {
        errors.push(Problem::new(
            field!(primary),
            "requires at most one volume per member: put all data in one volume",
        ));
    }
    errors
}

fn check_hook(spec: &Stateful, group: &Group, name: &str) -> Option<String> {
    let Some(task) = spec.task(&group.name, name) else {
        return Some(format!("{} has no task named '{name}'", group.name));
    };
    if task.goal != Goal::Finish || task.has_volumes() {
        return Some(format!(
            "{name} runs beside the server: give it the goal finish and no volumes"
        ));
    }
    let is_shared = spec.plans.iter().any(|it| it.includes(task))
        || group.hooks().filter(|it| *it == name).count() > 1;
    is_shared
        .then(|| format!("{name} is also used by a plan or another field: add a separate task"))
}

/// Finds constraints such as `unique` that would not be enforced. Only those of the task that owns
/// the volumes choose a member's node, and they count volumes.
fn check_constraints(spec: &Stateful, group: &Group, whole: &Value) -> Vec<Problem> {
    let tasks = spec.tasks.iter().enumerate();
    let tasks = tasks.filter(|(_, it)| it.group == group.name);
    let volume_owner = tasks
        .clone()
        .find(|(_, it)| it.goal == Goal::Running && it.has_volumes());
    let Some((place, TaskType { name, .. })) = volume_owner else {
        return Vec::new();
    };
    let held: Vec<_> = counting_constraints(field!(tasks[place]).of(whole)).collect();
    let mut errors = Vec::new();
    for (place, _) in tasks {
        let mut own = counting_constraints(field!(tasks[place]).of(whole));
        if let Some((word, _)) = own.find(|it| !held.contains(it)) {
            let why = format!(
                "{name} determines a member's node: set this `{word}` constraint on that task"
            );
            errors.push(Problem::new(
                field!(tasks[place].placement.constraints),
                why,
            ));
        }
    }
    for (place, plan) in spec.plans.iter().enumerate() {
        if let Some((word, _)) = held.first()
            && [DEPLOY, RECOVER].contains(&plan.name.as_str())
            && let Some(number) = binds_without_volumes(spec, group, plan)
        {
            let why = format!(
                "`{word}` of {name} counts only members that have volumes: put a task with the \
                 volumes into this phase, or one before it"
            );
            errors.push(Problem::new(field!(plans[place].phases[number].tasks), why));
        }
    }
    errors
}

/// The index of a phase that binds a member to a node before it has volumes.
fn binds_without_volumes(spec: &Stateful, group: &Group, plan: &Plan) -> Option<usize> {
    let has = |phase: &Phase, is_such: fn(&TaskType) -> bool| {
        let names = phase.tasks.iter();
        names
            .filter_map(|name| spec.task(&group.name, name))
            .any(is_such)
    };
    let phases = plan.phases.iter().enumerate();
    let phases = phases.filter(|(_, it)| it.group == group.name && !it.promote);
    let binding =
        phases.filter(|(_, it)| has(it, |it| it.has_volumes() || it.goal == Goal::Running));
    let binding: Vec<_> = binding.collect();
    (0..group.count).find_map(|ordinal| {
        let role = if ordinal == 0 {
            Role::Primary
        } else {
            Role::Follower
        };
        let (place, first) = binding.iter().find(|(_, phase)| {
            phase.only.as_ref().is_none_or(|it| it.contains(&ordinal))
                && phase.role.is_none_or(|it| it == role)
        })?;
        (!has(first, TaskType::has_volumes)).then_some(*place)
    })
}

fn check_task(spec: &Stateful, task: &TaskType, written: &Value) -> Vec<Problem> {
    if let Some(unknown) = no_group(spec, &task.group) {
        return vec![Problem::new(field!(group), unknown)];
    }
    let mut errors = Vec::new();
    let volumes = spec.volumes(&task.group);
    if task.has_volumes() && task.listed.volumes != volumes {
        let names = volumes.join(", ");
        let why = format!("a task must use all of its member's volumes or none: {names}");
        errors.push(Problem::new(field!(volumes), why));
    }
    let owns_volumes = |task: &&TaskType| task.goal == Goal::Running && task.has_volumes();
    let first = spec.tasks_of(&task.group).find(owns_volumes);
    if let Some(first) = first.filter(|first| owns_volumes(&task) && first.name != task.name) {
        let why = format!(
            "only one task can use the volumes at a time, and {} runs continuously",
            first.name
        );
        errors.push(Problem::new(field!(volumes), why));
    }
    let replace_after = field!(unreachable.replaceAfter).of(written).as_str();
    if replace_after.is_some_and(|it| it != "never") && task.listed.fenced_after.is_none() {
        let why = "it could run twice: set never, or add `tasks: fence`";
        errors.push(Problem::new(field!(unreachable.replaceAfter), why));
    }
    for (place, peers) in task.peers.iter().enumerate() {
        let why = check_peers(spec, peers);
        errors.extend(why.map(|why| Problem::new(field!(peers[place]), why)));
    }
    let has_primary = (spec.group(&task.group)).is_some_and(|it| it.primary.is_some());
    if has_primary && (spec.server(&task.group)).is_some_and(|it| it.name == task.name) {
        if !task.has_volumes() {
            let why = "the server of a primary needs volumes, or it would restart empty";
            errors.push(Problem::new(field!(name), why));
        }
        if written
            .get("readiness")
            .is_none_or(|it| it.get("none").is_some())
        {
            let why = "the server of a primary needs a readiness check that a follower passes only \
                 when it has caught up";
            errors.push(Problem::new(field!(name), why));
        }
        if task.listed.ports.len() > MAX_PORTS {
            let why = format!("the server of a primary can have at most {MAX_PORTS} ports");
            errors.push(Problem::new(field!(ports), why));
        }
    } else if task.checks.role_check.is_some() {
        let why = "applies only to the first running task of a group with `primary`";
        errors.push(Problem::new(field!(roleCheck), why));
    }
    errors
}

fn check_peers(spec: &Stateful, peers: &str) -> Option<String> {
    let Some((group, port)) = peers.split_once(':') else {
        return no_group(spec, peers);
    };
    let mut ports = spec.tasks_of(group).flat_map(|task| &task.listed.ports);
    let no_port = || format!("no task of {group} has a port named '{port}'");
    no_group(spec, group).or_else(|| (!ports.any(|it| it == port)).then(no_port))
}

fn check_plan(spec: &Stateful, plan: &Plan) -> Vec<Problem> {
    let mut errors = Vec::new();
    if plan.retries.is_some() && !plan.is_manual() {
        errors.push(Problem::new(
            field!(retries),
            "applies only to a manually started plan",
        ));
    }
    for (place, parameter) in plan.parameters.iter().enumerate() {
        let at = field!(parameters[place].name);
        if !plan.is_manual() {
            errors.push(Problem::new(
                at,
                "only a manually started plan can have parameters",
            ));
        } else if launches::is_reserved(&parameter.name) {
            errors.push(Problem::new(
                at,
                "a task variable with this name is already set",
            ));
        }
    }
    let mut all = plans::all(spec).into_iter();
    if let Some(mut whole) = all.find(|it| it.name == plan.name && !it.is_manual()) {
        whole.phases.retain(|phase| !phase.promote);
        let long_running = spec.tasks.iter().filter(|task| task.goal == Goal::Running);
        for task in long_running.filter(|task| !whole.includes(task)) {
            let (name, group) = (&task.name, &task.group);
            let why = format!("no phase includes task {name} of {group}, whose goal is running");
            errors.push(Problem::new(field!(phases), why));
        }
    }
    errors
}

fn check_phase(spec: &Stateful, plan: &Plan, phase: &Phase) -> Vec<Problem> {
    let group = &phase.group;
    if let Some(unknown) = no_group(spec, group) {
        return vec![Problem::new(field!(group), unknown)];
    }
    let mut errors = Vec::new();
    for (place, name) in phase.tasks.iter().enumerate() {
        if spec.task(group, name).is_none() {
            let why = format!("{group} has no task named '{name}'");
            errors.push(Problem::new(field!(tasks[place]), why));
        }
    }
    let has_primary = spec.group(group).is_some_and(|it| it.primary.is_some());
    if phase.role.is_some() && !has_primary {
        errors.push(Problem::new(
            field!(role),
            format!("{group} has no primary"),
        ));
    }
    if phase.promote {
        let is_first = plans::promotion(plan, group).is_some_and(|it| it.name == phase.name);
        let chooses = phase.only.is_some() || phase.role.is_some();
        if plan.name != RECOVER || !has_primary || !is_first {
            let why = "is allowed in only one phase of recover, for a group that has a primary";
            errors.push(Problem::new(field!(promote), why));
        } else if chooses || phase.gate == Some(Gate::AfterFirst) {
            let why = "a promotion has a single step, for the new primary: remove only, role and \
                 afterFirst";
            errors.push(Problem::new(field!(promote), why));
        }
    }
    errors
}
