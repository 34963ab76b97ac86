//! Buffers the unacknowledged messages between a task and its scheduler.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Maximum size of a serialized message, in bytes.
const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// Maximum number of a task's messages that may await the kernel's acknowledgement.
const MAX_UNACKNOWLEDGED: usize = 64;

/// A task's message is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// Too long.
    #[error("the message has {0} bytes; the limit is {MAX_MESSAGE_BYTES}")]
    TooLong(usize),
    /// Its sequence number leaves a gap.
    #[error("expected message number {next}, got {given}")]
    Missing {
        /// The expected number.
        next: u64,
        /// The actual number.
        given: u64,
    },
}

/// Messages and acknowledgements to send to the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutgoingMessages {
    /// The number of the first of these messages.
    pub first: u64,
    /// The task's messages, as JSON strings.
    pub messages: Vec<String>,
    /// The number of the last incoming message that the task has consumed.
    pub taken: u64,
    /// The number of the task's last message that the kernel has acknowledged.
    pub recorded: u64,
}

/// The outgoing and incoming messages of one task.
///
/// *Flow*: [`send`](Self::send) keeps a message until [`acknowledge`](Self::acknowledge) confirms
/// that the kernel has it. [`deliver`](Self::deliver) keeps one until the task has consumed it, and
/// the kernel resends it until that is reported.
///
/// *Guarantees*: outgoing messages are numbered from 1 without gaps, and each is resent until
/// acknowledged. After the kernel rejects one for lack of capacity, only the oldest is retried,
/// once all earlier sends are answered.
///
/// *Assumes*: the kernel answers each [`OutgoingMessages`] once, with a delay if it has no
/// capacity.
///
/// *Caveats*: only outgoing messages are persisted; the kernel resends incoming ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mailbox {
    /// The number of the task's newest message.
    #[serde(rename = "said")]
    last_outgoing: u64,
    /// Unacknowledged outgoing messages, oldest first.
    #[serde(rename = "unsaid")]
    outbox: VecDeque<String>,
    /// The number of the last message sent in this session.
    #[serde(skip)]
    sent: u64,
    /// The number of replies that the kernel still owes.
    #[serde(skip)]
    unanswered: u32,
    /// Whether the kernel's last reply reported no capacity.
    #[serde(skip)]
    is_refused: bool,
    /// Incoming messages that the task has not consumed, by number.
    #[serde(skip)]
    inbox: BTreeMap<u64, String>,
    /// The number of the last consumed message.
    #[serde(skip)]
    taken: u64,
    /// Whether `taken` must be reported to the kernel.
    #[serde(skip)]
    has_unreported_ack: bool,
}

impl Mailbox {
    /// Whether another outgoing message fits. If not, the task must wait.
    pub fn has_capacity(&self) -> bool {
        self.outbox.len() < MAX_UNACKNOWLEDGED
    }

    /// Whether the kernel has acknowledged all of the task's messages.
    pub fn is_flushed(&self) -> bool {
        self.outbox.is_empty()
    }

    /// Queues a message from the task and returns its number. A number that was already used marks
    /// a duplicate, which is ignored.
    ///
    /// # Errors
    /// The message is too long, or its number leaves a gap.
    pub fn send(&mut self, number: Option<u64>, body: &Value) -> Result<u64, MessageError> {
        let next = self.last_outgoing.saturating_add(1);
        let given = number.unwrap_or(next);
        if given < next {
            return Ok(given);
        }
        if given > next {
            return Err(MessageError::Missing { next, given });
        }
        let body = body.to_string();
        if body.len() > MAX_MESSAGE_BYTES {
            return Err(MessageError::TooLong(body.len()));
        }
        self.outbox.push_back(body);
        self.last_outgoing = next;
        Ok(next)
    }

