//! Merges an instance and its sidecars into a group, which the planner treats as one task.
//!
//! *Guarantees*: a group is available only while all its members are. A member that restarts in
//! place leaves the others running. If one terminates or is reported as unhealthy, the main task is
//! stopped and then the sidecars, and the group terminates with the last of them. Rollout limits
//! and restart backoff therefore apply to groups as to single tasks. *Assumes*: members are
//! launched together, the main task first.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::serde_json::{Map, Value, json};
use kelson_sdk::{Check, Clearing, Cluster, KillReason, Task, TaskState, Turn};

use crate::lanes::{self, INSTANCES, Lanes};
use crate::sidecars::SidecarHistory;

/// Maximum number of ports in a group, so that they fit in one message.
pub(crate) const MAX_PORTS: usize = 32;

/// A Service's groups, and the operations that keep their members consistent.
#[derive(Debug, Default)]
pub(crate) struct Groups<'a> {
    /// Each as one task, with the id of its main task and its whole version as `template_id`.
    pub(crate) instances: Vec<Task>,
    /// The sidecar that caused each group to fail, by main task ID.
    pub(crate) culprits: BTreeMap<u64, &'a Task>,
    pub(crate) kills: Vec<(u64, KillReason)>,
    pub(crate) forgets: Vec<u64>,
}

impl<'a> Groups<'a> {
    pub(crate) fn new(lanes: Lanes<'a>, history: &SidecarHistory, cluster: &Cluster) -> Self {
        let mut groups = Self::default();
        let (mut members, mut claimed) = (Vec::new(), Vec::new());
        for (place, main) in lanes.mains.iter().enumerate() {
            let next = lanes.mains.get(place + 1).filter(|it| it.slot == main.slot);
            let is_its = |it: &&Task| it.id > main.id && next.is_none_or(|next| it.id < next.id);
            let sidecars = history.at_generation(main.generation);
            members.clear();
            let mut is_complete = true;
            for member in 1..=sidecars.count {
                let tasks = INSTANCES.nth(member).tasks_at(main.slot, lanes.sidecars);
                let task = tasks.iter().copied().find(is_its);
                let may_finish = sidecars.one_shots & (1 << (member - 1)) != 0;
                is_complete &= task.is_some();
                // A finished one stays claimed, as the record that it has run.
                claimed.extend(task.map(|it| it.id));
                members.extend(task.filter(|it| !may_finish || it.state != TaskState::Finished));
            }
            let mut whole = (*main).clone();
            whole.template_id ^= sidecars.hash;
            let is_reachable = cluster.is_reachable(main.agent);
            if main.state.is_terminal() {
                groups.merge_terminated(&mut whole, &members, is_reachable);
            } else if main.is_live() {
                groups.merge_live(&mut whole, &members, is_complete, is_reachable);
            }
            groups.instances.push(whole);
        }
        claimed.sort_unstable();
        let is_left = |task: &&&Task| claimed.binary_search(&task.id).is_err();
        for task in lanes.sidecars.iter().filter(is_left) {
            match task.clearing() {
                Clearing::Kill => groups.kills.push((task.id, KillReason::Replaced)),
                Clearing::Wait => {}
                Clearing::Forget => groups.forgets.push(task.id),
            }
        }
        groups
    }

