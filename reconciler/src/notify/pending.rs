//! The commits that receivers last saw as pending, and when they are superseded.

use std::collections::BTreeMap;

use kelson_model::declared::Recipient;
use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Revision;

/// By source, then by receiver.
#[derive(Debug, Default)]
pub(super) struct Pending(BTreeMap<String, BTreeMap<String, Commits>>);

/// At most two: one that is rolling out, and one that is held.
#[derive(Debug, Default)]
struct Commits {
    applied: Option<Revision>,
    held: Option<Revision>,
}

impl Pending {
    /// Records an event. Returns the recipients that subscribe to it, each with the commits that
    /// will get no result because of it.
    pub(super) fn record<'a>(
        &mut self,
        recipients: &'a [Recipient],
        event: &Happening,
    ) -> Vec<(&'a Recipient, Vec<Revision>)> {
        let receivers = self.0.entry(event.source.clone()).or_default();
        receivers.retain(|name, _| recipients.iter().any(|it| it.to == *name));
        let subscribed = recipients
            .iter()
            .filter(|it| it.on.is_empty() || it.on.contains(&event.outcome));
        let all = subscribed
            .map(|it| {
                (
                    it,
                    receivers.entry(it.to.clone()).or_default().record(event),
                )
            })
            .collect();
        if event.outcome == Outcome::Removed {
            self.0.remove(&event.source);
        }
        all
    }
}

impl Commits {
    fn record(&mut self, event: &Happening) -> Vec<Revision> {
        let Self { applied, held } = self;
        if event.outcome == Outcome::Removed {
            return applied.take().into_iter().chain(held.take()).collect();
        }
        let Some(commit) = &event.revision else {
            return Vec::new();
        };
        let settle = |pending: &mut Option<Revision>| pending.take_if(|it| it == commit);
        let mut superseded = Vec::new();
        match event.outcome {
            Outcome::Applied => {
                superseded.extend(applied.replace(commit.clone()));
                superseded.extend(held.take());
            }
            Outcome::Held => superseded.extend(held.replace(commit.clone())),
            Outcome::Refused => {
                settle(applied);
                superseded.extend(held.take());
            }
            Outcome::Healthy | Outcome::Degraded => {
                settle(applied);
                settle(held);
            }
            Outcome::Confirmed
            | Outcome::Restored
            | Outcome::Edited
            | Outcome::Overridden
            | Outcome::Lifted
            | Outcome::Removed => {}
        }
        superseded.retain(|it| it != commit && Some(it) != applied.as_ref());
        superseded.dedup();
        superseded
    }
}
