//! Finds the images whose signatures must be verified before an object is accepted.
//!
//! *Caveats*: an image of a retained generation is not verified again, so a registry outage blocks
//! neither a rollback nor another change. A new rule therefore affects only new images.

use std::collections::BTreeSet;

use kelson_model::image_pins::images_of;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::task_security::KeyRule;

use super::{Blocked, Downloads, effective, pinned_images};
use crate::manifest::{Kinds, LoadedCommit, LoadedObject, security_rules};
use crate::observed::{Observed, ObservedObject};

/// The rules of a namespace and its ancestors. Both the cluster's and the commit's count: the
/// commit may add a rule, and its change of one may be held or belong to another source.
pub(super) fn key_rules(
    namespace: &Namespace,
    loaded: &LoadedCommit,
    observed: &Observed,
) -> Vec<KeyRule> {
    let mut rules = BTreeSet::new();
    for path in namespace.ancestors() {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("default", path));
        let Ok(parent) = parent.parse::<Namespace>() else {
            continue;
        };
        let key = ObjectKey::new(NAMESPACE, parent, name);
        let live = observed.get(&key).map(|it| &it.spec);
        let wanted = loaded.object(&key).map(|it| &it.desired.spec);
        let declared = live.into_iter().chain(wanted);
        let declared = declared.filter_map(|spec| security_rules(&key, spec));
        let own = declared.filter(|it| it.0.as_str() == path);
        rules.extend(own.filter_map(|it| it.1.key_rule(path)));
    }
    rules.into_iter().collect()
}

/// Verifies the images that an object adds. All are requested, so that they proceed in parallel.
pub(super) fn verify(
    object: &LoadedObject,
    live: Option<&ObservedObject>,
    rules: &[KeyRule],
    kinds: &Kinds,
    downloads: &mut dyn Downloads,
) -> Result<(), Blocked> {
    if rules.is_empty() {
        return Ok(());
    }
    let kind = &object.desired.key.kind;
    let accepted = live.map(|it| pinned_images(kind, it.accepted_spec(), kinds));
    let accepted = accepted.unwrap_or_default();
    let is_retained = |image: &str| {
        let mut pins = live.into_iter().flat_map(|it| it.image_pins.values());
        accepted.iter().any(|it| it.image == image)
            || pins.any(|digest| image.ends_with(&format!("@{digest}")))
    };
    let (spec, mut blocked) = (effective(object, live).value(), Vec::new());
    for (pointer, query) in images_of(&spec, &kinds.programs(kind, &spec)) {
        if !is_retained(&query.image)
            && let Err(delay) = downloads.verified(object, &query, rules)
        {
            blocked.push((pointer, delay));
        }
    }
    let most_severe = blocked.into_iter().min_by_key(|(_, it)| !it.is_failure);
    most_severe.map_or(Ok(()), Err)
}
