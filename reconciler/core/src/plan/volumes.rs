//! Warns of volumes that a plan would orphan. A slot finds its volumes by name, so an
//! ordinary-looking update can detach tasks from their data.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_status::{BackupStatus, describe_age};
use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use kelson_model::template::template_pointers;
use kelson_model::text::truncate;
use kelson_model::time::WallTime;
use serde_json::Value;

use super::model::{Plan, Step, StepKind};
use crate::manifest::{Kinds, LoadedCommit, diagnostic_at, sort_and_truncate};
use crate::observed::Observed;

/// Maximum length of a list of names in a message.
const MAX_NAMES_LENGTH: usize = 200;

const HINT: &str = "nothing is copied or deleted: the data stays on its agents and uses disk \
    until `kelson volumes delete`, and restoring the old name reattaches it; to move a volume, \
    change its `path` and keep its `name`";

/// The status of the cluster's backups, if it is known, and the time.
type Backups<'a> = Option<(&'a [BackupStatus], WallTime)>;

/// Warns of each object whose tasks have a volume now, and not after the plan.
pub fn orphaned_volumes(
    plan: &Plan,
    loaded: &LoadedCommit,
    observed: &Observed,
    kinds: &Kinds,
    backups: Backups<'_>,
) -> Vec<Fault> {
    let warnings = plan.all_steps().filter_map(|step| match step.kind {
        StepKind::Update => warning(step, loaded, observed, kinds, backups),
        StepKind::Delete => {
            all_orphaned_warning(&step.object, "is deleted", observed, kinds, backups)
        }
        StepKind::Create => {
            let lifecycle = &loaded.object(&step.object)?.desired.lifecycle;
            let what = format!("becomes {}, which starts empty,", step.object);
            all_orphaned_warning(
                &lifecycle.previous_key(&step.object)?,
                &what,
                observed,
                kinds,
                backups,
            )
        }
        StepKind::Move | StepKind::Transfer => None,
    });
    sort_and_truncate(warnings.collect())
}

/// The warning for an object that orphans all its volumes.
fn all_orphaned_warning(
    key: &ObjectKey,
    what: &str,
    observed: &Observed,
    kinds: &Kinds,
    backups: Backups<'_>,
) -> Option<Fault> {
    if kinds.is_volume(&key.kind) {
        let age = backup_note(backups, key, &[&key.name]);
        let message = format!("{key} {what} and leaves its data behind{age}");
        let hint = "the data stays on its agent until `kelson volumes delete`; declaring the Volume again reattaches it";
        return Some(Fault::for_file(Code::VolumeLeft, "", message, hint));
    }
    let pointers = &kinds.get(&key.kind)?.templates;
    let had = volumes(pointers, &observed.get(key)?.spec.value());
    let orphaned = listed(had.values().flatten())?;
    let age = backup_note(backups, key, &Vec::from_iter(had.values().flatten()));
    let message = format!("{key} {what} and leaves volume {orphaned} behind{age}");
    let hint = "the data stays on its agents until `kelson volumes delete`; only a rename with \
        `movedFrom` within one namespace keeps it attached";
    Some(Fault::for_file(Code::VolumeLeft, "", message, hint))
}

fn warning(
    step: &Step,
    loaded: &LoadedCommit,
    observed: &Observed,
    kinds: &Kinds,
    backups: Backups<'_>,
) -> Option<Fault> {
    let (object, live) = (
        loaded.object(&step.object)?,
        observed.get(&current_key(step))?,
    );
    let pointers = &kinds.get(&step.object.kind)?.templates;
    let before = volumes(pointers, &live.spec.value());
    let after = volumes(pointers, &object.desired.spec.value());
    let had: BTreeSet<String> = before.values().flatten().cloned().collect();
    let has: BTreeSet<String> = after.values().flatten().cloned().collect();
    // A removed template may only have been renamed.
    let orphaned = before
        .iter()
        .flat_map(|(template, names)| names.difference(after.get(template).unwrap_or(&has)));
    let age = backup_note(backups, &live.key, &Vec::from_iter(orphaned.clone()));
    let orphaned = listed(orphaned)?;
    let instead = listed(has.difference(&had)).map_or_else(String::new, |new| {
        format!("; {new} starts empty, unless a slot has used that name before")
    });
    let key = &step.object;
    let message =
        format!("tasks of {key} start without the data of volume {orphaned}{age}{instead}");
    let mut written = step.fields.iter().filter(|it| it.after.is_some());
    let field = written.find(|it| it.path.split('/').any(|part| part == "volumes"));
    let pointer = field.map_or("/spec", |it| it.path.as_str());
    let hint = HINT.to_owned();
    Some(diagnostic_at(
        object,
        pointer,
        Code::VolumeLeft,
        message,
        hint,
    ))
}

/// The age of the last backup of an object's volumes, in parentheses.
fn backup_note(backups: Backups<'_>, key: &ObjectKey, names: &[&String]) -> String {
    let Some((all, now)) = backups else {
        return String::new();
    };
    let age_of = |name: &String| {
        describe_age(
            all.iter()
                .filter(|it| it.object == *key && it.volume == *name),
            now,
        )
    };
    let names = BTreeSet::from_iter(names);
    let ages = names.iter().map(|name| match names.len() {
        1 => age_of(name),
        _ => format!("'{name}': {}", age_of(name)),
    });
    format!(
        " ({})",
        truncate(&Vec::from_iter(ages).join("; "), MAX_NAMES_LENGTH)
    )
}

/// The object's key before the step. A renamed object keeps its volumes.
fn current_key(step: &Step) -> ObjectKey {
    let mut key = step.object.clone();
    let renamed = step.fields.iter().find(|it| it.path == "/metadata/name");
    if let Some(name) = renamed.and_then(|it| it.before.as_ref()?.as_str()) {
        name.clone_into(&mut key.name);
    }
    key
}

/// The volume names of each template. Templates are keyed by name if they have one, since their
/// indices may shift.
fn volumes(pointers: &[String], spec: &Value) -> BTreeMap<String, BTreeSet<String>> {
    let name_of = |value: &Value| value.get("name")?.as_str().map(str::to_owned);
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for place in template_pointers(pointers, spec) {
        let Some(template) = spec.pointer(&place) else {
            continue;
        };
        let declared = template.get("volumes").and_then(Value::as_array);
        let names = all.entry(name_of(template).unwrap_or(place)).or_default();
        names.extend(declared.into_iter().flatten().filter_map(name_of));
    }
    all
}

/// Formats the distinct names for a message. `None` if there are none.
fn listed<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names: BTreeSet<&String> = names.collect();
    let quoted: Vec<String> = names.iter().map(|name| format!("'{name}'")).collect();
    (!quoted.is_empty()).then(|| truncate(&quoted.join(", "), MAX_NAMES_LENGTH))
}
