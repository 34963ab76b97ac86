//! The part of a Service's normalised specification that its scheduler acts on.

use std::collections::BTreeSet;
use std::rc::Rc;

use kelson_sdk::serde_json::Value;
use kelson_sdk::template::{Constraint, Template};
use kelson_sdk::{Backoff, Leeway, Placement, Problem, field};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::actions::Action;
use crate::containers::items;
use crate::desired_slots::Selection;
use crate::group_placement::GroupResources;
use crate::manifest::{self, Manifest, RestartPolicy, StartOrder};
use crate::scaling::Autoscale;
use crate::sidecars::Sidecars;
use crate::steps::Step;

/// What the scheduler reads of a Service.
#[derive(Debug, Clone, PartialEq)]
pub struct Spec {
    /// How many tasks are wanted.
    pub instances: u32,
    /// The count as specified. A rollout may want more.
    pub specified_instances: u32,
    /// Present if the autoscaler sets the count.
    pub autoscale: Option<Autoscale>,
    /// The restart backoff.
    pub backoff: Backoff,
    /// Whether an instance that exits with status 0 is complete.
    pub is_success_final: bool,
    /// Whether a new instance waits for those in lower slots.
    pub is_start_ordered: bool,
    /// How a new version is rolled out.
    pub update: Update,
    /// The steps of a rollout.
    pub steps: Vec<Step>,
    /// The requested ports.
    pub ports: Ports,
    /// The main task's template.
    pub template: Rc<Template>,
    /// The sidecars of each instance.
    pub sidecars: Sidecars,
    /// The resources of an instance with its sidecars; zero if it has none.
    pub needs: GroupResources,
    /// Whether the main task and a sidecar are containers.
    pub is_container_group: bool,
    /// Whether its constraints limit the tasks per topology domain.
    pub has_topology_constraints: bool,
    /// Whether it has a `unique` or `maxPer` constraint.
    pub has_limit: bool,
    /// The attribute over whose values a scale-down keeps the instances balanced.
    pub group_by: Option<String>,
    /// The actions, run as gates or manually.
    pub actions: Vec<Action>,
    /// Which instances stop first when scaling down.
    pub selection: Selection,
}

/// The ports that tasks of a version ask for, sidecars included.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ports {
    /// The static port numbers.
    pub fixed: BTreeSet<u64>,
    /// Whether any port is dynamic.
    pub has_dynamic: bool,
}

/// The rollout settings, with percentages resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Update {
    /// How many tasks are replaced at a time.
    pub leeway: Leeway,
    /// How long a task must be healthy to count, in ms.
    pub min_healthy: u64,
    /// How long a rollout may go on without a task that becomes healthy, in ms.
    pub deadline: u64,
    /// The action to take after that deadline.
    pub on_failure: OnFailure,
}

/// The action to take when a rollout exceeds its progress deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum OnFailure {
    /// The generation is quarantined and the good one runs again.
    Rollback,
    /// The rollout pauses until git changes.
    Pause,
}

impl Ports {
    /// Collects the ports of a manifest.
    pub(crate) fn from_manifest(manifest: &Manifest) -> Self {
        let mut ports = Self::default();
        for port in manifest.members().flat_map(|member| &member.ports) {
            match port.number {
                Some(number) => drop(ports.fixed.insert(number)),
                None => ports.has_dynamic = true,
            }
        }
        ports
    }

    /// Whether a task may hold one of the static ports in `others`, so that the two cannot share an
    /// agent. A dynamic port may have any number.
    pub(crate) fn may_hold_one_of(&self, others: &Self) -> bool {
        let is_picked = self.has_dynamic && !others.fixed.is_empty();
        is_picked || !self.fixed.is_disjoint(&others.fixed)
    }
}

