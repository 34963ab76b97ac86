//! Launches due tasks with their identity and their peers' addresses in the environment.

use std::collections::BTreeMap;

use kelson_sdk::Start;
use kelson_sdk::serde_json::json;

use crate::ledger::{Launched, Member, Version};
use crate::plans::{self, Role};
use crate::reconcile::{ReconcilePass, SPEC_READ_COST};
use crate::spec::{Goal, SLOTS_PER_GROUP, Stateful, TaskType};

/// Maximum size of a run's parameters, including their names.
pub(crate) const PARAMETER_BYTES: usize = 1024;
/// Maximum size of a task's address variables: the launch limit, less the parameters and the
/// identity.
const ADDRESS_BYTES: usize = 4096 - PARAMETER_BYTES - 128;

const MEMBER: &str = "MEMBER";
const ORDINAL: &str = "ORDINAL";
const ROLE: &str = "ROLE";
const EPOCH: &str = "PRIMARY_EPOCH";
const HOST: &str = "PRIMARY_HOST";
const PRIMARY: &str = "PRIMARY_MEMBER";
const SUCCESSOR_HOST: &str = "SUCCESSOR_HOST";
const SUCCESSOR_PORT: &str = "SUCCESSOR_PORT";
const FORCE: &str = "FORCE";
const STOP_REASON: &str = "STOP_REASON";

/// A member's task that must start.
pub(crate) struct DueTask<'l> {
    pub(crate) slot: u32,
    pub(crate) task: &'l TaskType,
    /// `None` means the active generation.
    pub(crate) generation: Option<u64>,
    /// The member's node, if it has one.
    pub(crate) agent: Option<u32>,
}

/// Builds a variable name, such as `PEERS_NAME_RPC` from `name:rpc`.
fn variable(prefix: &str, name: &str) -> String {
    format!("{prefix}_{}", name.to_uppercase().replace(['-', ':'], "_"))
}

/// Whether Kelson or this scheduler sets a variable of this name.
pub(crate) fn is_reserved(name: &str) -> bool {
    let mut prefixes = ["PRIMARY_", "PEERS_", "PORT_", "KELSON_"].into_iter();
    [MEMBER, ORDINAL, ROLE, "HOST", "PORT"].contains(&name)
        || prefixes.any(|it| name.starts_with(it))
}

/// Whether a task is told its role. It is not if an election could change that while it runs.
fn has_fixed_role(spec: &Stateful, task: &TaskType) -> bool {
    task.goal != Goal::Running || !spec.is_self_electing(&task.group)
}

/// The variables that a task always receives.
pub(crate) fn names(spec: &Stateful, task: &TaskType) -> Vec<String> {
    let mut names = [MEMBER, ORDINAL].map(str::to_owned).to_vec();
    names.extend(task.peers.iter().map(|peers| variable("PEERS", peers)));
    let group = spec.group(&task.group);
    names.extend(
        spec.is_self_electing(&task.group)
            .then(|| PRIMARY.to_owned()),
    );
    if group.and_then(|it| it.switchover()) == Some(&task.name) {
        names.push(FORCE.to_owned());
    } else if group.is_some_and(|it| it.hooks().any(|it| *it == task.name)) {
        names.push(STOP_REASON.to_owned());
    }
    if group.is_some_and(|group| group.primary.is_some()) && has_fixed_role(spec, task) {
        names.extend([ROLE, EPOCH, HOST].map(str::to_owned));
        let ports = (spec.server(&task.group).into_iter()).flat_map(|it| &it.listed.ports);
        names.extend(ports.clone().map(|port| variable("PRIMARY_PORT", port)));
        if group.and_then(|it| it.catch_up()) == Some(&task.name) {
            names.push(SUCCESSOR_HOST.to_owned());
            names.extend(ports.map(|port| variable(SUCCESSOR_PORT, port)));
        }
    }
    let mut plans = plans::all(spec);
    plans.retain(|plan| task.goal != Goal::Running && plan.includes(task));
    for parameter in plans.iter().take(1).flat_map(|plan| &plan.parameters) {
        let mut lists = plans.iter().map(|plan| &plan.parameters);
        if lists.all(|list| list.iter().any(|it| it.name == parameter.name)) {
            names.push(parameter.name.clone());
        }
    }
    names
}

/// All of a task's endpoints as one string, for detecting changes.
pub(crate) fn address(launched: &Launched) -> String {
    let endpoints = &launched.seen.endpoints;
    let host = endpoints.first().map(|it| it.address.clone());
    let ports = endpoints.iter().map(|it| format!(":{}", it.port));
    host.into_iter().chain(ports).collect()
}

