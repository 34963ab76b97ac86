//! The kind Volume, and the mounts that name one.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use kelson_model::volume::{MIN_ENFORCED_SIZE, VOLUME};
use serde_json::{Value, json};

use super::backup::{missing_stores, volume_backup_schema};
use crate::manifest::loading::commit::{LoadedCommit, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;
use crate::observed::Observed;

pub(crate) fn volume_schema() -> Value {
    json!({
        "title": VOLUME,
        "description": "A persistent directory on one node. Workloads of its namespace mount it with `sharedVolume`, and then run on that node.",
        "type": "object", "additionalProperties": false, "required": ["size"],
        "properties": {
            "backup": volume_backup_schema(),
            "enforceSize": {"description": "Makes writes beyond size fail. It needs a root agent and at least 300Mi. An existing volume is converted by `kelson volumes move`.", "type": "boolean"},
            "size": {"description": "Reserved disk space, with a binary unit: 10Gi. It can grow but not shrink.", "type": "string", "format": "bytes"},
        },
    })
}

/// Rejects Volumes without a size, and renames, which would leave the data behind.
pub fn check_volumes(loaded: &mut LoadedCommit, kinds: &Kinds) {
    let volumes = loaded
        .objects
        .iter()
        .filter(|it| kinds.is_volume(&it.desired.key.kind));
    let errors = volumes.filter_map(|object| {
        let (key, desired) = (&object.desired.key, &object.desired);
        let (pointer, what, hint) = if desired.lifecycle.previous_key(key).is_some() {
            (
                "/metadata/lifecycle/movedFrom",
                "cannot be renamed: it would start empty",
                "keep its name, or copy the data with a Job that mounts both Volumes",
            )
        } else if desired.spec.pointer("/size")? == "0" {
            ("/spec/size", "has the size 0", "write a size such as 1Gi")
        } else if desired.spec.pointer("/enforceSize")? == true
            && MIN_ENFORCED_SIZE > desired.spec.pointer("/size")?.as_str()?.parse().ok()?
        {
            (
                "/spec/size",
                "is too small for `enforceSize`",
                "write at least 300Mi",
            )
        } else {
            return None;
        };
        Some(diagnostic_at(
            object,
            pointer,
            Code::BadValue,
            format!("{key} {what}"),
            hint.to_owned(),
        ))
    });
    let errors = errors.collect();
    loaded.reject(errors);
}

/// Warns of mounts whose Volume is missing once the commit is applied to `observed` and `removed`
/// is pruned, and of missing BackupStores. It is no error, because another source may declare it.
pub fn missing_volumes(
    loaded: &LoadedCommit,
    kinds: &Kinds,
    observed: &Observed,
    removed: &BTreeSet<ObjectKey>,
) -> Vec<Fault> {
    let exists = |key: &ObjectKey| {
        loaded.wants(key)
            || loaded.in_invalid_files.contains_key(key)
            || observed.contains_key(key) && !removed.contains(key)
    };
    let mut warnings = missing_stores(loaded, kinds, observed, removed);
    for object in loaded
        .objects
        .iter()
        .filter(|it| it.desired.spec.text().contains("\"sharedVolume\""))
    {
        let (key, spec) = (&object.desired.key, object.desired.spec.value());
        for program in kinds.programs(&key.kind, &spec) {
            let list = format!("{program}/run/mounts");
            let mounts = spec
                .pointer(&list)
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            for (index, mount) in mounts.enumerate() {
                let name = mount.get("sharedVolume").and_then(Value::as_str);
                let volume = name.map(|it| ObjectKey::new(VOLUME, key.namespace.clone(), it));
                if let Some(volume) = volume.filter(|it| !exists(it)) {
                    warnings.push(diagnostic_at(
                        object,
                        &format!("/spec{list}/{index}/sharedVolume"),
                        Code::SuspiciousValue,
                        format!(
                            "{key} mounts {volume}, which is not declared, so no new task can start"
                        ),
                        "declare it with `kind: Volume` and `spec: {size: 1Gi}`".to_owned(),
                    ));
                }
            }
        }
    }
    warnings
}
