//! The schema of the `Namespace` kind, and validation of guarantees and reservations against
//! quotas.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::declared::declares_source;
use kelson_model::guarantee_check::{Excess, Fit, excesses};
use kelson_model::namespace::{
    Amounts, NAMESPACE, NamespaceSpec, ReservationSpec, declared_namespace,
};
use kelson_model::object::{Lifecycle, Namespace, PrunePolicy};
use kelson_model::policy::Policy;
use kelson_model::priority::Priority;
use kelson_model::source::{Fault, Related};
use serde_json::{Value, json};

use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};

/// The JSON Schema of [`NamespaceSpec`].
pub(crate) fn namespace_schema() -> Value {
    json!({
        "title": "Namespace",
        "description": "A namespace's share and quota. `checkout` declared in `shop` is shop/checkout; one declared in `default` is top-level.",
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "weight": {
                "description": "Fair-share weight relative to sibling namespaces.",
                "type": "integer", "minimum": 1, "maximum": NamespaceSpec::MAX_WEIGHT, "default": 1,
            },
            "guarantee": amounts("Guaranteed resources, allocated before any namespace exceeds its guarantee."),
            "limit": amounts("Quota for the namespace and its descendants. Unlisted resources are unlimited."),
            "enforceLimit": {
                "description": "Evicts tasks that exceed the quota, lowest priority first, after a notice and within disruption budgets. Default: false.",
                "type": "boolean",
            },
            "maxLimits": {
                "description": "The highest limits of each task in the namespace and its descendants. A task always gets its request.",
                "type": "object", "additionalProperties": false,
                "properties": {
                    "memory": {"description": "Default: the memory quota, if any.", "type": "string", "format": "bytes"},
                    "cpus": {"description": "Also throttles tasks without `limits`.", "type": ["number", "string"], "format": "cpus", "minimum": 0},
                },
            },
            "maxPriority": {
                "description": "Maximum priority of its objects, capped by the parent's. Default: inherited, or 0 at the top level.",
                "type": "integer", "minimum": 0, "maximum": Priority::MAX,
            },
            "preempts": {
                "description": "Lets its tasks preempt lower priorities, if the parent also allows it. Default: inherited, or off at the top level. Tasks below priority 0 can always be preempted.",
                "type": "boolean",
            },
            "reservations": {
                "description": "Agent capacity reserved for the namespace and its descendants, even when unused.",
                "type": "array", "maxItems": ReservationSpec::MAX_PER_NAMESPACE,
                "items": reservation(),
            },
            "security": super::task_security::schema(),
            "network": crate::manifest::schema::template::policy_lists(),
        },
    })
}

fn reservation() -> Value {
    let mut resources = amounts("Resources to reserve on each agent.");
    if let Some(resources) = resources.as_object_mut() {
        resources.remove("default");
        resources.insert("minProperties".to_owned(), json!(1));
    }
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["name", "resources"],
        "properties": {
            "name": {
                "description": "A unique name. Changing it selects agents again.",
                "type": "string", "format": "name",
            },
            "agents": {
                "description": "Number of agents. A selected agent is kept until it is gone.",
                "type": "integer", "minimum": 1, "maximum": ReservationSpec::MAX_AGENTS, "default": 1,
            },
            "constraints": {
                "description": "Agent constraints, each with one operator on an attribute.",
                "type": "array", "maxItems": 32, "default": [],
                "items": constraint(),
            },
            "resources": resources,
        },
    })
}

/// The schema of a placement constraint that depends on a single agent.
fn constraint() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["attribute"],
        "oneOf": [{"required": ["is"]}, {"required": ["like"]}, {"required": ["unlike"]}],
        "properties": {
            "attribute": {
                "description": "Attribute name. Every agent has the attribute machine, its node name.",
                "type": "string", "minLength": 1, "maxLength": 256,
            },
            "is": {"description": "The attribute must equal this value.", "type": "string", "maxLength": 1024},
            "like": {
                "description": "The attribute must match this pattern: * is a wildcard and | separates alternatives.",
                "type": "string", "minLength": 1, "maxLength": 1024,
            },
            "unlike": {
                "description": "The attribute must be absent or not match this pattern.",
                "type": "string", "minLength": 1, "maxLength": 1024,
            },
        },
    })
}

