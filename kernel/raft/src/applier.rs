//! The apply thread, which owns the state machine, so that a slow apply never delays elections or
//! replication.
//!
//! *Flow*: the replica submits one job at a time and waits for it: apply entries, capture a
//! snapshot, or restore one. *Guarantees*: proposers get their replies after the state is
//! published. A panic in the state machine becomes an error with its message. The thread exits when
//! the replica is dropped.

use std::any::Any;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::storage::ApplyResponder;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::compaction::Compaction;
use super::idle_time::IdleTime;
use super::log::LogWatch;
use super::roster::Roster;
use super::snapshot::SnapshotMeta;
use super::state_machine::{Encode, Position, StateMachine};
use super::types::{Entry, LogId, Payload, Reply, StoredMembership, TypeConfig, position};
use kelson_kernel_runtime::faults::{Bug, FailPoint, fail_point, has_bug};

/// A committed entry and its proposer's responder.
pub(crate) type Committed = (Entry, Option<ApplyResponder<TypeConfig>>);
/// What the thread reads a snapshot from.
pub(crate) type Body = Box<dyn Read + Send>;

/// The inputs of a snapshot.
pub(crate) struct Capture {
    /// Its last log ID and membership.
    pub(crate) meta: SnapshotMeta,
    /// The IDs of removed members.
    pub(crate) departed: BTreeSet<u64>,
    /// Writes the state.
    pub(crate) encode: Encode,
}

enum Job {
    Apply(Vec<Committed>, oneshot::Sender<io::Result<()>>),
    Capture(oneshot::Sender<Capture>),
    Restore(
        SnapshotMeta,
        BTreeSet<u64>,
        Body,
        oneshot::Sender<io::Result<()>>,
    ),
    State(oneshot::Sender<(Option<LogId>, StoredMembership)>),
}

/// Submits jobs to the apply thread.
pub(crate) struct Applier {
    jobs: mpsc::Sender<Job>,
    /// Runs the jobs inline in a simulation, which has no threads.
    #[cfg(feature = "testing")]
    inline: Option<parking_lot::Mutex<(Worker, mpsc::Receiver<Job>)>>,
}

/// The components that the apply thread notifies.
pub(crate) struct ApplyObservers {
    /// The last applied and published entry.
    pub(crate) progress: watch::Sender<Position>,
    /// The applied membership.
    pub(crate) roster: watch::Sender<Roster>,
    /// The log, for its count of written bytes.
    pub(crate) log: LogWatch,
    /// Decides when a snapshot is due.
    pub(crate) compaction: Arc<Compaction>,
    /// Notified of each entry before it is published.
    pub(crate) idle: Arc<IdleTime>,
}

impl Applier {
    /// Starts the thread with a machine that has applied nothing yet.
    pub(crate) fn start(
        machine: Box<dyn StateMachine>,
        observers: ApplyObservers,
    ) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let worker = Worker {
            machine,
            applied: None,
            observers,
        };
        #[cfg(feature = "testing")]
        if kelson_kernel_runtime::simulation::context::is_simulated() {
            let inline = Some(parking_lot::Mutex::new((worker, queue)));
            return Ok(Self { jobs, inline });
        }
        std::thread::Builder::new()
            .name("kelson-apply".to_owned())
            .spawn(move || worker.run(&queue))?;
        Ok(Self {
            jobs,
            #[cfg(feature = "testing")]
            inline: None,
        })
    }

    async fn ask<T>(&self, job: impl FnOnce(oneshot::Sender<T>) -> Job) -> io::Result<T> {
        let ended = || io::Error::other("the apply thread has exited");
        let (sender, answer) = oneshot::channel();
        self.jobs.send(job(sender)).map_err(|_| ended())?;
        #[cfg(feature = "testing")]
        if let Some(inline) = &self.inline {
            kelson_kernel_runtime::simulation::context::simulate_latency(
                std::time::Duration::from_millis(10),
            )
            .await;
            let mut inline = inline.lock();
            let (worker, queue) = &mut *inline;
            queue.try_iter().for_each(|job| worker.work(job));
        }
        answer.await.map_err(|_| ended())
    }

    /// Applies entries, publishes the state and replies to the proposers.
    pub(crate) async fn apply(&self, entries: Vec<Committed>) -> io::Result<()> {
        self.ask(|done| Job::Apply(entries, done)).await?
    }

    /// Captures the current state for a snapshot.
    pub(crate) async fn capture(&self) -> io::Result<Capture> {
        self.ask(Job::Capture).await
    }

    /// Replaces the state by that of a snapshot.
    pub(crate) async fn restore(
        &self,
        meta: SnapshotMeta,
        departed: BTreeSet<u64>,
        body: Body,
    ) -> io::Result<()> {
        self.ask(|done| Job::Restore(meta, departed, body, done))
            .await?
    }

    /// Returns the last applied entry and the membership at that entry.
    pub(crate) async fn state(&self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.ask(Job::State).await
    }
}

