//! Queues messages between tasks and their schedulers.
//!
//! *Flow:* a task's message waits in its seat until a turn that received it is committed. A
//! scheduler's message waits until the task acknowledges it or terminates. *Guarantees:* a task's
//! messages are recorded exactly once and in order. *Limits:* queues are bounded per task and per
//! seat. A message that does not fit is not recorded, and its sender must retain and resend it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_scheduler_api::refusal::{OpRejection, RefusalCode};
use kelson_scheduler_api::{MAX_MESSAGES, MAX_WAITING_BYTES, Message, SeatId};

use super::State;
use crate::record::{Seat, TaskMailbox, TaskMessageUpdate};

/// The size charged for a message in addition to its body.
const MESSAGE_OVERHEAD_BYTES: u64 = 256;

/// The size after which a turn receives no further entry's messages, because the scheduler's
/// reaction must fit in its output.
const MAX_DELIVERY_BYTES: u64 = 64 << 10;

/// Bytes of held messages above which the tasks of an isolated workload have to wait.
const MAX_HELD_BYTES: u64 = 256 << 10;

fn size(body: &str) -> u64 {
    u64::try_from(body.len()).map_or(u64::MAX, |length| {
        length.saturating_add(MESSAGE_OVERHEAD_BYTES)
    })
}

impl TaskMailbox {
    /// What a message counts towards the budget of its seat.
    pub fn message_bytes(body: &str) -> u64 {
        size(body)
    }

    /// The size of the messages queued for the task.
    pub(crate) fn size(&self) -> u64 {
        self.waiting.iter().map(|body| size(body)).sum()
    }

    /// The number of the oldest unacknowledged message to the task.
    pub fn first_waiting(&self) -> Option<u64> {
        let count = u64::try_from(self.waiting.len()).ok();
        let count = count.filter(|count| *count > 0)?;
        Some(self.last_sent.saturating_sub(count).saturating_add(1))
    }
}

impl Seat {
    /// Records delivery to the scheduler up to an entry, and drops those messages. 0 changes
    /// nothing.
    pub(crate) fn mark_delivered(&mut self, delivered: Index) {
        self.heard = self.heard.max(delivered);
        while let Some((at, _)) = self.messages.get_min()
            && *at <= self.heard
        {
            let at = *at;
            self.messages.remove(&at);
        }
    }

    /// The last entry whose messages the next turn receives; `None` if it receives all.
    pub fn delivery_cutoff(&self) -> Option<Index> {
        let (mut bytes, mut last) = (0, None);
        for (at, batch) in self.messages.iter() {
            if bytes >= MAX_DELIVERY_BYTES {
                return last;
            }
            bytes += batch.iter().map(|it| size(&it.body)).sum::<u64>();
            last = Some(*at);
        }
        None
    }

    /// The number of a task's last recorded message, in this cluster or the one before a restore.
    fn last_recorded(&self, update: &TaskMessageUpdate) -> u64 {
        let mailbox = self.mailboxes.get(&update.task);
        mailbox
            .map_or(0, |mailbox| mailbox.last_received)
            .max(update.recorded)
    }

