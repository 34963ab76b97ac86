//! Predicts which connections a change would cut. The caller collects the flows of the agents that
//! are affected, and the same evaluator as on the nodes judges them.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::{AgentId, Revision};
use kelson_model::namespace::declared_namespace;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::policy::Direction;
use kelson_model::policy_check::{Connection, Directory, Flow, Identity, Verdict};
use kelson_model::preview::{CutConnection, PlanRequest, PolicyWarning};
use kelson_model::task_network::Block;
use kelson_model::template::{Port, Publish};
use kelson_state::State;
use kelson_state::endpoints::ip_of;
use kelson_state::object::Object;
use kelson_state::policy::{
    explain_denied_client, explain_ineffective_rule, explain_pending_revocation,
    explain_unprotected, identity_after_rollout, identity_of, owners_of,
};

use super::Fork;

/// The effect of a change on network policy.
pub struct PolicyImpact {
    before: State,
    after: State,
    /// The objects whose lists or ports would change, and those that would be deleted.
    affected: BTreeSet<ObjectKey>,
}

impl PolicyImpact {
    /// Accepts a change on a fork; `None` if it is rejected. A `reader` sees only one namespace.
    pub fn new(mut fork: Fork, request: &PlanRequest, reader: Option<&Namespace>) -> Option<Self> {
        let before = fork.state.clone();
        fork.accept(request, &"0".repeat(40).parse::<Revision>().ok()?)
            .ok()?;
        let [before, after] = [before, fork.state].map(|state| match reader {
            Some(it) => state.with_reader(it),
            None => state,
        });
        let given = || {
            request
                .objects
                .iter()
                .map(|it| &it.key)
                .chain(&request.prune)
        };
        let namespaces: BTreeSet<Namespace> = given().filter_map(declared_namespace).collect();
        let all = after.objects.keys().take_while(|_| !namespaces.is_empty());
        let below = all.filter(|key| key.namespace.ancestors().any(|it| namespaces.contains(it)));
        let lists = |state: &State, key: &ObjectKey| {
            let owners = state
                .objects
                .get(key)
                .into_iter()
                .flat_map(|it| owners_of(state, it));
            Vec::from_iter(owners.map(|it| (state.policy_of(&it), it)))
        };
        let ports = |state: &State, key: &ObjectKey| {
            let templates = state
                .objects
                .get(key)
                .into_iter()
                .flat_map(|it| it.newest_templates());
            Vec::from_iter(templates.flat_map(|it| it.ports.clone()))
        };
        let ends_retention = |key: &ObjectKey| {
            let both = before.objects.get(key).zip(after.objects.get(key));
            both.is_some_and(|(old, new)| {
                old.generation != new.generation
                    && explain_pending_revocation(&before, old).is_some()
            })
        };
        let changed = given().chain(below).filter(|it| {
            lists(&before, it) != lists(&after, it)
                || ports(&before, it) != ports(&after, it)
                || ends_retention(it)
        });
        let visible = changed
            .chain(&request.prune)
            .filter(|it| after.is_visible(&it.namespace));
        let affected = visible.cloned().collect();
        Some(Self {
            before,
            after,
            affected,
        })
    }

    fn objects(&self) -> impl Iterator<Item = &Object> {
        self.affected
            .iter()
            .filter_map(|it| self.after.objects.get(it))
            .map(AsRef::as_ref)
    }

    /// The agents that would cut connections.
    pub fn agents(&self) -> BTreeSet<AgentId> {
        let tasks = self
            .objects()
            .filter_map(|it| it.workload)
            .flat_map(|it| self.after.live_tasks_of(it));
        tasks
            .filter(|it| self.after.task_address(it.id()).is_some())
            .map(|it| it.agent())
            .collect()
    }

    /// The problems that the affected objects would have.
    pub fn warnings(&self) -> Vec<PolicyWarning> {
        let warnings = self
            .objects()
            .filter(|it| !it.is_removed)
            .flat_map(|object| {
                let found = [
                    explain_unprotected,
                    explain_denied_client,
                    explain_ineffective_rule,
                    explain_pending_revocation,
                ]
                .map(|it| it(&self.after, object));
                found.into_iter().flatten().map(|it| PolicyWarning {
                    object: object.key.clone(),
                    reason: it.reason,
                    message: it.message,
                })
            });
        warnings.collect()
    }