/// A member's host, or `host:port` for a named port. Empty if it is unknown.
fn peer_address(member: &Member, port: Option<&str>) -> String {
    let Some(port) = port else {
        return member.host.clone();
    };
    let mut endpoints = member.launched().flat_map(|it| &it.seen.endpoints);
    let endpoint = endpoints.find(|it| it.name == port);
    endpoint.map_or_else(String::new, |it| format!("{}:{}", it.address, it.port))
}

/// Whether `peers` names one of the task's own ports in its own group.
fn needs_own_ports(task: &TaskType) -> bool {
    let mut peers = task.peers.iter().filter_map(|it| it.split_once(':'));
    peers.any(|(group, port)| group == task.group && task.listed.ports.iter().any(|it| it == port))
}

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn launch(&mut self, due: &[DueTask<'_>]) {
        let active = self.ledger.generation;
        let mut older: BTreeMap<u64, Option<Stateful>> = BTreeMap::new();
        let mut batches: BTreeMap<(u64, &str, &str), Vec<Start>> = BTreeMap::new();
        for due in due {
            let is_retained = |generation: &u64| {
                let read = || {
                    self.work.spend(SPEC_READ_COST);
                    Stateful::at_generation(self.work.turn.read, self.work.row.id, *generation)
                };
                *generation != active && older.entry(*generation).or_insert_with(read).is_some()
            };
            let generation = due.generation.filter(is_retained).unwrap_or(active);
            let starts = batches.entry((generation, &due.task.group, &due.task.name));
            let (slot, agent) = (due.slot, due.agent);
            starts.or_default().push(Start { slot, agent });
        }
        let mut serial = Vec::new();
        for ((generation, group, name), mut starts) in batches {
            let spec = older
                .get(&generation)
                .and_then(Option::as_ref)
                .unwrap_or(self.spec);
            let Some((task, place)) = spec.task_with_index(group, name) else {
                continue;
            };
            let has_primary = self
                .ledger
                .primary_server(self.spec, group)
                .is_some_and(Launched::is_serving);
            if self.spec.is_self_electing(group) && !spec.is_self_electing(group) && !has_primary {
                // A follower's version from before the role check still needs its primary.
                starts.retain(|it| self.ledger.role(self.spec, it.slot) == Some(Role::Primary));
            }
            let version = (generation, spec);
            if needs_own_ports(task) {
                serial.extend(starts.into_iter().map(|it| (it, version, task, place)));
            } else {
                self.start(version, task, place, &starts);
            }
        }
        // Ports are known only after a launch. With one launch per turn, the later of any two
        // members has the other's address, so a group that restarts as a whole can reconnect.
        // That spans groups, so that each placement's preferences see all earlier ones.
        serial.sort_by_key(|it| it.0.slot);
        for (start, version, task, place) in serial {
            if self.start(version, task, place, &[start]) {
                break;
            }
        }
    }

    /// Starts one version of a task on several members, as capacity allows. Returns whether any
    /// started.
    fn start(
        &mut self,
        (generation, own): (u64, &Stateful),
        task: &TaskType,
        place: u32,
        starts: &[Start],
    ) -> bool {
        let has_role = has_fixed_role(own, task);
        let addresses = self.addresses(task, has_role);
        let bytes = addresses.iter().map(|(name, it)| name.len() + it.len());
        if bytes.sum::<usize>() > ADDRESS_BYTES {
            let wait = format!(
                "fewer peers: the peer addresses of {} exceed {ADDRESS_BYTES} bytes",
                task.name
            );
            let waits = starts.iter().map(|start| (start.slot, wait.clone()));
            self.waits.extend(waits);
            return false;
        }
        let (spec, ledger) = (self.spec, &self.ledger);
        let variables = |slot: u32| {
            let ordinal = (slot % SLOTS_PER_GROUP).to_string();
            let mut all = vec![(MEMBER, spec.member(slot)), (ORDINAL, ordinal)];
            all.extend(
                ledger
                    .role(spec, slot)
                    .filter(|_| has_role)
                    .map(|role| (ROLE, role.as_str().to_owned())),
            );
            let hook = ledger.members.get(&slot).and_then(|it| it.hook.as_ref());
            all.extend(hook.filter(|it| it.task == task.name).map(|hook| {
                let switchover = ledger.leads.get(&task.group).and_then(|it| it.switchover);
                match json!(hook.reason).as_str() {
                    Some(reason) => (STOP_REASON, reason.to_owned()),
                    None => (FORCE, switchover.is_some_and(|it| it.is_forced).to_string()),
                }
            }));
            let step = ledger.members.get(&slot).and_then(|it| it.step.as_ref());
            let run = step.and_then(|step| ledger.runs.get(&step.plan));
            let run = run.filter(|_| {
                task.goal != Goal::Running && hook.is_none_or(|it| it.task != task.name)
            });
            let others = run.into_iter().flat_map(|run| &run.parameters);
            let others = others.chain(&addresses);
            all.extend(others.map(|(name, value)| (name.as_str(), value.clone())));
            all
        };
        let template = &task.listed.template;
        let unmet = (self.work).start_listed(generation, place, template, starts, &variables);
        for start in starts {
            if unmet.slots.contains(&start.slot) {
                let there = start.agent.map_or("", |_| " on its node");
                let wait = format!("{}{there}", template.shape);
                self.waits.insert(start.slot, wait);
            } else {
                self.record_launch((generation, own), task, place, start.slot);
            }
        }
        starts.iter().any(|it| !unmet.slots.contains(&it.slot))
    }

    /// The peer and primary variables that all instances of a task share.
    fn addresses(&self, task: &TaskType, has_role: bool) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        let hook = self.spec.group(&task.group).map(|it| &it.decommission);
        let is_leaving = hook.and_then(Option::as_ref) == Some(&task.name);
        for peers in &task.peers {
            let parts = peers.split_once(':');
            let (group, port) = parts.map_or((peers.as_str(), None), |(it, port)| (it, Some(port)));
            // A member that leaves is beyond the count, and its hook needs its address too.
            let members = self.ledger.members.range(match is_leaving {
                true => self.spec.all_slots(group),
                false => self.spec.slots(group),
            });
            let peer_addresses: Vec<String> =
                members.map(|(_, it)| peer_address(it, port)).collect();
            all.insert(variable("PEERS", peers), peer_addresses.join(","));
        }
        let lead = self.ledger.leads.get(&task.group);
        if self.spec.is_self_electing(&task.group) || !has_role {
            let primary = lead
                .and_then(|it| it.primary)
                .map(|it| self.spec.member(it));
            all.insert(PRIMARY.to_owned(), primary.unwrap_or_default());
        }
        if let Some(lead) = lead.filter(|_| has_role) {
            // Include the workload ID: a re-created Stateful restarts its epochs, but its data
            // keeps the old one.
            let epoch = format!("{}.{}", self.work.row.id, lead.epoch);
            all.insert(EPOCH.to_owned(), epoch);
            let mut add = |name: &str, prefix: &str, server: Option<&Launched>| {
                let endpoints = server.map_or(&[][..], |it| &it.seen.endpoints);
                let host = endpoints.first().map(|it| it.address.clone());
                all.insert(name.to_owned(), host.unwrap_or_default());
                for port in (self.spec.server(&task.group).iter()).flat_map(|it| &it.listed.ports) {
                    let number = endpoints.iter().find(|it| it.name == *port);
                    let number = number.map(|it| it.port.to_string()).unwrap_or_default();
                    all.insert(variable(prefix, port), number);
                }
            };
            add(
                HOST,
                "PRIMARY_PORT",
                self.ledger.primary_server(self.spec, &task.group),
            );
            if self.spec.group(&task.group).and_then(|it| it.catch_up()) == Some(&task.name) {
                let successor = lead.asked.and_then(|it| self.ledger.server(self.spec, it));
                add(SUCCESSOR_HOST, SUCCESSOR_PORT, successor);
            }
        }
        all
    }

    fn record_launch(
        &mut self,
        (generation, own): (u64, &Stateful),
        task: &TaskType,
        place: u32,
        slot: u32,
    ) {
        let version = Version {
            generation,
            content: task.listed.content,
        };
        let is_follower = self.ledger.role(self.spec, slot) == Some(Role::Follower)
            && !own.is_self_electing(&task.group);
        let primary = self.ledger.primary_server(self.spec, &task.group);
        let launched = Launched {
            version,
            template: place,
            epoch: self.ledger.epoch(&task.group),
            follows: (primary.filter(|_| is_follower).map(address)).unwrap_or_default(),
            fenced_after: task.listed.fenced_after,
            ..Launched::default()
        };
        let Some(member) = self.ledger.members.get_mut(&slot) else {
            return;
        };
        if member.hook.as_ref().is_some_and(|it| it.task == task.name) {
            member.tasks.entry(task.name.clone()).or_default().launched = Some(Launched {
                is_hook: true,
                ..launched
            });
            return;
        }
        if self.spec.wants(slot)
            && own
                .server(&task.group)
                .is_some_and(|it| it.name == task.name)
        {
            member.hooks_done.clear();
        }
        member.is_lost = false;
        // The task may discard its data to copy the primary's.
        member.is_in_sync &= !task.has_volumes();
        let record = member.tasks.entry(task.name.clone()).or_default();
        record.launched = Some(launched);
        if task.goal == Goal::Running {
            record.wanted = Some(version);
        } else if let Some(step) = &mut member.step {
            (step.awaited, step.has_succeeded) = (Some(task.name.clone()), false);
        }
    }
}
