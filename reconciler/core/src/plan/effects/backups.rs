//! Finds the updates that end backups, or expire existing ones.

use std::collections::BTreeMap;

use kelson_model::backup_schedule::MANUAL;
use kelson_model::backup_spec::{BackupSpec, Retention};
use kelson_model::cluster::CLUSTER;
use kelson_model::object::ObjectKey;
use serde::Deserialize as _;
use serde_json::Value;

use super::effect::{Effect, EffectKind};
use super::volumes::{templates, volumes_of};
use crate::manifest::Kinds;

/// What protects a piece of data.
struct Setting {
    keep: Retention,
    is_manual: bool,
}

pub(super) fn of_update(key: &ObjectKey, specs: [&Value; 2], kinds: &Kinds) -> Vec<Effect> {
    let [before, after] = specs.map(|spec| settings(key, spec, kinds));
    let effects = before.iter().filter_map(|(data, old)| {
        // A volume that is gone has an effect of its own.
        let (old, new) = (old.as_ref()?, after.get(data)?);
        let (kind, message) = match new {
            None => (
                EffectKind::RemovesProtection,
                format!("{data} is no longer backed up"),
            ),
            Some(new) => match lowered(old.keep, new.keep) {
                Some(counts) => (
                    EffectKind::ExpiresBackups,
                    format!("backups of {data} expire, because `keep` lowers {counts}"),
                ),
                None if new.is_manual && !old.is_manual => (
                    EffectKind::RemovesProtection,
                    format!("{data} is no longer backed up on a schedule"),
                ),
                None => return None,
            },
        };
        Some(Effect::new(kind, key, message))
    });
    effects.collect()
}

/// Describes each piece of an object's data, with its backup setting if that is on.
fn settings(key: &ObjectKey, spec: &Value, kinds: &Kinds) -> BTreeMap<String, Option<Setting>> {
    let setting = |owner: &Value| {
        let written = owner.get("backup")?;
        let backup = BackupSpec::deserialize(written).ok();
        backup.filter(BackupSpec::is_on).map(|it| Setting {
            keep: Retention::declared(written),
            is_manual: it.schedule == MANUAL,
        })
    };
    if key.kind == CLUSTER {
        return BTreeMap::from([("the control plane".to_owned(), setting(spec))]);
    }
    if kinds.is_volume(&key.kind) {
        return BTreeMap::from([(key.to_string(), setting(spec))]);
    }
    let mut all: BTreeMap<String, Option<Setting>> = BTreeMap::new();
    for (_, template) in templates(&key.kind, spec, kinds) {
        for (name, volume) in volumes_of(template) {
            // As in the kernel, the first setting covers all volumes of the name.
            let known = all.entry(format!("volume '{name}' of {key}")).or_default();
            *known = known.take().or_else(|| setting(volume));
        }
    }
    all
}

/// Lists the retention counts that fall.
fn lowered(old: Retention, new: Retention) -> Option<String> {
    let [old, new] = [old, new].map(|keep| {
        [
            ("last", keep.last.max(1)),
            ("hourly", keep.hourly),
            ("daily", keep.daily),
            ("weekly", keep.weekly),
            ("monthly", keep.monthly),
            ("yearly", keep.yearly),
        ]
    });
    let lowered = old.into_iter().zip(new).filter(|(old, new)| new.1 < old.1);
    let lowered = lowered.map(|((name, from), (_, to))| format!("{name} from {from} to {to}"));
    Some(Vec::from_iter(lowered).join(", ")).filter(|it| !it.is_empty())
}
