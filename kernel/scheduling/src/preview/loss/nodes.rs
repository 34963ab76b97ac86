//! Selects the lost nodes, and finds the members, volumes and ingresses on them.

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::AgentId;
use kelson_model::loss::{QuorumLoss, VolumeLoss};
use kelson_model::member::{MemberRole, MemberRow, MemberState};
use kelson_model::placement::NODE_ATTRIBUTE;
use kelson_model::request::Refusal;
use kelson_model::volume::VolumeState;
use kelson_state::State;
use kelson_state::endpoints::ip_of;
use kelson_state::placement::attribute;
use kelson_state::record::Agent;

/// The attribute that selects a kernel member, whose node may have no agent.
const MEMBER: &str = "member";
/// Maximum number of selectors in a request.
const MAX_SELECTORS: usize = 1000;
/// Maximum number of suggestions for a selector.
const MAX_SUGGESTIONS: usize = 8;

fn agents(state: &State) -> impl Iterator<Item = &Agent> {
    state
        .agents
        .values()
        .map(|it| &**it)
        .filter(|it| it.state != AgentState::Gone)
}

/// Whether a selector names a member, or a node with that member's name.
fn names_member(selector: &str, member: &MemberRow) -> bool {
    matches!(selector.split_once('='), Some((MEMBER | NODE_ATTRIBUTE, name)) if name == member.name)
}

/// The agents that match any selector.
pub(super) fn select(
    state: &State,
    selectors: &[String],
    members: &[MemberRow],
) -> Result<BTreeSet<AgentId>, Refusal> {
    let malformed = |message| Refusal {
        code: Code::UnreadableRequest.into(),
        message,
        hint: "write ATTRIBUTE=VALUE, such as zone=b, or machine=NAME for one node".to_owned(),
    };
    if !(1..=MAX_SELECTORS).contains(&selectors.len()) {
        return Err(malformed(format!(
            "expected 1 to {MAX_SELECTORS} selectors"
        )));
    }
    let mut lost = BTreeSet::new();
    for selector in selectors {
        let parts = selector.split_once('=');
        let (name, value) =
            parts.ok_or_else(|| malformed(format!("{selector:?} is not a selector")))?;
        let mut matching = agents(state)
            .filter(|it| attribute(it, name) == Some(value))
            .peekable();
        if matching.peek().is_none() && !members.iter().any(|it| names_member(selector, it)) {
            return Err(Refusal {
                code: Code::NoSuchAgent.into(),
                message: format!("no node matches {selector:?}"),
                hint: suggestions(state, members, name, value),
            });
        }
        lost.extend(matching.map(|it| it.id));
    }
    Ok(lost)
}

/// Lists the selectors with the same attribute or value or, if there are none, the closest ones.
fn suggestions(state: &State, members: &[MemberRow], name: &str, value: &str) -> String {
    let mut known: BTreeSet<_> = members
        .iter()
        .map(|it| (MEMBER, it.name.as_str()))
        .collect();
    for agent in agents(state) {
        known.extend(
            agent
                .attributes
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        );
        known.extend(attribute(agent, NODE_ATTRIBUTE).map(|it| (NODE_ATTRIBUTE, it)));
    }
    let is_related = |it: &(&str, &str)| it.0 == name || it.1 == value;
    let has_related = known.iter().any(is_related);
    // Attributes with a dot are Kelson's own, and describe capabilities.
    known.retain(|it| {
        if has_related {
            is_related(it)
        } else {
            !it.0.contains('.')
        }
    });
    let shared = |a: &str, b: &str| a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    let mut known = Vec::from_iter(known);
    known.sort_by_key(|it| std::cmp::Reverse((shared(it.0, name), shared(it.1, value))));
    let shown = known
        .iter()
        .take(MAX_SUGGESTIONS)
        .map(|(name, value)| format!("{name}={value}"));
    match shown.collect::<Vec<_>>().join(", ").as_str() {
        "" => "the cluster has no agents".to_owned(),
        shown => format!("try {shown}; `kelson agents -o wide` lists all attributes"),
    }
}

