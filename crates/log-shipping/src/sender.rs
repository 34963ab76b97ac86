//! The loop that moves one sink's records from its queue to its receiver.
//!
//! *Flow:* read a batch, send it, and acknowledge what is confirmed. After a failure, rewind and
//! back off. Batches start with one record and grow with each success, which also isolates a record
//! that makes the receiver refuse its whole batch.
//! A failing sink with nothing left to retry sends empty batches, to detect its recovery.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::config::ConfigValues;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{Instant, sleep};

use crate::exporter::{ExportError, Exporter};
use crate::queue::Queue;
use crate::reader::{Batch, Reader};
use crate::settings::Selection;
use crate::status::Status;

const MAX_BATCH_RECORDS: u64 = 4096;
/// After so many refused records without a delivery, the cause is taken to be a setting.
const MAX_REFUSALS: u32 = 3;
const BATCH_GROWTH: u64 = 8;
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// The time from a failure to a probe. A receiver that rejects every record may accept a probe, so
/// the failure must stay visible for long enough to be reported.
const PROBE_DELAY: Duration = Duration::from_secs(20);

/// Checks the fields of a log sink without connecting to it. Blocks.
///
/// # Errors
/// A message that names the invalid field, and quotes no secret.
pub fn validate_sink(values: &ConfigValues) -> Result<(), String> {
    Selection::parse(values)?;
    Exporter::new(values, "").map(drop)
}

pub(crate) struct Sender {
    exporter: Exporter,
    queue: Arc<Mutex<Queue>>,
    status: Arc<Status>,
    reader: Reader,
    backoff: Backoff,
    batch_limit: u64,
    /// Lowered when the receiver finds a batch too large. It recovers by one with each batch.
    max_batch_limit: u64,
    unconfirmed: u64,
    /// The records that were refused and dropped since the last delivery.
    refusals: u32,
    /// The last failure, unless a batch has been sent since.
    failed_at: Option<Instant>,
    /// Whether a batch, even an empty one, awaits confirmation.
    is_in_flight: bool,
}

impl Sender {
    pub(crate) fn new(exporter: Exporter, queue: Arc<Mutex<Queue>>, status: Arc<Status>) -> Self {
        Self {
            exporter,
            queue,
            status,
            reader: Reader::default(),
            backoff: Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF),
            batch_limit: 1,
            max_batch_limit: MAX_BATCH_RECORDS,
            unconfirmed: 0,
            refusals: 0,
            failed_at: None,
            is_in_flight: false,
        }
    }

    /// Runs until it is cancelled. `collected` is notified after each pass of the collector.
    pub(crate) async fn run(mut self, collected: Arc<Notify>) {
        loop {
            match self.step().await {
                Ok(true) => {}
                Ok(false) => collected.notified().await,
                Err(error) => self.back_off(&error.to_string(), None).await,
            }
        }
    }

    /// Returns whether there was anything to read.
    async fn step(&mut self) -> Result<bool, JoinError> {
        let (mut reader, queue, limit) = (
            take(&mut self.reader),
            Arc::clone(&self.queue),
            self.batch_limit,
        );
        let batch;
        (batch, self.reader) =
            spawn_blocking(move || (reader.read(&mut queue.lock(), limit), reader)).await?;
        match self.export(&batch).await {
            Ok(false) => {}
            Ok(true) => self.acknowledge().await?,
            Err(ExportError::Retry(message, delay)) => self.back_off(&message, delay).await,
            Err(ExportError::TooLarge) if batch.records > 1 => {
                self.max_batch_limit = batch.records / 2;
                self.rewind();
            }
            Err(ExportError::TooLarge) => {
                self.discard(&batch, 1, "a record is too large for the receiver")
                    .await?
            }
            Err(ExportError::BadRecords(message, count)) => {
                self.discard(&batch, count, &message).await?
            }
            Err(ExportError::Refused(..)) if batch.records > 1 => self.rewind(),
            Err(ExportError::Refused(message, _)) => {
                if self.refusals < MAX_REFUSALS {
                    self.refusals += 1;
                    self.discard(&batch, batch.records, &message).await?;
                }
                self.back_off(&message, None).await;
            }
        }
        Ok(batch.bytes > 0)
    }

    async fn export(&mut self, batch: &Batch) -> Result<bool, ExportError> {
        if batch.bytes > 0 {
            self.batch_limit = (self.batch_limit * BATCH_GROWTH).min(self.max_batch_limit);
            self.max_batch_limit = (self.max_batch_limit + 1).min(MAX_BATCH_RECORDS);
        }
        if batch.records > 0 || self.failed_at.is_some_and(|it| it.elapsed() >= PROBE_DELAY) {
            (self.failed_at, self.is_in_flight) = (None, true);
            self.unconfirmed += batch.records;
            self.exporter.send(&batch.groups).await?;
        }
        self.exporter.confirm().await
    }

    async fn acknowledge(&mut self) -> Result<(), JoinError> {
        let (position, queue) = (take(&mut self.reader.position), Arc::clone(&self.queue));
        if !position.0.is_empty() {
            spawn_blocking(move || queue.lock().acknowledge(&position)).await?;
        }
        if take(&mut self.is_in_flight) {
            self.status.set_error(None);
        }
        if self.unconfirmed > 0 {
            self.status.count_sent(take(&mut self.unconfirmed));
            self.backoff.reset();
            self.refusals = 0;
        }
        Ok(())
    }

    /// Moves past a batch of which the receiver has rejected `count` records.
    async fn discard(&mut self, batch: &Batch, count: u64, reason: &str) -> Result<(), JoinError> {
        let count = count.min(batch.records);
        self.unconfirmed -= count;
        if self.unconfirmed == 0 {
            self.fail(reason);
        }
        if count > 0 {
            self.status
                .count_dropped(count, batch.bytes * count / batch.records, reason);
        }
        self.acknowledge().await
    }

    fn fail(&mut self, error: &str) {
        (self.failed_at, self.is_in_flight) = (Some(Instant::now()), false);
        self.status.set_error(Some(error));
    }

    fn rewind(&mut self) {
        self.reader.position.0.clear();
        self.unconfirmed = 0;
        self.is_in_flight = false;
        self.batch_limit = 1;
    }

    async fn back_off(&mut self, error: &str, requested: Option<Duration>) {
        self.rewind();
        self.fail(error);
        let requested = requested.unwrap_or_default().min(MAX_RETRY_AFTER);
        sleep(self.backoff.next_delay().max(requested)).await;
    }
}
