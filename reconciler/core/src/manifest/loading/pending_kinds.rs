//! Defers objects that a framework of the same commit may accept, instead of rejecting them.
//!
//! A framework defines the schemas of its kinds. If a commit adds a framework or changes its
//! component, the new schemas are not known yet, so an object that the active frameworks reject may
//! still be valid. The object waits while the framework is applied, and is validated once the
//! framework has described itself.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::object::{Lifecycle, ObjectKey, Origin};
use kelson_model::source::Fault;
use serde_json::Value;

use super::commit::{LoadedCommit, LoadedObject};
use crate::manifest::builtin::framework::FRAMEWORK;
use crate::manifest::schema::envelope::Envelope;
use crate::manifest::schema::kinds::Kinds;

/// A document that no active framework accepts. It either waits or becomes an error.
#[derive(Debug)]
pub(crate) struct PendingDocument {
    /// Its envelope and origin, if the envelope is valid.
    pub(crate) object: Option<(Envelope, Origin)>,
    /// The framework that rejects it, or `None` if no framework provides its kind.
    pub(crate) framework: Option<String>,
    /// The errors to report if it does not wait.
    pub(crate) faults: Vec<Fault>,
}

/// An object that cannot be validated until a framework of the same commit has described its kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingObject {
    /// The key from its envelope.
    pub key: ObjectKey,
    /// Its previous key, from `movedFrom`.
    pub former: Option<ObjectKey>,
    /// Its `metadata.lifecycle`.
    pub lifecycle: Lifecycle,
    /// Where its document begins.
    pub origin: Origin,
    /// The framework whose active version rejects it, or `None` if no framework provides its kind.
    pub framework: Option<String>,
    /// That framework's error message.
    pub rejection: Option<String>,
}

impl WaitingObject {
    /// Describes what the object waits for.
    pub fn message(&self) -> String {
        let Some(framework) = &self.framework else {
            return "no framework provides its kind yet; waiting for a new framework in this commit \
                 to load".to_owned();
        };
        let rejection = self.rejection.as_deref().unwrap_or("the spec is rejected");
        format!(
            "waiting for the new version of framework {framework} in this commit; the active \
             version reports: {rejection}"
        )
    }
}

impl PendingDocument {
    /// Whether one of these frameworks might accept it.
    pub(crate) fn may_wait_for(&self, frameworks: &BTreeSet<String>) -> bool {
        let is_any = match &self.framework {
            Some(framework) => frameworks.contains(framework),
            None => !frameworks.is_empty(),
        };
        is_any && self.object.is_some()
    }
}

impl LoadedCommit {
    /// Decides which pending documents wait and rejects the others. The components of the commit's
    /// frameworks must already be pinned.
    pub(crate) fn resolve_pending(&mut self, kinds: &Kinds) {
        let awaited = self.awaited_frameworks(kinds);
        let held = awaited.iter().filter_map(|(name, pinned)| {
            let why = kinds.held(name, pinned.as_deref())?;
            Some((name.clone(), why.to_owned()))
        });
        self.held = held.collect();
        self.awaited = awaited.into_keys().collect();
        let mut faults: Vec<Fault> = Vec::new();
        for document in std::mem::take(&mut self.pending) {
            match &document.object {
                Some((envelope, origin)) if document.may_wait_for(&self.awaited) => {
                    self.waiting.push(WaitingObject {
                        key: envelope.key.clone(),
                        former: envelope.lifecycle.previous_key(&envelope.key),
                        lifecycle: envelope.lifecycle.clone(),
                        origin: origin.clone(),
                        framework: document.framework.clone(),
                        rejection: document.faults.first().map(|fault| fault.message.clone()),
                    });
                }
                _ => faults.extend(document.faults.iter().cloned()),
            }
        }
        let bad_files = &self.invalid_files;
        self.waiting
            .retain(|waiting| !bad_files.contains(&waiting.origin.file));
        self.sort_waiting();
        self.reject(faults);
    }

    /// Defers objects that the active version of an awaited `framework` rejects. `objects` has the
    /// error message of each.
    pub fn defer(&mut self, framework: &str, objects: &BTreeMap<ObjectKey, String>) {
        if objects.is_empty() {
            return;
        }
        let waits = |object: &LoadedObject| objects.get(&object.desired.key);
        for object in self.objects.iter() {
            if let Some(rejection) = waits(object) {
                self.waiting.push(WaitingObject {
                    key: object.desired.key.clone(),
                    former: object.desired.lifecycle.previous_key(&object.desired.key),
                    lifecycle: object.desired.lifecycle.clone(),
                    origin: object.desired.origin.clone(),
                    framework: Some(framework.to_owned()),
                    rejection: Some(rejection.clone()),
                });
            }
        }
        self.objects.retain(|object| waits(object).is_none());
        self.sort_waiting();
    }

    fn sort_waiting(&mut self) {
        self.waiting
            .sort_by(|a, b| a.key.cmp(&b.key).then_with(|| a.origin.cmp(&b.origin)));
        self.waiting.dedup_by(|a, b| a.key == b.key);
    }

    /// The commit's frameworks whose description may still change. For one in an invalid file only
    /// the name is known, so it is awaited only if it is new.
    fn awaited_frameworks(&self, kinds: &Kinds) -> BTreeMap<String, Option<String>> {
        let objects = self.objects.iter().map(|object| &object.desired);
        let pinned: BTreeMap<&str, Option<Value>> = objects
            .filter(|desired| desired.key.kind == FRAMEWORK)
            .map(|desired| (desired.key.name.as_str(), desired.spec.pointer("/digest")))
            .collect();
        let names = self.frameworks.iter().map(|it| &it.desired.key.name);
        names
            .filter_map(|name| {
                let component = pinned.get(name.as_str());
                let digest = component.and_then(|it| it.as_ref().and_then(Value::as_str));
                let is_awaited = match component {
                    Some(_) => kinds.awaits_description(name, digest),
                    None => !kinds.has_framework(name),
                };
                is_awaited.then(|| (name.clone(), digest.map(str::to_owned)))
            })
            .collect()
    }

    /// The held framework that an object waits for, and the reason for the hold. An object of an
    /// unknown kind waits for any awaited framework.
    pub(crate) fn held_for(&self, waiting: &WaitingObject) -> Option<(&str, &str)> {
        let mut held = self.held.iter();
        let (framework, why) = match &waiting.framework {
            Some(framework) => self.held.get_key_value(framework)?,
            None => held
                .next()
                .filter(|_| self.held.len() == self.awaited.len())?,
        };
        Some((framework, why))
    }
}
