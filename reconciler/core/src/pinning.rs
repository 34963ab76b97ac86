//! Pins image tags to digests, and finds the objects that wait for a signature or a download.
//!
//! *Guarantees*: pins live only in the kernel's generations, so they survive restarts and leader
//! changes. A workload's tag is looked up only if no retained generation has the same `run`, or if
//! its source follows tags. Otherwise, an update costs what has changed, plus the objects that
//! still wait; if a hook has an image, it also scans all pins.

mod hooks;
mod signatures;
mod stale_digests;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, IMAGE_DIGEST, ImageQuery, TagUse, images_of};
use kelson_model::lifecycle::Hook;
use kelson_model::object::{Lifecycle, ObjectKey};
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use kelson_model::task_security::KeyRule;
use serde_json::{Value, json};

use self::hooks::{Pin, Release};
use crate::diff::with_preserved_fields;
use crate::hook_stamp;
use crate::manifest::{
    FRAMEWORK, Kinds, LoadedCommit, LoadedObject, Objects, changed_keys, diagnostic_at,
};
use crate::observed::{Observed, ObservedObject};

/// The known state of registries and caches. No method blocks.
pub trait Downloads {
    /// The digest of a tag that `object` uses.
    fn digest(&mut self, object: &LoadedObject, query: &ImageQuery) -> Result<Digest, Delay>;

    /// Whether an image of `object`, which `query` names by digest, has a signature for each rule.
    fn verified(
        &mut self,
        object: &LoadedObject,
        query: &ImageQuery,
        rules: &[KeyRule],
    ) -> Result<(), Delay>;

    /// Whether everything that `spec` needs is downloaded. `live` differs from the key of `object`
    /// during a rename.
    fn prefetched(
        &mut self,
        object: &LoadedObject,
        live: &ObjectKey,
        spec: Spec,
    ) -> Result<(), Delay>;

    /// Whether new workloads replace those of another cluster, and so need their downloads first.
    fn is_arriving(&self) -> bool {
        false
    }

    /// Whether a tag that has moved is deployed, as in a preview.
    fn follows_tags(&self) -> bool {
        false
    }
}

/// The pinned objects, kept from one plan to the next.
#[derive(Debug, Default)]
pub struct Pinning {
    kinds: Option<Digest>,
    wanted: Objects,
    observed: Observed,
    pinned: Objects,
    /// The objects with anything to download.
    relevant: BTreeSet<ObjectKey>,
    /// Those of them that differ from the kernel's, and the hooks.
    open: BTreeSet<ObjectKey>,
    /// The tags of those that are not hooks.
    pins: BTreeMap<ObjectKey, Vec<Pin>>,
    /// The hooks for which no release has looked up a tag since they last ran.
    current_hooks: BTreeSet<ObjectKey>,
}