impl Update {
    fn from_manifest(written: &manifest::Update, instances: u32) -> Self {
        Self {
            leeway: Leeway::of(written.max_unavailable, written.max_surge, instances),
            min_healthy: written.min_healthy_time.0,
            deadline: written.progress_deadline.0,
            on_failure: written.on_failure,
        }
    }
}

impl Spec {
    /// Parses a normalised specification.
    ///
    /// # Errors
    /// Names the field that does not match the schema.
    pub fn read(spec: &Value) -> Result<Self, String> {
        let mut manifest = Manifest::read(spec).map_err(|Problem { pointer, message }| {
            format!("cannot be read at '{pointer}': {message}")
        })?;
        let mut needs = GroupResources::default();
        if !manifest.sidecars.is_empty() {
            let sizes = manifest.sidecars.iter();
            let sizes = sizes.map(|it| format!("{}: {}", it.name, it.template.shape));
            let sizes = sizes.collect::<Vec<_>>().join(", ");
            manifest.template.shape += &format!(" with its sidecars ({sizes})");
            needs = GroupResources::from_manifest(&manifest);
        }
        let constraints = &manifest.task.constraints;
        let group_by = constraints.iter().find_map(|it| match it {
            Constraint::GroupBy(attribute) => Some(attribute.clone()),
            Constraint::Agent | Constraint::Limit | Constraint::Other => None,
        });
        let autoscale = Autoscale::read(spec, manifest.instances);
        let selection = manifest.kill_selection.unwrap_or_default();
        // Otherwise the slot numbers or `killSelection` decide which instances stop.
        let is_zoned = autoscale.is_some()
            && selection == Selection::Highest
            && manifest.template.placement == Placement::Spread;
        let has_limit = constraints.contains(&Constraint::Limit);
        let rollout_size = manifest.instances.max(autoscale.is_some().into());
        let mut update = Update::from_manifest(&manifest.update, rollout_size);
        let most = autoscale.as_ref().map_or(manifest.instances, |it| it.max);
        if most == 1 && writes_shared_volume(spec) && !manifest.update.asks_for_overlap() {
            update.leeway = update.leeway.without_surge();
        }
        Ok(Self {
            instances: manifest.instances,
            specified_instances: manifest.instances,
            autoscale,
            backoff: manifest.restart.backoff,
            is_success_final: manifest.restart.policy == Some(RestartPolicy::OnFailure),
            is_start_ordered: manifest.start_order == Some(StartOrder::Ordered),
            update,
            ports: Ports::from_manifest(&manifest),
            sidecars: manifest.lineup,
            needs,
            is_container_group: crate::containers::is_group(spec),
            has_topology_constraints: group_by.is_some() || has_limit,
            has_limit,
            group_by: group_by.or_else(|| is_zoned.then(|| "zone".to_owned())),
            actions: Action::all(&manifest),
            selection,
            steps: manifest.update.steps,
            template: Rc::new(manifest.template),
        })
    }

    /// The action with this name.
    pub(crate) fn action(&self, name: &str) -> Option<&Action> {
        self.actions.iter().find(|action| action.name == name)
    }
}

