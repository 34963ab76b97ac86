//! Explains unmet demand: which checks exclude how many agents, the nearest miss, and a fix.

use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::node_health::ConditionKind;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::placement::Constraint;
use kelson_model::resources::{Amount, Resources};
use kelson_model::template::TaskTemplate;
use kelson_model::text::pluralize;
use kelson_model::view::Explanation;
use kelson_scheduler_api::{Demand, SeatId};
use kelson_state::placement::{
    FreeDevices, Matchers, TopologyConstraints, attribute, counts_across_versions,
    demanded_template, explain_shared_volumes, has_free_ports,
};
use kelson_state::record::Agent;
use kelson_state::report::{condition_row, explain_quota, line, short_list};
use kelson_state::{State, TaskRef};

use super::evictions::explain_claims;
use super::fixes;
use super::gangs::explain_gang;
use super::reservations::explain_reserved;
use super::volumes::{explain_awaited, explain_pinned};
use crate::allocator::CapacityIndex;
use crate::round::RoundMemory;

/// Maximum number of agents scanned for preemptible tasks.
const MAX_AGENTS_SCANNED: usize = 100;

/// Filters agents check by check, recording how many each excludes, for when none is left.
struct AgentFilter<'a> {
    left: Vec<&'a Arc<Agent>>,
    /// `3 are not disk is ssd`.
    ruled_out: Vec<String>,
}

impl<'a> AgentFilter<'a> {
    /// Retains the eligible agents, and returns whether none is left.
    fn rejects_all(
        &mut self,
        why: impl Fn(&str) -> String,
        is_eligible: impl Fn(&Agent) -> bool,
    ) -> bool {
        let before = self.left.len();
        self.left.retain(|agent| is_eligible(agent));
        let lost = before - self.left.len();
        if lost > 0 {
            let count = u64::try_from(lost).unwrap_or(u64::MAX);
            self.ruled_out.push(why(&pluralize(count, "agent")));
        }
        self.left.is_empty()
    }

    /// The exclusions before the last one, if any.
    fn others(&self) -> String {
        in_brackets(
            self.ruled_out
                .split_last()
                .map_or(&[], |(_, others)| others),
        )
    }
}

fn in_brackets(reasons: &[String]) -> String {
    match reasons {
        [] => String::new(),
        _ => format!(" ({})", reasons.join(", ")),
    }
}

/// Explains why a demand has no template.
fn explain_unknown(state: &State, demand: &Demand) -> Explanation {
    let object = state.object_of(demand.workload);
    let known = object.and_then(|object| Some((object, object.generation_of(demand.generation)?)));
    let Some((object, generation)) = known else {
        let why = "the demand refers to a generation that is no longer retained";
        return line("Stale", why);
    };
    let spec = generation.spec.value();
    let templates = state.template_reader(&object.key).read(&spec);
    let why = match templates.into_iter().find_map(Result::err) {
        Some((_, why)) => why,
        None => format!("there is no template {}", demand.template),
    };
    let number = generation.number;
    line(
        "NoTemplate",
        format!("cannot create a task from generation {number}: {why}"),
    )
}

/// Explains unmet demand from the state alone.
pub fn explain_demand(state: &State, demand: &Demand) -> Explanation {
    explain_with(state, demand, |_| false)
}

/// Explains unmet demand on the leader, which also knows the declined offers.
pub fn explain_waiting(
    state: &State,
    memory: &RoundMemory,
    seat: &SeatId,
    demand: &Demand,
) -> Explanation {
    explain_with(state, demand, |agent| {
        memory.has_declined_agent(state, seat, demand.key, agent)
    })
}

