//! Deduplicates requests by caching the replies of each client session.
//!
//! *Guarantees:* while a session is retained, each request within the window is applied once, in
//! any arrival order, and one behind the window is rejected. An evicted session is distinguished
//! from a new one by its start time, and is never mistaken for new. *Assumes:* a client's first
//! request is no earlier than the start time it was given. *Limits:* a session that started long
//! ago and never sent a request may be mistaken for an evicted one.

use std::ops::Range;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::request::Submission;
use kelson_model::time::ClusterTime;

use super::State;
use crate::record::Client;
use crate::reply::Reply;

/// Retention limits for client sessions.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// The number of sessions. The longest idle ones are evicted first.
    clients: usize,
    /// The total size of all replies.
    bytes: usize,
    /// The size of one session's replies.
    bytes_per_client: usize,
}

const LIMITS: Limits = Limits {
    clients: 10_000,
    bytes: 16 << 20,
    bytes_per_client: 64 << 10,
};

/// Derived: sessions by last activity, and the total size of their replies.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ClientIndex {
    by_last_request: OrdSet<(ClusterTime, Arc<str>)>,
    bytes: usize,
}

impl ClientIndex {
    pub(super) fn from_clients(clients: &OrdMap<String, Client>) -> Self {
        Self {
            by_last_request: clients
                .iter()
                .map(|(name, client)| (client.at, Arc::from(name.as_str())))
                .collect(),
            bytes: clients.values().map(replies_bytes).sum(),
        }
    }
}

/// Whether a request has been applied before.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum DedupStatus {
    /// It has not been applied.
    New,
    /// It was applied, with this reply.
    Answered(Reply),
    /// It is behind the retained window. Holds the client's newest sequence number.
    TooLate(u64),
    /// Its session was evicted, so the outcome is unknown.
    SessionExpired,
}

impl State {
    /// Looks up a request. `since` is the start of its session, which older entries lack.
    pub(crate) fn dedup_status(
        &self,
        name: &str,
        sequence: u64,
        since: Option<ClusterTime>,
    ) -> DedupStatus {
        let Some(known) = self.clients.get(name) else {
            let may_be_forgotten = since.is_some() && since <= self.forgotten;
            return if may_be_forgotten {
                DedupStatus::SessionExpired
            } else {
                DedupStatus::New
            };
        };
        if known.sequence < sequence || known.gaps.contains(&sequence) {
            return DedupStatus::New;
        }
        let answer = if known.sequence == sequence {
            Some(&known.reply)
        } else {
            known.earlier.get(&sequence)
        };
        answer.map_or(DedupStatus::TooLate(known.sequence), |answer| {
            DedupStatus::Answered(answer.clone())
        })
    }

    /// Caches the reply to a new request.
    pub(crate) fn cache_reply(
        &mut self,
        name: &str,
        sequence: u64,
        since: Option<ClusterTime>,
        reply: &Reply,
    ) {
        self.cache_reply_within(LIMITS, name, sequence, since, reply);
    }

    fn cache_reply_within(
        &mut self,
        limits: Limits,
        name: &str,
        sequence: u64,
        since: Option<ClusterTime>,
        reply: &Reply,
    ) {
        let at = self.records.time;
        // Take the replies out so that they are not copied.
        let known = self.records.clients.get_mut(name).map(|known| {
            let earlier = std::mem::take(&mut known.earlier);
            Client {
                earlier,
                ..known.clone()
            }
        });
        if let Some(known) = &known {
            let place = (known.at, Arc::from(name));
            self.client_index.by_last_request.remove(&place);
            self.client_index.bytes = self.client_index.bytes.saturating_sub(replies_bytes(known));
        }
        let mut client = match known {
            Some(known) if since.is_some() => known.answered(sequence, reply, at),
            // An older entry without `since` retains only the newest request.
            Some(_) | None => Client {
                sequence,
                reply: reply.clone(),
                at,
                earlier: OrdMap::new(),
                gaps: since.map_or_else(OrdSet::new, |_| missing_between(0, sequence).collect()),
            },
        };
        while replies_bytes(&client) > limits.bytes_per_client {
            let (dropped, kept) = client.earlier.without_min();
            client.earlier = kept;
            if dropped.is_none() {
                break;
            }
        }
        self.client_index.bytes += replies_bytes(&client);
        self.client_index
            .by_last_request
            .insert((at, Arc::from(name)));
        self.records.clients.insert(name.to_owned(), client);
        while self.records.clients.len() > limits.clients || self.client_index.bytes > limits.bytes
        {
            let mut oldest_first = self.client_index.by_last_request.iter();
            let Some(oldest) = oldest_first.find(|(_, other)| **other != *name).cloned() else {
                break;
            };
            self.evict_client(&oldest);
        }
    }

    fn evict_client(&mut self, place: &(ClusterTime, Arc<str>)) {
        self.client_index.by_last_request.remove(place);
        if let Some(client) = self.records.clients.remove(&*place.1) {
            self.client_index.bytes = self
                .client_index
                .bytes
                .saturating_sub(replies_bytes(&client));
        }
        self.records.forgotten = self.records.forgotten.max(Some(place.0));
    }
}

impl Client {
    /// This client after one more request.
    fn answered(self, sequence: u64, reply: &Reply, at: ClusterTime) -> Self {
        let mut client = Self { at, ..self };
        if sequence > client.sequence {
            let before = std::mem::replace(&mut client.reply, reply.clone());
            client.earlier.insert(client.sequence, before);
            client
                .gaps
                .extend(missing_between(client.sequence, sequence));
            client.sequence = sequence;
        } else {
            client.gaps.remove(&sequence);
            client.earlier.insert(sequence, reply.clone());
        }
        let floor = client.sequence.saturating_sub(Submission::WINDOW);
        while let Some(&(oldest, _)) = client.earlier.get_min().filter(|(it, _)| *it <= floor) {
            client.earlier.remove(&oldest);
        }
        while client.gaps.get_min().is_some_and(|oldest| *oldest <= floor) {
            client.gaps.remove_min();
        }
        client
    }
}

/// The sequence numbers between two requests that may still arrive.
fn missing_between(before: u64, newest: u64) -> Range<u64> {
    let floor = newest.saturating_sub(Submission::WINDOW).max(before);
    floor + 1..newest
}

fn replies_bytes(client: &Client) -> usize {
    bytes(&client.reply) + client.earlier.values().map(bytes).sum::<usize>()
}

/// The approximate size of a reply. All messages count the same, so that members that word them
/// differently evict the same replies.
fn bytes(reply: &Reply) -> usize {
    const FIXED: usize = 64;
    /// Longer than most messages, yet short enough to retain a full window of refusals.
    const MESSAGE_BYTES: usize = 480;
    match reply {
        Reply::Refused(_) | Reply::SessionOver { .. } => FIXED + 2 * MESSAGE_BYTES,
        Reply::Void { .. } => FIXED + MESSAGE_BYTES,
        Reply::Counted { refusals, .. } => FIXED + refusals.len() * (FIXED + MESSAGE_BYTES),
        Reply::Together(replies) => FIXED + replies.iter().map(bytes).sum::<usize>(),
        Reply::Done { .. }
        | Reply::Attached { .. }
        | Reply::Admitted { .. }
        | Reply::TokenCreated { .. }
        | Reply::Joined { .. }
        | Reply::RulesChanged => FIXED,
    }
}

#[cfg(test)]
#[path = "request_dedup_tests.rs"]
mod tests;
