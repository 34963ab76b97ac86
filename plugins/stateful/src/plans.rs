//! The plans in a manifest, and the defaults of the three built-in plans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::spec::{Goal, NAME, Stateful, TaskType};

/// The plan for members that are new.
pub(crate) const DEPLOY: &str = "deploy";
/// The plan for members whose tasks have changed.
pub(crate) const UPDATE: &str = "update";
/// The plan for members that have lost their data, and for groups that have lost their primary.
pub(crate) const RECOVER: &str = "recover";
/// The default of a manual plan's `retries`.
const RETRIES: u32 = 3;

#[derive(Clone, Default, Deserialize, JsonSchema)]
pub(crate) struct Plan {
    /// Plan name. deploy runs for new members, update for changed tasks, and recover after data
    /// loss. Other plans start manually.
    #[schemars(regex(pattern = NAME))]
    pub(crate) name: String,
    /// Whether phases run serially or in parallel.
    #[serde(default)]
    pub(crate) strategy: Strategy,
    /// Parameters supplied at the start, passed as environment variables to tasks that run to
    /// completion.
    #[serde(default)]
    #[schemars(length(max = 8))]
    pub(crate) parameters: Vec<Parameter>,
    /// How often a manual plan retries a failed finish or once task before it stops. Default: 3.
    #[schemars(range(max = 100))]
    pub(crate) retries: Option<u32>,
    /// The plan's phases, each with one step per member.
    #[schemars(length(min = 1, max = 16))]
    pub(crate) phases: Vec<Phase>,
}

#[derive(Clone, Deserialize, JsonSchema)]
pub(crate) struct Parameter {
    /// The name of the variable.
    #[schemars(regex(pattern = "^[A-Z][A-Z0-9_]{0,31}$"))]
    pub(crate) name: String,
    /// Default value. If omitted, the parameter is required.
    #[schemars(length(max = 256))]
    pub(crate) default: Option<String>,
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
pub(crate) struct Phase {
    /// A name unique within the plan.
    #[schemars(regex(pattern = NAME))]
    pub(crate) name: String,
    /// The target group.
    pub(crate) group: String,
    /// Limits the phase to these member indexes.
    #[schemars(length(min = 1, max = 100))]
    pub(crate) only: Option<Vec<u32>>,
    /// Limits the phase to the primary or its followers.
    pub(crate) role: Option<Role>,
    /// Tasks that each step brings to their goals, in order.
    #[schemars(length(min = 1, max = 16))]
    pub(crate) tasks: Vec<String>,
    /// Whether steps run serially or in parallel.
    #[serde(default)]
    pub(crate) strategy: Strategy,
    /// Waits for a manual continue before or after the first step.
    pub(crate) gate: Option<Gate>,
    /// In recover, promotes a follower once the old primary has stopped, is fenced or is gone. The
    /// tasks run on the new primary.
    #[serde(default)]
    pub(crate) promote: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Strategy {
    #[default]
    Serial,
    Parallel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Gate {
    Before,
    AfterFirst,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Role {
    Primary,
    Follower,
}

impl Role {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Follower => "follower",
        }
    }
}

impl Plan {
    pub(crate) fn is_manual(&self) -> bool {
        ![DEPLOY, UPDATE, RECOVER].contains(&self.name.as_str())
    }

    /// How often a failed task is retried. A manual plan stops, or it could succeed days later and
    /// replace newer data.
    pub(crate) fn retry_limit(&self) -> Option<u32> {
        self.is_manual().then(|| self.retries.unwrap_or(RETRIES))
    }

    /// Whether a phase updates tasks to their latest version, skipping those that have reached
    /// their goal in it.
    pub(crate) fn renews(&self, phase: &Phase) -> bool {
        !self.is_manual() && !phase.promote
    }

    pub(crate) fn phase(&self, name: &str) -> Option<&Phase> {
        self.phases.iter().find(|phase| phase.name == name)
    }

