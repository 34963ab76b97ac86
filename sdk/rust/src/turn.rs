//! One turn: its offers, and the buffer of the scheduler's operations.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::budget::{Budget, Row};
use crate::demand_sync::DemandSync;
use crate::draft::Draft;
use crate::operation_columns::{EnvironmentColumns, LaunchColumns, SizeColumns};
use crate::rows::{Message, Offer, Refusal, Workload};
use crate::scheduler_api::{Reads, SchedulerApi};

/// Why a task is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KillReason {
    /// By a newer generation.
    Replaced,
    /// Fewer are wanted.
    ScaledDown,
    /// The workload was removed.
    Removed,
    /// Its health check failed too often, or it has taken too long.
    Unhealthy,
}

/// The health of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// All desired tasks run and are healthy.
    Healthy,
    /// A change is in progress.
    Progressing,
    /// It has a failure that may need intervention.
    Degraded,
    /// A user has suspended it.
    Suspended,
}

/// The state of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rollout {
    /// In progress.
    Progressing,
    /// The newest generation runs.
    Complete,
    /// The newest generation failed and the good one runs again.
    RolledBack,
    /// The newest generation failed, and a person must decide.
    Paused,
}

/// The status of a workload, as its scheduler reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The generation that it is about.
    pub generation: u64,
    /// Its health.
    pub health: Health,
    /// The state of its rollout.
    pub rollout: Rollout,
    /// One word, such as `RolledBack`; empty if there is no problem.
    pub reason: String,
    /// One sentence for people.
    pub message: String,
}

/// How a demand wants its tasks placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Placement {
    /// Over as many agents as possible.
    #[default]
    Spread,
    /// On as few agents as possible.
    Pack,
}

/// A request for offers for `count` tasks of a workload's template. A seat has one such row for
/// each workload, generation, template and `agent`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    /// For which workload.
    pub workload: u64,
    /// Of which generation; a launch from its offers must name the same.
    pub generation: u64,
    /// From which template.
    pub template: u32,
    /// For how many tasks.
    pub count: u32,
    /// Spread or pack.
    pub placement: Placement,
    /// Higher first within the seat.
    pub priority: i32,
    /// The only eligible agent; absent for any.
    pub agent: Option<u32>,
    /// The number of agents, at most 64, on which to offer capacity so that the scheduler can
    /// choose. With 0, and for a gang, only as many as its tasks need.
    pub choices: u32,
    /// Present if its tasks are a gang. Otherwise each starts when it has an offer.
    pub together: Option<Together>,
    /// Whether its tasks must not preempt others, despite a higher priority.
    pub spares_others: bool,
}

impl Demand {
    /// Demand for `count` tasks of the first template of a workload's newest generation, on any
    /// agent.
    pub fn of(workload: &Workload, count: u32) -> Self {
        Self {
            workload: workload.id,
            generation: workload.generation,
            template: 0,
            count,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            spares_others: false,
        }
    }
}

/// Gang scheduling: one turn has offers for all required tasks, or for none. [`Turn::together`]
/// launches them atomically.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Together {
    /// How many must be placed together, at most 2,000; all, if fewer are requested.
    pub min: u32,
    /// The cluster time (ms) until which the kernel may reserve capacity for them; 0 for no
    /// reservation.
    pub until: u64,
}

/// The level of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// For the author.
    Debug,
    /// Information.
    Info,
    /// A warning.
    Warn,
    /// An error.
    Error,
}

#[derive(Debug, Default)]
struct Kills {
    group: Vec<u32>,
    task: Vec<u64>,
    reason: Vec<u32>,
}

#[derive(Debug, Default)]
struct Forgets {
    group: Vec<u32>,
    task: Vec<u64>,
}

