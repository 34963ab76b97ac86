//! `kind: Namespace`: a namespace's weight, guarantee, quota, reservations and priority limits.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::de::{Deserializer, Error as _};
use serde::ser::Serializer;
use serde::{Deserialize, Serialize};

use crate::limits::MaxLimits;
use crate::object::{Namespace, ObjectKey, is_valid_name};
use crate::placement::{Constraint, Rule};
use crate::policy::Policy;
use crate::priority::Priority;
use crate::quantity::{Bytes, MilliCpus, ParseQuantityError};
use crate::resources::{Amount, CustomResources, Resources, check_resource_name};
use crate::spec::Spec;
use crate::task_security::TaskSecurity;

/// The kind whose objects declare namespaces.
pub const NAMESPACE: &str = "Namespace";

/// The specification of `kind: Namespace`, normalised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NamespaceSpec {
    /// Its weight among its siblings.
    #[serde(default = "one")]
    pub weight: u32,
    /// The resources that it gets before any namespace exceeds its own guarantee.
    #[serde(default)]
    pub guarantee: Amounts,
    /// Its quota, including its descendants.
    #[serde(default)]
    pub limit: Amounts,
    /// Whether tasks are evicted while it exceeds the quota.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforce_limit: bool,
    /// The maximum effective priority. By default it is inherited, and 0 at the top level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_priority: Option<Priority>,
    /// Whether its tasks may preempt lower-priority tasks that are not revocable. By default this
    /// is inherited, and false at the top level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preempts: Option<bool>,
    /// Capacity reserved for it on some agents, even while unused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<ReservationSpec>,
    /// Restrictions on its tasks and those of its descendants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<TaskSecurity>,
    /// The allow lists that its tasks and those of its descendants must pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Policy>,
    /// The highest limits of each task in it and in its descendants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_limits: Option<MaxLimits>,
}

/// Reserves resources on a number of agents for a namespace and its descendants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReservationSpec {
    /// Its name, unique within the namespace.
    pub name: String,
    /// The number of agents.
    #[serde(default = "one")]
    pub agents: u32,
    /// The constraints that each of them must satisfy.
    #[serde(default)]
    pub constraints: Vec<Constraint>,
    /// The resources on each of them.
    pub resources: Amounts,
}

impl ReservationSpec {
    /// Maximum number of reservations per namespace.
    pub const MAX_PER_NAMESPACE: usize = 16;
    /// Maximum number of agents per reservation.
    pub const MAX_AGENTS: u32 = 1000;

    fn check(&self) -> Result<(), String> {
        let name = &self.name;
        let is_per_agent = |constraint: &Constraint| match constraint.rule() {
            Some(Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_)) => true,
            Some(
                Rule::MaxPer(_)
                | Rule::Cluster
                | Rule::GroupBy(_)
                | Rule::With(_)
                | Rule::Without(_),
            )
            | None => false,
        };
        if !is_valid_name(name) {
            return Err(
                "a reservation name must be 1 to 63 characters of a-z, 0-9 and -".to_owned(),
            );
        }
        if !(1..=Self::MAX_AGENTS).contains(&self.agents) {
            let max = Self::MAX_AGENTS;
            return Err(format!("reservation {name} must cover 1 to {max} agents"));
        }
        if !self.constraints.iter().all(is_per_agent) {
            return Err(format!(
                "a constraint of reservation {name} must use `is`, `like` or `unlike`"
            ));
        }
        if self.resources.to_resources() == Resources::default() {
            return Err(format!("reservation {name} reserves no resources"));
        }
        Ok(())
    }
}

/// Capacity reserved on one agent for a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reservation {
    /// The namespace, including its descendants.
    pub namespace: Namespace,
    /// The reservation's name in the manifest.
    pub name: String,
    /// The reserved resources.
    pub resources: Resources,
    /// What the namespace's tasks and volumes use on the agent, which may exceed the reservation.
    pub used: Resources,
}

fn check_reservations(all: &[ReservationSpec]) -> Result<(), String> {
    if all.len() > ReservationSpec::MAX_PER_NAMESPACE {
        let max = ReservationSpec::MAX_PER_NAMESPACE;
        return Err(format!("a namespace can have at most {max} reservations"));
    }
    let mut names = BTreeSet::new();
    for one in all {
        one.check()?;
        if !names.insert(&one.name) {
            return Err(format!("duplicate reservation {}", one.name));
        }
    }
    Ok(())
}

fn one() -> u32 {
    1
}

impl NamespaceSpec {
    /// The maximum weight.
    pub const MAX_WEIGHT: u32 = 1_000_000;