/// Whether a program of an instance mounts a Volume for writing.
fn writes_shared_volume(spec: &Value) -> bool {
    let sidecars = items(&spec["sidecars"]).map(|(_, it)| it);
    sidecars
        .chain([spec])
        .flat_map(|task| items(&task["init"]).map(|(_, it)| it).chain([task]))
        .flat_map(|program| items(field!(run.mounts).of(program)))
        .any(|(_, it)| it.get("sharedVolume").is_some() && it["readOnly"] != true)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use super::*;
    use kelson_sdk::serde_json::json;

    fn whole() -> Value {
        json!({
            "instances": 3,
            "resources": {"cpus": "0.5", "memory": "256Mi", "disk": "0"},
            "ports": [{"name": "http"}],
            "restart": {"backoff": {"initial": "1s", "factor": 1.15, "max": "300s"}},
            "update": {"maxUnavailable": 0, "maxSurge": 1, "minHealthyTime": "5s", "progressDeadline": "10m", "onFailure": "rollback"}
        })
    }

    #[test]
    fn a_whole_specification_is_read() {
        let spec = Spec::read(&whole()).unwrap();
        assert_eq!(spec.backoff.factor, 1.15);
        assert_eq!((spec.update.leeway.surge, spec.update.leeway.away), (1, 0));
        assert_eq!(spec.template.shape, "0.5 cpus and 256Mi");
    }

    #[test]
    fn without_a_surge_one_may_be_unavailable() {
        let mut spec = whole();
        spec["ports"] = json!([{"name": "http", "port": 8080}]);
        spec["resources"]["gpus"] = json!("2");
        let spec = Spec::read(&spec).unwrap();
        let leeway = spec.update.leeway;
        assert_eq!((leeway.surge, leeway.away), (1, 0));
        let leeway = leeway.without_surge();
        assert_eq!((leeway.surge, leeway.away), (0, 1));
        assert_eq!(spec.ports.fixed, BTreeSet::from([8080]));
        assert_eq!(
            spec.template.shape,
            "0.5 cpus and 256Mi, 2 gpus with port 8080"
        );
    }

    #[test]
    fn the_only_writer_of_a_volume_does_not_surge_unless_it_asks_to() {
        let run = json!({"mounts": [{"sharedVolume": "data", "path": "data"}]});
        let reader = json!({"mounts": [{"sharedVolume": "data", "path": "a", "readOnly": true}]});
        let blue_green = json!({"steps": [{"share": "100%", "keepOld": true}]});
        for (spec, surge) in [
            (json!({"run": run}), 0),
            (json!({"init": [{"run": run}]}), 0),
            (json!({"sidecars": [{"name": "a", "run": run}]}), 0),
            (
                json!({"run": run, "instances": 0, "autoscale": {"max": 1}}),
                0,
            ),
            (json!({"run": run, "autoscale": {"max": 2}}), 1),
            (json!({"run": run, "instances": 2}), 1),
            (json!({"run": reader}), 1),
            (json!({"actions": [{"name": "a", "run": run}]}), 1),
            (json!({"run": run, "update": {"maxSurge": "100%"}}), 1),
            (json!({"run": run, "update": blue_green}), 1),
        ] {
            let leeway = Spec::read(&spec).unwrap().update.leeway;
            assert_eq!((leeway.surge, leeway.away), (surge, 1 - surge), "{spec}");
        }
    }

    #[test]
    fn placement_is_read_if_set() {
        let mut spec = whole();
        assert_eq!(
            Spec::read(&spec).unwrap().template.placement,
            Placement::Spread
        );
        spec["placement"] = json!({"strategy": "pack", "constraints": [], "preferences": []});
        let packed = Spec::read(&spec).unwrap();
        assert_eq!(packed.template.placement, Placement::Pack);
        assert_eq!(packed.template.shape, "0.5 cpus and 256Mi");
        spec["placement"]["constraints"] = json!([{"attribute": "disk", "is": "ssd"}]);
        let limited = Spec::read(&spec).unwrap();
        assert_eq!(
            limited.template.shape,
            "0.5 cpus and 256Mi where its constraints hold"
        );
    }

    #[test]
    fn percentages_that_round_to_zero_still_allow_one_replacement() {
        let mut spec = whole();
        spec["update"]["maxUnavailable"] = json!("25%");
        spec["update"]["maxSurge"] = json!("0%");
        let leeway = Spec::read(&spec).unwrap().update.leeway;
        assert_eq!((leeway.surge, leeway.away), (0, 1));
    }

    #[test]
    fn a_wrong_value_is_an_error_that_names_its_field() {
        let mut spec = whole();
        spec["update"] = json!({"maxUnavailable": "few"});
        assert!(Spec::read(&spec).unwrap_err().contains("maxUnavailable"));
    }
}
