//! Finds the volumes that a change detaches. A slot finds its volumes by name, so an
//! ordinary-looking update can separate tasks from their data.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_status::{BackupStatus, describe_age};
use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use kelson_model::template::template_pointers;
use kelson_model::text::truncate;
use kelson_model::time::WallTime;
use serde_json::Value;

use super::effect::{Effect, EffectKind};
use crate::manifest::{Kinds, LoadedCommit, diagnostic_at, sort_and_truncate};
use crate::observed::ObservedObject;
use crate::plan::model::{Plan, StepKind};

/// Maximum length of a list of names in a message.
const MAX_NAMES_LENGTH: usize = 200;

const HINT: &str = "the data stays on its agents until `kelson volumes delete`, and restoring the \
    old name reattaches it; to keep it attached, keep each volume's `name`, and rename a workload \
    with `movedFrom` within its namespace";

pub(super) fn of_deletion(live: &ObservedObject, kinds: &Kinds) -> Option<Effect> {
    all_detached(live, &live.key, "is deleted", kinds)
}

/// Volumes do not follow an object to another namespace.
pub(super) fn of_move(live: &ObservedObject, new: &ObjectKey, kinds: &Kinds) -> Option<Effect> {
    let what = format!("becomes {new}, which starts empty,");
    all_detached(live, new, &what, kinds)
}

fn all_detached(
    live: &ObservedObject,
    cause: &ObjectKey,
    what: &str,
    kinds: &Kinds,
) -> Option<Effect> {
    let key = &live.key;
    let (names, data) = if kinds.is_volume(&key.kind) {
        (BTreeSet::from([key.name.clone()]), "its data".to_owned())
    } else {
        let names = all_names(&by_template(&key.kind, &live.spec.value(), kinds));
        let data = format!("volume {}", listed(&names)?);
        (names, data)
    };
    let message = format!("{key} {what} and leaves {data} behind");
    Some(detaches(cause, message, key, names))
}

/// `owner` is the object's key before the update.
pub(super) fn of_update(
    owner: &ObjectKey,
    key: &ObjectKey,
    specs: [&Value; 2],
    kinds: &Kinds,
) -> Option<Effect> {
    let [before, after] = specs.map(|spec| by_template(&key.kind, spec, kinds));
    let (had, has) = (all_names(&before), all_names(&after));
    // A removed template may only have been renamed.
    let detached: BTreeSet<String> = before
        .iter()
        .flat_map(|(template, names)| names.difference(after.get(template).unwrap_or(&has)))
        .cloned()
        .collect();
    let Some(names) = listed(&detached) else {
        let [before, after] = specs.map(|spec| mounted(&key.kind, spec, kinds));
        let names = listed(&(&before - &after))?;
        let message = format!("tasks of {key} no longer mount volume {names}");
        return Some(Effect::new(EffectKind::DetachesData, key, message));
    };
    let instead = listed(&(&has - &had)).map(|new| format!("volume {new} starts empty, and "));
    let instead = instead.unwrap_or_default();
    let message = format!("{instead}tasks of {key} start without the data of volume {names}");
    Some(detaches(key, message, owner, detached))
}

fn detaches(
    key: &ObjectKey,
    message: String,
    owner: &ObjectKey,
    names: BTreeSet<String>,
) -> Effect {
    Effect {
        volumes: Some((owner.clone(), names)),
        ..Effect::new(EffectKind::DetachesData, key, message)
    }
}

/// Whether the plan creates what may be this object under a new name, with empty volumes.
pub(crate) fn is_replaced_by_empty(
    live: &ObservedObject,
    plan: &Plan,
    loaded: &LoadedCommit,
    kinds: &Kinds,
) -> bool {
    let kind = &live.key.kind;
    let names = |spec: Value| all_names(&by_template(kind, &spec, kinds));
    let had = names(live.spec.value());
    let new = plan.steps.iter().filter(|it| it.kind == StepKind::Create);
    new.filter(|it| it.object.kind == *kind && it.object.namespace == live.key.namespace)
        .filter_map(|it| loaded.object(&it.object))
        .any(|it| kinds.is_volume(kind) || !names(it.desired.spec.value()).is_disjoint(&had))
}