    /// Reads a specification.
    ///
    /// # Errors
    /// It is malformed, or its weight or reservations are invalid.
    pub fn from_spec(spec: &Spec) -> Result<Self, String> {
        let read = Self::deserialize(spec.value()).map_err(|error| error.to_string())?;
        if !(1..=Self::MAX_WEIGHT).contains(&read.weight) {
            return Err(format!(
                "{} is not a weight: expected a number from 1 to {}",
                read.weight,
                Self::MAX_WEIGHT
            ));
        }
        check_reservations(&read.reservations)?;
        if read.network.is_some()
            && let Some((_, why)) = Policy::problems(&spec.value()).pop()
        {
            return Err(why);
        }
        Ok(read)
    }
}

/// The namespace that an object declares: `checkout` in the namespace `shop` declares
/// `shop/checkout`, and an object in `default` declares a top-level one. `None` for another kind,
/// or if the path would be too deep.
pub fn declared_namespace(object: &ObjectKey) -> Option<Namespace> {
    if object.kind != NAMESPACE {
        return None;
    }
    if object.namespace == Namespace::default_namespace() {
        return object.name.parse().ok();
    }
    let path = format!("{}/{}", object.namespace, object.name);
    path.parse().ok()
}

/// Amounts of some resources by name. The others are unspecified, not zero.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Amounts(BTreeMap<String, u64>);

impl Amounts {
    /// Maximum number of resources.
    pub const MAX_NAMES: usize = CustomResources::MAX_NAMES + 3;

    /// The amounts by name, in thousandths or bytes.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> + '_ {
        self.0.iter().map(|(name, amount)| (name.as_str(), *amount))
    }

    /// The amount of one resource, if specified.
    pub fn get(&self, name: &str) -> Option<u64> {
        self.0.get(name).copied()
    }

    /// Whether no amount is specified.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Converts to [`Resources`], with zero for unspecified amounts.
    pub fn to_resources(&self) -> Resources {
        let own = |name: &str| self.get(name).unwrap_or(0);
        let others = self.iter();
        let others = others.filter(|(name, _)| !matches!(*name, "cpus" | "memory" | "disk"));
        Resources {
            cpus: MilliCpus(own("cpus")),
            memory: Bytes(own("memory")),
            disk: Bytes(own("disk")),
            custom: others
                .map(|(name, amount)| (Arc::from(name), Amount(amount)))
                .collect(),
        }
    }

    /// The first resource for which `held` exceeds this, with the amount here.
    pub fn exceeded_by(&self, held: &Resources) -> Option<(&str, u64)> {
        self.iter()
            .find(|(name, amount)| held.amount_of(name) > *amount)
    }

    /// How many times `shape` can be added to `held` without exceeding these amounts, up to `max`;
    /// 0 if `held` already exceeds one.
    pub fn fit_count(&self, held: &Resources, shape: &Resources, max: u64) -> u64 {
        let capacity = |(name, amount): (&str, u64)| match amount.checked_sub(held.amount_of(name))
        {
            Some(left) => left.checked_div(shape.amount_of(name)).unwrap_or(max),
            None => 0,
        };
        self.iter().map(capacity).fold(max, u64::min)
    }
}

/// Formats an amount with its resource's name: `0.5 cpus`, `22.5Gi memory`.
pub fn describe_amount(name: &str, amount: u64) -> String {
    match name {
        "memory" | "disk" => format!("{} {name}", Bytes(amount).humanize()),
        _ => format!("{} {name}", Amount(amount)),
    }
}

impl fmt::Display for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self
            .iter()
            .map(|(name, amount)| describe_amount(name, amount))
            .collect();
        f.write_str(&all.join(", "))
    }
}

fn format_amount(name: &str, amount: u64) -> String {
    match name {
        "memory" | "disk" => Bytes(amount).to_string(),
        _ => Amount(amount).to_string(),
    }
}

fn parse_amount(name: &str, text: &str) -> Result<u64, String> {
    let wrong = |error: ParseQuantityError| format!("{name}: {error}");
    match name {
        "cpus" => text.parse::<MilliCpus>().map(|it| it.0).map_err(wrong),
        "memory" | "disk" => text.parse::<Bytes>().map(|it| it.0).map_err(wrong),
        other => {
            check_resource_name(other)?;
            text.parse::<Amount>().map(|it| it.0).map_err(wrong)
        }
    }
}

impl Serialize for Amounts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(
            self.iter()
                .map(|(name, amount)| (name, format_amount(name, amount))),
        )
    }
}

