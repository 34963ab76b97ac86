//! Builds the form of an object that allows what either its accepted version or its manifest does.
//!
//! Only allow lists, the limits and security rules of a Namespace, and the task addresses of the
//! Cluster change. *Guarantees*: the result restricts nothing that the accepted version allows, and
//! widening it again changes nothing.

use std::collections::BTreeSet;

use kelson_model::cluster::CLUSTER;
use kelson_model::namespace::{NAMESPACE, NamespaceSpec, declared_namespace};
use kelson_model::object::{DesiredObject, DriftPolicy, Namespace, ObjectKey};
use kelson_model::policy::{AllowRule, Direction, Peer, RulePort};
use kelson_model::spec::Spec;
use serde::Deserialize as _;
use serde_json::{Map, Value};

use crate::manifest::{Kinds, pointer_join};
use crate::observed::ObservedObject;

/// The objects that need permissions now.
pub(super) struct Clients<'a> {
    pub(super) workloads: BTreeSet<&'a ObjectKey>,
    /// The namespaces of all of them, with their ancestors.
    pub(super) namespaces: BTreeSet<Namespace>,
    /// The backends of the Routes among them.
    pub(super) backends: BTreeSet<ObjectKey>,
}

impl Clients<'_> {
    /// Whether an inbound rule of `owner` can admit one of them.
    fn may_match(&self, peer: &Peer, owner: &ObjectKey) -> bool {
        let namespace = declared_namespace(owner);
        match peer {
            Peer::Workload { .. } => peer
                .workload(namespace.as_ref().unwrap_or(&owner.namespace))
                .is_some_and(|it| self.workloads.contains(&it)),
            Peer::Namespace(it) => self.namespaces.contains(it),
            // Their addresses are unknown until they run.
            Peer::Cidr { .. } => !self.workloads.is_empty(),
            Peer::Ingress => match namespace {
                Some(own) => self.backends.iter().any(|it| it.namespace.is_within(&own)),
                None => self.backends.contains(owner),
            },
        }
    }
}

/// The object to stage before the step that applies `wanted`, if the clients need one.
pub(super) fn widened(
    wanted: &DesiredObject,
    live: Option<&ObservedObject>,
    clients: &Clients<'_>,
    kinds: &Kinds,
) -> Option<DesiredObject> {
    let key = &wanted.key;
    let mut object = match live {
        // The kernel applies a change to the restored release only if it counts as rewritten.
        Some(live) if live.quarantined => DesiredObject {
            written: None,
            ..live.as_accepted()
        },
        // Staging clears manual changes, so those that are only reported are carried over.
        Some(live) if live.lifecycle.drift == DriftPolicy::Report => DesiredObject {
            spec: live.spec.clone(),
            ..live.as_accepted()
        },
        Some(live) => live.as_accepted(),
        // An undeclared namespace has the defaults.
        None if key.kind == NAMESPACE => DesiredObject {
            spec: kinds.normalise(NAMESPACE, &Map::new().into()).ok()?.into(),
            written: None,
            ..wanted.clone()
        },
        None => return None,
    };
    let mut merge = Merge {
        spec: object.spec.value(),
        wanted: wanted.spec.value(),
    };
    let admits = |rule: AllowRule| clients.may_match(&rule.peer, key).then_some(rule);
    if let Some(namespace) = declared_namespace(key) {
        merge.add_rules(("", ""), Direction::Inbound, admits);
        if clients.namespaces.contains(&namespace) {
            merge.add_rules(("", ""), Direction::Outbound, Some);
            merge.raise_limits(&object.spec, &wanted.spec, &namespace);
        }
    } else if key.kind == CLUSTER && kinds.framework_of(CLUSTER).is_none() {
        const ADDRESSES: &str = "/network/taskAddresses";
        if merge.spec.pointer(ADDRESSES) == Some(&Value::Bool(false)) {
            merge.take(ADDRESSES);
        }
    } else {
        let reader = kinds.get(&key.kind)?.reader();
        let templates = reader.read(&merge.spec).into_iter().flatten();
        let ports = BTreeSet::from_iter(templates.flat_map(|it| it.ports).map(|it| it.name));
        let new = reader.pointers(&merge.wanted);
        for old in reader.pointers(&merge.spec) {
            let identity = template_identity(&merge.spec, &old);
            let is_same = |it: &&String| template_identity(&merge.wanted, it) == identity;
            if let Some(new) = new.iter().find(is_same) {
                let needed = |rule: AllowRule| with_ports(admits(rule)?, &ports);
                merge.add_rules((old.as_str(), new.as_str()), Direction::Inbound, needed);
            }
        }
    }
    // The kernel would keep the accepted value of an ignored field.
    let spec = (object.lifecycle).preserve_ignored(&merge.spec.into(), &object.spec);
    (std::mem::replace(&mut object.spec, spec) != object.spec).then_some(object)
}

/// An item of a list is known by its name and group, and any other template by its place.
fn template_identity(spec: &Value, place: &str) -> (String, [Option<Value>; 2]) {
    let names = ["name", "group"].map(|it| spec.pointer(&format!("{place}/{it}")).cloned());
    let is_named = names.first().is_some_and(Option::is_some);
    let list = place.trim_end_matches(|it: char| is_named && it.is_ascii_digit());
    (list.to_owned(), names)
}