    pub(crate) fn includes(&self, task: &TaskType) -> bool {
        let mut phases = self.phases.iter();
        phases.any(|phase| phase.group == task.group && phase.tasks.contains(&task.name))
    }

    /// Adds the given `deploy` phases for the groups that this plan does not cover.
    fn fill(&mut self, phases: impl Iterator<Item = Phase>) {
        let own = self.phases.clone();
        let is_missing = |it: &Phase| own.iter().all(|own| own.promote || own.group != it.group);
        for mut phase in phases.filter(is_missing) {
            if self.phase(&phase.name).is_some() {
                phase.name = format!("{DEPLOY}.{}", phase.name);
            }
            self.phases.push(phase);
        }
    }
}

/// All plans of a specification, the most urgent first.
pub(crate) fn all(spec: &Stateful) -> Vec<Plan> {
    let deploy = deploy(spec);
    let (recover, update) = (recover(spec, &deploy), update(spec, &deploy));
    let others = spec.plans.iter().filter(|plan| plan.is_manual()).cloned();
    let own = [recover, deploy, update];
    own.into_iter().chain(others).collect()
}

/// A plan as declared, or an empty one.
fn declared(spec: &Stateful, name: &str) -> Plan {
    let plan = spec.plans.iter().find(|plan| plan.name == name);
    plan.cloned().unwrap_or_else(|| Plan {
        name: name.to_owned(),
        ..Plan::default()
    })
}

/// By default, deploys a group member by member, with all tasks except hooks and the
/// run-to-completion tasks of other plans.
fn deploy(spec: &Stateful) -> Plan {
    let is_included = |task: &&TaskType| {
        let is_hook = spec
            .group(&task.group)
            .is_some_and(|it| it.hooks().any(|it| *it == task.name));
        task.goal == Goal::Running || !is_hook && !spec.plans.iter().any(|plan| plan.includes(task))
    };
    let phases = spec.groups.iter().map(|group| {
        let tasks = spec.tasks_of(&group.name).filter(is_included);
        Phase {
            name: group.name.clone(),
            group: group.name.clone(),
            tasks: tasks.map(|task| task.name.clone()).collect(),
            ..Phase::default()
        }
    });
    let mut plan = declared(spec, DEPLOY);
    plan.fill(phases);
    plan
}

/// By default, updates a group like `deploy`, but serially and without `once` tasks, which may
/// assume an empty member.
fn update(spec: &Stateful, deploy: &Plan) -> Plan {
    let phases = deploy.phases.iter().cloned().map(|mut phase| {
        let goal = |name: &str| spec.task(&phase.group, name).map(|task| task.goal);
        phase.tasks.retain(|name| goal(name) != Some(Goal::Once));
        phase.strategy = Strategy::Serial;
        phase
    });
    let mut plan = declared(spec, UPDATE);
    plan.fill(phases.filter(|phase| !phase.tasks.is_empty()));
    plan
}

/// By default, fails over immediately and starts members like `deploy`, without gates.
fn recover(spec: &Stateful, deploy: &Plan) -> Plan {
    let mut plan = declared(spec, RECOVER);
    for group in spec.failover_groups() {
        if promotion(&plan, &group.name).is_none() {
            let server = spec.server(&group.name).map(|task| task.name.clone());
            let phase = Phase {
                name: format!("promote.{}", group.name),
                group: group.name.clone(),
                tasks: server.into_iter().collect(),
                promote: true,
                ..Phase::default()
            };
            plan.phases.insert(0, phase);
        }
    }
    let phases = deploy.phases.iter().cloned();
    plan.fill(phases.map(|it| Phase { gate: None, ..it }));
    plan
}

/// The phase of `recover` that promotes a group's new primary.
pub(crate) fn promotion<'p>(recover: &'p Plan, group: &str) -> Option<&'p Phase> {
    let mut phases = recover.phases.iter();
    phases.find(|phase| phase.promote && phase.group == group)
}