/// Explains unmet demand, given which agents the scheduler has declined.
pub(super) fn explain_with(
    state: &State,
    demand: &Demand,
    is_declined: impl Fn(&Agent) -> bool,
) -> Explanation {
    let Some(template) = demanded_template(state, demand) else {
        return explain_unknown(state, demand);
    };
    if let Some(object) = state.object_of(demand.workload)
        && !state
            .violations(&object.key.namespace, &template)
            .is_empty()
        && let Some(violation) = state.explain_violation(object, demand.generation)
    {
        return violation;
    }
    if let Some(object) = state.object_of(demand.workload)
        && let Some(why) = state.explain_unenforceable(object, demand.generation, demand.template)
    {
        return why;
    }
    let wanted = &template.resources;
    let tasks = pluralize(demand.count, "task");
    let wait = if demand.count == 1 { "waits" } else { "wait" };
    if let Some(why) = explain_shared_volumes(state, demand, &template) {
        return line(&why.reason, format!("{tasks} {wait}: {}", why.message));
    }
    let awaited = explain_pinned(state, demand);
    let awaited = awaited.or_else(|| explain_awaited(state, demand, &template));
    let namespace = state.workloads.get(&demand.workload);
    let namespace = namespace.map(|key| &key.namespace);
    let limit = namespace.and_then(|namespace| explain_quota(state, namespace, wanted));
    let claims = || explain_claims(state, demand).filter(|_| limit.is_none());
    if let Some(awaited) = awaited.or_else(claims) {
        return awaited;
    }
    let is_home = |agent: &Agent| demand.agent.is_none_or(|only| only == agent.id);
    let there = state.agents.values();
    let there = there.filter(|agent| agent.state != AgentState::Gone && is_home(agent));
    let mut filter = AgentFilter {
        left: there.collect(),
        ruled_out: Vec::new(),
    };
    let is_none_reached = filter.rejects_all(
        |agents| format!("{agents} unreachable"),
        |agent| agent.state == AgentState::Ready,
    );
    if is_none_reached
        || filter.rejects_all(|agents| format!("{agents} drained"), Agent::can_keep_tasks)
        || filter.rejects_all(|agents| format!("{agents} cordoned"), Agent::is_schedulable)
    {
        let mut agents = state.agents.values();
        let why = if state.agents.values().any(|agent| agent.can_keep_tasks()) {
            "every reachable agent is cordoned or drained"
        } else if agents.any(|agent| agent.state == AgentState::Ready) {
            "every agent that can be reached is drained"
        } else {
            "no agent can be reached"
        };
        return line("NoAgents", format!("{tasks} {wait}: {why}"));
    }
    if let Some(limit) = limit {
        return limit;
    }
    let matchers = Matchers::new(state, namespace, &template.placement);
    for matcher in matchers.constraints() {
        let constraint = matcher.constraint;
        let before = filter.left.clone();
        let capability = Capability::required_by(constraint);
        let is_missing = filter.rejects_all(
            |agents| match capability {
                Some(it) => format!("{agents} without support for {}", it.feature),
                None => format!("{constraint} rules out {agents}"),
            },
            |agent| matcher.matches(agent),
        );
        if is_missing {
            let others = filter.others();
            if let Some(Capability { feature, fix, .. }) = capability {
                let why = format!("no eligible agent supports {feature}{others}; {fix}");
                return line("AgentUnsupported", format!("{tasks} {wait}: {why}"));
            }
            if constraint.attribute == kelson_model::task_network::ROUTED {
                let why = format!(
                    "its network policy names clients, which only a root agent identifies across nodes{others}; run one, or pin both ends to one `machine`"
                );
                return line("AgentUnsupported", format!("{tasks} {wait}: {why}"));
            }
            if constraint.attribute == kelson_model::agent::EPHEMERAL
                && constraint.unlike.is_some()
                && !template.volumes.is_empty()
            {
                let why = format!(
                    "every eligible agent is ephemeral, and would take its volumes along{others}; add a permanent node, or the constraint `{{attribute: {}, is: \"true\"}}`",
                    constraint.attribute
                );
                return line("Constraints", format!("{tasks} {wait}: {why}"));
            }
            let which = if others.is_empty() {
                ""
            } else {
                " that is left"
            };
            let absent = namespace.and_then(|it| missing_affinity_target(state, it, constraint));
            let hint = absent.unwrap_or_else(|| fixes::for_constraint(&before, constraint));
            let message =
                format!("{tasks} {wait}: no agent{which} meets `{constraint}`{others}{hint}");
            return line("Constraints", message);
        }
    }
    let pressure = filter
        .left
        .iter()
        .find_map(|it| Some(condition_row(it, it.pressure()?)));
    if let Some(example) = pressure
        && filter.rejects_all(
            |agents| format!("{agents} under pressure"),
            |agent| state.conditions_allow(agent, demand),
        )
    {
        let why = format!("every eligible agent is under pressure{}", filter.others());
        return line("NodePressure", format!("{tasks} {wait}: {why}; {example}"));
    }
    let full = filter.left.iter().find_map(|it| {
        Some(condition_row(
            it,
            it.condition(ConditionKind::AddressesExhausted)?,
        ))
    });
    if let Some(example) = full.filter(|_| template.has_private_network())
        && filter.rejects_all(
            |agents| format!("{agents} without a free task address"),
            |agent| !agent.lacks_addresses(),
        )
    {
        return line("NoAddresses", format!("{tasks} {wait}: {example}"));
    }
    let counted = template.placement.constraints.iter();
    for constraint in counted.filter(|one| one.is_collective() && demand.agent.is_none()) {
        let name = &constraint.attribute;
        if filter.rejects_all(
            |agents| format!("{agents} without the attribute {name}"),
            |agent| attribute(agent, name).is_some(),
        ) {
            let others = filter.others();
            let why = format!("{constraint} groups by {name}, which no agent has{others}");
            let hint = format!("start agents with --attribute {name}=VALUE");
            return line("Constraints", format!("{tasks} {wait}: {why}; {hint}"));
        }
    }
    let eligible = filter.left.clone();
    if filter.rejects_all(
        |agents| format!("{agents} without free capacity"),
        |agent| agent.free().fits(wanted),
    ) {
        let others = filter.others();
        let message = nearest_miss(&eligible, &template);
        let reserved = namespace.and_then(|it| partly_reserved(state, &eligible, it, wanted));
        let reserved = reserved.unwrap_or_default();
        let stay = why_no_preemption(state, demand, &eligible);
        // Capacity for one task would not let the gang start.
        if demand.min_count() > 1
            && let Some(mut gang) = explain_gang(state, demand, wanted)
        {
            gang.message = format!("{}; {message}{others}{reserved}{stay}", gang.message);
            return gang;
        }
        let hint = namespace.map(|it| fixes::for_capacity(&eligible, it, wanted));
        let hint = hint.unwrap_or_default();
        return line(
            "NoRoom",
            format!("{tasks} of {wanted} {wait}: {message}{others}{hint}{reserved}{stay}"),
        );
    }
    if filter.rejects_all(
        |agents| format!("{agents} freeing capacity for other tasks"),
        |agent| agent.claim.is_none(),
    ) {
        let why = "every agent with free capacity is holding it for a preemption or a move";
        let others = filter.others();
        return line(
            "NoRoom",
            format!("{tasks} of {wanted} {wait}: {why}{others}"),
        );
    }
    let with_capacity = filter.left.clone();
    if let Some(namespace) = namespace
        && filter.rejects_all(
            |agents| format!("{agents} with reserved capacity"),
            |agent| agent.free_for(namespace).fits(wanted),
        )
    {
        let (others, reserved) = (
            filter.others(),
            explain_reserved(state, &with_capacity, namespace),
        );
        let stay = why_no_preemption(state, demand, &eligible);
        let message = format!("{tasks} of {wanted} {wait}: {reserved}{others}{stay}");
        return line("Reserved", message);
    }
    let lacks = |agent: &Agent| {
        FreeDevices::available_to(agent, namespace)
            .pick(wanted)
            .err()
    };
    let first = filter.left.first().and_then(|agent| lacks(agent));
    if filter.rejects_all(
        |agents| format!("{agents} without the requested devices"),
        |agent| lacks(agent).is_none(),
    ) {
        let (why, others) = (first.unwrap_or_default(), filter.others());
        let message = format!("{tasks} of {wanted} {wait}: {why}{others}");
        return line("NoDevices", message);
    }
    let has_ports = |agent: &Agent| {
        let is_used = |port| agent.used_ports.contains_key(&port);
        has_free_ports(
            &template,
            agent.description.ports,
            agent.free_ports(),
            is_used,
        )
    };
    if filter.rejects_all(
        |agents| format!("{agents} without the requested ports"),
        has_ports,
    ) {
        let (which, others) = (requested_ports(&template), filter.others());
        let why =
            format!("{which} are held by other tasks on every agent with free capacity{others}");
        let hint = fixes::for_ports(&template);
        return line("NoPorts", format!("{tasks} {wait}: {why}{hint}"));
    }
    let domains = domains_of(state, demand, &template, &eligible);
    let mut allowed = filter.left.clone();
    allowed.retain(|agent| domains.allow(agent));
    if allowed.is_empty() {
        let counted = template.placement.constraints.iter();
        let counted = counted.filter(|one| one.is_collective());
        let constraints: Vec<String> = counted.map(ToString::to_string).collect();
        let (constraints, others) = (constraints.join(", "), in_brackets(&filter.ruled_out));
        let hint =
            full_value(&domains, &filter.left).unwrap_or_else(|| fixes::for_topology(&template));
        let versions = match counts_across_versions(state, &template) {
            true => "any version",
            false => "this version",
        };
        let message = format!(
            "{tasks} {wait}: every agent with free capacity already has the most tasks of \
             {versions} allowed ({constraints}){others}{hint}"
        );
        return line("Constraints", message);
    }
    if let Some(gang) = explain_gang(state, demand, wanted) {
        return gang;
    }
    if allowed.iter().all(|agent| is_declined(agent)) {
        let ids: Vec<String> = allowed.iter().map(|agent| agent.id.to_string()).collect();
        let ids = short_list(&ids).unwrap_or_default();
        let message = format!(
            "{tasks} of {wanted} {wait}: the scheduler declined the offers on {ids}; they are \
             repeated when the capacity or the demand changes, or the scheduler wakes"
        );
        return line("Declined", message);
    }
    line(
        "Waiting",
        format!("{tasks} of {wanted} {wait} for the scheduler's next turn"),
    )
}

