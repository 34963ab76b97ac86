//! Releases: which part of a specification decides what its tasks run, and how to return to one.
//!
//! A release consists of the template fields that a task is started with, except the values of
//! secrets. A kind can add fields of its own with the schema annotation `x-kelson-release`. A
//! release is named after the generation that began it.
//!
//! *Guarantees*: [`TemplateReader::restore`] returns a specification of its target's release.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::autoscale;
use crate::feature::Feature;
use crate::id::{Digest, Revision};
use crate::principal::Principal;
use crate::secret::{SECRET_REF, secret_pointers};
use crate::spec::{Spec, find};
use crate::template_reader::TemplateReader;

/// The schema annotation that lists a kind's own fields which belong to a release.
const RELEASE_FIELDS: &str = "x-kelson-release";
/// The schema annotation that lists a kind's counts, besides its `count`.
const COUNT_FIELDS: &str = "x-kelson-counts";

/// The template fields that [`crate::template::TaskTemplate::content_id`] covers.
const STARTED_WITH: [&str; 16] = [
    "health",
    "init",
    "limits",
    "network/kubernetes",
    "network/publishNotReady",
    "network/resolvableHostname",
    "placement/acrossVersions",
    "placement/constraints",
    "ports",
    "readiness",
    "resources",
    "roleCheck",
    "run",
    "stop",
    "unreachable/tasks",
    "volumes",
];

/// The template fields that decide where and within which bounds a program runs, but not what it
/// does.
const BOUNDS: [&str; 5] = ["limits", "placement", "resources", "stop", "unreachable"];

/// A commit that changed an object. Its author comes from git and is not verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CommitRef {
    /// The commit.
    pub revision: Revision,
    /// Its author's name.
    pub author: String,
}

impl CommitRef {
    /// Maximum number of commits that are recorded for one change of an object.
    pub const MAX_PER_CHANGE: usize = 8;

    /// Its author, as the principal of a change.
    pub fn principal(&self) -> Principal {
        Principal::new(&self.author, "git")
    }
}

/// The release that an object's new tasks run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseRef {
    /// The generation that began it.
    pub number: u64,
    /// The newest commit that made it; absent for a manual edit, or if unknown.
    pub commit: Option<Revision>,
}

/// What became of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ReleaseState {
    /// New tasks run it.
    Current,
    /// A later release replaced it.
    Superseded,
    /// A later release replaced it before its rollout completed.
    Incomplete,
    /// A user or its scheduler rolled it back.
    RolledBack,
}

/// One release of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseView {
    /// The generation that began it.
    pub number: u64,
    /// What became of it.
    pub state: ReleaseState,
    /// The revision that deployed it; absent for a manual edit.
    pub revision: Option<Revision>,
    /// The revision that the workload was accepted from before, to compare it with.
    pub previous: Option<Revision>,
    /// The commits between those two that made it, newest first; empty if unknown.
    pub commits: Vec<CommitRef>,
    /// The author of its newest commit, or the user who edited the workload.
    pub by: Option<Principal>,
    /// When it began, in RFC 3339.
    pub at: Option<String>,
}

impl ReleaseView {
    /// The newest commit that made it or, if that is unknown, the revision that deployed it.
    pub fn commit(&self) -> Option<&Revision> {
        let newest = self.commits.first().map(|it| &it.revision);
        newest.or(self.revision.as_ref())
    }
}

