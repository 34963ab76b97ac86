//! The manifest of a Stateful: groups of members, and the tasks that they run.

use std::ops::Range;

use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::template::Listed;
use kelson_sdk::{Backoff, Call, Message, Problem, Reads, Span, Spec, Turn, Work, Workload};
use schemars::{JsonSchema, Schema};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::plans::Plan;
use crate::{
    commands, election, immutable_fields, launches, ledger, queries, reconcile, removal, validate,
};

/// The pattern for names of groups, tasks, plans and phases.
pub(crate) const NAME: &str = "^[a-z][a-z0-9-]{0,23}$";
/// Slots per group, so the second group starts at slot 100.
pub(crate) const SLOTS_PER_GROUP: u32 = 100;

/// Runs members with stable identities and persistent data, using plans to order deployment,
/// updates and recovery.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kelson-counts" = ["/groups/*/count"]))]
#[schemars(extend("x-kelson-release" = ["/tasks/*/group", "/tasks/*/name", "/tasks/*/peers"]))]
#[schemars(extend("x-kelson-completes" = {"goal": ["finish", "once"]}))]
// A promotion replaces every task of the group, so `ROLE` never changes under a task.
#[schemars(extend("x-kelson-restart-in-place" = {
    "ifFields": {"goal": "running"},
    "unlessVariables": {"ROLE": "primary"},
    "upstream": "PRIMARY",
}))]
pub(crate) struct Stateful {
    /// Groups of identical members. A group must keep its position in this list.
    #[schemars(length(min = 1, max = 8))]
    pub(crate) groups: Vec<Group>,
    /// The tasks that members run.
    #[schemars(length(min = 1, max = 32))]
    pub(crate) tasks: Vec<TaskType>,
    /// Ordered operations. deploy, update and recover have defaults and start automatically. Other
    /// plans start manually.
    #[serde(default)]
    #[schemars(length(max = 8))]
    pub(crate) plans: Vec<Plan>,
    /// How long a task must be healthy and ready before its step advances.
    #[serde(default = "five_seconds")]
    pub(crate) min_healthy_time: Span,
    /// Restart backoff for failed tasks.
    #[serde(default)]
    pub(crate) restart: Restart,
    /// The plan that runs when no member has a volume left. Defaults to recover.
    pub(crate) on_total_loss: Option<TotalLoss>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TotalLoss {
    Recover,
    Deploy,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum UpdateOrder {
    PrimaryLast,
    PrimaryFirst,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Restart {
    #[serde(default)]
    pub(crate) backoff: Backoff,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    /// Group name. Members are named NAME-0, NAME-1 and so on.
    #[schemars(regex(pattern = NAME))]
    pub(crate) name: String,
    /// Number of members. Scaling down removes one at a time, highest index first.
    #[serde(default = "one")]
    #[schemars(range(max = 100))]
    pub(crate) count: u32,
    /// Rejects any later change of count, for software that cannot change its membership.
    pub(crate) fixed_count: Option<bool>,
    /// Rejects scaling down to fewer members than this. A group may start smaller and grow.
    #[schemars(range(max = 100))]
    pub(crate) min_count: Option<u32>,
    /// Enables failover, with NAME-0 as the initial primary. The server is the group's first task
    /// with the goal running. If that has a roleCheck, the application elects the primary.
    pub(crate) primary: Option<Primary>,
    /// When an update restarts the primary. Defaults to primaryLast.
    pub(crate) update_order: Option<UpdateOrder>,
    /// A finish task that must succeed before a planned stop of a member's ready server.
    pub(crate) before_stop: Option<String>,
    /// A finish task that must succeed before a scale-down removes a member.
    pub(crate) decommission: Option<String>,
}

impl Group {
    pub(crate) fn switchover(&self) -> Option<&String> {
        self.primary.as_ref()?.switchover.as_ref()
    }

    pub(crate) fn catch_up(&self) -> Option<&String> {
        self.primary.as_ref()?.catch_up.as_ref()
    }

    /// The tasks that run before planned stops, outside any plan.
    pub(crate) fn hooks(&self) -> impl Iterator<Item = &String> {
        self.before_stop
            .iter()
            .chain(&self.decommission)
            .chain(self.switchover())
            .chain(self.catch_up())
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Primary {
    /// How long to retry an exited server before promoting a follower. Does not apply if it is
    /// fenced or gone.
    #[serde(default = "ten_seconds")]
    pub(crate) fail_over_after: Span,
    /// Time for a started server to become ready before it is stopped and a follower is promoted.
    #[serde(default = "two_minutes")]
    pub(crate) ready_within: Span,
    /// How long a follower may be unready while the primary runs before it counts as out of sync.
    /// Keep this above the time needed to detect an unreachable node.
    #[serde(default = "one_minute")]
    pub(crate) stale_after: Span,
    /// With a roleCheck, a finish task that makes its member the primary. It runs for promote, and
    /// before a planned stop of the primary.
    pub(crate) switchover: Option<String>,
    /// Without a roleCheck, a finish task that must succeed before a ready primary stops for a
    /// promotion. It pauses writes until the successor has them all.
    pub(crate) catch_up: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(transform = wait_without_end)]
pub(crate) struct TaskType {
    /// A name unique within the group.
    #[schemars(regex(pattern = NAME))]
    pub(crate) name: String,
    /// The group that runs this task. All tasks of a member share a node.
    pub(crate) group: String,
    /// Keep running, run to completion for each version (finish), or run once for the member's data
    /// (once).
    #[serde(default)]
    pub(crate) goal: Goal,
    /// Peer addresses passed at startup: GROUP puts hosts in `PEERS_<GROUP>`, and GROUP:PORT puts
    /// hosts and ports in `PEERS_<GROUP>_<PORT>`.
    #[serde(default)]
    #[schemars(length(max = 8))]
    pub(crate) peers: Vec<String>,
    #[serde(flatten)]
    #[schemars(skip)]
    pub(crate) listed: Listed,
    // It must follow `listed`, whose hash would otherwise miss these fields.
    #[serde(flatten)]
    #[schemars(skip)]
    pub(crate) checks: Checks,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checks {
    pub(crate) role_check: Option<IgnoredAny>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Goal {
    #[default]
    Running,
    Finish,
    Once,
}

fn one() -> u32 {
    1
}

fn five_seconds() -> Span {
    Span(5000)
}

fn ten_seconds() -> Span {
    Span(10_000)
}

fn one_minute() -> Span {
    Span(60_000)
}

fn two_minutes() -> Span {
    Span(120_000)
}

/// Defaults `replaceAfter` to `never`, because a task that is marked lost may still run.
fn wait_without_end(schema: &mut Schema) {
    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        let never = json!({"type": "string", "default": "never"});
        let unreachable = json!({"properties": {"replaceAfter": never}});
        fields.insert("unreachable".to_owned(), unreachable);
    }
}

impl TaskType {
    pub(crate) fn has_volumes(&self) -> bool {
        !self.listed.volumes.is_empty()
    }

    /// Whether it needs the volumes temporarily, so that the long-running task must release them.
    pub(crate) fn borrows_volumes(&self) -> bool {
        self.goal != Goal::Running && self.has_volumes()
    }
}

impl Stateful {
    /// The specification of a generation, if it is retained.
    pub(crate) fn at_generation(read: Reads<'_>, workload: u64, generation: u64) -> Option<Self> {
        Self::deserialize(read.spec(workload, generation)?).ok()
    }

    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    pub(crate) fn group_of(&self, slot: u32) -> Option<&Group> {
        let index = usize::try_from(slot / SLOTS_PER_GROUP).ok()?;
        self.groups.get(index)
    }

    /// The slots of a group's desired members.
    pub(crate) fn slots(&self, group: &str) -> Range<u32> {
        let mut groups = self.groups.iter().zip(0..);
        let found = groups.find(|(it, _)| it.name == group);
        found.map_or(0..0, |(group, index)| {
            let first = index * SLOTS_PER_GROUP;
            first..first + group.count
        })
    }

    /// All slots that a group may ever have.
    pub(crate) fn all_slots(&self, group: &str) -> Range<u32> {
        let first = self.slots(group).start;
        first..first + SLOTS_PER_GROUP
    }

    pub(crate) fn wants(&self, slot: u32) -> bool {
        let group = self.group_of(slot);
        group.is_some_and(|group| slot % SLOTS_PER_GROUP < group.count)
    }

    /// How long a member may run without being ready.
    pub(crate) fn ready_within(&self, slot: u32) -> Span {
        let rules = self.group_of(slot).and_then(|it| it.primary.as_ref());
        rules.map_or_else(two_minutes, |it| it.ready_within)
    }

    /// The name of a slot's member, such as `data-2`.
    pub(crate) fn member(&self, slot: u32) -> String {
        let group = self.group_of(slot).map_or("", |group| &group.name);
        format!("{group}-{}", slot % SLOTS_PER_GROUP)
    }

    pub(crate) fn tasks_of(&self, group: &str) -> impl Iterator<Item = &TaskType> {
        self.tasks.iter().filter(move |task| task.group == group)
    }

    pub(crate) fn task(&self, group: &str, name: &str) -> Option<&TaskType> {
        self.task_with_index(group, name).map(|(task, _)| task)
    }

    /// A task and its template index.
    pub(crate) fn task_with_index(&self, group: &str, name: &str) -> Option<(&TaskType, u32)> {
        let mut tasks = self.tasks.iter().zip(0..);
        tasks.find(|(task, _)| task.group == group && task.name == name)
    }

    /// A group's first long-running task.
    pub(crate) fn server(&self, group: &str) -> Option<&TaskType> {
        let mut tasks = self.tasks.iter();
        tasks.find(|task| task.group == group && task.goal == Goal::Running)
    }

    /// Whether the application, and not this scheduler, elects a group's primary.
    pub(crate) fn is_self_electing(&self, group: &str) -> bool {
        self.server(group)
            .is_some_and(|it| it.checks.role_check.is_some())
    }

    /// The groups whose primary this scheduler chooses.
    pub(crate) fn failover_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups
            .iter()
            .filter(|it| it.primary.is_some() && !self.is_self_electing(&it.name))
    }

    /// The names of the volumes that each member of a group has.
    pub(crate) fn volumes(&self, group: &str) -> &[String] {
        let mut tasks = self.tasks.iter();
        let first = tasks.find(|task| task.group == group && task.has_volumes());
        first.map_or(&[], |task| &task.listed.volumes)
    }
}

impl Spec for Stateful {
    const TEMPLATES: Option<&'static str> = Some("tasks");
    const KEPT_BYTES: u64 = ledger::MAX_BYTES;
    const REMOVAL: Option<fn(&mut Work<'_, '_>)> = Some(removal::reconcile);

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        reconcile::run(self, work)
    }

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        validate::problems(self, whole)
    }

    fn problems_of_change(&self, before: &Self) -> Vec<Problem> {
        immutable_fields::problem(before, self)
            .into_iter()
            .collect()
    }

    fn variables_of(&self, template: usize) -> Vec<String> {
        let task = self.tasks.get(template);
        task.map_or_else(Vec::new, |task| launches::names(self, task))
    }

    fn hear(workload: u64, turn: &mut Turn<'_>, messages: &[Message]) {
        election::record_report(workload, turn, messages);
    }

    fn call(&self, row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        commands::call(row, turn, call)
    }

    fn query(&self, row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
        queries::query(row, read, verb)
    }
}