/// Explains that the workload in a `with` constraint is missing or has no tasks.
fn missing_affinity_target(
    state: &State,
    namespace: &Namespace,
    constraint: &Constraint,
) -> Option<String> {
    let named = constraint.with.as_deref()?;
    let (kind, name) = named.split_once('/')?;
    let key = ObjectKey::new(kind, namespace.clone(), name);
    let Some(object) = state.objects.get(&key) else {
        return Some(format!("; there is no {named} in namespace {namespace}"));
    };
    let runs = object
        .workload
        .is_some_and(|it| state.counts_of(it).live > 0);
    (!runs).then(|| format!("; {named} has no task"))
}

/// Explains that agents which are large enough reserve capacity for other namespaces.
fn partly_reserved(
    state: &State,
    agents: &[&Arc<Agent>],
    namespace: &Namespace,
    wanted: &Resources,
) -> Option<String> {
    let mut reserving = agents.to_vec();
    reserving.retain(|agent| {
        let all = &agent.description.resources;
        all.fits(wanted) && agent.max_for(namespace) != *all
    });
    (!reserving.is_empty()).then(|| {
        format!(
            "; some of {}",
            explain_reserved(state, &reserving, namespace)
        )
    })
}

/// Names a custom resource of which no agent has enough free.
fn custom_resource_shortage(agents: &[&Arc<Agent>], wanted: &Resources) -> Option<String> {
    wanted.custom.iter().find_map(|(name, amount)| {
        let there = agents.iter().map(|agent| {
            let all = agent.description.resources.custom.get(name);
            (all, agent.free().custom.get(name))
        });
        let there: Vec<(Amount, Amount)> = there.collect();
        let max = there.iter().map(|(all, _)| *all).max();
        let max = max.unwrap_or_default();
        if max == Amount(0) {
            return Some(format!("no agent has {name}"));
        }
        if max < amount {
            let why = format!("no agent has {amount} {name}; the most that one has is {max}");
            return Some(why);
        }
        if there.iter().any(|(_, free)| *free >= amount) {
            return None;
        }
        let sums = there.iter().fold((0_u64, 0_u64), |sums, (all, free)| {
            (sums.0.saturating_add(all.0), sums.1.saturating_add(free.0))
        });
        let (all, taken) = (Amount(sums.0), Amount(sums.0.saturating_sub(sums.1)));
        let are = if taken == Amount::ONE { "is" } else { "are" };
        let what = match sums.1 {
            0 => format!("no {name} are free"),
            _ => format!("no agent has {amount} {name} free"),
        };
        Some(format!("{what}: {taken} of {all} {are} taken"))
    })
}

