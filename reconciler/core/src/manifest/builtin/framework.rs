//! The schema and validation of the built-in `Framework` kind.

use std::collections::BTreeMap;

use kelson_model::certification::Level;
use kelson_model::code::Code;
use kelson_model::framework::serves;
use kelson_model::object::Namespace;
use kelson_model::source::Fault;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::manifest::schema::kinds::{FrameworkScope, Kinds};
use crate::manifest::schema::validate::SpecViolation;

/// The kind's name.
pub const FRAMEWORK: &str = "Framework";

/// The JSON Schema of [`kelson_model::framework::FrameworkSpec`].
pub fn framework_schema() -> Value {
    json!({
        "title": "Framework",
        "description": "A scheduler with the kinds that it handles.",
        "type": "object",
        "additionalProperties": false,
        "required": ["component"],
        "properties": {
            "component": {
                "description": "The scheduler, a WASM component.",
                "type": "object",
                "additionalProperties": false,
                "properties": {
                    "path": {
                        "description": "A file of the same commit.",
                        "type": "string",
                        "minLength": 1,
                        "maxLength": 1024,
                    },
                    "url": {
                        "description": "Instead of path: an HTTP(S) URL or oci://REGISTRY/REPOSITORY. Requires spec.digest.",
                        "type": "string",
                        "minLength": 1,
                        "maxLength": 2048,
                    },
                    "pullSecret": {
                        "description": "Credentials for an oci:// URL.",
                        "type": "object",
                        "additionalProperties": false,
                        "required": ["secretRef"],
                        "properties": {
                            "secretRef": {
                                "description": "A secret of the same namespace.",
                                "type": "string", "format": "name",
                            },
                            "digest": {
                                "description": "SHA-256 of its file. If omitted, the commit pins it.",
                                "type": "string", "format": "digest",
                            },
                        },
                    },
                },
            },
            "digest": {
                "description": "Required SHA-256 of the component. If omitted, the commit pins it.",
                "type": "string",
                "format": "digest",
            },
            "namespaces": {
                "description": "Namespaces to serve, including descendants. Default: its own.",
                "type": "array",
                "maxItems": 1000,
                "uniqueItems": true,
                "items": {"type": "string", "format": "namespace"},
                "default": [],
            },
            "limits": {
                "description": "Resource limits.",
                "type": "object",
                "additionalProperties": false,
                "default": {},
                "properties": {
                    "memory": {
                        "description": "Linear memory of one instance.",
                        "type": "string", "format": "bytes", "default": "64Mi",
                    },
                    "operations": {
                        "description": "Operations of one turn.",
                        "type": "integer", "minimum": 1, "maximum": 1_000_000, "default": 10_000,
                    },
                    "stateWrites": {
                        "description": "State written in one turn.",
                        "type": "string", "format": "bytes", "default": "1Mi",
                    },
                    "state": {
                        "description": "State of one seat (one namespace).",
                        "type": "string", "format": "bytes", "default": "64Mi",
                    },
                },
            },
            "config": {
                "description": "Configuration passed to the component and validated against its schema.",
                "type": "object",
                "default": {},
            },
            "probation": {
                "description": "Period after an upgrade in which a failure restores the previous component. Default: 10m.",
                "type": "string",
                "format": "duration",
            },
            "confirmed": {
                "description": "SHA-256 of a component to activate even if its dry run fails or stops many tasks.",
                "type": "string",
                "format": "digest",
            },
            "certified": certified_schema(),
        },
    })
}

fn certified_schema() -> Value {
    json!({
        "description": "Certification requirements.",
        "type": "object",
        "additionalProperties": false,
        "required": ["level", "signers", "path"],
        "properties": {
            "level": {
                "description": "Minimum level.",
                "type": "string", "enum": Level::ALL,
            },
            "signers": {
                "description": "Trusted signers, from `kelson framework signer`.",
                "type": "array", "minItems": 1, "maxItems": 100,
                "items": {"type": "string", "pattern": "^ed25519:[0-9a-f]{64}$"},
            },
            "path": {
                "description": "The signed certificate, a file of the same commit.",
                "type": "string", "minLength": 1, "maxLength": 1024,
            },
            "digest": {
                "description": "SHA-256 of the certificate. If omitted, the commit pins it.",
                "type": "string", "format": "digest",
            },
        },
    })
}

