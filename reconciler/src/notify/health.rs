//! What the tasks of a notifier share: the failing receivers and the firing alerts.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::alert::AlertSeverity;
use kelson_model::config::ReceiverFailure;
use kelson_model::history::{Happening, Outcome};
use kelson_model::object::ObjectKey;
use kelson_model::text::truncate;
use parking_lot::{Mutex, MutexGuard};

/// Maximum length of a receiver's name, which comes from git, and of an error.
const MAX_NAME_LENGTH: usize = 100;
const MAX_ERROR_LENGTH: usize = 300;

#[derive(Debug, Clone, Default)]
pub(super) struct Health(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The last error, by receiver and source.
    failures: BTreeMap<(String, String), String>,
    /// The event that last fired each unresolved alert.
    firing: BTreeMap<(ObjectKey, AlertSeverity), u64>,
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    pub(super) fn record_failure(&self, receiver: &str, source: &str, error: &str) {
        let key = (truncate(receiver, MAX_NAME_LENGTH), source.to_owned());
        self.lock()
            .failures
            .insert(key, truncate(error, MAX_ERROR_LENGTH));
    }

    pub(super) fn record_success(&self, receiver: &str) {
        self.lock().failures.retain(|(name, _), _| name != receiver);
    }

    /// Forgets the failures that `is_current` rejects, and returns the others.
    pub(super) fn failures(&self, is_current: impl Fn(&str, &str) -> bool) -> Vec<ReceiverFailure> {
        let failures = &mut self.lock().failures;
        failures.retain(|(receiver, source), _| is_current(receiver, source));
        let all = failures
            .iter()
            .map(|((receiver, source), error)| ReceiverFailure {
                receiver: receiver.clone(),
                source: source.clone(),
                error: error.clone(),
            });
        all.collect()
    }

    /// Notes an alert's transition, whether or not anyone subscribes to it.
    pub(super) fn record_event(&self, event: &Happening) {
        if let Some(alert) = &event.alert {
            let (firing, key) = (
                &mut self.lock().firing,
                (alert.object.clone(), alert.severity),
            );
            match event.outcome == Outcome::Firing {
                true => firing.insert(key, event.number),
                false => firing.remove(&key),
            };
        }
    }

    /// Whether an event is an alert's transition that still describes the alert.
    pub(super) fn is_current_alert(&self, event: &Happening) -> bool {
        event.alert.as_ref().is_some_and(|alert| {
            let key = (alert.object.clone(), alert.severity);
            let expected = (event.outcome == Outcome::Firing).then_some(event.number);
            self.lock().firing.get(&key).copied() == expected
        })
    }
}