/// The part of a rule that applies to a version with these named ports.
fn with_ports(mut rule: AllowRule, declared: &BTreeSet<String>) -> Option<AllowRule> {
    let is_for_all = rule.ports.is_empty();
    rule.ports.retain(|port| match port {
        RulePort::Name(name) => declared.contains(name),
        RulePort::Number(..) => true,
    });
    (is_for_all || !rule.ports.is_empty()).then_some(rule)
}

/// A specification that takes values from the wanted one.
struct Merge {
    spec: Value,
    wanted: Value,
}

impl Merge {
    /// Copies a field from the wanted specification, or removes it if that has none.
    fn take(&mut self, pointer: &str) {
        let value = self.wanted.pointer(pointer).cloned();
        self.set(pointer, value);
    }

    fn set(&mut self, pointer: &str, value: Option<Value>) {
        let Some((parent, name)) = pointer.rsplit_once('/') else {
            return;
        };
        if value.is_some() && self.spec.pointer(parent).is_none() {
            self.set(parent, Some(Map::new().into()));
        }
        if let Some(Value::Object(fields)) = self.spec.pointer_mut(parent) {
            let name = name.replace("~1", "/").replace("~0", "~");
            match value {
                Some(value) => fields.insert(name, value),
                None => fields.remove(&name),
            };
        }
    }

    /// Appends the new rules of a list, as far as `needed` returns them. The places are those of
    /// the list's owner in the two specifications.
    fn add_rules(
        &mut self,
        (old, new): (&str, &str),
        direction: Direction,
        needed: impl Fn(AllowRule) -> Option<AllowRule>,
    ) {
        let [old, new] = [old, new].map(|it| format!("{it}/network/{}", direction.field()));
        let rules = |list: &Value| Vec::<AllowRule>::deserialize(list).unwrap_or_default();
        let Some(list) = self.spec.pointer_mut(&old) else {
            return;
        };
        let Some(wanted) = self.wanted.pointer(&new) else {
            // Without a list, the manifest allows everything.
            return self.set(&old, None);
        };
        let mut known = BTreeSet::from_iter(rules(list));
        let added = rules(wanted).into_iter().filter_map(needed);
        let added = added.filter(|it| known.insert(it.clone()));
        if let Value::Array(list) = list {
            list.extend(added.filter_map(|it| serde_json::to_value(it).ok()));
        }
    }

    /// Takes each limit and security rule of a Namespace that the manifest relaxes.
    fn raise_limits(&mut self, old: &Spec, new: &Spec, namespace: &Namespace) {
        let (Ok(old), Ok(new)) = (NamespaceSpec::from_spec(old), NamespaceSpec::from_spec(new))
        else {
            return;
        };
        for (name, amount) in old.limit.iter() {
            if is_raised(Some(amount), new.limit.get(name)) {
                self.take(&pointer_join("/limit", name));
            }
        }
        let [old_max, new_max] = [&old, &new].map(|it| it.max_limits.unwrap_or_default());
        let [was, is] = [&old, &new].map(|it| it.security.clone().unwrap_or_default());
        let is_lifted = |was: Option<bool>, is: Option<bool>| was == Some(false) && is != was;
        let relaxed = [
            (
                "/maxLimits/memory",
                is_raised(old_max.memory, new_max.memory),
            ),
            ("/maxLimits/cpus", is_raised(old_max.cpus, new_max.cpus)),
            (
                "/maxPriority",
                new.max_priority > old.max_priority.or(Some(Default::default())),
            ),
            ("/preempts", new.preempts == Some(true)),
            ("/security/sandbox", is.sandbox < was.sandbox),
            (
                "/security/allowRoot",
                is_lifted(was.allow_root, is.allow_root),
            ),
            (
                "/security/allowHostNetwork",
                is_lifted(was.allow_host_network, is.allow_host_network),
            ),
            (
                "/security/allowHostPaths",
                was.forbids_host_paths() && !is.forbids_host_paths(),
            ),
        ];
        for (pointer, _) in relaxed.into_iter().filter(|(_, is_relaxed)| *is_relaxed) {
            self.take(pointer);
        }
        // Without grants, a top-level namespace has none, and a descendant those of its parent.
        const GRANTS: &str = "/security/grants";
        match (was.grants, is.grants, namespace.parent()) {
            (None, Some(_), None) | (Some(_), None, Some(_)) => self.take(GRANTS),
            (Some(was), Some(is), _) => {
                for (field, mut all, added) in [
                    ("capabilities", was.capabilities, is.capabilities),
                    ("sysctls", was.sysctls, is.sysctls),
                    ("devices", was.devices, is.devices),
                ] {
                    let added = Vec::from_iter(added.into_iter().filter(|it| !all.contains(it)));
                    if !added.is_empty() {
                        all.extend(added);
                        self.set(&format!("{GRANTS}/{field}"), Some(all.into()));
                    }
                }
            }
            (None, _, _) | (Some(_), None, None) => {}
        }
    }
}

/// Whether a limit is raised or removed.
fn is_raised<T: Ord>(old: Option<T>, new: Option<T>) -> bool {
    old.is_some_and(|old| new.is_none_or(|new| new > old))
}
