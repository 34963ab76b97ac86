//! Queues notifications per receiver and delivers them with retries.
//!
//! *Flow:* [`Notifier::notify`] puts a notification in an inbox. A dispatcher task checks in the
//! receiver's directory that the source may use it, and passes it to that receiver's worker, which
//! delivers one at a time.
//!
//! *Guarantees:* notifying never blocks. Each receiver gets its notifications in order and delays
//! no other. An alert that it rejects is set aside, and retried until its next transition. An
//! unauthorized source takes no space in a receiver's queue. Every dropped notification is logged.
//!
//! *Caveats:* the queues are in memory, so the next notifier must be given the unsettled events
//! again. Then, or when a response is lost, a receiver gets a duplicate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::config::ReceiverFailure;
use kelson_model::declared::Recipient;
use kelson_model::history::Happening;
use kelson_model::id::Revision;
use kelson_model::text::truncate;
use kelson_reconciler_core::template::{DEFAULT, fill};
use kelson_trust::Fetcher;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};

use super::delivery_error::DeliveryError::{self, Permanent, Transient};
use super::forge::{ForgeKind, Session};
use super::github_app::InstallationToken;
use super::health::Health;
use super::pending::{Audience, Pending, Update};
use super::receiver::{Receiver, ReceiverDirectory};
use super::{command, format, webhook};
use crate::credential_store::CredentialStore;

/// Maximum number of notifications that wait for dispatch.
const INBOX_CAPACITY: usize = 65_536;
/// Maximum number of recipients per event.
const MAX_RECIPIENTS: usize = 32;
/// The longest rate limit that is waited for. GitHub's resets hourly.
const MAX_RATE_LIMIT: Duration = Duration::from_mins(65);
/// The longest delay between two attempts, unless the receiver asks for more.
const MAX_BACKOFF: Duration = Duration::from_secs(64);
/// The default template for forges, where the source and the commit are already shown.
const FORGE_TEMPLATE: &str = "${outcome}: ${message}";

/// The timeouts, retries and queue size of deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryLimits {
    /// How long one request, or a command, may take.
    pub timeout: Duration,
    /// Maximum number of attempts per notification.
    pub max_attempts: u32,
    /// The delay after the first attempt. It doubles after each.
    pub backoff: Duration,
    /// The age after which a notification is no longer retried.
    pub lifetime: Duration,
    /// The same for alerts, whose attempts are not limited.
    pub alert_lifetime: Duration,
    /// The queue capacity per receiver. Further notifications are dropped.
    pub queue: usize,
}

impl Default for DeliveryLimits {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(10),
            max_attempts: 8,
            backoff: Duration::from_secs(1),
            lifetime: Duration::from_mins(15),
            alert_lifetime: Duration::from_hours(24),
            queue: Happening::MAX_ROWS,
        }
    }
}

/// Sends events to receivers. Dropping it stops its tasks and commands.
#[derive(Debug)]
pub struct Notifier {
    credentials: CredentialStore,
    inbox: mpsc::Sender<QueuedNotification>,
    dispatcher: AbortHandle,
    pending: Mutex<Pending>,
    health: Health,
}

impl Notifier {
    /// Creates a notifier whose receivers are in `credentials`. Requires a tokio runtime.
    pub fn new(credentials: impl Into<CredentialStore>) -> Self {
        Self::with_limits(credentials, DeliveryLimits::default())
    }

    /// Like [`new`](Self::new), with custom limits.
    pub fn with_limits(credentials: impl Into<CredentialStore>, limits: DeliveryLimits) -> Self {
        let credentials = credentials.into();
        let (inbox, notifications) = mpsc::channel(INBOX_CAPACITY);
        let health = Health::default();
        let dispatcher = run_dispatcher(credentials.clone(), limits, health.clone(), notifications);
        let dispatcher = tokio::spawn(dispatcher).abort_handle();
        Self {
            credentials,
            inbox,
            dispatcher,
            pending: Mutex::default(),
            health,
        }
    }

    /// The receivers whose last notification failed. `is_recipient` says whether a receiver still
    /// gets the events of a source; other failures are forgotten.
    pub fn failures(&self, is_recipient: impl Fn(&str, &str) -> bool) -> Vec<ReceiverFailure> {
        self.health.failures(is_recipient)
    }