    /// The messages that can be recorded now: those after the last recorded one, as far as they
    /// fit.
    fn acceptable_messages<'a>(
        &self,
        update: &'a TaskMessageUpdate,
        workload: WorkloadId,
    ) -> &'a [String] {
        let next = self.last_recorded(update).saturating_add(1);
        // There is a gap in the sequence.
        let Some(known) = next.checked_sub(update.first) else {
            return &[];
        };
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        let new = update.messages.get(known..).unwrap_or_default();
        let (mut count, mut bytes) = (0, 0);
        let isolation = self.isolated.get(&workload);
        let max = isolation.map_or(MAX_WAITING_BYTES, |_| MAX_HELD_BYTES);
        let held = isolation.into_iter().flat_map(|it| &it.messages);
        let queued = self.messages.values().take_while(|_| isolation.is_none());
        let queued = queued.flat_map(|batch| batch.iter());
        for message in queued.chain(held.map(|(_, message)| message)) {
            count += usize::from(message.task == update.task);
            bytes += size(&message.body);
        }
        let fits = |body: &&String| {
            count += 1;
            bytes += size(body);
            count <= MAX_MESSAGES && bytes <= max
        };
        let counting = new.iter().take_while(fits).count();
        new.get(..counting).unwrap_or_default()
    }

    /// Inserts a mailbox whose size is already accounted for. Returns whether it is new.
    pub(crate) fn add_mailbox(&mut self, task: TaskId, mailbox: Arc<TaskMailbox>) -> bool {
        if !mailbox.waiting.is_empty() {
            self.recipients.insert((mailbox.sent_at, task));
        }
        self.mailboxes.insert(task, mailbox).is_none()
    }

    fn put_mailbox(&mut self, task: TaskId, mailbox: Arc<TaskMailbox>) {
        self.take_mailbox(task);
        self.waiting_size = self.waiting_size.saturating_add(mailbox.size());
        self.add_mailbox(task, mailbox);
    }

    fn take_mailbox(&mut self, task: TaskId) -> Option<Arc<TaskMailbox>> {
        let mailbox = self.mailboxes.remove(&task)?;
        self.recipients.remove(&(mailbox.sent_at, task));
        self.waiting_size = self.waiting_size.saturating_sub(mailbox.size());
        Some(mailbox)
    }
}

impl State {
    /// A task's mailbox; `None` if it has none or is unknown.
    pub fn mailbox_of(&self, task: TaskId) -> Option<&TaskMailbox> {
        let seat = self.seats.get(self.tasks.get(task)?.seat())?;
        seat.mailboxes.get(&task).map(|mailbox| &**mailbox)
    }

    /// Whether recording this update would change anything now.
    pub fn has_message_changes(&self, agent: AgentId, update: &TaskMessageUpdate) -> bool {
        let task = self.tasks.get(update.task);
        let task = task.filter(|task| task.agent() == agent);
        let seat = task.and_then(|task| self.seats.get(task.seat()));
        let Some((task, seat)) = task.zip(seat) else {
            return false;
        };
        let waits = |mailbox: &Arc<TaskMailbox>| {
            mailbox
                .first_waiting()
                .is_some_and(|it| it <= update.acknowledged)
        };
        seat.mailboxes.get(&update.task).is_some_and(waits)
            || !seat.acceptable_messages(update, task.workload()).is_empty()
    }

    /// Records a task's acknowledgement and its acceptable messages.
    pub(crate) fn record_task_messages(&mut self, agent: AgentId, update: &TaskMessageUpdate) {
        if !self.has_message_changes(agent, update) {
            return;
        }
        let at = self.index;
        let task = self.tasks.get(update.task);
        let Some((seat, workload)) = task.map(|it| (it.seat().clone(), it.workload())) else {
            return;
        };
        self.change_mailbox(&seat, update.task, |seat, mailbox| {
            let batch = seat.acceptable_messages(update, workload);
            if !batch.is_empty() {
                mailbox.last_received = seat.last_recorded(update);
                for body in batch {
                    mailbox.last_received = mailbox.last_received.saturating_add(1);
                    let message = Message {
                        task: update.task,
                        number: mailbox.last_received,
                        body: body.as_str().into(),
                    };
                    match seat.isolated.get_mut(&workload) {
                        Some(it) => Arc::make_mut(it).messages.push_back((at, message)),
                        None => Arc::make_mut(seat.messages.entry(at).or_default()).push(message),
                    }
                }
            }
            while mailbox
                .first_waiting()
                .is_some_and(|it| it <= update.acknowledged)
            {
                mailbox.waiting.pop_front();
            }
        });
    }

    /// Queues a message for a task of a seat.
    ///
    /// # Errors
    /// The task is unknown or has terminated, or a queue is full.
    pub(crate) fn send_to_task(
        &mut self,
        seat: &SeatId,
        task: TaskId,
        body: &str,
        limit: u64,
    ) -> Result<(), OpRejection> {
        let known = self.tasks.get(task).filter(|known| known.seat() == seat);
        let unknown = || RefusalCode::Unknown.because("no task of this seat");
        if known.ok_or_else(unknown)?.state().is_terminal() {
            return Err(RefusalCode::Over.because("the task has ended"));
        }
        let waiting = self
            .mailbox_of(task)
            .map_or(0, |mailbox| mailbox.waiting.len());
        if waiting >= MAX_MESSAGES {
            let reason = format!("the task has not read the last {waiting} messages");
            return Err(RefusalCode::Beyond.because(reason));
        }
        let waiting = self.seats.get(seat).map_or(0, |seat| seat.waiting_size);
        if waiting.saturating_add(size(body)) > limit {
            let reason = "too much waits for the tasks of this seat";
            return Err(RefusalCode::Beyond.because(reason));
        }
        let at = self.index;
        self.change_mailbox(seat, task, |_, mailbox| {
            mailbox.last_sent += 1;
            mailbox.sent_at = at;
            mailbox.waiting.push_back(body.into());
        });
        Ok(())
    }

