//! The kind BackupStore, and the field `backup` of volumes and of a Cluster.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_schedule::{MANUAL, Schedule};
use kelson_model::backup_spec::{BACKUP_STORE, BackupSpec};
use kelson_model::backup_store::StoreSpec;
use kelson_model::cluster::CLUSTER;
use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::source::Fault;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::manifest::loading::commit::{LoadedCommit, diagnostic_at};
use crate::manifest::pointer::dotted;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::schema::template::backup_fields;
use crate::observed::Observed;

fn secret(description: &str) -> Value {
    json!({
        "description": description,
        "type": "object", "additionalProperties": false, "required": ["secretRef"],
        "properties": {
            "secretRef": {"description": "Name of a secret in the object's namespace.", "type": "string", "format": "name"},
            "digest": {"description": "The sha256 of the secret's file; filled in from the commit.", "type": "string", "format": "digest"},
        },
    })
}

pub(crate) fn store_schema() -> Value {
    let text = |description: &str, max: u32| json!({"description": description, "type": "string", "minLength": 1, "maxLength": max});
    json!({
        "title": BACKUP_STORE,
        "description": "Where the backups of a namespace go: an S3 bucket, or a directory that every node mounts.",
        "type": "object", "additionalProperties": false, "required": ["url", "password"],
        "properties": {
            "url": text("s3://BUCKET/PREFIX or file:///PATH. Each namespace has a restic repository below it.", 1024),
            "endpoint": text("The S3 server, such as https://s3.eu-west-1.amazonaws.com. A host name that starts with the bucket selects virtual-hosted addressing. Required for s3.", 300),
            "region": text("The S3 region. Default: asked from the server.", 64),
            "ca": text("PEM certificates that verify the endpoint. Default: the node's.", 16_384),
            "credentials": {
                "description": "The S3 keys. Required for s3.",
                "type": "object", "additionalProperties": false, "required": ["accessKey", "secretKey"],
                "properties": {
                    "accessKey": secret("The access key ID."),
                    "secretKey": secret("The secret access key."),
                    "sessionToken": secret("The session token of temporary credentials."),
                },
            },
            "password": secret("The password that encrypts the repository."),
            "readOnly": {"description": "Only list and restore, as for the backups of another cluster.", "type": "boolean"},
        },
    })
}

/// The schema of a Volume's `backup`.
pub(super) fn volume_backup_schema() -> Value {
    let mut fields = backup_fields();
    fields.remove("role");
    let workload = json!({
        "description": "KIND/NAME of the workload that runs the commands. Required if several mount the Volume.",
        "type": "string", "maxLength": 127, "pattern": "^[A-Z][A-Za-z0-9]*/[a-z0-9-]+$",
    });
    fields.insert("workload".to_owned(), workload);
    json!({
        "description": "Backs the Volume up to a BackupStore.",
        "type": "object", "additionalProperties": false, "required": ["store"], "properties": fields,
    })
}

/// The schema of a Cluster's `backup`.
pub(super) fn cluster_backup_schema() -> Value {
    let mut fields = backup_fields();
    fields.retain(|name, _| ["store", "schedule", "keep", "timeout"].contains(&name.as_str()));
    let password = secret(
        "The password of the control plane's repository: at least 12 ASCII characters, and not the store's. Keep a copy outside the cluster.",
    );
    fields.insert("password".to_owned(), password);
    let test = json!({
        "description": "The restore test, which downloads and decodes the newest backup.",
        "type": "object", "additionalProperties": false,
        "properties": {
            "schedule": {"description": "As for backups; manual turns scheduled tests off. Default: a week after the previous test.", "type": "string", "maxLength": 200},
        },
    });
    fields.insert("test".to_owned(), test);
    json!({
        "description": "Backs up the control plane, with the secret keys and the CA key.",
        "type": "object", "additionalProperties": false, "required": ["store", "password"], "properties": fields,
    })
}

/// Each `backup` of an object that is on, with its JSON pointer and the name of its volume.
fn backups_of(object: &DesiredObject, kinds: &Kinds) -> Vec<(String, String, BackupSpec)> {
    let kind = &object.key.kind;
    if !object.spec.text().contains("\"backup\"") {
        return Vec::new();
    }
    let spec = object.spec.value();
    let mut holders = Vec::from_iter((kind == CLUSTER || kinds.is_volume(kind)).then(String::new));
    for program in kinds.programs(kind, &spec) {
        let volumes = spec
            .pointer(&format!("{program}/volumes"))
            .and_then(Value::as_array);
        holders.extend(
            (0..volumes.map_or(0, Vec::len)).map(|index| format!("{program}/volumes/{index}")),
        );
    }
    let read = |at: String| {
        let holder = spec.pointer(&at)?;
        let backup = BackupSpec::deserialize(holder.get("backup")?)
            .ok()
            .filter(BackupSpec::is_on)?;
        let name = holder
            .get("name")
            .and_then(Value::as_str)
            .unwrap_or_default();
        Some((format!("/spec{at}/backup"), name.to_owned(), backup))
    };
    holders.into_iter().filter_map(read).collect()
}

