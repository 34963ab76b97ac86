//! The stored state of a Stateful: its members, its primaries and the progress of its plans. It is
//! written in the same operation group as the resulting launches and kills, so they never disagree.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::{Endpoint, KillReason, Reads, Span, Workload};
use serde::{Deserialize, Serialize};

use crate::once::Once;
use crate::outage::Outage;
use crate::placement::NodeSearch;
use crate::planned_stops::{Hook, StopReason};
use crate::plans::{DEPLOY, Phase, Plan, RECOVER, Role, UPDATE};
use crate::spec::{Goal, SLOTS_PER_GROUP, Stateful, TaskType};
use crate::switchover::Switchover;

/// The ledger's storage key.
pub(crate) const LEDGER: &str = "ledger";
/// What a turn reserves for the ledger and the subsets of the largest allowed manifest.
pub(crate) const MAX_BYTES: u64 = 170 << 10;
/// Consecutive failures at which a task counts as crash-looping.
pub(crate) const CRASH_LOOP_THRESHOLD: u32 = 3;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Ledger {
    /// The active generation: the latest, unless that was rejected.
    pub(crate) generation: u64,
    /// By slot.
    pub(crate) members: BTreeMap<u32, Member>,
    /// The primary state of each group that has one.
    pub(crate) leads: BTreeMap<String, PrimaryState>,
    /// The latest run of each plan.
    pub(crate) runs: BTreeMap<String, Run>,
    /// The state of `once` tasks that no member record can hold.
    #[serde(skip_serializing_if = "Once::is_empty")]
    pub(crate) once: Once,
    /// The node searches in progress, by group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) searches: BTreeMap<String, NodeSearch>,
    /// The last restore from backup that was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restored: Option<u64>,
    /// The groups whose primary is unverified since then, with each member's server at the time.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unverified: BTreeMap<String, Vec<Option<u64>>>,
    /// The last restore of volumes that was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) volumes_restored: Option<u64>,
    /// The last outage of the control plane.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outage: Option<Outage>,
    /// The ID of the last executed call.
    pub(crate) call: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Member {
    pub(crate) stage: Stage,
    /// The last known address of its node.
    pub(crate) host: String,
    /// Whether a task has run with its volumes.
    pub(crate) has_data: bool,
    /// Whether its server has been a ready follower of this primary since its last start, and the
    /// primary has not run without it for `staleAfter`. Clearing it needs no extra storage.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_in_sync: bool,
    /// The kernel's count of restarts in place with its volumes, as last seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restarts: Option<u32>,
    /// The cluster time since which this in-sync member has been unready while the primary was
    /// ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) behind_since: Option<u64>,
    /// The cluster time since which it has had an unready task and no step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unready_since: Option<u64>,
    /// Why its stage's plan finished without it. It waits for that plan's next run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_out: Option<LeftOut>,
    /// Whether its node is gone or its task there was marked lost.
    pub(crate) is_lost: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hold: Option<Hold>,
    /// Its current step. It has at most one across all plans.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) step: Option<Step>,
    /// The task that runs for a switchover or a planned stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hook: Option<Hook>,
    /// The hooks that are done for its next stop.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) hooks_done: BTreeSet<String>,
    /// Set while the replacement of all its tasks waits for hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pending_restart: Option<StopReason>,
    pub(crate) tasks: BTreeMap<String, TaskRecord>,
}

/// Decides which plan manages a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stage {
    #[default]
    New,
    Deployed,
    Recovering,
}

/// Why `deploy` or `recover` has not taken a member to its goals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum LeftOut {
    Skipped,
    /// No phase targets it.
    Unnamed,
}

/// Why a member runs nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Hold {
    Suspended,
    /// It is re-created once its tasks have exited and its volumes are deleted.
    Replaced,
}

/// A step in progress.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Step {
    pub(crate) plan: String,
    pub(crate) phase: String,
    /// How many of the phase's tasks have reached their goal.
    pub(crate) next: usize,
    /// The task that it launched to run to completion. `has_succeeded` is its result.
    pub(crate) awaited: Option<String>,
    pub(crate) has_succeeded: bool,
}