/// The plan's detached volumes as diagnostics, each with the age of its last backup if `backups`
/// has the cluster's statuses and the time.
pub fn detached_volumes(
    plan: &Plan,
    loaded: &LoadedCommit,
    backups: Option<(&[BackupStatus], WallTime)>,
) -> Vec<Fault> {
    let diagnostics = plan.effects.iter().filter_map(|effect| {
        let (owner, names) = effect.volumes.as_ref()?;
        let age = backups.map(|(all, now)| backup_ages(all, now, owner, names));
        let message = format!("{}{}", effect.message, age.unwrap_or_default());
        let key = effect.object.as_ref()?;
        let Some(object) = loaded.object(key) else {
            return Some(Fault::for_file(Code::VolumeLeft, "", message, HINT));
        };
        let step = plan.all_steps().find(|it| it.object == *key)?;
        let mut written = step.fields.iter().filter(|it| it.after.is_some());
        let field = written.find(|it| it.path.split('/').any(|part| part == "volumes"));
        let (pointer, hint) = (field.map_or("/spec", |it| &it.path), HINT.to_owned());
        Some(diagnostic_at(
            object,
            pointer,
            Code::VolumeLeft,
            message,
            hint,
        ))
    });
    sort_and_truncate(diagnostics.collect())
}

/// The age of the last backup of an object's volumes, in parentheses.
fn backup_ages(
    all: &[BackupStatus],
    now: WallTime,
    owner: &ObjectKey,
    names: &BTreeSet<String>,
) -> String {
    let ages = names.iter().map(|name| {
        let series = all.iter();
        let series = series.filter(|it| it.object == *owner && it.volume == *name);
        match (names.len(), describe_age(series, now)) {
            (1, age) => age,
            (_, age) => format!("'{name}': {age}"),
        }
    });
    let ages = Vec::from_iter(ages).join("; ");
    format!(" ({})", truncate(&ages, MAX_NAMES_LENGTH))
}

/// The task templates of a specification. They are keyed by name if they have one, since their
/// indices may shift.
pub(super) fn templates<'a>(
    kind: &str,
    spec: &'a Value,
    kinds: &Kinds,
) -> Vec<(String, &'a Value)> {
    let pointers = kinds
        .get(kind)
        .map(|it| template_pointers(&it.templates, spec));
    let found = pointers.into_iter().flatten().filter_map(|place| {
        let template = spec.pointer(&place)?;
        Some((name_of(template).unwrap_or(place), template))
    });
    found.collect()
}

/// The volumes of a template, with their names.
pub(super) fn volumes_of(template: &Value) -> impl Iterator<Item = (String, &Value)> {
    let declared = template.get("volumes").and_then(Value::as_array);
    let declared = declared.into_iter().flatten();
    declared.filter_map(|it| Some((name_of(it)?, it)))
}

fn name_of(value: &Value) -> Option<String> {
    value.get("name")?.as_str().map(str::to_owned)
}

fn by_template(kind: &str, spec: &Value, kinds: &Kinds) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, template) in templates(kind, spec, kinds) {
        let names = volumes_of(template).map(|(name, _)| name);
        all.entry(name).or_default().extend(names);
    }
    all
}

/// The volumes that a specification mounts: its own, and the Volumes that it writes to.
fn mounted(kind: &str, spec: &Value, kinds: &Kinds) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for template in kinds.task_templates(kind, spec) {
        let own = template.volumes.iter().filter(|it| !it.path.is_empty());
        names.extend(own.map(|it| it.name.clone()));
        for mount in template.runs().flat_map(|run| &run.mounts) {
            names.extend(mount.volume.clone());
            names.extend(mount.shared_volume.clone().filter(|_| !mount.read_only));
        }
    }
    names
}

fn all_names(by_template: &BTreeMap<String, BTreeSet<String>>) -> BTreeSet<String> {
    by_template.values().flatten().cloned().collect()
}

/// Formats names for a message. `None` if there are none.
fn listed(names: &BTreeSet<String>) -> Option<String> {
    let quoted: Vec<String> = names.iter().map(|name| format!("'{name}'")).collect();
    (!quoted.is_empty()).then(|| truncate(&quoted.join(", "), MAX_NAMES_LENGTH))
}