    /// The recipients of a source without a manifest: each receiver that lists it by its exact name
    /// gets all events.
    pub async fn recipients_of(&self, source: &str) -> Vec<Recipient> {
        let (credentials, source) = (self.credentials.clone(), source.to_owned());
        let names =
            spawn_blocking(move || ReceiverDirectory::listing_source(&credentials, &source)).await;
        let recipient = |to| Recipient {
            to,
            ..Recipient::default()
        };
        let names = names.unwrap_or_default();
        names.into_iter().map(recipient).collect()
    }

    /// Replays an event that an earlier leader has delivered, to learn which commits are pending.
    pub fn replay(&self, recipients: &[Recipient], event: &Happening) {
        self.record(recipients, event);
    }

    /// Cancels the held commits that are no longer the tip of their source. No event reports a
    /// branch that was reset to the applied commit.
    pub fn cancel_withdrawn<'a>(&self, tip_of: impl Fn(&str) -> Option<&'a Revision>) {
        let mut pending = self.pending.lock();
        for (update, event) in pending.withdraw(tip_of) {
            self.send(vec![update], &event);
        }
    }

    fn record(&self, recipients: &[Recipient], event: &Happening) -> Vec<Update> {
        self.health.record_event(event);
        let mut pending = self.pending.lock();
        pending.record(recipients, event)
    }

    /// Notifies the recipients that subscribe to this outcome. Never blocks or fails. Returns
    /// `None` if there are none.
    pub fn notify(&self, recipients: &[Recipient], event: &Happening) -> Option<DeliveryHandle> {
        self.send(self.record(recipients, event), event)
    }

    fn send(&self, updates: Vec<Update>, event: &Happening) -> Option<DeliveryHandle> {
        let mut shared = None;
        let (failures, failure_receiver) = mpsc::unbounded_channel();
        for (at, update) in updates.into_iter().enumerate() {
            let notification = QueuedNotification {
                recipient: update.recipient,
                audience: update.audience,
                event: Arc::clone(shared.get_or_insert_with(|| Arc::new(event.clone()))),
                superseded: update.superseded,
                queued_at: Instant::now(),
                is_settled: false,
                failures: failures.clone(),
            };
            if at == MAX_RECIPIENTS {
                notification.discard("its source exceeds the limit on recipients");
                break;
            }
            notification.enqueue(&self.inbox);
        }
        shared.is_some().then_some(DeliveryHandle(failure_receiver))
    }
}

/// Tracks the deliveries of one event.
#[derive(Debug)]
pub struct DeliveryHandle(mpsc::UnboundedReceiver<String>);

impl DeliveryHandle {
    /// Waits until each notification is delivered or dropped, also by shutdown. `on_drop` receives
    /// a message for each undelivered one.
    pub async fn settled(mut self, on_drop: impl Fn(String)) {
        while let Some(message) = self.0.recv().await {
            on_drop(message);
        }
    }
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.dispatcher.abort();
    }
}

/// One event for one receiver. It is logged if it is dropped undelivered for any reason.
#[derive(Debug)]
struct QueuedNotification {
    recipient: Recipient,
    audience: Audience,
    event: Arc<Happening>,
    /// The pending commits that will get no result because of it.
    superseded: Vec<Revision>,
    queued_at: Instant,
    /// Whether it was delivered or its failure was logged.
    is_settled: bool,
    /// Receives the failure message. The [`DeliveryHandle`] waits until all these senders are
    /// dropped.
    failures: mpsc::UnboundedSender<String>,
}

impl QueuedNotification {
    fn enqueue(self, queue: &mpsc::Sender<Self>) {
        if let Err(refused) = queue.try_send(self) {
            refused.into_inner().discard("too many wait");
        }
    }

    fn discard(mut self, why: &str) {
        self.log(why);
    }

    fn log(&mut self, why: &str) {
        self.is_settled = true;
        let (to, source) = (truncate(&self.recipient.to, 100), &self.event.source);
        let message = format!("a notification of {source} to {to} is dropped: {why}");
        // The handle may have been dropped.
        drop(self.failures.send(message));
        tracing::warn!(
            receiver = truncate(&self.recipient.to, 100),
            source = self.event.source,
            number = self.event.number,
            outcome = self.event.outcome.as_str(),
            why,
            "a notification is dropped"
        );
    }
}

impl Drop for QueuedNotification {
    fn drop(&mut self) {
        if !self.is_settled {
            self.log("this member has stopped sending notifications");
        }
    }
}