/// One task of one member, across all attempts.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct TaskRecord {
    /// The version to keep running. Only a step changes it, so a restart cannot bypass a gate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wanted: Option<Version>,
    /// The content hash with which it last reached its goal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reached: Option<u64>,
    /// Set from the launch until the exit is counted. No other instance starts in between.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) launched: Option<Launched>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failed: Option<FailureStreak>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) generation: u64,
    pub(crate) content: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Launched {
    pub(crate) version: Version,
    /// The index of its template in that generation.
    pub(crate) template: u32,
    /// Known from the turn after its launch.
    pub(crate) task: Option<u64>,
    /// The primary's epoch at launch. `follows` is the primary's address then.
    pub(crate) epoch: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) follows: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fenced_after: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ending: Option<StopCause>,
    /// Whether it is a hook, which may run on another node than its member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_hook: bool,
    #[serde(skip)]
    pub(crate) seen: ObservedTask,
}

/// Why a task must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StopCause {
    Replaced,
    Unwanted,
    Unhealthy,
}

/// A task's state as observed in this pass.
#[derive(Default)]
pub(crate) struct ObservedTask {
    /// `None` if it has exited or was launched in this pass.
    pub(crate) agent: Option<u32>,
    pub(crate) is_live: bool,
    pub(crate) is_staging: bool,
    /// Healthy and ready on a reachable agent. `is_stable` means that this has lasted
    /// `minHealthyTime`.
    pub(crate) is_working: bool,
    pub(crate) is_stable: bool,
    /// Running on a reachable agent, without passing its checks.
    pub(crate) is_unready: bool,
    pub(crate) is_unreachable: bool,
    /// Whether fencing has stopped it on its unreachable node.
    pub(crate) is_fenced: bool,
    pub(crate) has_to_move: bool,
    /// Whether it is too young to show that a crash loop has ended.
    pub(crate) may_crash_again: bool,
    pub(crate) endpoints: Vec<Endpoint>,
}

/// Consecutive failures of a task.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailureStreak {
    /// Whether the last task failed after its minimum healthy time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) late: bool,
    pub(crate) times: u32,
    /// The last failure's cluster time, content hash and exit description.
    pub(crate) at: u64,
    pub(crate) content: u64,
    pub(crate) how: String,
}

/// A group's primary and failover state.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PrimaryState {
    /// The primary's slot, or `None` if no member is known to have the data.
    pub(crate) primary: Option<u32>,
    /// Grows with each new primary.
    pub(crate) epoch: u32,
    /// The epochs that the next promotion skips, because data may carry them from before a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) epoch_gap: Option<u32>,
    /// The cluster time at which its server exited, if none has worked since.
    pub(crate) down_since: Option<u64>,
    /// The cluster time since which its server has been reachable but not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unready_since: Option<u64>,
    /// The target slot of a switchover, which a user, a drain or an unready primary causes.
    pub(crate) asked: Option<u32>,
    /// Whether that member must stay in sync, because no user has forced the promotion.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) needs_sync: bool,
    /// With a role check, the application's epoch while `primary` claims the role. Without a claim,
    /// `primary` is only the last known one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<u64>,
    /// Whether a role check has ever reported a primary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_elected: bool,
    /// The application's switchover in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) switchover: Option<Switchover>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Run {
    pub(crate) state: RunState,
    /// It outlasts the run, so that a plan can be paused before it begins.
    pub(crate) is_paused: bool,
    pub(crate) parameters: BTreeMap<String, String>,
    /// The members that a user has skipped.
    pub(crate) skipped: BTreeSet<u32>,
    pub(crate) phases: BTreeMap<String, Progress>,
    /// Why it has stopped by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum RunState {
    #[default]
    NotStarted,
    UnderWay,
    Complete,
    Stopped,
}

/// The progress of a phase.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Progress {
    pub(crate) done: BTreeSet<u32>,
    pub(crate) has_begun: bool,
    pub(crate) is_at_gate: bool,
    pub(crate) is_gate_open: bool,
    /// In a manual plan, the phase stays finished for this run even if roles or members change.
    pub(crate) has_ended: bool,
}

impl Stage {
    /// The plan that deploys a member in this stage.
    pub(crate) fn plan(self) -> Option<&'static str> {
        match self {
            Self::New => Some(DEPLOY),
            Self::Recovering => Some(RECOVER),
            Self::Deployed => None,
        }
    }
}

impl From<StopCause> for KillReason {
    fn from(ending: StopCause) -> Self {
        match ending {
            StopCause::Replaced => Self::Replaced,
            StopCause::Unwanted => Self::ScaledDown,
            StopCause::Unhealthy => Self::Unhealthy,
        }
    }
}

impl Launched {
    /// Marks the task to be stopped. The first cause wins.
    pub(crate) fn request_stop(&mut self, ending: StopCause) {
        self.ending.get_or_insert(ending);
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.seen.is_working && self.ending.is_none()
    }
}

