//! Previews: the effects of a change, as the real schedulers decide them on a fork of the state.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::{DesiredObject, Health, ObjectKey, RolloutState};
use crate::task::StopReason;
use crate::template::Protocol;

/// A preview request, POST /v1/plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlanRequest {
    /// The source's name.
    pub source: String,
    /// The objects that would be new or changed.
    pub objects: Vec<DesiredObject>,
    /// The objects that would be pruned.
    #[serde(default)]
    pub prune: Vec<ObjectKey>,
}

/// The effects of a change, without those that would occur anyway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    /// The log index of the forked state.
    pub index: u64,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// The workloads still pending at the end.
    pub waiting: Vec<Waiting>,
    /// Whether there would be more steps than are shown.
    pub truncated: bool,
    /// The frameworks whose new components ran in the preview.
    #[serde(default)]
    pub tried: Vec<ObjectKey>,
    /// In a namespace-scoped preview, the number of tasks stopped in other namespaces.
    #[serde(default)]
    pub other_stops: u64,
    /// The connections in use that the change would cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_connections: Vec<CutConnection>,
    /// The agents whose connections are missing from that list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked_agents: Vec<UncheckedAgent>,
    /// The problems of network policies that the change would cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policy_warnings: Vec<PolicyWarning>,
}

/// The connections from one client to one port that a change would cut.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CutConnection {
    /// A workload such as `Service shop/web`, an address, or `ingress`.
    pub from: String,
    /// A workload or an address.
    pub to: String,
    /// The port that the server listens on.
    pub port: u16,
    /// The transport.
    pub protocol: Protocol,
    /// What would cut them.
    pub message: String,
    /// How many are open or have closed recently.
    pub count: u64,
}

impl std::fmt::Display for CutConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            from, to, message, ..
        } = self;
        let count = crate::text::pluralize(self.count, "connection");
        let port = crate::policy::RulePort::Number(self.protocol, self.port);
        write!(f, "{count} from {from} to port {port} of {to}: {message}")
    }
}

/// An agent that did not report its connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UncheckedAgent {
    /// `agt_1`.
    pub agent: String,
    /// The cause.
    pub message: String,
}

/// A network policy that would not work as written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicyWarning {
    /// The workload or Namespace.
    pub object: ObjectKey,
    /// A machine-readable reason.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

/// One step.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// Begins at 1.
    pub step: usize,
    /// What the step assumes; absent for the first.
    pub assumes: Option<String>,
    /// Tasks that start.
    pub launches: Vec<Launch>,
    /// Tasks that are stopped.
    pub stops: Vec<StopOf>,
    /// Statuses that schedulers report.
    #[serde(default)]
    pub statuses: Vec<StatusOf>,
}

/// A task that starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Launch {
    /// Its workload.
    pub workload: ObjectKey,
    /// `web.2`.
    pub task: String,
    /// Its agent, such as `agt_1`.
    pub agent: String,
    /// Its generation.
    pub generation: u64,
}

/// A task that is stopped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StopOf {
    /// Its workload.
    pub workload: ObjectKey,
    /// `web.2`.
    pub task: String,
    /// `tsk_3`; tasks that start in the preview itself have none yet.
    pub id: Option<String>,
    /// The stop reason.
    pub reason: StopReason,
}

/// A workload status that a scheduler reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatusOf {
    /// The workload.
    pub workload: ObjectKey,
    /// Its health.
    pub health: Health,
    /// Its rollout state.
    pub rollout: RolloutState,
    /// A human-readable message.
    pub message: String,
}

/// A workload that is still pending at the end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// The workload.
    pub workload: ObjectKey,
    /// A machine-readable reason.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

impl Preview {
    /// The warnings about network policy and unchecked connections, one per line.
    pub fn network_warnings(&self) -> impl Iterator<Item = String> {
        let agents = self.unchecked_agents.iter();
        let agents = agents.map(|it| {
            format!(
                "more connections may be cut on {}: {}",
                it.agent, it.message
            )
        });
        let policies = self.policy_warnings.iter();
        agents.chain(policies.map(|it| format!("{}: {}: {}", it.object, it.reason, it.message)))
    }