/// Checks what a schema cannot: that each Framework has a unique name, serves only its own
/// namespaces and has a `spec.config` that its component accepts, and that every other object is in
/// a namespace served by the framework of its kind. Also decides which unresolved documents wait
/// for a framework of this commit and which are errors.
///
/// A Framework whose name conflicts with another does not affect where the other's kinds may be
/// used.
///
/// If the commit pins a new component, its configuration cannot be checked until that component has
/// described itself.
pub fn check_frameworks(mut loaded: LoadedCommit, kinds: &Kinds) -> LoadedCommit {
    let mut faults: Vec<Fault> = Vec::new();
    // A declaration in this commit overrides the framework's live state.
    let mut roots: BTreeMap<&str, FrameworkScope> = BTreeMap::new();
    for object in loaded.objects.iter() {
        let key = &object.desired.key;
        if key.kind != FRAMEWORK {
            continue;
        }
        let other = kinds.scope_of(&key.name);
        let other = other.or_else(|| roots.get(key.name.as_str()));
        let is_another =
            |other: &&FrameworkScope| other.is_built_in || other.namespace != key.namespace;
        if let Some(other) = other.filter(is_another) {
            faults.push(name_conflict(object, other));
            continue;
        }
        let named: Vec<Namespace> = object
            .desired
            .spec
            .pointer("/namespaces")
            .and_then(|named| Vec::deserialize(named).ok())
            .unwrap_or_default();
        for (place, foreign) in named.iter().enumerate() {
            if !foreign.is_within(&key.namespace) {
                faults.push(diagnostic_at(
                    object,
                    &format!("/spec/namespaces/{place}"),
                    Code::BadValue,
                    format!(
                        "a framework in namespace {} can serve only that namespace and its \
                         descendants, not {foreign}",
                        key.namespace
                    ),
                    format!("give the Framework the namespace {foreign}, or one above it"),
                ));
            }
        }
        faults.extend(check_component(object));
        faults.append(&mut check_config(object, kinds));
        roots.insert(
            &key.name,
            FrameworkScope {
                component: None,
                namespace: key.namespace.clone(),
                namespaces: named,
                is_built_in: false,
            },
        );
    }
    for object in loaded.objects.iter() {
        let key = &object.desired.key;
        let Some(framework) = kinds.framework_of(&key.kind) else {
            continue;
        };
        let declared = roots.get(framework);
        let Some(scope) = declared.or_else(|| kinds.scope_of(framework)) else {
            continue;
        };
        let FrameworkScope {
            namespace,
            namespaces,
            is_built_in,
            ..
        } = scope;
        if !serves(namespace, namespaces, *is_built_in, &key.namespace) {
            faults.push(diagnostic_at(
                object,
                "/metadata/namespace",
                Code::UnknownKind,
                format!(
                    "no framework handles {} in namespace {}; {framework}, which provides it, \
                     serves {}",
                    key.kind,
                    key.namespace,
                    describe_served(scope)
                ),
                "give the object a namespace that its framework serves".to_owned(),
            ));
        }
    }
    loaded.reject(faults);
    loaded.resolve_pending(kinds);
    loaded
}