async fn run_dispatcher(
    credentials: CredentialStore,
    limits: DeliveryLimits,
    health: Health,
    mut inbox: mpsc::Receiver<QueuedNotification>,
) {
    // Bounded by the configured receivers, whatever names git contains.
    let mut queues: BTreeMap<String, mpsc::Sender<QueuedNotification>> = BTreeMap::new();
    let mut workers = JoinSet::new();
    let fetcher = Arc::new(OnceCell::new());
    while let Some(mut notification) = inbox.recv().await {
        let name = notification.recipient.to.clone();
        let (named, event) = (
            ReceiverDirectory::named(&credentials, &name),
            notification.event.clone(),
        );
        let admitted = run_blocking(move || {
            let directory = named?;
            directory.admit(&event.source).map(|()| directory)
        });
        match admitted.await {
            // The recipient has not subscribed to this event, so it does not count as dropped.
            Err(why) if notification.audience != Audience::Any => {
                tracing::warn!(receiver = truncate(&name, 100), %why, "cannot update pending commits");
                notification.is_settled = true;
            }
            Err(why) => {
                health.record_failure(&name, &notification.event.source, &why.to_string());
                notification.discard(&why.to_string());
            }
            Ok(directory) => notification.enqueue(queues.entry(name).or_insert_with(|| {
                let (queue, notifications) = mpsc::channel(limits.queue.max(1));
                let worker = DeliveryWorker {
                    directory,
                    limits,
                    fetcher: Arc::clone(&fetcher),
                    installation: InstallationToken::default(),
                    limited_until: None,
                    health: health.clone(),
                    rejected: Vec::new(),
                };
                workers.spawn(worker.run(notifications));
                queue
            })),
        }
    }
}

/// Runs file I/O on a blocking thread.
pub(super) async fn run_blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, DeliveryError> + Send + 'static,
) -> Result<T, DeliveryError> {
    let read = spawn_blocking(read).await;
    read.map_err(|error| Transient(error.to_string()))?
}

/// Delivers to one receiver.
struct DeliveryWorker {
    directory: ReceiverDirectory,
    limits: DeliveryLimits,
    /// Created lazily, because most members never need the host's CA certificates.
    fetcher: Arc<OnceCell<Fetcher>>,
    installation: InstallationToken,
    /// The end of the last rate limit. The age of older notifications counts from there.
    limited_until: Option<Instant>,
    health: Health,
    /// The alerts that the receiver has rejected. They wait here, so that they block nothing.
    rejected: Vec<QueuedNotification>,
}

impl DeliveryWorker {
    async fn run(mut self, mut notifications: mpsc::Receiver<QueuedNotification>) {
        let first_delay = self.limits.backoff;
        let (mut backoff, mut retry_at) = (Backoff::new(first_delay, MAX_BACKOFF), None);
        loop {
            if self.rejected.is_empty() {
                (backoff, retry_at) = (Backoff::new(first_delay, MAX_BACKOFF), None);
            } else if retry_at.is_none() {
                retry_at = Some(Instant::now() + backoff.next_delay());
            }
            tokio::select! {
                next = notifications.recv() => match next {
                    Some(notification) => self.process(notification).await,
                    None => return,
                },
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {
                    retry_at = None;
                    self.retry_rejected().await;
                }
            }
        }
    }

    async fn process(&mut self, mut notification: QueuedNotification) {
        for commit in std::mem::take(&mut notification.superseded) {
            if let Err(why) = self
                .deliver_with_retries(&notification, Some(&commit))
                .await
            {
                let receiver = &notification.recipient.to;
                tracing::warn!(receiver, %commit, %why, "cannot report a superseded commit");
            }
        }
        match self.deliver_with_retries(&notification, None).await {
            Ok(()) => notification.is_settled = true,
            Err(why)
                if self.health.is_current_alert(&notification.event)
                    && !self.time_left(&notification).is_zero()
                    && self.rejected.len() < self.limits.queue =>
            {
                let receiver = &notification.recipient.to;
                tracing::warn!(receiver, %why, "an alert was rejected; will retry");
                self.rejected.push(notification);
            }
            Err(why) => notification.discard(&why.to_string()),
        }
    }

    async fn retry_rejected(&mut self) {
        for notification in std::mem::take(&mut self.rejected) {
            let (directory, event) = (self.directory.clone(), Arc::clone(&notification.event));
            if !self.health.is_current_alert(&event) {
                notification.discard("the alert has changed since the receiver rejected it");
            } else if let Err(why) = run_blocking(move || directory.admit(&event.source)).await {
                notification.discard(&why.to_string());
            } else {
                self.process(notification).await;
            }
        }
    }