impl TemplateReader<'_> {
    /// Identifies a specification's release. It covers all fields if the specification has no
    /// templates, or an invalid one.
    pub fn release_digest(&self, spec: &Spec) -> Digest {
        let whole = || spec.digest();
        if self.kind.is_none() {
            return whole();
        }
        let (mut spec, blank) = (spec.value(), Value::from(Digest::of(&[]).to_string()));
        self.set_secrets(&mut spec, |_| Some(&blank));
        let id = |place: String| Some(self.read_one(&spec, &place).ok()?.content_id());
        let ids: Option<Vec<u64>> = self.pointers(&spec).into_iter().map(id).collect();
        let Some(ids) = ids.filter(|it| !it.is_empty()) else {
            return whole();
        };
        let pointers = self.own_release_fields(&spec);
        let fields = Vec::from_iter(pointers.iter().map(|it| find(&spec, it)));
        Spec::from(json!({"templates": ids, "fields": fields})).digest()
    }

    /// Whether the tasks of two specifications run the same, apart from the values of secrets.
    pub fn is_same_release(&self, one: &Spec, other: &Spec) -> bool {
        one == other
            || Feature::Releases.is_in(self.version)
                && self.release_digest(one) == self.release_digest(other)
    }

    /// Whether their releases differ at most in resources, limits, placement and how tasks stop.
    pub fn has_same_programs(&self, one: &Spec, other: &Spec) -> bool {
        if !Feature::Releases.is_in(self.version) {
            return one == other;
        }
        let (mut bounded, from) = (one.value(), other.value());
        for place in self.kind.iter().flat_map(|it| &it.templates) {
            for field in BOUNDS {
                copy(&mut bounded, &from, &steps(&format!("{place}/{field}")));
            }
        }
        self.is_same_release(&bounded.into(), other)
    }

    /// Like [`Self::restore`], but keeps changed resources, limits, placement and stop settings
    /// too, which makes a new release of the target's programs.
    pub fn restore_programs(&self, target: &Spec, base: &Spec, current: &Spec) -> Spec {
        self.merge([target, base, current], &BOUNDS)
    }

    /// Returns to the release of `target` from that of `current`, which began as `base`.
    ///
    /// It undoes everything that came with that release, because fields such as a plan or a gate
    /// can refer to its tasks. It keeps the changes from `base` to `current`, and the current
    /// counts, secrets, volume sizes and backups.
    pub fn restore(&self, target: &Spec, base: &Spec, current: &Spec) -> Spec {
        self.merge([target, base, current], &[])
    }

    /// Of the target's release, only the template fields in `merged` can change.
    fn merge(&self, [target, base, current]: [&Spec; 3], merged: &[&str]) -> Spec {
        if !Feature::Releases.is_in(self.version) {
            return target.clone();
        }
        let (target, current) = (target.value(), current.value());
        let frozen = [&target, &current].map(|it| self.release_fields(it, merged));
        let merge = Merge {
            frozen: frozen.into_iter().flatten().collect(),
        };
        let merged = merge.value("", Some(target), Some(&base.value()), Some(&current));
        let mut spec = merged.unwrap_or_default();
        self.copy_counts(&mut spec, &current);
        for place in self.kind.iter().flat_map(|it| &it.templates) {
            for field in ["size", "backup"] {
                let pattern = format!("{place}/volumes/*/{field}");
                copy(&mut spec, &current, &steps(&pattern));
            }
        }
        let digests: BTreeMap<&str, &Value> = (self.secrets(&current).iter())
            .filter_map(|it| find(&current, it))
            .filter_map(|it| Some((it.get(SECRET_REF)?.as_str()?, it.get("digest")?)))
            .collect();
        self.set_secrets(&mut spec, |name| digests.get(name).copied());
        spec.into()
    }

    /// `spec` with the counts of `current`.
    pub fn with_counts(&self, spec: &Spec, current: &Spec) -> Spec {
        let mut spec = spec.value();
        self.copy_counts(&mut spec, &current.value());
        spec.into()
    }

    /// Whether the field at a JSON pointer is a count, or belongs to the autoscaling policy.
    pub fn is_count(&self, pointer: &str) -> bool {
        let policy = self.kind.and_then(|it| it.autoscaled_count());
        let mut patterns = self.counts().chain(policy.map(|_| autoscale::POINTER));
        let field = steps(pointer);
        patterns.any(|pattern| {
            let pattern = steps(pattern);
            pattern.len() <= field.len()
                && (pattern.iter().zip(&field)).all(|(step, name)| step == "*" || step == name)
        })
    }

    fn annotation(&self, name: &str) -> impl Iterator<Item = &str> {
        let list = self.kind.and_then(|it| it.schema.get(name)?.as_array());
        list.into_iter().flatten().filter_map(Value::as_str)
    }

    fn counts(&self) -> impl Iterator<Item = &str> {
        let count = self.kind.and_then(|it| it.count.as_deref());
        count.into_iter().chain(self.annotation(COUNT_FIELDS))
    }

    fn copy_counts(&self, spec: &mut Value, current: &Value) {
        // The count field of an autoscaled workload is meaningless.
        let is_autoscaled = self.kind.is_some_and(|it| it.autoscaled_count().is_some())
            && find(current, autoscale::POINTER).is_some();
        if is_autoscaled {
            copy(spec, current, &steps(autoscale::POINTER));
        } else {
            self.counts().for_each(|it| copy(spec, current, &steps(it)));
        }
    }

    fn own_release_fields(&self, spec: &Value) -> Vec<String> {
        let patterns = self.annotation(RELEASE_FIELDS);
        patterns.flat_map(|it| expand(spec, it)).collect()
    }

    /// The JSON pointers of the fields that belong to a specification's release, apart from those
    /// below the template fields in `except`.
    fn release_fields(&self, spec: &Value, except: &[&str]) -> Vec<String> {
        let mut pointers = self.own_release_fields(spec);
        for place in self.pointers(spec) {
            let is_kinds_own = |name: &str| {
                let mut fields = self.fields.iter();
                fields.any(|it| it.path == name && self.is_shadowed(it, &place))
            };
            let fields = STARTED_WITH.into_iter().filter(|it| !is_kinds_own(it));
            let fields = fields.filter(|it| !except.iter().any(|name| it.starts_with(name)));
            pointers.extend(fields.map(|it| format!("{place}/{it}")));
        }
        pointers
    }

    fn secrets(&self, spec: &Value) -> Vec<String> {
        let programs = self.programs(spec).into_iter();
        programs.flat_map(|it| secret_pointers(spec, &it)).collect()
    }

    fn set_secrets<'v>(&self, spec: &mut Value, digest_of: impl Fn(&str) -> Option<&'v Value>) {
        for pointer in self.secrets(spec) {
            if let Some(Value::Object(secret)) = spec.pointer_mut(&pointer)
                && let Some(digest) = secret
                    .get(SECRET_REF)
                    .and_then(|it| digest_of(it.as_str()?))
            {
                secret.insert("digest".to_owned(), digest.clone());
            }
        }
    }
}