impl TaskRecord {
    /// Whether the task has worked for `minHealthyTime` and is not being stopped.
    pub(crate) fn is_stable(&self) -> bool {
        let launched = self.launched.as_ref();
        launched.is_some_and(|it| it.is_serving() && it.seen.is_stable)
    }

    /// Keeps the running version if a step has requested another but has not stopped the task yet.
    pub(crate) fn cancel_pending_update(&mut self) {
        let launched = self.launched.as_ref().filter(|it| it.ending.is_none());
        if let Some((wanted, launched)) = self.wanted.as_mut().zip(launched)
            && wanted.content != launched.version.content
        {
            *wanted = launched.version;
        }
    }

    /// Whether the desired version has never worked or is crash-looping.
    pub(crate) fn is_broken(&self) -> bool {
        self.wanted.is_some_and(|wanted| {
            let fails = |it: &FailureStreak| {
                it.content == wanted.content && it.times >= CRASH_LOOP_THRESHOLD
            };
            let is_failing = self.failed.as_ref().is_some_and(fails) && !self.is_stable();
            self.reached != Some(wanted.content) || is_failing
        })
    }

    /// Whether the task has reached its goal under its current definition.
    pub(crate) fn has_reached(&self, task: &TaskType) -> bool {
        match task.goal {
            Goal::Running | Goal::Finish => self.reached == Some(task.listed.content),
            Goal::Once => self.reached.is_some(),
        }
    }
}

impl Member {
    pub(crate) fn launched(&self) -> impl Iterator<Item = &Launched> {
        self.tasks.values().filter_map(|it| it.launched.as_ref())
    }

    pub(crate) fn stop_all(&mut self, ending: StopCause) {
        let launched = self
            .tasks
            .values_mut()
            .filter_map(|it| it.launched.as_mut());
        launched.for_each(|it| it.request_stop(ending));
    }

    /// Whether the member has started and all its long-running tasks are stable.
    pub(crate) fn is_up(&self) -> bool {
        let mut kept = self.tasks.values().filter(|it| it.wanted.is_some());
        let has_begun = self.stage == Stage::Deployed || kept.clone().next().is_some();
        has_begun
            && self.hold.is_none()
            && self.pending_restart.is_none()
            && self.left_out.is_none()
            && kept.all(TaskRecord::is_stable)
    }

    /// A long-running task that runs but is not ready.
    pub(crate) fn unready_task(&self) -> Option<&String> {
        self.tasks.iter().find_map(|(name, record)| {
            let launched = record.wanted.and(record.launched.as_ref())?;
            (launched.seen.is_unready && launched.ending.is_none()).then_some(name)
        })
    }

    pub(crate) fn is_in(&self, plan: &Plan, phase: &Phase) -> bool {
        let step = self.step.as_ref();
        step.is_some_and(|step| step.plan == plan.name && step.phase == phase.name)
    }
}

impl Step {
    pub(crate) fn new(plan: &Plan, phase: &Phase) -> Self {
        Self {
            plan: plan.name.clone(),
            phase: phase.name.clone(),
            ..Self::default()
        }
    }

    pub(crate) fn phase<'p>(&self, plans: &'p [Plan]) -> Option<&'p Phase> {
        let plan = plans.iter().find(|plan| plan.name == self.plan)?;
        plan.phase(&self.phase)
    }

    /// The step's current task.
    pub(crate) fn task<'s>(&self, spec: &'s Stateful, plans: &[Plan]) -> Option<&'s TaskType> {
        let phase = self.phase(plans)?;
        spec.task(&phase.group, phase.tasks.get(self.next)?)
    }

    /// Advances past a task.
    pub(crate) fn advance(&mut self, task: &TaskType) {
        self.next += 1;
        if self.awaited.take_if(|name| *name == task.name).is_some() {
            self.has_succeeded = false;
        }
    }
}

impl Run {
    pub(crate) fn is_in_progress(&self) -> bool {
        self.state == RunState::UnderWay
    }

    /// Sets the state and clears all progress.
    pub(crate) fn reset_to(&mut self, state: RunState) {
        *self = Self {
            state,
            is_paused: self.is_paused,
            ..Self::default()
        };
    }

    /// Starts a run unless one is in progress.
    pub(crate) fn ensure_in_progress(&mut self) {
        if !self.is_in_progress() {
            self.reset_to(RunState::UnderWay);
        }
    }

    pub(crate) fn progress(&mut self, phase: &Phase) -> &mut Progress {
        self.phases.entry(phase.name.clone()).or_default()
    }