/// Whether the voters keep their majority.
pub(super) fn quorum(
    state: &State,
    lost: &BTreeSet<AgentId>,
    selectors: &[String],
    members: &[MemberRow],
) -> QuorumLoss {
    let mut quorum = QuorumLoss::default();
    for member in members.iter().filter(|it| it.role == MemberRole::Voter) {
        quorum.voters += 1;
        let is_down = member.state == MemberState::Unreachable
            || selectors.iter().any(|it| names_member(it, member));
        match is_down
            .then_some(true)
            .or_else(|| is_lost(state, lost, member))
        {
            Some(true) => quorum.down.push(member.name.clone()),
            Some(false) => {}
            None => quorum.unknown.push(member.name.clone()),
        }
    }
    quorum.lost = quorum.voters > 0 && quorum.down.len() * 2 >= quorum.voters;
    let at_worst = quorum.down.len() + quorum.unknown.len();
    quorum.uncertain = !quorum.lost && !quorum.unknown.is_empty() && at_worst * 2 >= quorum.voters;
    quorum
}

/// Whether a member's node is lost; `None` unless the agents with its address, or else its name,
/// agree.
fn is_lost(state: &State, lost: &BTreeSet<AgentId>, member: &MemberRow) -> Option<bool> {
    let host = member.address.rsplit_once(':').map_or("", |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse().ok();
    let verdict = |is_there: &dyn Fn(&Agent) -> bool| {
        let there = agents(state).filter(|it| !it.is_simulated() && is_there(it));
        let verdicts: BTreeSet<bool> = there.map(|it| lost.contains(&it.id)).collect();
        verdicts.first().copied().filter(|_| verdicts.len() == 1)
    };
    verdict(&|it| it.description.address == host || ip.is_some() && ip_of(it) == ip)
        .or_else(|| verdict(&|it| it.description.name == member.name))
}

/// Whether a reachable agent runs an ingress.
pub(super) fn has_ingress(state: &State) -> bool {
    ready_ingresses(state).next().is_some()
}

fn ready_ingresses(state: &State) -> impl Iterator<Item = &Agent> {
    state
        .ingress_agents()
        .filter(|it| it.state == AgentState::Ready)
}

/// The Routes whose `ingressPool` loses its last ingress.
pub(super) fn lost_routes(before: &State, after: &State) -> Vec<String> {
    let [served, left] = [before, after].map(|state| {
        BTreeSet::from_iter(ready_ingresses(state).flat_map(|it| state.ingress_pools_of(it)))
    });
    let lost = before.routes().filter(|(_, spec)| {
        spec.ingress_pool
            .as_ref()
            .is_some_and(|it| served.contains(it) && !left.contains(it))
    });
    lost.map(|(it, _)| format!("{}/{}", it.key.namespace, it.key.name))
        .collect()
}

/// The volumes on the lost agents, including orphans.
pub(super) fn volumes(state: &State, lost: &BTreeSet<AgentId>) -> Vec<VolumeLoss> {
    let has_data = |state| matches!(state, VolumeState::Creating | VolumeState::Ready);
    let survives = |id| {
        !lost.contains(&id)
            && state
                .agents
                .get(&id)
                .is_some_and(|it| it.state == AgentState::Ready)
    };
    let all = lost
        .iter()
        .flat_map(|id| state.volumes_on(*id))
        .filter(|it| it.role.is_current());
    let all = all.filter(|it| has_data(it.state)).map(|volume| {
        let peers = state.volumes_of(&volume.object).filter(|it| {
            it.name == volume.name
                && has_data(it.state)
                && it.orphaned.is_none()
                && survives(it.agent)
        });
        let mut series = state
            .backups
            .get(&volume.object)
            .into_iter()
            .flat_map(|it| it.series.values());
        let series = series
            .find(|it| it.volume == volume.name && it.slot.is_none_or(|slot| slot == volume.slot));
        VolumeLoss {
            id: volume.id.to_string(),
            kind: volume.object.kind.clone(),
            namespace: volume.object.namespace.clone(),
            workload: volume.object.name.clone(),
            slot: volume.slot,
            name: volume.name.clone(),
            agent: volume.agent.to_string(),
            surviving_peers: peers.count(),
            last_backup: series.and_then(|it| Some(it.last.as_ref()?.time.to_string())),
        }
    });
    all.collect()
}