/// Rejects invalid backup settings, and stores for which the source has no grant.
pub fn check_backups(loaded: &mut LoadedCommit, kinds: &Kinds, tenancy: &Tenancy) {
    let mut faults = Vec::new();
    for object in loaded.objects.iter() {
        let desired = &object.desired;
        let invalid = |at: String, why: &str, hint: &str| {
            diagnostic_at(
                object,
                &at,
                Code::BadValue,
                format!("{} {why}", dotted(&at)),
                hint.to_owned(),
            )
        };
        if kinds.is_backup_store(&desired.key.kind)
            && let Some(store) = StoreSpec::from_spec(&desired.spec)
        {
            faults.extend(match store.location() {
                Ok(location) => tenancy.backup_denial(&location).map(|why| {
                    diagnostic_at(
                        object,
                        "/spec/url",
                        Code::BeyondRights,
                        why,
                        Tenancy::BACKUP_HINT.to_owned(),
                    )
                }),
                Err((field, why)) => Some(invalid(
                    format!("/spec/{field}"),
                    why,
                    "see `kelson explain BackupStore`",
                )),
            });
        }
        let mut by_name = BTreeMap::new();
        for (at, name, backup) in backups_of(desired, kinds) {
            let test = backup.test.clone().unwrap_or_default();
            for (field, schedule, timeout) in [
                ("", &backup.schedule, backup.timeout),
                ("/test", &test.schedule, test.timeout),
            ] {
                if !["", MANUAL].contains(&schedule.as_str())
                    && let Err(why) = schedule.parse::<Schedule>()
                {
                    faults.push(invalid(
                        format!("{at}{field}/schedule"),
                        &why,
                        "write \"30 2 * * *\", \"@hourly\", \"@every 15m\" or manual",
                    ));
                }
                if timeout.is_some_and(|it| it.0 == 0) {
                    faults.push(invalid(
                        format!("{at}{field}/timeout"),
                        "is 0",
                        "write a duration such as 6h",
                    ));
                }
            }
            if test.command.is_none() && !test.args.is_empty() {
                faults.push(invalid(
                    format!("{at}/test/args"),
                    "needs a command",
                    "set `command` beside it",
                ));
            }
            if backup.dump.is_some() && !backup.exclude.is_empty() {
                faults.push(invalid(
                    format!("{at}/exclude"),
                    "does not apply to a dump",
                    "remove one of the two",
                ));
            }
            let is_everything = |it: &String| ["*", "**", "**/*"].contains(&it.trim_matches('/'));
            if let Some(index) = backup.exclude.iter().position(is_everything) {
                faults.push(invalid(
                    format!("{at}/exclude/{index}"),
                    "excludes every file, so each backup would be empty",
                    "name what to leave out, as in /cache or *.tmp; `!` does not include files again",
                ));
            }
            if *by_name.entry(name).or_insert_with(|| backup.clone()) != backup {
                faults.push(invalid(
                    at,
                    "differs from that of another volume of this name",
                    "set it once: it covers all volumes of that name",
                ));
            }
        }
    }
    loaded.reject(faults);
}

/// Warns of backups whose store is missing once the commit is applied to `observed` and `removed`
/// is pruned.
pub(super) fn missing_stores(
    loaded: &LoadedCommit,
    kinds: &Kinds,
    observed: &Observed,
    removed: &BTreeSet<ObjectKey>,
) -> Vec<Fault> {
    let mut warnings = Vec::new();
    for object in loaded.objects.iter() {
        let key = &object.desired.key;
        for (at, _, backup) in backups_of(&object.desired, kinds) {
            let store = ObjectKey::new(BACKUP_STORE, key.namespace.clone(), &backup.store);
            let exists = loaded.wants(&store)
                || loaded.in_invalid_files.contains_key(&store)
                || observed.contains_key(&store) && !removed.contains(&store);
            if !exists {
                warnings.push(diagnostic_at(
                    object,
                    &format!("{at}/store"),
                    Code::SuspiciousValue,
                    format!("{key} is backed up to {store}, which is not declared"),
                    "declare it; see `kelson explain BackupStore`".to_owned(),
                ));
            }
        }
    }
    warnings
}