    /// One line for each rollout that the preview cannot follow to its end, such as at a manual
    /// step or an analysis. Workloads in `waiting` are left out.
    pub fn unfinished_rollouts(&self) -> impl Iterator<Item = String> {
        let statuses = self.steps.iter().flat_map(|it| &it.statuses);
        let mut last = BTreeMap::new();
        last.extend(statuses.map(|it| (&it.workload, it)));
        let stops = self.steps.iter().flat_map(|it| &it.stops);
        let removed = stops.filter(|it| it.reason == StopReason::Removed);
        let waiting = self.waiting.iter().map(|it| &it.workload);
        for explained in waiting.chain(removed.map(|it| &it.workload)) {
            last.remove(explained);
        }
        last.into_values()
            .filter(|it| matches!(it.rollout, RolloutState::Progressing | RolloutState::Paused))
            // A Job's status describes a run, not a rollout.
            .filter(|it| it.workload.kind != "Job")
            .filter(|it| !self.truncated || it.health == Health::Suspended)
            .map(|it| format!("the preview of {} stops here: {}", it.workload, it.message))
    }

    /// Removes the effects that also occur without the change. Launches are compared regardless of
    /// their agent. Once a workload's status differs, its later ones stay, so that the last is
    /// its final status.
    pub fn subtract(&mut self, without: &Preview) {
        let mut launches: Vec<(&ObjectKey, &str, u64)> = Vec::new();
        let mut stops: Vec<&StopOf> = Vec::new();
        for step in &without.steps {
            launches.extend(step.launches.iter().map(Launch::identity));
            stops.extend(&step.stops);
        }
        launches.sort_unstable();
        stops.sort_unstable();
        let mut statuses: Vec<&StatusOf> = without
            .steps
            .iter()
            .flat_map(|step| &step.statuses)
            .collect();
        statuses.sort_unstable();
        let mut changed = BTreeSet::new();
        for step in &mut self.steps {
            step.launches
                .retain(|launch| launches.binary_search(&launch.identity()).is_err());
            step.stops
                .retain(|stop| stops.binary_search(&stop).is_err());
            step.statuses.retain(|status| {
                if statuses.binary_search(&status).is_err() {
                    changed.insert(status.workload.clone());
                }
                changed.contains(&status.workload)
            });
        }
        self.steps.retain(|step| {
            !(step.launches.is_empty() && step.stops.is_empty() && step.statuses.is_empty())
        });
        let mut waiting: Vec<&Waiting> = without.waiting.iter().collect();
        waiting.sort_unstable();
        self.waiting
            .retain(|waits| waiting.binary_search(&waits).is_err());
    }
}

impl Launch {
    /// Identifies the launch by workload, task name and generation, ignoring the agent.
    fn identity(&self) -> (&ObjectKey, &str, u64) {
        (&self.workload, &self.task, self.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Namespace;

    fn launch(name: &str, agent: &str) -> Launch {
        Launch {
            workload: ObjectKey::new("Service", Namespace::default_namespace(), name),
            task: format!("{name}.0"),
            agent: agent.to_owned(),
            generation: 1,
        }
    }

    fn preview(launches: Vec<Launch>) -> Preview {
        Preview {
            steps: vec![Step {
                step: 1,
                launches,
                ..Step::default()
            }],
            ..Preview::default()
        }
    }

    #[test]
    fn effects_that_occur_anyway_are_subtracted() {
        let mut with = preview(vec![launch("web", "agt_1"), launch("old", "agt_2")]);
        with.subtract(&preview(vec![launch("old", "agt_1")]));
        assert_eq!(with, preview(vec![launch("web", "agt_1")]));
        let mut nothing = preview(vec![launch("old", "agt_1")]);
        nothing.subtract(&preview(vec![launch("old", "agt_1")]));
        assert!(nothing.steps.is_empty());
    }
}
