//! The services that local clients have looked up.
//!
//! A client can cache a virtual IP indefinitely, so the subscription to an existing service ends
//! only at the kernel's limit. Search paths produce many names that do not exist, and only the
//! latest of those are retained.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use kelson_model::discovery::{Interest, MAX_SUBSCRIPTIONS, ScopedName};
use tokio::time::Instant;

/// Subscriptions to services that do not exist.
const MAX_ABSENT: usize = 1024;
/// How long a query waits for the kernel: less than any common resolver's timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long queries still wait after the stream broke, since it usually reopens by then.
const RECONNECT_GRACE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// Each name with the deadline for the kernel's answer, until that arrives.
    names: HashMap<ScopedName, Option<Instant>>,
    /// Names in order of subscription, split by whether the service existed at the last check.
    absent: VecDeque<ScopedName>,
    present: VecDeque<ScopedName>,
    /// The names that were added or removed without the kernel's knowledge.
    unsent: HashSet<ScopedName>,
    offline_since: Option<Instant>,
}

impl Subscriptions {
    pub(crate) fn contains(&self, name: &ScopedName) -> bool {
        self.names.contains_key(name)
    }

    pub(crate) fn is_answered(&self, name: &ScopedName) -> bool {
        self.names.get(name) == Some(&None)
    }

    /// Returns until when an answer is worth waiting for.
    pub(crate) fn deadline(&self, name: &ScopedName) -> Option<Instant> {
        let own = (*self.names.get(name)?)?;
        let grace = self.offline_since.map(|since| since + RECONNECT_GRACE);
        Some(grace.map_or(own, |grace| grace.min(own)))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &ScopedName> {
        self.present.iter().chain(&self.absent)
    }

    pub(crate) fn add(&mut self, name: &ScopedName, exists: impl Fn(&ScopedName) -> bool) {
        if self.contains(name) {
            return;
        }
        if self.absent.len() >= MAX_ABSENT {
            match self.absent.pop_front() {
                Some(oldest) if exists(&oldest) => self.present.push_back(oldest),
                oldest => self.remove(oldest),
            }
        }
        if self.names.len() >= MAX_SUBSCRIPTIONS {
            let deleted = self.present.iter().position(|it| !exists(it));
            let evicted = self.present.remove(deleted.unwrap_or(0));
            self.remove(evicted);
        }
        // If its removal is still unsent, the kernel never stopped sending it.
        let deadline = self.toggle(name).then(|| Instant::now() + ANSWER_TIMEOUT);
        self.names.insert(name.clone(), deadline);
        match exists(name) {
            true => self.present.push_back(name.clone()),
            false => self.absent.push_back(name.clone()),
        }
    }

    fn remove(&mut self, name: Option<ScopedName>) {
        if let Some(name) = name {
            self.names.remove(&name);
            self.toggle(&name);
        }
    }

    /// Returns whether the kernel's view of the name now differs.
    fn toggle(&mut self, name: &ScopedName) -> bool {
        !self.unsent.remove(name) && self.unsent.insert(name.clone())
    }

    pub(crate) fn answer(&mut self, name: &ScopedName) {
        if let Some(deadline) = self.names.get_mut(name) {
            *deadline = None;
        }
    }

    pub(crate) fn set_online(&mut self, is_online: bool) {
        let since = self.offline_since.unwrap_or_else(Instant::now);
        self.offline_since = (!is_online).then_some(since);
    }

    /// Returns removals first, so that the kernel's limit holds at every step.
    pub(crate) fn take_unsent(&mut self) -> Vec<Interest> {
        let unsent = std::mem::take(&mut self.unsent).into_iter();
        let (added, removed): (Vec<_>, Vec<_>) = unsent.partition(|it| self.contains(it));
        let removed = removed.into_iter().map(Interest::Remove);
        removed
            .chain(added.into_iter().map(Interest::Add))
            .collect()
    }
}