    /// Drops the messages that the kernel acknowledged, up to a number. With `again`, the kernel
    /// had no capacity for the rest, which is resent.
    pub fn acknowledge(&mut self, said: u64, again: bool) {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.is_refused = again;
        let before = self.last_acknowledged();
        if said > self.last_outgoing {
            // The saved mailbox of a previous run was lost. Renumber the queued messages to follow
            // the kernel's last one.
            self.last_outgoing = said.saturating_add(self.last_outgoing - before);
            self.sent = said;
            return;
        }
        let recorded = usize::try_from(said.saturating_sub(before)).unwrap_or(usize::MAX);
        self.outbox.drain(..recorded.min(self.outbox.len()));
        if again {
            self.sent = self.last_acknowledged();
            self.has_unreported_ack = self.taken > 0;
        }
    }

    /// The number of the last message that the kernel has.
    fn last_acknowledged(&self) -> u64 {
        let waiting = u64::try_from(self.outbox.len()).unwrap_or(u64::MAX);
        self.last_outgoing.saturating_sub(waiting)
    }

    /// Stores incoming messages for the task, numbered from `first`.
    pub fn deliver(&mut self, first: u64, messages: Vec<String>) {
        for (number, text) in (first..).zip(messages) {
            if number <= self.taken {
                self.has_unreported_ack = true;
                continue;
            }
            // Re-serialize, so that the message is one line however it was formatted.
            if let Ok(body) = serde_json::from_str::<Value>(&text) {
                self.inbox.insert(number, body.to_string());
            }
        }
    }

    /// Returns the unconsumed incoming messages after `number`, with their numbers.
    pub fn inbox_after(&self, number: u64) -> Vec<(u64, String)> {
        let told = self.inbox.range(number.saturating_add(1)..);
        told.map(|(number, body)| (*number, body.clone())).collect()
    }

    /// Marks incoming messages up to `number` as consumed.
    pub fn consume(&mut self, number: u64) {
        let newest = self.inbox.last_key_value().map(|(newest, _)| *newest);
        let Some(number) = newest.map(|newest| newest.min(number)) else {
            return;
        };
        if number > self.taken {
            self.taken = number;
            self.inbox = self.inbox.split_off(&number.saturating_add(1));
            self.has_unreported_ack = true;
        }
    }

    /// Takes what has not been sent in this session or must be resent.
    pub fn take_unsent(&mut self) -> Option<OutgoingMessages> {
        if self.is_refused && self.unanswered > 0 {
            return None;
        }
        let limit = if self.is_refused { 1 } else { usize::MAX };
        let sent = self.sent.max(self.last_acknowledged());
        let known = usize::try_from(sent.saturating_sub(self.last_acknowledged()));
        let unsent = self.outbox.iter().skip(known.unwrap_or(usize::MAX));
        let said: Vec<String> = unsent.take(limit).cloned().collect();
        if said.is_empty() && !self.has_unreported_ack {
            return None;
        }
        let count = u64::try_from(said.len()).unwrap_or(u64::MAX);
        self.sent = sent.saturating_add(count);
        self.unanswered = self.unanswered.saturating_add(1);
        self.has_unreported_ack = false;
        Some(OutgoingMessages {
            first: sent.saturating_add(1),
            messages: said,
            taken: self.taken,
            recorded: self.last_acknowledged(),
        })
    }