    fn time_left(&self, notification: &QueuedNotification) -> Duration {
        let since = self
            .limited_until
            .unwrap_or(notification.queued_at)
            .max(notification.queued_at);
        let deadline = match notification.event.alert {
            Some(_) => since + self.limits.alert_lifetime,
            None => since + self.limits.lifetime,
        };
        deadline.saturating_duration_since(Instant::now())
    }

    /// Delivers a notification with retries, or cancels a commit that it supersedes.
    async fn deliver_with_retries(
        &mut self,
        notification: &QueuedNotification,
        superseded: Option<&Revision>,
    ) -> Result<(), DeliveryError> {
        if self.time_left(notification).is_zero() {
            return Err(Transient("it was queued for too long".to_owned()));
        }
        let (mut attempts, mut backoff) = (1, Backoff::new(self.limits.backoff, MAX_BACKOFF));
        let receiver = &notification.recipient.to;
        while let Err(why) = self.deliver(notification, superseded).await {
            let source = &notification.event.source;
            self.health
                .record_failure(receiver, source, &why.to_string());
            if let Some(reset) = why.rate_limit().filter(|reset| *reset <= MAX_RATE_LIMIT) {
                self.limited_until = Some(Instant::now() + reset);
            }
            let left = self.time_left(notification);
            let wait = why.retry_delay().map(|min| min.max(backoff.next_delay()));
            let is_alert = notification.event.alert.is_some();
            let may_retry = is_alert || attempts < self.limits.max_attempts;
            let Some(wait) = wait.filter(|wait| may_retry && *wait < left) else {
                return Err(why);
            };
            tracing::warn!(receiver, %why, ?wait, "a notification failed; will retry");
            sleep(wait).await;
            attempts += 1;
        }
        // Other deliveries may not have contacted the receiver.
        if superseded.is_none() && notification.audience == Audience::Any {
            self.health.record_success(receiver);
        }
        Ok(())
    }

    /// Makes one attempt. The directory is read each time, so that secrets rotate without a
    /// restart.
    async fn deliver(
        &self,
        notification: &QueuedNotification,
        superseded: Option<&Revision>,
    ) -> Result<(), DeliveryError> {
        let (event, timeout) = (&*notification.event, self.limits.timeout);
        let text = |default, escape: fn(String) -> String| {
            let template = notification.recipient.template.as_deref();
            fill(template.unwrap_or(default), event, escape).map_err(Permanent)
        };
        let directory = self.directory.clone();
        let receiver = run_blocking(move || directory.receiver()).await?;
        let can_cancel =
            matches!(&receiver, Receiver::Forge(it, ..) if it.kind == ForgeKind::Gitlab);
        let is_wanted = match (superseded, notification.audience) {
            (Some(_), _) | (None, Audience::Gitlab) => can_cancel,
            (None, Audience::Any) => true,
            (None, Audience::Nobody) => false,
        };
        if !is_wanted {
            return Ok(());
        }
        match receiver {
            Receiver::Webhook { endpoint, key } => {
                let (text, fetcher) = (text(DEFAULT, endpoint.escape())?, self.fetcher().await?);
                webhook::post(fetcher, &endpoint, key.as_ref(), (&text, event), timeout).await
            }
            Receiver::Command(program) => {
                let body = format::notification(&text(DEFAULT, |value| value)?, event)?;
                command::run(&program, body, timeout).await
            }
            Receiver::Forge(mut forge, deployments, app) => {
                let fetcher = self.fetcher().await?;
                if let Some(app) = &app {
                    let session = Session {
                        forge: &forge,
                        fetcher,
                        timeout,
                    };
                    forge.token = self.installation.get(app, session).await?;
                }
                let session = Session {
                    forge: &forge,
                    fetcher,
                    timeout,
                };
                if let Some(commit) = superseded {
                    return session
                        .cancel_on_gitlab(commit, event, deployments.as_ref())
                        .await;
                }
                let text = text(FORGE_TEMPLATE, |value| value)?;
                match session.report(event, &text, deployments.as_ref()).await {
                    // The token was revoked, and the next attempt gets another.
                    Err(why) if app.is_some() && why.status() == Some(401) => {
                        self.installation.forget();
                        Err(Transient(why.to_string()))
                    }
                    other => other,
                }
            }
        }
    }

    async fn fetcher(&self) -> Result<&Fetcher, DeliveryError> {
        let make = || Fetcher::with_system_roots().map_err(|error| Transient(error.to_string()));
        self.fetcher.get_or_try_init(|| run_blocking(make)).await
    }
}
