//! Evaluates the applicable policies for the objects of a commit, and for manual changes.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use kelson_model::code::Code;
use kelson_model::declared::{POLICY, declares_source};
use kelson_model::object::{DesiredObject, Namespace, ObjectKey, Origin};
use kelson_model::source::{Fault, Related};
use kelson_model::spec::Spec;

use super::cel_rules::{Object, Program};
use super::schema::{Action, PolicySpec};
use crate::manifest::diagnostics::error::sort_and_truncate;
use crate::manifest::document::document_of;
use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};

/// Maximum number of policies per commit.
const MAX_POLICIES: usize = 256;
/// The step budget per object. All rules share it, so more rules do not raise the total cost.
const STEPS_PER_OBJECT: usize = 100_000;
/// Maximum number of denials, and of warnings, reported per object.
const MAX_REPORTED: usize = 3;
/// Maximum length of a hint, which quotes the rule, in characters.
const MAX_HINT: usize = 200;

/// A Policy's key and specification, and its rule's position if it is in this commit.
type PolicyRecord = (ObjectKey, Spec, Option<Origin>);

/// Enforces policies on successive commits. While the policies are unchanged, only changed objects
/// are evaluated.
#[derive(Debug, Default)]
pub struct Policies {
    external: Vec<(ObjectKey, Spec)>,
    own: Vec<(ObjectKey, Spec)>,
    known: Vec<PolicyRecord>,
    policies: Vec<Policy>,
    /// The results of the previous run, sorted by key.
    found: Vec<(Arc<LoadedObject>, Vec<Fault>)>,
    evaluated: u64,
    version: u64,
}

#[derive(Debug)]
struct Policy {
    key: ObjectKey,
    spec: PolicySpec,
    /// Compiled at its first use. That may fail for an active policy that was written for another
    /// version of Kelson.
    rule: OnceLock<Result<Program, String>>,
    origin: Option<Origin>,
    is_cluster_wide: bool,
}

impl Policies {
    /// Sets the active policies of other sources. They apply regardless of the commit.
    pub fn set_external(&mut self, policies: Vec<(ObjectKey, Spec)>) {
        self.external = policies;
    }

    /// Sets this source's active policies. Each applies to a commit with errors that has no valid
    /// version of it, because such a commit leaves it active.
    pub fn set_own(&mut self, policies: Vec<(ObjectKey, Spec)>) {
        self.own = policies;
    }

    /// The number of object evaluations so far.
    pub fn evaluated(&self) -> u64 {
        self.evaluated
    }

    /// Increases whenever the set of effective policies changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether an object had a denial or a warning in the previous run.
    pub fn has_violation(&self, key: &ObjectKey) -> bool {
        let at = self.found.binary_search_by(|it| it.0.desired.key.cmp(key));
        let found = at.ok().and_then(|at| self.found.get(at));
        found.is_some_and(|(_, faults)| !faults.is_empty())
    }

    /// Rejects denied objects and returns the warnings. Runs after the other checks.
    pub fn enforce(&mut self, loaded: &mut LoadedCommit) -> Vec<Fault> {
        let known = self.effective_policies(loaded);
        if known != self.known {
            self.policies = known.iter().map(Policy::new).collect();
            self.known = known;
            self.found.clear();
            self.version += 1;
        }
        if self.policies.is_empty() {
            return Vec::new();
        }
        let mut before = std::mem::take(&mut self.found).into_iter().peekable();
        for object in loaded.objects.iter() {
            let key = &object.desired.key;
            while before.next_if(|(it, _)| it.desired.key < *key).is_some() {}
            let found = match before.next_if(|(it, _)| Arc::ptr_eq(it, object)) {
                Some((_, found)) => found,
                None => self.evaluate(object),
            };
            self.found.push((Arc::clone(object), found));
        }
        let found = self.found.iter().flat_map(|(_, found)| found).cloned();
        let (denials, warnings) = found.partition(Fault::is_blocking);
        loaded.reject(denials);
        sort_and_truncate(warnings)
    }

    fn effective_policies(&self, loaded: &mut LoadedCommit) -> Vec<PolicyRecord> {
        let objects = loaded.objects.iter();
        let objects = objects.filter(|it| it.desired.key.kind == POLICY);
        let mut written: Vec<_> = loaded.policies.iter().chain(objects).cloned().collect();
        let excess = written.split_off(MAX_POLICIES.min(written.len()));
        loaded.reject(excess.iter().map(|it| too_many(it)).collect());
        let mut known: BTreeMap<(&ObjectKey, &str), PolicyRecord> = BTreeMap::new();
        let stays = |(key, _): &&(ObjectKey, Spec)| {
            !loaded.faults.is_empty() && written.iter().all(|it| it.desired.key != *key)
        };
        for (key, spec) in self.external.iter().chain(self.own.iter().filter(stays)) {
            known.insert((key, spec.text()), (key.clone(), spec.clone(), None));
        }
        for object in &written {
            let DesiredObject { key, spec, .. } = &object.desired;
            let origin = Some(object.origin_of("/spec/rule"));
            known.insert((key, spec.text()), (key.clone(), spec.clone(), origin));
        }
        known.into_values().collect()
    }