/// One turn. Its operations are sent to the kernel when it succeeds, and discarded if it fails.
pub struct Turn<'a> {
    /// Cluster time in ms.
    pub now: u64,
    /// A hash of cluster, seat and turn number, below 2^53: the only randomness there is.
    pub seed: u64,
    /// The number of this turn.
    pub number: u64,
    /// Reads on demand: specifications, names, attributes, configuration and the seat's state.
    pub read: Reads<'a>,
    api: &'a dyn SchedulerApi,
    pub(crate) draft: &'a Draft,
    /// Workloads whose migration did not fit into the state in this turn.
    pub(crate) unmigrated: Vec<u64>,
    pub(crate) offers: Vec<Offer>,
    refusals: Vec<Refusal>,
    pub(crate) messages: Vec<Message>,
    /// The number of state writes.
    pub(crate) writes: usize,
    pub(crate) group: u32,
    /// How many groups were begun.
    pub(crate) groups: u32,
    /// How many of the first groups are those of calls.
    pub(crate) groups_of_calls: u32,
    /// The last group other than 0 in which each key is written.
    written: BTreeMap<String, u32>,
    launches: LaunchColumns,
    environments: EnvironmentColumns,
    sizes: SizeColumns,
    kills: Kills,
    forgets: Forgets,
    good: Vec<(u32, u64, u64)>,
    quarantines: Vec<(u32, u64, u64, String)>,
    statuses: Vec<(u32, u64, Status)>,
    notes: Vec<(u64, String)>,
    replies: Vec<(u32, u64, Result<String, String>)>,
    sent: Vec<(u32, u64, String)>,
    demand: Option<Vec<Demand>>,
    demand_changes: Vec<Demand>,
    wake_at: Option<u64>,
    wake_at_wall: Option<u64>,
    budget: Budget<'a>,
}

impl std::fmt::Debug for Turn<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Turn")
            .field("now", &self.now)
            .field("number", &self.number)
            .field("operations", &self.operations())
            .finish_non_exhaustive()
    }
}

impl<'a> Turn<'a> {
    pub(crate) fn new(
        api: &'a dyn SchedulerApi,
        draft: &'a Draft,
        now: u64,
        seed: u64,
        number: u64,
        offers: Vec<Offer>,
        refusals: Vec<Refusal>,
    ) -> Self {
        Self {
            now,
            seed,
            number,
            read: Reads {
                api,
                draft: Some(draft),
            },
            api,
            draft,
            unmigrated: Vec::new(),
            offers,
            refusals,
            messages: Vec::new(),
            writes: 0,
            group: 0,
            groups: 0,
            groups_of_calls: 0,
            written: BTreeMap::new(),
            launches: LaunchColumns::default(),
            environments: EnvironmentColumns::default(),
            sizes: SizeColumns::default(),
            kills: Kills::default(),
            forgets: Forgets::default(),
            good: Vec::new(),
            quarantines: Vec::new(),
            statuses: Vec::new(),
            notes: Vec::new(),
            replies: Vec::new(),
            sent: Vec::new(),
            demand: None,
            demand_changes: Vec::new(),
            wake_at: None,
            wake_at_wall: None,
            budget: Budget::new(api),
        }
    }

    /// The offers of this turn. Unused ones are declined.
    pub fn offers(&self) -> impl Iterator<Item = Offer> + use<> {
        self.offers.clone().into_iter()
    }

    /// The refused operations of the last committed turn.
    pub fn refusals(&self) -> &[Refusal] {
        &self.refusals
    }

    /// The messages that tasks have sent, in order for each task. The kernel drops them when this
    /// turn is committed, so store what is needed later.
    pub fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// The remaining bytes of this turn, which is one entry of the kernel's log. Defer further work
    /// to the next turn with [`Turn::wake_at`]. Operations beyond the limit are dropped, and a new
    /// instance runs the next turn immediately. Demand beyond it is sent over several turns
    /// automatically.
    pub fn bytes_left(&self) -> u64 {
        self.budget.bytes_left()
    }

    /// How many operations this turn may still ask for.
    pub fn operations_left(&self) -> u32 {
        self.budget.operations_left()
    }

    /// What this many launches count against [`Turn::bytes_left`].
    pub fn bytes_of_launches(&self, count: usize) -> u64 {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.budget.price(Row::Launch, 0).saturating_mul(count)
    }

    /// The size of a launch's variable.
    pub(crate) fn bytes_of_variable(&self, name: &str, value: &str) -> u64 {
        self.budget.price(Row::Write, name.len() + value.len())
    }

    /// How many operations were asked for so far.
    pub fn operations(&self) -> usize {
        self.launches.offer.len()
            + self.kills.task.len()
            + self.forgets.task.len()
            + self.good.len()
            + self.quarantines.len()
            + self.statuses.len()
            + self.notes.len()
            + self.replies.len()
            + self.sent.len()
    }

    /// Runs `ask` as a group, whose operations are accepted or refused together. Groups are applied
    /// in the order in which they began, so a nested group follows all of the outer one. If the
    /// outer group overwrites a key of the nested one, that write belongs to the nested group.
    pub fn together(&mut self, ask: impl FnOnce(&mut Self)) {
        let before = self.begin_group();
        ask(self);
        self.set_group(before);
    }