/// The unescaped steps of a JSON pointer.
fn steps(pointer: &str) -> Vec<String> {
    let steps = pointer.split('/').skip(1);
    steps
        .map(|it| it.replace("~1", "/").replace("~0", "~"))
        .collect()
}

/// The JSON pointers that a pattern matches, in which `*` stands for each item of a list.
fn expand(spec: &Value, pattern: &str) -> Vec<String> {
    let mut pointers = vec![String::new()];
    for step in pattern.split('/').skip(1) {
        let below = |parent: String| match step {
            "*" => {
                let items = find(spec, &parent).and_then(Value::as_array);
                let indexes = 0..items.map_or(0, Vec::len);
                indexes.map(|it| format!("{parent}/{it}")).collect()
            }
            name => vec![format!("{parent}/{name}")],
        };
        pointers = pointers.into_iter().flat_map(below).collect();
    }
    pointers
}

/// Finds the items of a list that correspond to those of another version of it.
struct Counterparts<'a> {
    items: &'a [Value],
    by_name: BTreeMap<&'a str, usize>,
}

impl<'a> Counterparts<'a> {
    fn new(items: &'a [Value]) -> Self {
        let names = items.iter().enumerate();
        let names = names.filter_map(|(index, it)| Some((it.get("name")?.as_str()?, index)));
        Self {
            items,
            by_name: names.collect(),
        }
    }

    /// The index of the item with the same name, preferring the same position.
    fn of(&self, item: &Value, index: usize) -> Option<usize> {
        let name = item.get("name");
        if self
            .items
            .get(index)
            .is_some_and(|it| it.get("name") == name)
        {
            return Some(index);
        }
        self.by_name.get(name?.as_str()?).copied()
    }
}

