//! An instance with sidecars is a group of tasks, which a plan sees as one.
//!
//! *Guarantees*: a group works while all its members do. Where one ends or is unhealthy, the main
//! task is ended, and when that has ended, the sidecars; the group has ended when all have. So the
//! pace of a rollout and the pauses after failures hold for groups as they do for single tasks.
//! *Assumes*: members are launched together, the main task first.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::serde_json::{Map, Value, json};
use kelson_sdk::{Check, Clearing, Cluster, KillReason, Task, TaskState, Turn};

use crate::lanes::{self, INSTANCES, Lanes};
use crate::sidecars::Lineups;

/// The most ports of a group: so many fit a message.
pub(crate) const PORTS: usize = 32;

/// The groups of a Service, and what holds them together.
#[derive(Debug, Default)]
pub(crate) struct Groups<'a> {
    /// Each as one task, with the id of its main task and its whole version as `template_id`.
    pub(crate) instances: Vec<Task>,
    /// The sidecar with which a group has ended, by the id of its main task.
    pub(crate) culprits: BTreeMap<u64, &'a Task>,
    pub(crate) kills: Vec<(u64, KillReason)>,
    pub(crate) forgets: Vec<u64>,
}

impl<'a> Groups<'a> {
    pub(crate) fn of(lanes: Lanes<'a>, lineups: &Lineups, cluster: &Cluster) -> Self {
        let mut groups = Self::default();
        let (mut members, mut claimed) = (Vec::new(), Vec::new());
        for (place, main) in lanes.mains.iter().enumerate() {
            let next = lanes.mains.get(place + 1).filter(|it| it.slot == main.slot);
            let is_its = |it: &&Task| it.id > main.id && next.is_none_or(|next| it.id < next.id);
            let sidecars = lineups.of(main.generation);
            members.clear();
            members.extend((1..=sidecars.count).filter_map(|member| {
                let tasks = INSTANCES.nth(member).tasks_at(main.slot, lanes.sidecars);
                tasks.iter().copied().find(is_its)
            }));
            claimed.extend(members.iter().map(|task| task.id));
            let mut whole = (*main).clone();
            whole.template_id ^= sidecars.hash;
            let is_reachable = cluster.is_reachable(main.agent);
            if main.state.is_terminal() {
                groups.wind_up(&mut whole, &members, is_reachable);
            } else if main.is_live() {
                let is_complete = u32::try_from(members.len()) == Ok(sidecars.count);
                groups.hold(&mut whole, &members, is_complete, is_reachable);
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

    /// Lets a live group be as well as the worst of its members, and ends one that is broken.
    fn hold(&mut self, whole: &mut Task, members: &[&Task], is_complete: bool, is_reachable: bool) {
        let is_broken = |task: &&Task| !task.is_live() || task.health == Check::Unhealthy;
        // As of a single task, nothing is decided while its agent cannot be reached.
        if is_reachable && (!is_complete || members.iter().any(is_broken)) {
            // This reason alone has the kernel count an attempt.
            let reason = match whole.health == Check::Unhealthy || members.iter().any(is_at_fault) {
                true => KillReason::Unhealthy,
                false => KillReason::Replaced,
            };
            self.kills.push((whole.id, reason));
            whole.is_stop_asked = true;
            return;
        }
        for member in members {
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

    /// Ends the sidecars of a main task that has ended, and says how the group has.
    fn wind_up(&mut self, whole: &mut Task, members: &[&'a Task], is_reachable: bool) {
        let live = members.iter().filter(|task| task.is_live());
        self.kills
            .extend(live.map(|task| (task.id, KillReason::Replaced)));
        // What is lost is replaced when the Service says so, whatever its sidecars say.
        if is_reachable && members.iter().any(|task| !task.state.is_terminal()) {
            whole.state = TaskState::Stopping;
            return;
        }
        let was_first = |task: &&&Task| {
            task.health == Check::Unhealthy
                || is_at_fault(task) && task.state_since <= whole.state_since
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

/// Whether a sidecar is unhealthy, or has ended though nobody has asked it to.
fn is_at_fault(task: &&Task) -> bool {
    let has_quit = matches!(task.state, TaskState::Failed | TaskState::Finished);
    task.health == Check::Unhealthy || has_quit && !task.is_agent_lost
}

/// Answers the tasks that ask for the ports of their group: nobody knows these before its launch.
/// Half of the turn is left for all else, and who gets no answer asks again.
pub(crate) fn tell_ports(cluster: &Cluster, turn: &mut Turn<'_>) {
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
        let ports = ports.filter(|it| !it.name.is_empty()).take(PORTS);
        let mut named = Map::new();
        named.extend(ports.map(|it| (it.name, it.port.into())));
        turn.send(task.id, &json!({"ports": named}));
    }
}