    /// Runs `ask` outside any group, even within [`Self::together`]. Its operations are applied
    /// before all groups, except that a write follows the groups that wrote its key, and a forget
    /// follows those that kill or forget the task. A write that overwrites one of a call belongs to
    /// that call.
    pub fn alone(&mut self, ask: impl FnOnce(&mut Self)) {
        let before = self.set_group(0);
        ask(self);
        self.set_group(before);
    }

    /// Returns the group to go back to.
    pub(crate) fn begin_group(&mut self) -> u32 {
        self.groups = self.groups.saturating_add(1);
        self.set_group(self.groups)
    }

    /// Returns the group that it was in.
    pub(crate) fn set_group(&mut self, group: u32) -> u32 {
        std::mem::replace(&mut self.group, group)
    }

    /// Starts a task in `slot` from an offer of this turn. It is refused if workload, generation
    /// and template are not the offer's, or if the offer is used up.
    #[inline]
    pub fn launch(
        &mut self,
        workload: u64,
        generation: u64,
        template: u32,
        slot: u32,
        offer: &Offer,
    ) {
        self.budget.operation(Row::Launch, 0);
        self.launches.group.push(self.group);
        self.launches.workload.push(workload);
        self.launches.generation.push(generation);
        self.launches.template.push(template);
        self.launches.slot.push(slot);
        self.launches.offer.push(offer.id);
    }

    /// Like [`Turn::launch`], with variables that override the template's, such as a rank or the
    /// addresses of peers. There may be 32, of 4,096 bytes in total.
    pub fn launch_with(
        &mut self,
        workload: u64,
        generation: u64,
        template: u32,
        slot: u32,
        offer: &Offer,
        environment: &[(&str, &str)],
    ) {
        for (name, value) in environment {
            self.give(name, value);
        }
        self.launch(workload, generation, template, slot, offer);
    }

    /// Sets a variable of the next launch.
    pub(crate) fn give(&mut self, name: &str, value: &str) {
        let row = u32::try_from(self.launches.offer.len()).unwrap_or(u32::MAX);
        self.budget.row(Row::Write, name.len() + value.len());
        self.environments.row.push(row);
        self.environments.name.push(name.to_owned());
        self.environments.value.push(value.to_owned());
    }

    /// Reduces the resources of the next launch below its template's. Memory and disk are in bytes,
    /// and all others in thousandths. More than the template requests is refused, and unnamed
    /// resources are unchanged.
    pub fn take_less(&mut self, resources: &[(&str, u64)]) {
        let row = u32::try_from(self.launches.offer.len()).unwrap_or(u32::MAX);
        for (name, amount) in resources {
            self.budget.row(Row::Write, name.len());
            self.sizes.row.push(row);
            self.sizes.name.push((*name).to_owned());
            self.sizes.amount.push(*amount);
        }
    }

    /// Stops a task.
    pub fn kill(&mut self, task: u64, reason: KillReason) {
        self.budget.operation(Row::Kill, 0);
        self.kills.group.push(self.group);
        self.kills.task.push(task);
        self.kills.reason.push(match reason {
            KillReason::Replaced => 0,
            KillReason::ScaledDown => 1,
            KillReason::Removed => 2,
            KillReason::Unhealthy => 3,
        });
    }

    /// Drops a terminal task from the tables.
    pub fn forget(&mut self, task: u64) {
        self.budget.operation(Row::Forget, 0);
        self.forgets.group.push(self.group);
        self.forgets.task.push(task);
    }

    /// Sets the status of a workload.
    pub fn set_status(&mut self, workload: u64, status: Status) {
        let texts = status.reason.len() + status.message.len();
        self.budget.operation(Row::SetStatus, texts);
        self.statuses.push((self.group, workload, status));
    }

    /// Declares a generation good: what a rollback goes back to.
    pub fn set_good_generation(&mut self, workload: u64, generation: u64) {
        self.budget.operation(Row::SetGoodGeneration, 0);
        self.good.push((self.group, workload, generation));
    }

    /// Quarantines a generation, so that it is not tried again until git changes it. `reason` is
    /// one word.
    pub fn quarantine(&mut self, workload: u64, generation: u64, reason: &str) {
        self.budget.operation(Row::Quarantine, reason.len());
        self.quarantines
            .push((self.group, workload, generation, reason.to_owned()));
    }