/// Checks that a component has one origin, and that a URL is pinned.
fn check_component(object: &LoadedObject) -> Option<Fault> {
    let spec = object.desired.spec.value();
    let has = |pointer: &str| spec.pointer(pointer).is_some();
    let url = spec.pointer("/component/url").and_then(Value::as_str);
    let (scheme, rest) = url.and_then(|it| it.split_once("://")).unwrap_or_default();
    let is_repository = rest
        .split_once('/')
        .is_some_and(|(_, name)| !name.is_empty() && !name.contains([':', '@']));
    let (field, message, hint) = match (url, scheme) {
        _ if url.is_some() == has("/component/path") => (
            "",
            "a component needs exactly one of path and url",
            "set path to a file of the commit, or url together with spec.digest",
        ),
        _ if has("/component/pullSecret") && scheme != "oci" => (
            "/pullSecret",
            "a pull secret applies only to an oci:// URL",
            "remove it",
        ),
        (None, _) => return None,
        (Some(_), "oci") if !is_repository => (
            "/url",
            "an oci:// URL names a repository, without a tag or digest",
            "write oci://REGISTRY/REPOSITORY; spec.digest selects the content",
        ),
        (Some(_), "oci" | "https" | "http") if has("/digest") => return None,
        (Some(_), "oci" | "https" | "http") => (
            "/url",
            "a component from a URL needs spec.digest",
            "set it to sha256: followed by the checksum of the .wasm file",
        ),
        (Some(_), _) => (
            "/url",
            "the URL has no supported scheme",
            "begin it with https://, http:// or oci://",
        ),
    };
    let pointer = format!("/spec/component{field}");
    Some(diagnostic_at(
        object,
        &pointer,
        Code::BadValue,
        message.to_owned(),
        hint.to_owned(),
    ))
}

/// The error for a Framework whose name is already in use.
fn name_conflict(object: &LoadedObject, other: &FrameworkScope) -> Fault {
    let name = &object.desired.key.name;
    let (owner, hint) = if other.is_built_in {
        let hint = "give the Framework another name";
        ("which is built in".to_owned(), hint)
    } else {
        let hint = "rename the Framework, or remove the other one first";
        (format!("in namespace {}", other.namespace), hint)
    };
    diagnostic_at(
        object,
        "/metadata/name",
        Code::BadValue,
        format!(
            "framework \"{name}\" already exists, {owner}; framework names are unique in the \
             cluster"
        ),
        hint.to_owned(),
    )
}

fn describe_served(scope: &FrameworkScope) -> String {
    match scope.namespaces.as_slice() {
        [] => format!("{} and below", scope.namespace),
        named => {
            let named: Vec<&str> = named.iter().map(Namespace::as_str).collect();
            format!("{} and below", named.join(", "))
        }
    }
}

/// Validates `spec.config` against the component's schema.
fn check_config(object: &LoadedObject, kinds: &Kinds) -> Vec<Fault> {
    let name = &object.desired.key.name;
    let spec = object.desired.spec.value();
    let pinned = spec.get("digest").and_then(Value::as_str);
    let scope = kinds.scope_of(name);
    let described = scope
        .and_then(|scope| scope.component.as_ref())
        .map(ToString::to_string);
    let (Some(schema), true) = (kinds.config(name), pinned == described.as_deref()) else {
        return Vec::new();
    };
    let config = spec.get("config").unwrap_or(&Value::Null);
    let problems = schema.problems(config, "/spec/config").into_iter();
    problems
        .map(|(pointer, SpecViolation { message, hint })| {
            let pointer = format!("/spec/config{pointer}");
            let message = format!("{message}, according to the framework's schema");
            diagnostic_at(object, &pointer, Code::Rejected, message, hint)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::manifest::schema::validate::Schema;
    use kelson_model::framework::{FrameworkSpec, Limits};

    #[test]
    fn a_normalized_framework_deserializes_as_the_model_type() {
        let schema = Schema::compile(framework_schema()).unwrap();
        let spec = schema
            .check_value(&json!({"component": {"path": "frameworks/birds.wasm"}}))
            .unwrap();
        let spec: FrameworkSpec = serde_json::from_value(spec).unwrap();
        assert_eq!(spec.limits, Limits::default());
        assert_eq!(spec.component.path, "frameworks/birds.wasm");
        assert!(spec.namespaces.is_empty());
    }
}