/// Requires confirmation before pruning a namespace with reservations, because other tasks would
/// take the capacity before a mistake is noticed. The same applies to a source with `onRemove:
/// delete`, which the prune guard counts as a single object.
pub(crate) fn effective_lifecycle(kind: &str, lifecycle: Lifecycle, spec: &Value) -> Lifecycle {
    let has_reserved = kind == NAMESPACE && spec.pointer("/reservations/0").is_some();
    let cascades = declares_source(kind) && spec.get("onRemove").is_some_and(|it| it == "delete");
    if (has_reserved || cascades) && lifecycle.prune == PrunePolicy::Auto {
        let prune = PrunePolicy::Confirm;
        return Lifecycle { prune, ..lifecycle };
    }
    lifecycle
}

fn amounts(description: &str) -> Value {
    json!({
        "description": description,
        "type": "object", "maxProperties": Amounts::MAX_NAMES,
        "propertyNames": {"format": "resource"},
        "additionalProperties": {
            "description": "Amount of a custom resource that agents declare.",
            "type": ["number", "string"], "format": "amount", "minimum": 0,
        },
        "default": {},
        "properties": {
            "cpus": {
                "description": "CPUs, with at most 3 decimals: 0.5.",
                "type": ["number", "string"], "format": "cpus", "minimum": 0,
            },
            "memory": {
                "description": "With a binary unit: 20Gi.",
                "type": "string", "format": "bytes",
            },
            "disk": {
                "description": "With a binary unit: 100Gi.",
                "type": "string", "format": "bytes",
            },
        },
    })
}

/// The namespaces that a commit declares, with their specifications.
type Declared<'a> = BTreeMap<Namespace, (&'a LoadedObject, NamespaceSpec)>;

/// Checks what a schema cannot: the nesting depth, that the guarantees within a namespace fit its
/// own guarantee and limit, and that reservations fit the limit.
pub fn check_namespaces(mut loaded: LoadedCommit) -> LoadedCommit {
    let faults = find_errors(&loaded);
    loaded.reject(faults);
    loaded
}

fn find_errors(loaded: &LoadedCommit) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut all = Declared::new();
    for object in loaded.objects.iter() {
        let object: &LoadedObject = object;
        let key = &object.desired.key;
        if key.kind != NAMESPACE {
            continue;
        }
        let Some(namespace) = declared_namespace(key) else {
            let message = format!("{}/{} is too deep", key.namespace, key.name);
            let hint = format!(
                "namespaces can be nested at most {} levels deep",
                Namespace::MAX_DEPTH
            );
            let place = "/metadata/namespace";
            faults.push(diagnostic_at(object, place, Code::BadName, message, hint));
            continue;
        };
        match NamespaceSpec::from_spec(&object.desired.spec) {
            Ok(spec) => drop(all.insert(namespace, (object, spec))),
            Err(error) => {
                let hint = "see docs/reference/manifests.md".to_owned();
                let rule = Policy::problems(&object.desired.spec.value())
                    .into_iter()
                    .next();
                let (at, error) = rule.unwrap_or((String::new(), error));
                faults.push(diagnostic_at(
                    object,
                    &format!("/spec{at}"),
                    Code::BadValue,
                    error,
                    hint,
                ));
            }
        }
    }
    let specs = all.iter().map(|(namespace, (_, spec))| (namespace, spec));
    for excess in excesses(&specs.collect()) {
        faults.extend(overcommit_errors(&all, &excess));
    }
    faults
}

/// Reports every namespace that contributes to an overcommitment, since it is unknown which one
/// changed.
fn overcommit_errors(all: &Declared<'_>, excess: &Excess<'_>) -> Vec<Fault> {
    let (namespace, resource) = (excess.bound.namespace, excess.bound.resource);
    let guarantee = format!("/spec/guarantee/{resource}");
    let (place, verb, field) = match excess.bound.fit {
        Fit::GuaranteesInGuarantee => (guarantee.as_str(), "guarantee", "guarantee"),
        Fit::GuaranteesInLimit => (guarantee.as_str(), "guarantee", "limit"),
        Fit::ReservationsInLimit => ("/spec/reservations", "reserve", "limit"),
    };
    let related = all.get(namespace).map(|(object, _)| {
        let place = object.origin_of(&format!("/spec/{field}/{resource}"));
        Related {
            file: place.file,
            line: place.line,
            column: place.column.unwrap_or(1),
            message: format!("the value for {namespace} is set here"),
        }
    });
    let parts = excess.parts.iter().filter_map(|own| all.get(own.as_str()));
    let faults = parts.map(|(object, _)| {
        let hint = format!("{verb} less, or give {namespace} a larger {field}");
        let mut fault = diagnostic_at(object, place, Code::Overcommitted, excess.to_string(), hint);
        fault.related.extend(related.clone());
        fault
    });
    faults.collect()
}