/// Describes the closest agent if none has capacity.
fn nearest_miss(agents: &[&Arc<Agent>], template: &TaskTemplate) -> String {
    let wanted = &template.resources;
    if let Some(why) = custom_resource_shortage(agents, wanted) {
        return why;
    }
    // An agent that lacks a custom resource is not close.
    let has_others = |it: &Resources| {
        let mut others = wanted.custom.iter();
        others.all(|(name, amount)| it.custom.get(name) >= amount)
    };
    let all = agents.iter().map(|agent| &agent.description.resources);
    if !all.clone().any(|all| all.fits(wanted)) {
        let largest = all.max_by_key(|it| (has_others(it), it.memory, it.cpus));
        let largest = largest.cloned().unwrap_or_default();
        return format!("no agent is that large; the largest has {largest} in total");
    }
    let free = agents.iter().map(|agent| agent.free());
    let best = free.max_by_key(|free| (has_others(free), free.cpus, free.memory));
    let best = best.unwrap_or_default();
    let count = pluralize(u64::try_from(agents.len()).unwrap_or(u64::MAX), "agent");
    format!("none of {count} has enough free capacity; the most free has {best}")
}

/// Explains why lower-priority tasks are not preempted, if there are any.
fn why_no_preemption(state: &State, demand: &Demand, agents: &[&Arc<Agent>]) -> String {
    let rank = state.priority_of(demand.workload, demand.template);
    let there = agents.iter().take(MAX_AGENTS_SCANNED);
    let mut tasks = there.flat_map(|agent| state.tasks_on(agent.id));
    let is_lower = |task: TaskRef<'_>| {
        let own = state.priority_of(task.workload(), task.template());
        !task.state().is_terminal() && own < rank
    };
    let is_usual = rank.is_default() && !demand.spares_others;
    if rank.is_revocable() || is_usual || !tasks.any(is_lower) {
        return String::new();
    }
    if demand.spares_others {
        let why = "; lower-priority tasks are not preempted, because the scheduler does not \
             request preemption";
        return why.to_owned();
    }
    let namespace = state.workloads.get(&demand.workload);
    let preempts = namespace.is_some_and(|key| state.allowance(&key.namespace).preempts);
    if preempts {
        "; lower-priority tasks are not preempted, because their disruption budgets forbid it \
         (update.maxUnavailable, which defaults to 0 with volumes) or it would not free enough \
         capacity"
    } else {
        "; lower-priority tasks are not preempted, because no Namespace sets `preempts: true`"
    }
    .to_owned()
}