    /// Judges the flows that agents have reported, each with its count.
    pub fn cuts(&self, flows: &[(AgentId, Flow, u64)]) -> Vec<CutConnection> {
        let [now, later] = [false, true].map(|is_replaced| {
            [&self.before, &self.after].map(|it| directory(it, flows, is_replaced))
        });
        let mut counts = BTreeMap::<CutConnection, u64>::new();
        let nodes = BTreeSet::from_iter(self.after.agents.values().filter_map(|it| ip_of(it)));
        // Connections are still tracked after one of their tasks has stopped.
        let is_vacant = |it: IpAddr| {
            self.after.network_settings().range.contains(it)
                && it != Block::of(it).node_address()
                && self.after.tasks_at(it).next().is_none()
        };
        for (agent, flow, count) in flows {
            if flow.source_node.is_none() && is_vacant(flow.source)
                || is_vacant(flow.destination.ip())
            {
                continue;
            }
            let connection = now[1].connection(*flow);
            // Both nodes track a connection. It counts at the first that would cut it.
            let new_denial = |[before, after]: &[Directory; 2]| {
                let new = denial(&self.after, after.connection(*flow), &nodes)?;
                let old = denial(&self.before, before.connection(*flow), &nodes);
                old.is_none_or(|it| it.0 != new.0).then_some(new)
            };
            let Some((subject, message)) = new_denial(&now).or_else(|| {
                let (subject, why) = new_denial(&later)?;
                Some((subject, format!("once the old tasks are replaced, {why}")))
            }) else {
                continue;
            };
            if subject != *agent
                || connection
                    .client
                    .is_some_and(|it| is_removed(&self.after, it))
            {
                continue;
            }
            let name = |it: &Identity| self.after.display_name(&it.workload);
            let outsider = || match flow.is_ingress {
                true => "ingress".to_owned(),
                false => flow.source_node.unwrap_or(flow.source).to_string(),
            };
            let (protocol, port) = connection.listener();
            let cut = CutConnection {
                from: connection.client.map_or_else(outsider, name),
                to: connection
                    .server
                    .map_or_else(|| flow.destination.ip().to_string(), name),
                port,
                protocol,
                message,
                count: 0,
            };
            let total = counts.entry(cut).or_default();
            *total = total.saturating_add(*count);
        }
        counts
            .into_iter()
            .map(|(it, count)| CutConnection { count, ..it })
            .collect()
    }
}

fn is_removed(state: &State, task: &Identity) -> bool {
    state
        .objects
        .get(&task.workload)
        .is_none_or(|it| it.is_removed)
}

/// The agent that would end a connection, and why.
fn denial(
    state: &State,
    connection: Connection<'_>,
    nodes: &BTreeSet<IpAddr>,
) -> Option<(AgentId, String)> {
    let by_rule = Direction::BOTH.into_iter().find_map(|direction| {
        let subject = connection
            .subject(direction)
            .filter(|it| state.is_visible(&it.workload.namespace))?;
        let mut verdicts = connection
            .check(direction, |it| state.policy_of(it))
            .into_iter();
        Some((
            subject.agent,
            verdicts.find(Verdict::is_denial)?.to_string(),
        ))
    });
    by_rule.or_else(|| {
        Some((
            connection.server?.agent,
            closure(state, connection, nodes)?.to_owned(),
        ))
    })
}

/// Why the next version of the server would not take a connection.
fn closure(
    state: &State,
    connection: Connection<'_>,
    nodes: &BTreeSet<IpAddr>,
) -> Option<&'static str> {
    let (server, flow) = (connection.server?, connection.flow);
    if is_removed(state, server) {
        return Some("the change deletes it");
    }
    let old = server
        .ports
        .iter()
        .find(|it| (it.protocol, it.bound) == connection.listener())?;
    let is_inside =
        connection.client.is_some() || flow.source_node.is_some() || nodes.contains(&flow.source);
    // The number counts at the virtual IP, and the name for Routes and SRV records.
    let is_same = |it: &&Port| match old.service {
        _ if it.protocol.unwrap_or_default() != old.protocol => false,
        Some(number) if it.virtual_port() == Some(number) => true,
        Some(_) if is_inside && !flow.is_ingress => false,
        _ => it.name == old.name,
    };
    let templates = state.objects.get(&server.workload)?.newest_templates();
    match templates.flat_map(|it| &it.ports).find(is_same) {
        None => Some("the change removes or renumbers the port"),
        Some(_) if is_inside => None,
        Some(new) if new.scope() != Publish::Node => {
            Some("the port is no longer published outside the cluster")
        }
        Some(new) => new
            .port
            .filter(|it| *it != old.host)
            .map(|_| "the change moves its host port"),
    }
}

/// Indexes the tasks that the flows can involve, with their own lists or their replacements'.
fn directory(state: &State, flows: &[(AgentId, Flow, u64)], is_replaced: bool) -> Directory {
    let identity = if is_replaced {
        identity_after_rollout
    } else {
        identity_of
    };
    let addresses = BTreeSet::from_iter(
        flows
            .iter()
            .flat_map(|it| [it.1.source, it.1.destination.ip()]),
    );
    let direct = addresses.iter().flat_map(|it| state.tasks_at(*it));
    let nodes = state
        .agents
        .values()
        .filter(|agent| ip_of(agent).is_some_and(|it| addresses.contains(&it)));
    let hosted = nodes
        .flat_map(|it| state.tasks_on(it.id))
        .filter(|it| !it.port_numbers().is_empty());
    let tasks = BTreeSet::from_iter(direct.chain(hosted.map(|it| it.id())));
    let tasks = tasks
        .into_iter()
        .filter_map(|it| identity(state, state.tasks.get(it)?));
    Directory::new(&Vec::from_iter(tasks))
}