    /// Drops the messages queued for a terminated task.
    pub(crate) fn clear_mailbox(&mut self, task: TaskId) {
        let waits = |mailbox: &TaskMailbox| !mailbox.waiting.is_empty();
        if !self.mailbox_of(task).is_some_and(waits) {
            return;
        }
        if let Some(seat) = self.tasks.get(task).map(|task| task.seat().clone()) {
            self.change_mailbox(&seat, task, |_, mailbox| mailbox.waiting.clear());
        }
    }

    /// Removes a task's mailbox from a seat.
    pub(super) fn drop_mailbox(&mut self, seat: &SeatId, task: TaskId) -> Option<Arc<TaskMailbox>> {
        let has_mailbox = |seat: &Arc<Seat>| seat.mailboxes.contains_key(&task);
        if !self.seats.get(seat).is_some_and(has_mailbox) {
            return None;
        }
        self.seat_mut(seat)?.take_mailbox(task)
    }

    /// Moves a task's mailbox and undelivered messages to another seat.
    pub(super) fn transfer_mailbox(&mut self, task: TaskId, from: &SeatId, to: &SeatId) {
        let Some(mailbox) = self.drop_mailbox(from, task) else {
            return;
        };
        if let Some(workload) = self.tasks.get(task).map(|it| it.workload()) {
            self.end_isolation(from, workload);
        }
        let mut undelivered = Vec::new();
        if let Some(seat) = self.seat_mut(from) {
            let messages = std::mem::take(&mut seat.messages);
            for (at, batch) in messages {
                let (its, others): (Vec<Message>, Vec<Message>) =
                    batch.iter().cloned().partition(|one| one.task == task);
                undelivered.extend(its);
                if !others.is_empty() {
                    seat.messages.insert(at, Arc::new(others));
                }
            }
        }
        let at = self.index;
        if let Some(seat) = self.seat_mut(to) {
            seat.put_mailbox(task, mailbox);
            if !undelivered.is_empty() {
                Arc::make_mut(seat.messages.entry(at).or_default()).append(&mut undelivered);
            }
        }
    }

    /// The tasks that were sent a message after `since`, with their agents; `None` if that history
    /// is compacted.
    pub fn messaged_tasks_since(&self, since: Index) -> Option<Vec<(AgentId, TaskId)>> {
        let changed: BTreeSet<&SeatId> = self.seats_since(since)?.collect();
        let seats = changed.into_iter().filter_map(|id| self.seats.get(id));
        let next = (Index(since.0.saturating_add(1)), TaskId(0));
        let recipients = seats.flat_map(|seat| seat.recipients.range(next..));
        let agent_of = |task: TaskId| Some((self.tasks.get(task)?.agent(), task));
        Some(recipients.filter_map(|(_, task)| agent_of(*task)).collect())
    }

    fn seat_mut(&mut self, id: &SeatId) -> Option<&mut Seat> {
        self.journal.touch_seat(self.records.index, id);
        self.records.seats.get_mut(id).map(Arc::make_mut)
    }

    /// Changes a task's mailbox and accounts for its size.
    fn change_mailbox(
        &mut self,
        seat: &SeatId,
        task: TaskId,
        change: impl FnOnce(&mut Seat, &mut TaskMailbox),
    ) {
        let Some(seat) = self.seat_mut(seat) else {
            return;
        };
        let mut mailbox = match seat.mailboxes.get(&task) {
            Some(mailbox) => TaskMailbox::clone(mailbox),
            None => TaskMailbox::default(),
        };
        change(seat, &mut mailbox);
        seat.put_mailbox(task, Arc::new(mailbox));
    }
}
