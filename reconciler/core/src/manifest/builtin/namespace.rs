//! The kind `Namespace`: its schema, and whether what is guaranteed in a namespace fits it.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::declared::declares;
use kelson_model::namespace::{Amounts, NAMESPACE, NamespaceSpec, ReservationWish, declared};
use kelson_model::object::{Lifecycle, Namespace, PrunePolicy};
use kelson_model::overcommit::{Excess, Fit, excesses};
use kelson_model::priority::Priority;
use kelson_model::source::{Fault, Related};
use serde_json::{Value, json};

use crate::manifest::loading::commit::{Loaded, LoadedObject, fault_at};

/// The JSON Schema of [`NamespaceSpec`].
pub(crate) fn namespace_schema() -> Value {
    json!({
        "title": "Namespace",
        "description": "How much a namespace gets and may hold: `checkout` in the namespace `shop` is shop/checkout, and what stands in `default` is at the top.",
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "weight": {
                "description": "Its share beside its neighbours, where there is not room for all.",
                "type": "integer", "minimum": 1, "maximum": NamespaceSpec::MAX_WEIGHT, "default": 1,
            },
            "guarantee": amounts("What it gets before anybody gets more than is guaranteed to them."),
            "limit": amounts("The most that it holds, with all that is below it; of what does not stand here, any amount."),
            "enforceLimit": {
                "description": "Whether tasks are ended where it holds more than its limit: those of the lowest priority first, after a notice, as far as their objects can spare them. Without it: no, and what runs goes on.",
                "type": "boolean",
            },
            "maxPriority": {
                "description": "The highest priority that objects in it may ask for, and no more than the namespace around it has. Without it: what that one has, and 0 at the top.",
                "type": "integer", "minimum": 0, "maximum": Priority::MOST,
            },
            "preempts": {
                "description": "Whether tasks of a lower priority give way where its own find no room; only where that is so around it, too. Without it: as around it, and at the top no. Revocable tasks, of a priority below 0, always give way.",
                "type": "boolean",
            },
            "reservations": {
                "description": "Room on agents that nobody else gets, whether it is used or not: for the tasks in it and in all below it.",
                "type": "array", "maxItems": ReservationWish::MOST,
                "items": reservation(),
            },
        },
    })
}

fn reservation() -> Value {
    let mut resources = amounts("How much on each of them.");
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
                "description": "Tells it from the others. With another name it is another one, and its agents are chosen anew.",
                "type": "string", "format": "name",
            },
            "agents": {
                "description": "On how many agents. They are chosen once, and stay until one is gone.",
                "type": "integer", "minimum": 1, "maximum": ReservationWish::MOST_AGENTS, "default": 1,
            },
            "constraints": {
                "description": "What must hold of them; each says one thing of an attribute.",
                "type": "array", "maxItems": 32, "default": [],
                "items": constraint(),
            },
            "resources": resources,
        },
    })
}

/// What placement says of one agent alone.
fn constraint() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["attribute"],
        "oneOf": [{"required": ["is"]}, {"required": ["like"]}, {"required": ["unlike"]}],
        "properties": {
            "attribute": {
                "description": "The name of an attribute. Every agent has machine, the name of its machine.",
                "type": "string", "minLength": 1, "maxLength": 256,
            },
            "is": {"description": "It has this value.", "type": "string", "maxLength": 1024},
            "like": {
                "description": "Its value is like this: * stands for any characters, | stands between alternatives.",
                "type": "string", "minLength": 1, "maxLength": 1024,
            },
            "unlike": {
                "description": "Its value is not like this, or the agent does not have it.",
                "type": "string", "minLength": 1, "maxLength": 1024,
            },
        },
    })
}