    fn evaluate(&mut self, object: &LoadedObject) -> Vec<Fault> {
        let about = self.policies.iter();
        let about: Vec<&Policy> = about.filter(|it| it.applies_to(&object.desired)).collect();
        let Some(steps) = STEPS_PER_OBJECT.checked_div(about.len()) else {
            return Vec::new();
        };
        self.evaluated += 1;
        let value = Object::new(&object.document());
        let later = object.without_ignored().map(|it| Object::new(&it));
        let mut found = Vec::new();
        for action in [Action::Deny, Action::Warn] {
            let asked = about.iter().filter(|it| it.spec.action == action);
            let violations = asked.filter_map(|it| {
                let now = it.violation(object, &value, steps);
                now.or_else(|| it.violation(object, later.as_ref()?, steps))
            });
            found.extend(violations.take(MAX_REPORTED));
        }
        found
    }
}

/// Evaluates active policies for one object, and returns those that deny it with their messages.
pub fn denials<'a>(
    policies: impl Iterator<Item = (&'a ObjectKey, &'a Spec)>,
    object: &DesiredObject,
) -> Vec<(ObjectKey, String)> {
    let policies = policies.map(|(key, spec)| Policy::new(&(key.clone(), spec.clone(), None)));
    let about: Vec<Policy> = policies.filter(|it| it.applies_to(object)).collect();
    let steps = STEPS_PER_OBJECT / about.len().max(1);
    let value = Object::new(&document_of(object));
    let denying = about.iter().filter(|it| it.spec.action == Action::Deny);
    denying
        .filter_map(|it| Some((it.key.clone(), it.check(&object.key, &value, steps)?.1)))
        .collect()
}

fn too_many(policy: &LoadedObject) -> Fault {
    let message = format!("a commit has at most {MAX_POLICIES} policies");
    let hint = "join rules with &&".to_owned();
    diagnostic_at(policy, "/metadata/name", Code::TooBig, message, hint)
}

impl Policy {
    fn new((key, spec, origin): &PolicyRecord) -> Self {
        // An unparsable policy has no rule, so it fails closed.
        let spec: PolicySpec = serde_json::from_str(spec.text()).unwrap_or_default();
        Self {
            key: key.clone(),
            rule: OnceLock::new(),
            spec,
            origin: origin.clone(),
            is_cluster_wide: key.namespace == Namespace::default_namespace(),
        }
    }

    fn applies_to(&self, object: &DesiredObject) -> bool {
        let (key, about) = (&object.key, &self.spec.about);
        // A policy cannot deny objects that could fix it or remove its source.
        let is_exempt = key.kind == POLICY || declares_source(&key.kind) && self.origin.is_none();
        let is_within = |namespace: &Namespace| key.namespace.is_within(namespace);
        let mut labels = about.labels.iter();
        !is_exempt
            && (self.is_cluster_wide || is_within(&self.key.namespace))
            && (about.kinds.is_empty() || about.kinds.contains(&key.kind))
            && (about.namespaces.is_empty() || about.namespaces.iter().any(is_within))
            && labels.all(|(name, value)| object.labels.get(name) == Some(value))
    }

    /// The code, message and hint if the rule is false for an object, or cannot be evaluated.
    fn check(
        &self,
        key: &ObjectKey,
        value: &Object,
        steps: usize,
    ) -> Option<(Code, String, String)> {
        let compile = || Program::compile(&self.spec.rule, self.spec.language);
        let rule = self.rule.get_or_init(|| compile().map_err(|it| it.message));
        let rule = rule.as_ref().map_err(String::clone);
        let (why, hint) = match rule.and_then(|rule| rule.holds(value, steps)) {
            Ok(true) => return None,
            Ok(false) => (
                self.spec.message.clone(),
                format!("this must be true: {}", self.spec.rule.trim()),
            ),
            Err(why) => (
                format!("its rule cannot be evaluated: {why}"),
                format!(
                    "fix the rule or its match; its message is: {}",
                    self.spec.message
                ),
            ),
        };
        let (code, does) = match self.spec.action {
            Action::Deny => (Code::PolicyDenies, "denies"),
            Action::Warn => (Code::PolicyWarns, "warns of"),
        };
        Some((code, format!("{} {does} {key}: {why}", self.key), hint))
    }

    fn violation(&self, object: &LoadedObject, value: &Object, steps: usize) -> Option<Fault> {
        let (code, message, hint) = self.check(&object.desired.key, value, steps)?;
        let hint = hint.split_whitespace().collect::<Vec<_>>().join(" ");
        let hint = match hint.char_indices().nth(MAX_HINT) {
            Some((end, _)) => format!("{}…", hint.get(..end).unwrap_or_default()),
            None => hint,
        };
        let mut fault = diagnostic_at(object, "/metadata/name", code, message, hint);
        fault
            .related
            .extend(self.origin.iter().map(|origin| Related {
                file: origin.file.clone(),
                line: origin.line,
                column: origin.column.unwrap_or(1),
                message: "the rule is defined here".to_owned(),
            }));
        Some(fault)
    }
}