impl Pinning {
    /// Returns `loaded` with digests and delays, and an error for each failure; `None` if no object
    /// downloads anything.
    pub fn update(
        &mut self,
        loaded: &LoadedCommit,
        observed: &Observed,
        kinds: &Kinds,
        downloads: &mut dyn Downloads,
    ) -> Option<(LoadedCommit, Vec<Fault>)> {
        let mut dirty = self.collect_dirty(&loaded.objects, observed, kinds);
        if self.relevant.is_empty() {
            return None;
        }
        let follows_tags = downloads.follows_tags();
        if follows_tags {
            dirty.clone_from(&self.relevant);
        }
        let (mut delayed, mut faults) = (BTreeMap::new(), Vec::new());
        let renamed = LazyCell::new(|| renamed_back(observed, loaded));
        let live_of = |object: &LoadedObject| {
            let key = &object.desired.key;
            observed
                .get(key)
                .or_else(|| observed.get(&former(key, &object.desired.lifecycle)?))
                .or_else(|| renamed.get(key).copied())
        };
        let objects = dirty.iter().filter_map(|key| loaded.object(key)).cloned();
        let (hooks, workloads): (Vec<LoadedObject>, Vec<LoadedObject>) =
            objects.partition(|it| it.desired.lifecycle.hook.is_some());
        let mut results = Vec::new();
        for mut object in workloads {
            let live = live_of(&object);
            let (pins, result) = pin(&mut object, live, kinds, |object, query, known| {
                match known {
                    // It keeps its image while the registry does not answer.
                    Some(known) if follows_tags => {
                        Ok(downloads.digest(object, query).unwrap_or(known))
                    }
                    Some(known) => Ok(known),
                    None => downloads.digest(object, query),
                }
            });
            self.pins.insert(object.desired.key.clone(), pins);
            results.push((object, live, result));
        }
        let is_partial = !loaded.faults.is_empty() || !loaded.waiting.is_empty();
        let pins = &self.pins;
        let release = LazyCell::new(|| Release::from_pins(pins, is_partial));
        let were_current = std::mem::take(&mut self.current_hooks);
        for mut hook in hooks {
            let (key, live) = (hook.desired.key.clone(), live_of(&hook));
            // A failure hook is always due, and should not depend on the registry.
            let is_on_failure = hook.desired.lifecycle.hook == Some(Hook::OnFailure);
            let follows = follows_tags && !is_on_failure;
            let is_current = is_on_failure
                || !release.resolves_tags
                    && (were_current.contains(&key) || !live.is_some_and(hook_stamp::is_due));
            let (_, result) = pin(&mut hook, live, kinds, |hook, query, known| {
                let current = known.filter(|_| is_current);
                let own = current.clone().filter(|_| !follows || is_partial);
                release.digest((&key.namespace, query.image.as_str()), own, || {
                    let fallback = current.filter(|_| follows);
                    downloads
                        .digest(hook, query)
                        .or_else(|it| fallback.ok_or(it))
                })
            });
            self.current_hooks.extend(is_current.then(|| key.clone()));
            self.open.insert(key);
            results.push((hook, live, result));
        }
        for (mut object, live, result) in results {
            if follows_tags {
                // A new image must count as a new release, which ends the rollback of a failed one.
                let (written, pinned) =
                    (object.desired.written.take(), object.desired.spec.digest());
                object.desired.written =
                    written.map(|it| Digest::of(format!("{it}{pinned}").as_bytes()));
            }
            let key = &object.desired.key;
            let rules = signatures::key_rules(&key.namespace, loaded, observed);
            let result = result
                .and_then(|()| stale_digests::check(&object, live, kinds, downloads))
                .and_then(|()| signatures::verify(&object, live, &rules, kinds, downloads))
                .and_then(|()| prefetch(&object, live, kinds, downloads));
            let is_settled = |it: &ObservedObject| {
                it.key == *key && *it.accepted_spec() == effective(&object, live)
            };
            if result.is_err() || !live.is_some_and(is_settled) {
                self.open.insert(key.clone());
            }
            if let Err((pointer, delay)) = result {
                faults.extend(
                    delay
                        .is_failure
                        .then(|| download_error(&object, &pointer, &delay)),
                );
                delayed.insert(key.clone(), delay);
            }
            self.pinned.insert(Arc::new(object));
        }
        Some((
            LoadedCommit {
                objects: self.pinned.clone(),
                delayed,
                ..loaded.clone()
            },
            faults,
        ))
    }