    pub(crate) fn is_done(&self, phase: &Phase, slot: u32) -> bool {
        let progress = self.phases.get(&phase.name);
        progress.is_some_and(|it| it.done.contains(&slot))
    }
}

impl Ledger {
    /// Loads a workload's ledger and active specification, for commands.
    pub(crate) fn read(read: Reads<'_>, row: &Workload) -> Result<(Self, Stateful), String> {
        let ledger: Self = read.kept(row.id, LEDGER)?.ok_or("it has not started yet")?;
        let spec = Stateful::at_generation(read, row.id, ledger.generation);
        Ok((
            ledger,
            spec.ok_or("the active version is no longer retained")?,
        ))
    }

    pub(crate) fn run(&mut self, plan: &str) -> &mut Run {
        self.runs.entry(plan.to_owned()).or_default()
    }

    /// Ends the run of a manual plan, with its steps.
    pub(crate) fn stop_run(&mut self, plan: &str) {
        self.run(plan).reset_to(RunState::Stopped);
        for member in self.members.values_mut() {
            member.step.take_if(|step| step.plan == plan);
        }
    }

    /// The role of a member; none in a group without a primary.
    pub(crate) fn role(&self, spec: &Stateful, slot: u32) -> Option<Role> {
        let lead = self.leads.get(&spec.group_of(slot)?.name)?;
        Some(match lead.primary == Some(slot) {
            true => Role::Primary,
            false => Role::Follower,
        })
    }

    /// The member to remove next: the last group first, within it the highest slot, and its primary
    /// last.
    pub(crate) fn next_to_remove(&self, slots: impl Iterator<Item = u32>) -> Option<u32> {
        slots.max_by_key(|slot| {
            let is_primary = self.leads.values().any(|it| it.primary == Some(*slot));
            (slot / SLOTS_PER_GROUP, !is_primary, *slot)
        })
    }

    /// 0 in a group without a primary.
    pub(crate) fn epoch(&self, group: &str) -> u32 {
        self.leads.get(group).map_or(0, |lead| lead.epoch)
    }

    /// Whether a non-empty group needs a primary but has none.
    pub(crate) fn lacks_primary(&self, spec: &Stateful, group: &str) -> bool {
        let lead = self.leads.get(group);
        lead.is_some_and(|lead| lead.primary.is_none()) && !spec.slots(group).is_empty()
    }

    /// The server of a member, where one is launched.
    pub(crate) fn server(&self, spec: &Stateful, slot: u32) -> Option<&Launched> {
        let server = spec.server(&spec.group_of(slot)?.name)?;
        self.members
            .get(&slot)?
            .tasks
            .get(&server.name)?
            .launched
            .as_ref()
    }

    /// The server of a group's primary, where one is launched.
    pub(crate) fn primary_server(&self, spec: &Stateful, group: &str) -> Option<&Launched> {
        let lead = self.leads.get(group)?;
        let member = self.members.get(&lead.primary?)?;
        let record = member.tasks.get(&spec.server(group)?.name)?;
        record.launched.as_ref().filter(|it| it.epoch == lead.epoch)
    }

    /// Whether a phase targets a member by group, index and role.
    pub(crate) fn phase_targets(&self, spec: &Stateful, phase: &Phase, slot: u32) -> bool {
        let ordinal = slot % SLOTS_PER_GROUP;
        spec.group_of(slot).is_some_and(|it| it.name == phase.group)
            && phase.only.as_ref().is_none_or(|it| it.contains(&ordinal))
            && (phase.role.is_none() || phase.role == self.role(spec, slot))
    }

    /// The members for which a phase has a step, done or not.
    pub(crate) fn steps(&self, spec: &Stateful, plan: &Plan, phase: &Phase) -> Vec<u32> {
        let run = self.runs.get(&plan.name);
        let progress = run.and_then(|run| run.phases.get(&phase.name));
        if let Some(progress) = progress.filter(|it| it.has_ended) {
            return progress.done.iter().copied().collect();
        }
        let has_step = |(slot, member): &(&u32, &Member)| {
            let applies = match plan.name.as_str() {
                RECOVER if phase.promote => member.is_in(plan, phase),
                RECOVER => member.stage == Stage::Recovering,
                DEPLOY => member.stage == Stage::New,
                UPDATE => member.stage == Stage::Deployed,
                _ => true,
            };
            applies
                && run.is_none_or(|run| !run.skipped.contains(slot))
                && self.phase_targets(spec, phase, **slot)
        };
        let members = self.members.range(spec.slots(&phase.group));
        members.filter(has_step).map(|(slot, _)| *slot).collect()
    }
}