    /// Marks everything unacknowledged for resending in a new session.
    pub fn resend(&mut self) {
        self.sent = 0;
        self.unanswered = 0;
        self.is_refused = false;
        self.has_unreported_ack = self.taken > 0;
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn numbers(unsaid: Option<OutgoingMessages>) -> (u64, Vec<String>) {
        let unsaid = unsaid.unwrap();
        (unsaid.first, unsaid.messages)
    }

    fn texts(bodies: &[&str]) -> Vec<String> {
        bodies.iter().map(|body| (*body).to_owned()).collect()
    }

    #[test]
    fn outgoing_messages_are_resent_until_acknowledged_and_survive_a_restart() {
        let mut mailbox = Mailbox::default();
        assert_eq!(mailbox.send(None, &json!("a")), Ok(1));
        assert_eq!(mailbox.send(Some(2), &json!({"b": 1})), Ok(2));
        assert_eq!(mailbox.send(Some(2), &json!({"b": 1})), Ok(2), "once");
        let missing = MessageError::Missing { next: 3, given: 4 };
        assert_eq!(mailbox.send(Some(4), &json!(1)), Err(missing));
        assert_eq!(
            numbers(mailbox.take_unsent()),
            (1, texts(&["\"a\"", "{\"b\":1}"]))
        );
        assert_eq!(mailbox.take_unsent(), None);
        mailbox.send(None, &json!(3)).unwrap();
        assert_eq!(numbers(mailbox.take_unsent()), (3, texts(&["3"])));
        mailbox.acknowledge(2, false);
        assert_eq!(mailbox.take_unsent(), None);
        mailbox.resend();
        let again = mailbox.take_unsent().unwrap();
        assert_eq!((again.first, again.recorded), (3, 2));
        let written = serde_json::to_string(&mailbox).unwrap();
        let mut next: Mailbox = serde_json::from_str(&written).unwrap();
        assert_eq!(numbers(next.take_unsent()), (3, texts(&["3"])));
        next.acknowledge(3, false);
        assert!(next.is_flushed());
    }

    #[test]
    fn rejected_messages_are_retried_one_at_a_time() {
        let mut mailbox = Mailbox::default();
        for number in 1..=3 {
            mailbox.send(None, &json!(number)).unwrap();
            assert_eq!(numbers(mailbox.take_unsent()).0, number);
        }
        // The three replies cause only one retry.
        for _ in 0..2 {
            mailbox.acknowledge(0, true);
            assert_eq!(mailbox.take_unsent(), None);
        }
        mailbox.send(None, &json!(4)).unwrap();
        assert_eq!(mailbox.take_unsent(), None);
        for _ in 0..2 {
            mailbox.acknowledge(0, true);
            assert_eq!(numbers(mailbox.take_unsent()), (1, texts(&["1"])));
            assert_eq!(mailbox.take_unsent(), None);
        }
        mailbox.acknowledge(1, false);
        assert_eq!(numbers(mailbox.take_unsent()), (2, texts(&["2", "3", "4"])));
    }

    #[test]
    fn messages_are_renumbered_after_the_saved_mailbox_is_lost() {
        let mut mailbox = Mailbox::default();
        mailbox.send(None, &json!("new")).unwrap();
        assert_eq!(numbers(mailbox.take_unsent()).0, 1);
        mailbox.acknowledge(7, false);
        assert_eq!(numbers(mailbox.take_unsent()), (8, texts(&["\"new\""])));
        assert_eq!(mailbox.send(None, &json!("newer")), Ok(9));
    }

    #[test]
    fn queue_length_and_message_size_are_limited() {
        let mut mailbox = Mailbox::default();
        let long = Value::String("x".repeat(4095));
        assert_eq!(mailbox.send(None, &long), Err(MessageError::TooLong(4097)));
        for _ in 0..64 {
            assert!(mailbox.has_capacity());
            mailbox.send(None, &json!(0)).unwrap();
        }
        assert!(!mailbox.has_capacity());
    }

    #[test]
    fn incoming_messages_stay_until_consumed_and_consumption_is_reported() {
        let mut mailbox = Mailbox::default();
        mailbox.deliver(4, texts(&["[1,\n 2]", "5"]));
        let told = vec![(4, "[1,2]".to_owned()), (5, "5".to_owned())];
        assert_eq!(mailbox.inbox_after(0), told);
        assert_eq!(mailbox.take_unsent(), None);
        mailbox.consume(4);
        assert_eq!(mailbox.inbox_after(0).len(), 1);
        assert_eq!(mailbox.take_unsent().unwrap().taken, 4);
        // The kernel missed the acknowledgement.
        mailbox.deliver(4, texts(&["[1, 2]", "5"]));
        assert_eq!(mailbox.inbox_after(0).len(), 1);
        assert_eq!(mailbox.take_unsent().unwrap().taken, 4);
        mailbox.consume(99);
        assert_eq!(mailbox.take_unsent().unwrap().taken, 5);
    }
}
