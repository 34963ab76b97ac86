//! Pins image tags to digests, and finds the objects that must wait for a download.
//!
//! *Guarantees*: pins live only in the kernel's generations, so they survive restarts and leader
//! changes. A tag is looked up only if no retained generation has the same `run`. An update costs
//! what has changed, plus the objects that still wait.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, IMAGE_DIGEST, ImageQuery, TagUse};
use kelson_model::object::{Lifecycle, ObjectKey};
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use serde_json::{Value, json};

use crate::diff::as_kept;
use crate::manifest::{FRAMEWORK, Kinds, Loaded, LoadedObject, Objects, changed_keys, fault_at};
use crate::observed::{Observed, ObservedObject};

/// What is known of registries and caches. No method waits.
pub trait Downloads {
    /// The digest of a tag that `object` uses.
    fn digest(&mut self, object: &LoadedObject, query: &ImageQuery) -> Result<Digest, Delay>;

    /// Whether everything that `spec` needs is downloaded. `live` differs from the key of `object`
    /// during a rename.
    fn prefetched(
        &mut self,
        object: &LoadedObject,
        live: &ObjectKey,
        spec: Spec,
    ) -> Result<(), Delay>;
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
    /// Those of them that differ from the kernel's.
    open: BTreeSet<ObjectKey>,
}

impl Pinning {
    /// Returns `loaded` with digests and delays, and an error for each failure; `None` if no object
    /// downloads anything.
    pub fn update(
        &mut self,
        loaded: &Loaded,
        observed: &Observed,
        kinds: &Kinds,
        downloads: &mut dyn Downloads,
    ) -> Option<(Loaded, Vec<Fault>)> {
        let dirty = self.take_in(&loaded.objects, observed, kinds);
        if self.relevant.is_empty() {
            return None;
        }
        let (mut delayed, mut faults) = (BTreeMap::new(), Vec::new());
        let renamed = LazyCell::new(|| renamed_back(observed, loaded));
        for original in dirty.iter().filter_map(|key| loaded.object(key)) {
            let (key, mut object) = (&original.desired.key, original.clone());
            let live = observed
                .get(key)
                .or_else(|| observed.get(&former(key, &original.desired.lifecycle)?))
                .or_else(|| renamed.get(key).copied());
            let result = pin(&mut object, live, kinds, downloads)
                .and_then(|()| prefetch(&object, live, kinds, downloads));
            let is_settled = |it: &ObservedObject| {
                it.key == *key && *it.accepted_spec() == effective(&object, live)
            };
            if result.is_err() || !live.is_some_and(is_settled) {
                self.open.insert(key.clone());
            }
            if let Err((pointer, delay)) = result {
                faults.extend(delay.is_failure.then(|| fault(&object, &pointer, &delay)));
                delayed.insert(key.clone(), delay);
            }
            self.pinned.insert(Arc::new(object));
        }
        Some((
            Loaded {
                objects: self.pinned.clone(),
                delayed,
                ..loaded.clone()
            },
            faults,
        ))
    }

    /// Returns the objects to pin again.
    fn take_in(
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
        .former(key)
        .filter(|it| it.namespace == key.namespace)
}

/// The renamed objects that a rollback gives their old names back, by those names.
fn renamed_back<'a>(
    observed: &'a Observed,
    loaded: &Loaded,
) -> BTreeMap<ObjectKey, &'a ObservedObject> {
    let renamed = observed
        .values()
        .filter_map(|it| Some((former(&it.key, &it.lifecycle)?, it)));
    renamed.filter(|(_, it)| !loaded.wants(&it.key)).collect()
}

/// The specification that the kernel would put in force: ignored fields keep their values.
fn effective(object: &LoadedObject, live: Option<&ObservedObject>) -> Spec {
    match live {
        Some(live) => as_kept(&object.desired, live).spec.clone(),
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

fn pin(
    object: &mut LoadedObject,
    live: Option<&ObservedObject>,
    kinds: &Kinds,
    downloads: &mut dyn Downloads,
) -> Result<(), Blocked> {
    let kind = &object.desired.key.kind;
    let mut known = live.map(|it| it.image_pins.clone()).unwrap_or_default();
    let accepted = live
        .into_iter()
        .flat_map(|it| tags(kind, it.accepted_spec(), kinds));
    known.extend(accepted.filter_map(|it| Some((it.fingerprint, it.digest?))));
    let (mut spec, mut blocked) = (object.desired.spec.value(), Vec::new());
    for tag in tags(kind, &effective(object, live), kinds) {
        if tag.digest.is_some() {
            continue;
        }
        let digest = known
            .get(&tag.fingerprint)
            .cloned()
            .map_or_else(|| downloads.digest(object, &tag.query), Ok);
        for run in &tag.runs {
            match (
                &digest,
                spec.pointer_mut(run).and_then(Value::as_object_mut),
            ) {
                (Ok(digest), Some(run)) => drop(run.insert(IMAGE_DIGEST.to_owned(), json!(digest))),
                (Ok(_), None) => {}
                (Err(delay), _) => blocked.push((format!("{run}/image"), delay.clone())),
            }
        }
    }
    object.desired.spec = spec.into();
    blocked
        .into_iter()
        .min_by_key(|(_, it)| !it.is_failure)
        .map_or(Ok(()), Err)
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
        None if key.kind == FRAMEWORK => Vec::new(),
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

fn fault(object: &LoadedObject, pointer: &str, delay: &Delay) -> Fault {
    let hint = "the object stays as it is; the download is retried without a new commit";
    fault_at(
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