    /// Returns the objects to pin again.
    fn collect_dirty(
        &mut self,
        wanted: &Objects,
        observed: &Observed,
        kinds: &Kinds,
    ) -> BTreeSet<ObjectKey> {
        let mut dirty = std::mem::take(&mut self.open);
        let has_pins = !self.relevant.is_empty();
        if has_pins {
            dirty.extend(changed_keys(&self.observed, observed).into_iter().cloned());
        } else {
            self.pinned = wanted.clone();
        }
        for key in wanted.changed_since(&self.wanted) {
            let object = wanted.get(key);
            self.pins.remove(key);
            if object.is_some_and(|it| may_download(it)) {
                self.relevant.insert(key.clone());
                dirty.insert(key.clone());
            } else if has_pins {
                self.relevant.remove(key);
                match object {
                    Some(object) => self.pinned.insert(Arc::clone(object)),
                    None => drop(self.pinned.remove(key)),
                }
            }
        }
        (self.wanted, self.observed) = (wanted.clone(), observed.clone());
        if self.kinds.replace(kinds.fingerprint().clone()) != self.kinds {
            return self.relevant.clone();
        }
        dirty.retain(|key| self.relevant.contains(key));
        dirty
    }
}

/// A cheap test without false negatives.
fn may_download(object: &LoadedObject) -> bool {
    let text = object.desired.spec.text();
    text.contains("\"image\":") || text.contains("\"url\":")
}

/// The name that an object had in its namespace.
fn former(key: &ObjectKey, lifecycle: &Lifecycle) -> Option<ObjectKey> {
    lifecycle
        .previous_key(key)
        .filter(|it| it.namespace == key.namespace)
}

/// The renamed objects that a rollback gives their old names back, by those names.
fn renamed_back<'a>(
    observed: &'a Observed,
    loaded: &LoadedCommit,
) -> BTreeMap<ObjectKey, &'a ObservedObject> {
    let renamed = observed
        .values()
        .filter_map(|it| Some((former(&it.key, &it.lifecycle)?, it)));
    renamed.filter(|(_, it)| !loaded.wants(&it.key)).collect()
}

/// The specification that the kernel would activate: ignored fields keep their values.
fn effective(object: &LoadedObject, live: Option<&ObservedObject>) -> Spec {
    match live {
        Some(live) => with_preserved_fields(&object.desired, live).spec.clone(),
        None => object.desired.spec.clone(),
    }
}

/// The tags of a specification.
pub fn tags(kind: &str, spec: &Spec, kinds: &Kinds) -> Vec<TagUse> {
    let spec = spec.value();
    TagUse::all(&spec, &kinds.programs(kind, &spec))
}

/// A delay, and the pointer of its field.
type Blocked = (String, Delay);

/// Writes the digests that `choose` returns. It receives that of a retained generation, if any.
fn pin(
    object: &mut LoadedObject,
    live: Option<&ObservedObject>,
    kinds: &Kinds,
    mut choose: impl FnMut(&LoadedObject, &ImageQuery, Option<Digest>) -> Result<Digest, Delay>,
) -> (Vec<Pin>, Result<(), Blocked>) {
    let kind = &object.desired.key.kind;
    let mut known = live.map(|it| it.image_pins.clone()).unwrap_or_default();
    let accepted = live
        .map(|it| tags(kind, it.accepted_spec(), kinds))
        .unwrap_or_default();
    known.extend(
        accepted
            .iter()
            .filter_map(|it| Some((it.fingerprint.clone(), it.digest.clone()?))),
    );
    let (mut spec, mut pins, mut blocked) = (object.desired.spec.value(), Vec::new(), Vec::new());
    for tag in tags(kind, &effective(object, live), kinds) {
        let known = known.get(&tag.fingerprint);
        let digest = tag
            .digest
            .clone()
            .map_or_else(|| choose(object, &tag.query, known.cloned()), Ok);
        for run in tag.runs.iter().filter(|_| tag.digest.is_none()) {
            // A hook that waits keeps its digest: losing it would count as a change.
            if let Some(digest) = digest.as_ref().ok().or(known)
                && let Some(Value::Object(run)) = spec.pointer_mut(run)
            {
                run.insert(IMAGE_DIGEST.to_owned(), json!(digest));
            }
            if let Err(delay) = &digest {
                blocked.push((format!("{run}/image"), delay.clone()));
            }
        }
        pins.push(Pin {
            is_pending: !accepted
                .iter()
                .any(|it| it.digest.as_ref() == digest.as_ref().ok()),
            is_new: known.is_none(),
            image: tag.query.image,
            digest,
        });
    }
    object.desired.spec = spec.into();
    let most_severe = blocked.into_iter().min_by_key(|(_, it)| !it.is_failure);
    (pins, most_severe.map_or(Ok(()), Err))
}