/// How an object is treated: a namespace that has something reserved goes only once a person has
/// confirmed. By the time that a mistake is noticed, others would have the room. So does a source
/// that takes its objects with it, which the prune guard counts as one.
pub(crate) fn lifecycle_of(kind: &str, lifecycle: Lifecycle, spec: &Value) -> Lifecycle {
    let has_reserved = kind == NAMESPACE && spec.pointer("/reservations/0").is_some();
    let takes_along = declares(kind) && spec.get("onRemove").is_some_and(|it| it == "delete");
    if (has_reserved || takes_along) && lifecycle.prune == PrunePolicy::Auto {
        let prune = PrunePolicy::Confirm;
        return Lifecycle { prune, ..lifecycle };
    }
    lifecycle
}

fn amounts(description: &str) -> Value {
    json!({
        "description": description,
        "type": "object", "maxProperties": Amounts::MOST,
        "propertyNames": {"format": "resource"},
        "additionalProperties": {
            "description": "Of anything else that some agents declare, by its name.",
            "type": ["number", "string"], "format": "amount", "minimum": 0,
        },
        "default": {},
        "properties": {
            "cpus": {
                "description": "Processor time, with at most 3 decimals: 0.5.",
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

/// The namespaces of a commit, each with what its manifest says.
type Declared<'a> = BTreeMap<Namespace, (&'a LoadedObject, NamespaceSpec)>;

/// Checks what a schema alone cannot: that a namespace is not too deep, and that no more is
/// guaranteed in one than it is guaranteed itself, or limited to, nor reserved beyond a limit.
pub fn check_namespaces(mut loaded: Loaded) -> Loaded {
    let faults = faults_of(&loaded);
    loaded.refuse(faults);
    loaded
}

fn faults_of(loaded: &Loaded) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut all = Declared::new();
    for object in loaded.objects.iter() {
        let object: &LoadedObject = object;
        let key = &object.desired.key;
        if key.kind != NAMESPACE {
            continue;
        }
        let Some(namespace) = declared(key) else {
            let message = format!("{}/{} is too deep", key.namespace, key.name);
            let hint = format!("a namespace has at most {} names", Namespace::MAX_DEPTH);
            let place = "/metadata/namespace";
            faults.push(fault_at(object, place, Code::BadName, message, hint));
            continue;
        };
        match NamespaceSpec::from_spec(&object.desired.spec) {
            Ok(spec) => drop(all.insert(namespace, (object, spec))),
            Err(wrong) => {
                let hint = "see docs/reference/manifests.md".to_owned();
                faults.push(fault_at(object, "/spec", Code::BadValue, wrong, hint));
            }
        }
    }
    let specs = all.iter().map(|(namespace, (_, spec))| (namespace, spec));
    for excess in excesses(&specs.collect()) {
        faults.extend(faults_by(&all, &excess));
    }
    faults
}

/// A fault for each namespace that has a part in an excess: nobody here knows which one is new.
fn faults_by(all: &Declared<'_>, excess: &Excess<'_>) -> Vec<Fault> {
    let (namespace, resource) = (excess.bound.namespace, excess.bound.resource);
    let guarantee = format!("/spec/guarantee/{resource}");
    let (place, verb, field) = match excess.bound.fit {
        Fit::GuaranteesInGuarantee => (guarantee.as_str(), "guarantee", "guarantee"),
        Fit::GuaranteesInLimit => (guarantee.as_str(), "guarantee", "limit"),
        Fit::ReservationsInLimit => ("/spec/reservations", "reserve", "limit"),
    };
    let there = all.get(namespace).map(|(object, _)| {
        let place = object.origin_of(&format!("/spec/{field}/{resource}"));
        Related {
            file: place.file,
            line: place.line,
            column: place.column.unwrap_or(1),
            message: format!("what {namespace} has stands here"),
        }
    });
    let parts = excess.parts.iter().filter_map(|own| all.get(own.as_str()));
    let faults = parts.map(|(object, _)| {
        let hint = format!("{verb} less, or give {namespace} a larger {field}");
        let mut fault = fault_at(object, place, Code::Overcommitted, excess.to_string(), hint);
        fault.related.extend(there.clone());
        fault
    });
    faults.collect()
}