impl<'de> Deserialize<'de> for Amounts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = BTreeMap::<String, String>::deserialize(deserializer)?;
        if texts.len() > Self::MAX_NAMES {
            return Err(D::Error::custom(format!(
                "more than {} resources",
                Self::MAX_NAMES
            )));
        }
        let mut amounts = BTreeMap::new();
        for (name, text) in texts {
            let amount = parse_amount(&name, &text).map_err(D::Error::custom)?;
            amounts.insert(name, amount);
        }
        Ok(Self(amounts))
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn amounts(text: &str) -> Result<Amounts, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    fn held(cpus: u64, memory: u64) -> Resources {
        Resources::new(MilliCpus(cpus), Bytes(memory), Bytes(0))
    }

    #[test]
    fn amounts_round_trip_and_invalid_ones_are_reported() {
        let text = r#"{"cpus":"0.5","gpus":"2","memory":"20Gi"}"#;
        let found = amounts(text).unwrap();
        assert_eq!(serde_json::to_string(&found).unwrap(), text);
        assert_eq!(found.to_string(), "0.5 cpus, 2 gpus, 20Gi memory");
        for (text, word) in [
            (r#"{"cpus":"many"}"#, "cpus: 'many' is not"),
            (r#"{"memory":"20"}"#, "memory: '20' is not"),
            (r#"{"GPU":"1"}"#, "'GPU' is not a valid resource name"),
        ] {
            let error = amounts(text).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }

    #[test]
    fn only_specified_amounts_limit_the_fit_count() {
        let max = amounts(r#"{"cpus":"10"}"#).unwrap();
        let shape = held(3000, 1 << 30);
        assert_eq!(max.fit_count(&held(0, 0), &shape, 100), 3);
        assert_eq!(max.fit_count(&held(8000, 0), &shape, 100), 0);
        assert_eq!(max.fit_count(&held(10_000, 0), &held(0, 5), 100), 100);
        // Once a limit is exceeded, nothing fits, whatever it requests.
        assert_eq!(max.fit_count(&held(10_001, 0), &held(0, 5), 100), 0);
        assert_eq!(max.exceeded_by(&held(10_000, 1 << 40)), None);
        assert_eq!(max.exceeded_by(&held(10_001, 0)), Some(("cpus", 10_000)));
    }

    #[test]
    fn an_object_declares_the_namespace_below_its_own() {
        let declares = |namespace: &str, name: &str| {
            let key = ObjectKey::new(NAMESPACE, namespace.parse().unwrap(), name);
            declared_namespace(&key).map(|found| found.to_string())
        };
        assert_eq!(declares("default", "shop").as_deref(), Some("shop"));
        assert_eq!(declares("shop", "web").as_deref(), Some("shop/web"));
        assert_eq!(declares("a/b/c/d/e/f/g/h", "i"), None);
        let other = ObjectKey::new("Service", Namespace::default_namespace(), "shop");
        assert_eq!(declared_namespace(&other), None);
    }

    #[test]
    fn a_specification_needs_a_valid_weight_and_no_unknown_fields() {
        let read = |spec: serde_json::Value| NamespaceSpec::from_spec(&Spec::from(spec));
        let plain = read(json!({})).unwrap();
        assert_eq!(plain.weight, 1);
        assert!(plain.guarantee.is_empty() && plain.limit.is_empty());
        for weight in [0, 1_000_001] {
            let error = read(json!({"weight": weight})).unwrap_err();
            assert!(error.contains("is not a weight"), "{error}");
        }
        assert!(read(json!({"wieght": 1})).is_err());
        assert!(read(json!({"limit": {"cpus": 5}})).is_err());
    }

    #[test]
    fn a_reservation_needs_valid_resources_agents_and_constraints() {
        let read = |reservations: serde_json::Value| {
            let spec = Spec::from(json!({"reservations": reservations}));
            NamespaceSpec::from_spec(&spec).map(|spec| spec.reservations)
        };
        let some = json!({"cpus": "4", "gpus": "1"});
        let plain = read(json!([{"name": "db", "resources": some}])).unwrap();
        let plain = plain.first().unwrap();
        assert_eq!((plain.agents, plain.constraints.len()), (1, 0));
        let amount = plain.resources.to_resources();
        assert_eq!(amount.to_string(), "4 cpus, 0 memory, 0 disk, 1 gpus");
        let placed = |rule: serde_json::Value| json!([{"name": "db", "resources": some, "constraints": [rule]}]);
        assert!(read(placed(json!({"attribute": "zone", "is": "a"}))).is_ok());
        for (wrong, word) in [
            (
                json!([{"name": "DB", "resources": some}]),
                "reservation name",
            ),
            (
                json!([{"name": "db", "resources": some, "agents": 0}]),
                "1 to 1000 agents",
            ),
            (
                json!([{"name": "db", "resources": {"cpus": "0"}}]),
                "reserves no resources",
            ),
            (
                json!([{"name": "db", "resources": some}, {"name": "db", "resources": some}]),
                "duplicate reservation db",
            ),
            (
                placed(json!({"attribute": "zone", "unique": true})),
                "must use `is`",
            ),
        ] {
            let error = read(wrong).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }
}