    /// Replaces the seat's whole demand, which otherwise persists between turns. Call it after a
    /// restore. Only differences are sent, over several turns if necessary.
    pub fn set_demand(&mut self, demand: Vec<Demand>) {
        self.demand = Some(demand);
        self.demand_changes.clear();
    }

    /// Adds or replaces the demand row for the same tasks; a count of 0 removes it. Its cost does
    /// not depend on the number of rows. After a restore, only the rows that this instance has
    /// declared remain.
    pub fn change_demand(&mut self, row: Demand) {
        self.demand_changes.push(row);
    }

    /// Asks for a turn at a cluster time (ms) even if nothing changes; the earliest wins.
    pub fn wake_at(&mut self, at: u64) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Wall time in ms since 1970-01-01 UTC, for calendars. It can go backwards, so measure
    /// durations with `now`.
    pub fn wall(&self) -> u64 {
        self.read.wall()
    }

    /// Asks for a turn at a wall time (ms since 1970) even if nothing changes; the earliest wins.
    /// It comes when clocks show that time or a later one, however they are set until then.
    pub fn wake_at_wall(&mut self, at: u64) {
        self.wake_at_wall = Some(self.wake_at_wall.map_or(at, |earlier| earlier.min(at)));
    }

    /// Emits an event of at most 1,000 bytes about a workload.
    pub fn note(&mut self, workload: u64, text: impl Into<String>) {
        let text = text.into();
        self.budget.operation(Row::Note, text.len());
        self.notes.push((workload, text));
    }

    /// Answers a call.
    pub(crate) fn reply(&mut self, call: u64, answer: Result<Value, String>) {
        let answer = answer.map(|answer| answer.to_string());
        let (Ok(text) | Err(text)) = &answer;
        self.budget.operation(Row::Note, text.len());
        self.replies.push((self.group, call, answer));
    }

    /// Sends at most 4,096 bytes of JSON to a task's socket. Up to 64 messages are queued until the
    /// task reads them.
    pub fn send(&mut self, task: u64, message: &Value) {
        let body = message.to_string();
        self.budget.operation(Row::Note, body.len());
        self.sent.push((self.group, task, body));
    }

    /// The number of operations that can be refused, without writes and messages.
    pub(crate) fn orders(&self) -> usize {
        let of_tasks = self.launches.group.len() + self.kills.task.len() + self.forgets.task.len();
        let of_workloads = self.good.len() + self.quarantines.len() + self.statuses.len();
        of_tasks + of_workloads + self.replies.len()
    }

    /// Takes the messages of these sorted groups out of them, so that a refused message does not
    /// take the rest along. It does nothing if the turn or the state is full: the rest may then be
    /// lost, and no reply should suggest that it was stored.
    pub(crate) fn send_alone(&mut self, groups: &[u32]) {
        let is_meant = |group: u32| groups.binary_search(&group).is_ok();
        let has_any = self.sent.iter().any(|(group, ..)| is_meant(*group));
        if has_any && self.bytes_left() > 0 && self.read.state_left() > 0 {
            for (group, ..) in &mut self.sent {
                if is_meant(*group) {
                    *group = 0;
                }
            }
        }
    }

    /// If `body` fails, discards its kills, forgets and messages.
    pub(crate) fn sparing_tasks(
        &mut self,
        body: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let (kills, forgets) = (self.kills.task.len(), self.forgets.task.len());
        let sent = self.sent.len();
        body(self).inspect_err(|_| {
            self.kills.group.truncate(kills);
            self.kills.task.truncate(kills);
            self.kills.reason.truncate(kills);
            self.forgets.group.truncate(forgets);
            self.forgets.task.truncate(forgets);
            self.sent.truncate(sent);
        })
    }

    /// Writes an entry of the seat's state, which takes effect when the turn is committed.
    pub fn set_state(&mut self, key: &str, value: &[u8]) {
        if self.draft.takes(key, Some(value)) {
            return;
        }
        let texts = key.len() + value.len();
        self.budget.row(Row::Write, texts);
        self.writes += 1;
        self.api.set(self.group_of_write(key), key, value);
    }

    /// Deletes an entry of the seat's state.
    pub fn delete_state(&mut self, key: &str) {
        if self.draft.takes(key, None) {
            return;
        }
        self.budget.row(Row::Write, key.len());
        self.api.delete(self.group_of_write(key), key);
    }