/// The apply thread's state.
struct Worker {
    machine: Box<dyn StateMachine>,
    applied: Option<LogId>,
    observers: ApplyObservers,
}

impl Worker {
    fn run(mut self, queue: &mpsc::Receiver<Job>) {
        while let Ok(job) = queue.recv() {
            self.work(job);
        }
    }

    fn work(&mut self, job: Job) {
        match job {
            Job::Apply(entries, done) => {
                let _ = done.send(self.apply(entries));
            }
            Job::Capture(done) => {
                let _ = done.send(self.capture());
            }
            Job::Restore(meta, departed, body, done) => {
                let _ = done.send(self.restore(&meta, departed, body));
            }
            Job::State(done) => {
                let members = self.observers.roster.borrow().stored().clone();
                let _ = done.send((self.applied, members));
            }
        }
    }

    fn apply(&mut self, entries: Vec<Committed>) -> io::Result<()> {
        let (mut answers, begun) = (Vec::new(), Instant::now());
        fail_point(FailPoint::BeforeApply);
        for (entry, responder) in entries {
            let reply = match entry.payload {
                EntryPayload::Blank => Reply(Bytes::new()),
                EntryPayload::Normal(Payload(bytes)) => {
                    self.apply_payload(position(&entry.log_id), &bytes)?
                }
                EntryPayload::Membership(membership) => {
                    self.observers
                        .roster
                        .send_modify(|roster| roster.apply(entry.log_id, membership));
                    Reply(Bytes::new())
                }
            };
            self.applied = Some(entry.log_id);
            answers.extend(responder.map(|responder| (responder, reply)));
        }
        fail_point(FailPoint::AfterApply);
        self.publish();
        let written = self.observers.log.written_bytes();
        let compaction = &self.observers.compaction;
        compaction.note_applied(written, begun.elapsed());
        if !answers.is_empty() {
            fail_point(FailPoint::BeforeAnswer);
            for (responder, reply) in answers {
                responder.send(reply);
            }
            fail_point(FailPoint::AfterAnswer);
        }
        Ok(())
    }

    fn apply_payload(&mut self, at: Position, payload: &[u8]) -> io::Result<Reply> {
        self.observers.idle.note_entry();
        let machine = &mut self.machine;
        // An uncaught panic would silently kill the thread and leave every proposer waiting.
        let applied = catch_unwind(AssertUnwindSafe(|| machine.apply(at, payload)));
        match applied {
            Ok(Ok(reply)) => Ok(Reply(Bytes::from(reply))),
            Ok(Err(error)) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                error.to_string(),
            )),
            Err(panic) => Err(io::Error::other(format!(
                "applying entry {} panicked: {}",
                at.index,
                panic_text(panic.as_ref())
            ))),
        }
    }

    fn publish(&mut self) {
        let Some(applied) = self.applied else { return };
        let at = position(&applied);
        self.machine.publish(at);
        self.observers.progress.send_replace(at);
    }

    fn capture(&self) -> Capture {
        let roster = self.observers.roster.borrow();
        Capture {
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: roster.stored().clone(),
            },
            departed: roster.departed().clone(),
            encode: self.machine.snapshot(),
        }
    }

    fn restore(
        &mut self,
        meta: &SnapshotMeta,
        departed: BTreeSet<u64>,
        mut body: Body,
    ) -> io::Result<()> {
        let machine = &mut self.machine;
        let mut restore = |machine: &mut Box<dyn StateMachine>| {
            if has_bug(Bug::SnapshotNotRestored) {
                return Ok(());
            }
            machine.restore(&mut body)
        };
        catch_unwind(AssertUnwindSafe(|| restore(machine)))
            .map_err(|panic| {
                io::Error::other(format!(
                    "restoring a snapshot panicked: {}",
                    panic_text(panic.as_ref())
                ))
            })?
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        self.applied = meta.last_log_id;
        self.observers.idle.note_entry();
        self.observers
            .roster
            .send_modify(|roster| roster.restore(meta.last_membership.clone(), departed));
        self.publish();
        Ok(())
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}