/// Gives the fields at a pattern's steps the values that they have in `from`.
fn copy(to: &mut Value, from: &Value, steps: &[String]) {
    let Some((step, rest)) = steps.split_first() else {
        return to.clone_from(from);
    };
    match (to, from) {
        (Value::Array(to), Value::Array(from)) => {
            let counterparts = Counterparts::new(from);
            for (index, item) in to.iter_mut().enumerate() {
                if (step == "*" || *step == index.to_string())
                    && let Some(from) = counterparts.of(item, index).and_then(|it| from.get(it))
                {
                    copy(item, from, rest);
                }
            }
        }
        (Value::Object(to), Value::Object(from)) if rest.is_empty() => {
            match from.get(step) {
                Some(value) => to.insert(step.clone(), value.clone()),
                None => to.remove(step),
            };
        }
        (Value::Object(to), Value::Object(from)) => {
            if let Some((to, from)) = to.get_mut(step).zip(from.get(step)) {
                copy(to, from, rest);
            }
        }
        _ => {}
    }
}

/// A three-way merge: applies the changes from a base to a current specification to a target.
struct Merge {
    /// The JSON pointers of the fields that keep the target's value.
    frozen: BTreeSet<String>,
}

impl Merge {
    fn value(
        &self,
        pointer: &str,
        target: Option<Value>,
        base: Option<&Value>,
        current: Option<&Value>,
    ) -> Option<Value> {
        if base == current || self.frozen.contains(pointer) {
            return target;
        }
        let prefix = format!("{pointer}/");
        let next = self.frozen.range(prefix.clone()..).next();
        let has_frozen = next.is_some_and(|it| it.starts_with(&prefix));
        let both = |is: fn(&Value) -> bool| base.is_some_and(is) && current.is_some_and(is);
        match (target, base, current) {
            (Some(Value::Object(target)), ..) if has_frozen || both(Value::is_object) => {
                Some(self.fields(pointer, target, base, current).into())
            }
            (Some(Value::Array(target)), Some(Value::Array(base)), Some(Value::Array(current)))
                if has_frozen || have_same_names(base, current) =>
            {
                Some(self.items(pointer, target, base, current).into())
            }
            // The fields of `network` and `placement` are all optional, so some can be set alone.
            (None, ..) if has_frozen => {
                let fields = self.fields(pointer, Map::new(), base, current);
                (!fields.is_empty()).then(|| fields.into())
            }
            (target, ..) if has_frozen => target,
            _ => current.cloned(),
        }
    }

    fn fields(
        &self,
        pointer: &str,
        mut target: Map<String, Value>,
        base: Option<&Value>,
        current: Option<&Value>,
    ) -> Map<String, Value> {
        let sides = [base, current].map(|it| it.and_then(Value::as_object));
        let names: BTreeSet<&String> = sides.into_iter().flatten().flat_map(Map::keys).collect();
        for name in names {
            let inner = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
            let [base, current] = sides.map(|it| it?.get(name));
            if let Some(value) = self.value(&inner, target.remove(name), base, current) {
                target.insert(name.clone(), value);
            }
        }
        target
    }

    fn items(
        &self,
        pointer: &str,
        target: Vec<Value>,
        base: &[Value],
        current: &[Value],
    ) -> Vec<Value> {
        let counterparts = Counterparts::new(base);
        let merged = target.into_iter().enumerate().filter_map(|(index, item)| {
            let found = counterparts.of(&item, index);
            let Some((base, current)) = found.and_then(|it| base.get(it).zip(current.get(it)))
            else {
                return Some(item);
            };
            let inner = format!("{pointer}/{index}");
            self.value(&inner, Some(item), Some(base), Some(current))
        });
        merged.collect()
    }
}

/// Whether two lists have named items, and the same ones.
fn have_same_names(one: &[Value], other: &[Value]) -> bool {
    let is_same = |(one, other): (&Value, &Value)| {
        one.get("name").is_some() && one.get("name") == other.get("name")
    };
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}

#[cfg(test)]
#[path = "release_tests.rs"]
mod tests;