    /// Gives a live group the status of its worst member, and stops a broken one.
    fn merge_live(
        &mut self,
        whole: &mut Task,
        members: &[&'a Task],
        is_complete: bool,
        is_reachable: bool,
    ) {
        let is_broken = |task: &&Task| !task.is_live() || task.health == Check::Unhealthy;
        // As for a single task, nothing is decided while its agent is unreachable.
        if is_reachable && (!is_complete || members.iter().any(is_broken)) {
            // Only `Unhealthy` makes the kernel count an attempt.
            let reason = match whole.health == Check::Unhealthy || members.iter().any(has_failed) {
                true => KillReason::Unhealthy,
                false => KillReason::Replaced,
            };
            self.kills.push((whole.id, reason));
            whole.is_stop_asked = true;
            return;
        }
        for member in members {
            if whole.is_working() && !member.is_working() || member.attempts > whole.attempts {
                self.culprits.insert(whole.id, member);
            }
            // A sidecar that has been healthy for longer than the rest is not the one that loops.
            if member.healthy_since.is_none()
                || whole.healthy_since.is_some() && member.healthy_since > whole.healthy_since
            {
                whole.attempts = whole.attempts.max(member.attempts);
            }
            whole.state = whole.state.min(member.state);
            whole.state_since = whole.state_since.max(member.state_since);
            whole.is_ready &= member.is_working();
            if whole.health == Check::Healthy && member.health == Check::Unknown {
                whole.health = Check::Unknown;
            }
            let both = whole.healthy_since.zip(member.healthy_since);
            whole.healthy_since = both.map(|(one, other)| one.max(other));
            whole.deadline = whole.deadline.or(member.deadline);
        }
    }

    /// Stops the sidecars of a terminated main task, and derives the group's final state.
    fn merge_terminated(&mut self, whole: &mut Task, members: &[&'a Task], is_reachable: bool) {
        let live = members.iter().filter(|task| task.is_live());
        self.kills
            .extend(live.map(|task| (task.id, KillReason::Replaced)));
        // A lost group is replaced on the Service's schedule, regardless of its sidecars' settings.
        if is_reachable && members.iter().any(|task| !task.state.is_terminal()) {
            whole.state = TaskState::Stopping;
            return;
        }
        let was_first = |task: &&&Task| {
            task.health == Check::Unhealthy
                || has_failed(task) && task.state_since <= whole.state_since
        };
        let culprit = members.iter().find(was_first);
        if let Some(culprit) = culprit.filter(|_| whole.state == TaskState::Killed) {
            whole.state = TaskState::Failed;
            whole.is_port_taken = culprit.is_port_taken;
            whole.is_machine_unfit = culprit.is_machine_unfit;
            self.culprits.insert(whole.id, culprit);
        }
    }
}

/// Whether a sidecar is unhealthy or has exited unexpectedly.
fn has_failed(task: &&Task) -> bool {
    let has_quit = matches!(task.state, TaskState::Failed | TaskState::Finished);
    task.health == Check::Unhealthy || has_quit && !task.is_agent_lost
}

/// Answers tasks that request their group's ports, which are unknown before launch. It uses at most
/// half of the turn; unanswered tasks ask again.
pub(crate) fn answer_port_requests(cluster: &Cluster, turn: &mut Turn<'_>) {
    let asks = |body: &Value| body.get("ask").is_some_and(|it| it == "ports");
    let messages = turn.messages().iter().filter(|it| asks(&it.body));
    let asking: BTreeSet<u64> = messages.map(|it| it.task).collect();
    if asking.is_empty() {
        return;
    }
    let (bytes, operations) = (turn.bytes_left() / 2, turn.operations_left() / 2);
    let asking = asking.into_iter().filter_map(|id| cluster.task(id));
    for task in asking.filter(|task| task.is_live()) {
        if turn.bytes_left() <= bytes || turn.operations_left() <= operations {
            return;
        }
        let Some(instance) = lanes::members().find_map(|lane| lane.index_of(task.slot)) else {
            continue;
        };
        let slots = lanes::members().map(|lane| lane.slot(instance));
        let near = slots.flat_map(|slot| cluster.tasks_in(task.workload, slot));
        let is_member = |it: &&Task| (it.generation, it.agent) == (task.generation, task.agent);
        let members: Vec<u64> = near.filter(is_member).map(|it| it.id).collect();
        let ports = turn.read.endpoints(&members).into_iter();
        let ports = ports.filter(|it| !it.name.is_empty()).take(MAX_PORTS);
        let mut named = Map::new();
        named.extend(ports.map(|it| (it.name, it.port.into())));
        turn.send(task.id, &json!({"ports": named}));
    }
}