    /// Keeps a write from being applied before an older one of the same key, which would overwrite
    /// it.
    fn group_of_write(&mut self, key: &str) -> u32 {
        let Some(last) = self.written.get_mut(key) else {
            if self.group != 0 {
                self.written.insert(key.to_owned(), self.group);
            }
            return self.group;
        };
        // A refused call is delivered again, so a write that builds on it joins its group. A
        // message handler or a migration must not be refused because of a later write.
        if self.group == 0 && *last > self.groups_of_calls {
            self.groups = self.groups.saturating_add(1);
            *last = self.groups;
        }
        *last = self.group.max(*last);
        *last
    }

    /// Group 0 comes first, and a group that names a forgotten task is refused. So such a forget
    /// gets its own group, after all others.
    fn forget_behind_groups(&mut self) {
        if self.groups == 0 || !self.forgets.group.contains(&0) {
            return;
        }
        let kills = self.kills.group.iter().zip(&self.kills.task);
        let all = kills.chain(self.forgets.group.iter().zip(&self.forgets.task));
        let mut named = BTreeSet::new();
        named.extend(all.filter(|(group, _)| **group != 0).map(|(_, task)| *task));
        for (group, task) in self.forgets.group.iter_mut().zip(&self.forgets.task) {
            if *group == 0 && named.contains(task) {
                self.groups = self.groups.saturating_add(1);
                *group = self.groups;
            }
        }
    }

    /// A line for the author of the framework: 100 a turn, 1,000 bytes each.
    pub fn log(&mut self, level: Level, line: &str) {
        let level = match level {
            Level::Debug => 0,
            Level::Info => 1,
            Level::Warn => 2,
            Level::Error => 3,
        };
        self.api.log(level, line);
    }

    /// Sends everything to the kernel.
    ///
    /// Launches precede forgets, so that the kernel still sees a slot's history when it counts
    /// attempts.
    ///
    /// # Errors
    /// Two rows of the demand are for the same tasks. Nothing was sent.
    pub(crate) fn flush(mut self, demand_sync: &mut DemandSync) -> Result<(), String> {
        if let Some(demand) = self.demand.take() {
            demand_sync.want(demand)?;
        }
        for row in std::mem::take(&mut self.demand_changes) {
            demand_sync.change(row, 0);
        }
        if demand_sync.send(self.api, &self.budget) {
            self.wake_at(self.now);
        }
        self.forget_behind_groups();
        let api = self.api;
        for (group, workload, generation) in self.good {
            api.set_good_generation(group, workload, generation);
        }
        for (group, workload, generation, reason) in self.quarantines {
            api.quarantine(group, workload, generation, &reason);
        }
        if !self.kills.task.is_empty() {
            api.kill(&self.kills.group, &self.kills.task, &self.kills.reason);
        }
        if !self.environments.row.is_empty() {
            api.launch_environment(&self.environments);
        }
        if !self.sizes.row.is_empty() {
            api.launch_resources(&self.sizes);
        }
        if !self.launches.offer.is_empty() {
            api.launch(&self.launches);
        }
        if !self.forgets.task.is_empty() {
            api.forget(&self.forgets.group, &self.forgets.task);
        }
        for (group, workload, status) in self.statuses {
            flush_status(api, group, workload, &status);
        }
        for (workload, text) in self.notes {
            api.note(workload, &text);
        }
        for (group, call, answer) in &self.replies {
            let answer = answer.as_deref().map_err(String::as_str);
            api.reply(*group, *call, answer);
        }
        for (group, task, body) in &self.sent {
            api.send(*group, *task, body);
        }
        if let Some(at) = self.wake_at {
            api.wake_at(at);
        }
        if let Some(at) = self.wake_at_wall {
            api.wake_at_wall(at);
        }
        Ok(())
    }
}

fn flush_status(api: &dyn SchedulerApi, group: u32, workload: u64, status: &Status) {
    let health = match status.health {
        Health::Healthy => 0,
        Health::Progressing => 1,
        Health::Degraded => 2,
        Health::Suspended => 3,
    };
    let rollout = match status.rollout {
        Rollout::Progressing => 0,
        Rollout::Complete => 1,
        Rollout::RolledBack => 2,
        Rollout::Paused => 3,
    };
    api.set_status(
        group,
        workload,
        status.generation,
        health,
        rollout,
        &status.reason,
        &status.message,
    );
}

#[cfg(test)]
#[path = "turn_tests.rs"]
mod tests;
