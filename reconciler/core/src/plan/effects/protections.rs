//! Finds the changes that remove a protection. One that is only adjusted is an ordinary change.

use std::collections::BTreeSet;

use kelson_model::backup_spec::BackupSpec;
use kelson_model::cluster::CLUSTER;
use kelson_model::declared::{POLICY, SOURCE};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_model::task_security::TaskSecurity;
use kelson_model::template::SandboxLevel;
use serde::Deserialize as _;
use serde_json::Value;

use super::effect::{Effect, EffectKind};
use super::volumes::templates;
use crate::manifest::Kinds;
use crate::observed::ObservedObject;

pub(super) fn of_deletion(live: &ObservedObject, kinds: &Kinds) -> Option<Effect> {
    let key = &live.key;
    let lost = match key.kind.as_str() {
        NAMESPACE => "its share, quota and rules end",
        POLICY => "its rule is no longer checked",
        CLUSTER if BackupSpec::of_object(&live.spec).is_some_and(|it| it.is_on()) => {
            "the control plane is no longer backed up"
        }
        CLUSTER if is_encrypted(&live.spec.value()) => {
            "traffic between nodes is no longer encrypted"
        }
        kind if kinds.is_backup_store(kind) => "backups to it stop",
        _ => return None,
    };
    let message = format!("{key} is deleted, so {lost}");
    Some(Effect::new(EffectKind::RemovesProtection, key, message))
}

pub(super) fn of_update(key: &ObjectKey, specs: [&Value; 2], kinds: &Kinds) -> Option<Effect> {
    let [before, after] = specs.map(|spec| protections(&key.kind, spec, kinds));
    let lost = Vec::from_iter(&before - &after).join(", ");
    let message = Some(lost).filter(|it| !it.is_empty())?;
    let message = format!("{key} loses {message}");
    Some(Effect::new(EffectKind::RemovesProtection, key, message))
}

fn is_encrypted(cluster: &Value) -> bool {
    let encryption = cluster.pointer("/network/encryption");
    encryption.is_some_and(|it| it == "wireguard")
}

/// Names the protections that a specification provides.
fn protections(kind: &str, spec: &Value, kinds: &Kinds) -> BTreeSet<String> {
    let is = |pointer: &str, word: &str| spec.pointer(pointer).is_some_and(|it| it == word);
    let mut found = BTreeSet::new();
    let mut add = |is_present: bool, name: &str| found.extend(is_present.then(|| name.to_owned()));
    // The objects whose `network` field is a network policy.
    let mut owners = Vec::new();
    match kind {
        NAMESPACE => {
            let rules = spec.get("security").map(TaskSecurity::deserialize);
            let rules = rules.and_then(Result::ok).unwrap_or_default();
            add(
                rules.sandbox == SandboxLevel::Isolated,
                "`security.sandbox`",
            );
            add(rules.forbids_root(), "`security.allowRoot`");
            add(rules.forbids_host_paths(), "`security.allowHostPaths`");
            add(!rules.image_keys.is_empty(), "`security.imageKeys`");
            let forbids_network = rules.allow_host_network == Some(false);
            add(forbids_network, "`security.allowHostNetwork`");
            let limits = spec.get("limit").and_then(Value::as_object);
            for (resource, _) in limits.into_iter().flatten() {
                add(true, &format!("its quota of {resource}"));
            }
            owners.push(spec);
        }
        CLUSTER => add(
            is_encrypted(spec),
            "the encryption of traffic between nodes",
        ),
        POLICY => add(is("/action", "deny"), "`action: deny`"),
        SOURCE => {
            let verifies = is("/verify/mode", "head") || is("/verify/mode", "strict");
            add(verifies, "signature verification");
        }
        _ if kinds.is_backup_store(kind) => {
            let is_writable = spec.get("readOnly").is_none_or(|it| *it != true);
            add(is_writable, "write access, so backups to it stop");
        }
        _ if kinds.is_route(kind) => {
            let rules = spec.get("rules").and_then(Value::as_array);
            let access = || {
                let all = rules.into_iter().flatten().chain([spec]);
                all.filter_map(|it| it.get("access"))
            };
            let has = |field: &str| access().any(|it| it.get(field).is_some());
            add(has("basicAuth") || has("forwardAuth"), "its authentication");
            add(has("sourceRanges"), "`sourceRanges`");
            add(spec.get("tls").is_some(), "`tls`");
        }
        _ => owners.extend(templates(kind, spec, kinds).into_iter().map(|it| it.1)),
    }
    for list in ["allowFrom", "allowTo"] {
        let has_list = |it: &&Value| it.get("network").and_then(|it| it.get(list)).is_some();
        add(owners.iter().any(has_list), &format!("`network.{list}`"));
    }
    found
}