fn requested_ports(template: &TaskTemplate) -> String {
    let asked = template.ports.iter().filter_map(|request| request.port);
    let numbers: Vec<String> = asked.map(|port| port.to_string()).collect();
    if numbers.is_empty() {
        "all ports".to_owned()
    } else {
        format!("the requested ports ({})", numbers.join(", "))
    }
}

/// The demand's topology constraints. `eligible` are all agents that meet its other constraints.
fn domains_of(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
    eligible: &[&Arc<Agent>],
) -> TopologyConstraints {
    let mut constraints = template.placement.constraints.iter();
    // They do not apply to pinned demand.
    if demand.agent.is_some() || !constraints.any(Constraint::is_collective) {
        return TopologyConstraints::default();
    }
    let mut capacities = CapacityIndex::default();
    capacities.sync(&state.agents);
    let eligible = eligible
        .iter()
        .filter_map(|agent| capacities.get_including_claimed(agent.id));
    TopologyConstraints::for_demand(state, demand, template, eligible)
}

/// Names the domain that the next task requires, if it has no capacity.
fn full_value(domains: &TopologyConstraints, with_capacity: &[&Arc<Agent>]) -> Option<String> {
    let (name, values) = domains.wanted_instead(with_capacity)?;
    let values = short_list(&values)?;
    Some(format!(
        "; the next one has to go to {name} {values}, where no agent has enough free capacity"
    ))
}
