//! Redacts other namespaces for a reader of one. A shared source's errors quote their manifests,
//! and its holds name their objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::source_key;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::overrides::Order;
use kelson_model::source::{Fault, SourceRecord};
use kelson_model::text::pluralize;

use super::State;

/// An object's name as shown to a reader of one namespace, or of all for `None`.
pub(crate) fn redact_name(key: &ObjectKey, reader: Option<&Namespace>) -> String {
    match reader.is_none_or(|it| key.namespace.is_within(it)) {
        true => key.to_string(),
        false => "an object of another namespace".to_owned(),
    }
}

impl State {
    /// A copy for reporting only, whose sources and explanations reveal nothing of other
    /// namespaces.
    #[must_use]
    pub fn redacted_for(&self, namespace: &Namespace) -> Self {
        let mut narrowed = self.with_reader(namespace);
        for (name, source) in &self.sources {
            let source = Arc::new(self.redacted_source(source, namespace));
            narrowed.records.sources.insert(name.clone(), source);
        }
        narrowed
    }

    /// A cheap copy that redacts explanations but leaves the sources intact.
    #[must_use]
    pub fn with_reader(&self, namespace: &Namespace) -> Self {
        let mut redacted = self.clone();
        redacted.reader = Some(namespace.clone());
        redacted
    }

    /// Whether a namespace and its objects may be named to this state's reader.
    pub fn is_visible(&self, namespace: &Namespace) -> bool {
        self.reader
            .as_ref()
            .is_none_or(|it| namespace.is_within(it))
    }

    /// An object's name as shown to this state's reader.
    pub fn display_name(&self, key: &ObjectKey) -> String {
        redact_name(key, self.reader.as_ref())
    }

    /// A source without details of other namespaces, unless it is declared in this one. The
    /// existence of errors is still reported, because they may block a revision.
    pub fn redacted_source(&self, source: &SourceRecord, namespace: &Namespace) -> SourceRecord {
        let mut redacted = source.clone();
        if source_key(&source.name).is_some_and(|key| key.namespace.is_within(namespace)) {
            return redacted;
        }
        redacted.held_deletion = None;
        redacted.rolled_back.clear();
        redacted.outlook.committed.clear();
        redacted.outlook.preflight = None;
        if let Some(ownership) = &mut redacted.ownership {
            (ownership.departure, ownership.arrival) = (None, None);
            ownership.schedules.clear();
            if let Some(remote) = &mut ownership.observation.remote {
                remote.deployment.rolled_back.clear();
            }
        }
        if let Some(waiting) = &mut redacted.outlook.waiting {
            (waiting.restores).retain(|it| it.namespace.is_within(namespace));
        }
        redacted
            .kept
            .retain(|it| it.object.namespace.is_within(namespace));
        redacted.overrides.retain(|it| match &it.order {
            Order::Suspend(Some(object)) => object.namespace.is_within(namespace),
            Order::Suspend(None) | Order::Pin(_) | Order::Promote(_) | Order::Approve(_) => true,
        });
        for held in redacted.held.iter_mut().chain(&mut redacted.holds) {
            let before = held.objects.len();
            held.objects.retain(|it| it.namespace.is_within(namespace));
            held.more += (before - held.objects.len()) as u64;
        }
        if !source.errors.is_empty() {
            redacted.errors = self.redacted_errors(source, namespace);
        }
        redacted
    }

    /// An error has no namespace, so that of the objects accepted from its file is used.
    fn redacted_errors(&self, source: &SourceRecord, namespace: &Namespace) -> Vec<Fault> {
        let (mut own, mut others) = (BTreeSet::new(), BTreeSet::new());
        let objects = self.objects.values();
        for object in objects.filter(|it| it.source.as_ref() == Some(&source.name)) {
            let file = object.origin.as_ref().map(|origin| &origin.file);
            match object.key.namespace.is_within(namespace) {
                true => own.extend(file),
                false => others.extend(file),
            }
        }
        let is_own = |error: &Fault| {
            // This one names only commits, and `kelson why` depends on it.
            error.code == Code::OlderNotPromoted
                || own.contains(&error.file) && !others.contains(&error.file)
        };
        let (mut redacted, mut hidden): (Vec<_>, Vec<_>) =
            source.errors.iter().cloned().partition(is_own);
        hidden.retain(Fault::is_blocking);
        redacted.extend(hidden.first().map(|first| {
            let count = pluralize(hidden.len() as u64, "fault");
            let message =
                format!("{count} in files that may affect namespaces other than {namespace}");
            let hint = "run `kelson validate` in a clone to see them";
            Fault::for_file(first.code.clone(), "", message, hint)
        }));
        redacted
    }
}