/// Whether `after` has an image or an artifact that `before` lacks.
pub fn needs_pull(kind: &str, before: &Spec, after: &Spec, kinds: &Kinds) -> bool {
    let present = needs(kind, before, kinds);
    kind != FRAMEWORK
        && needs(kind, after, kinds)
            .iter()
            .any(|it| !present.contains(it))
}

/// The images of a specification, by digest where they are pinned.
pub fn pinned_images(kind: &str, spec: &Spec, kinds: &Kinds) -> Vec<ImageQuery> {
    let spec = spec.value();
    let images = images_of(&spec, &kinds.programs(kind, &spec));
    images.into_iter().map(|it| it.1).collect()
}

fn prefetch(
    object: &LoadedObject,
    live: Option<&ObservedObject>,
    kinds: &Kinds,
    downloads: &mut dyn Downloads,
) -> Result<(), Blocked> {
    let (key, spec) = (&object.desired.key, effective(object, live));
    let present = match live {
        Some(live) => needs(&key.kind, live.accepted_spec(), kinds),
        None if key.kind == FRAMEWORK || downloads.is_arriving() => Vec::new(),
        // A new workload has no task to stop.
        None => return Ok(()),
    };
    let mut wanted = needs(&key.kind, &spec, kinds).into_iter();
    let Some((pointer, _)) = wanted.find(|it| !present.contains(it)) else {
        return Ok(());
    };
    downloads
        .prefetched(object, live.map_or(key, |it| &it.key), spec)
        .map_err(|delay| (pointer, delay))
}

/// What a specification downloads: the pointer of each field, and all that identifies the content.
fn needs(kind: &str, spec: &Spec, kinds: &Kinds) -> Vec<(String, Value)> {
    let spec = spec.value();
    let need = |base: &str, fields: &[&str]| {
        let value = |field: &&str| spec.pointer(&format!("{base}/{field}"));
        let first = fields.first().filter(|it| value(it).is_some())?;
        Some((
            format!("{base}/{first}"),
            json!(fields.iter().map(value).collect::<Vec<_>>()),
        ))
    };
    if kind == FRAMEWORK {
        return Vec::from_iter(need("", &["component/url", "digest"]));
    }
    let runs = kinds
        .programs(kind, &spec)
        .into_iter()
        .map(|it| it + "/run");
    let all = runs.flat_map(|run| {
        [
            need(&run, &["image", IMAGE_DIGEST, "pullSecret"]),
            need(&run, &["artifacts"]),
        ]
    });
    all.flatten().collect()
}

fn download_error(object: &LoadedObject, pointer: &str, delay: &Delay) -> Fault {
    let hint = "the object stays as it is; a failed download is retried without a new commit";
    diagnostic_at(
        object,
        &format!("/spec{pointer}"),
        Code::DownloadFailed,
        delay.message.clone(),
        hint.to_owned(),
    )
}

/// A specification without image digests, which is the same before and after its tags resolve.
pub(crate) fn unpinned(spec: Spec) -> Spec {
    fn strip(value: &mut Value) {
        if let Some(Value::Object(run)) = value.get_mut("run") {
            run.remove(IMAGE_DIGEST);
        }
        match value {
            Value::Object(fields) => fields.values_mut().for_each(strip),
            Value::Array(items) => items.iter_mut().for_each(strip),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    if !spec.text().contains(IMAGE_DIGEST) {
        return spec;
    }
    let mut value = spec.value();
    strip(&mut value);
    value.into()
}
