//! A background request that is retried until it succeeds or is dropped.

use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::image_pins::Delay;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a pass waits for a new job, so that a commit normally applies in one step.
const INITIAL_WAIT: Duration = Duration::from_secs(2);
/// Each report of progress is an entry in the kernel's log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// `None` before the first update.
type Status<T> = Option<Result<T, Delay>>;

pub(super) struct Job<T> {
    status: watch::Receiver<Status<T>>,
    started: Instant,
    _task: JoinSet<()>,
}

impl<T: Clone + PartialEq + Send + Sync + 'static> Job<T> {
    /// `attempt` writes its progress to its argument. A success is repeated after `refresh`.
    pub(super) fn start<F>(
        changed: &Arc<Notify>,
        refresh: Option<Duration>,
        attempt: impl Fn(watch::Sender<String>) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, Delay>> + Send,
    {
        let ((sender, status), changed) = (watch::channel(None), Arc::clone(changed));
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut backoff = Backoff::new(Duration::from_secs(1), MAX_BACKOFF);
            loop {
                let (report, progress) = watch::channel(String::new());
                let running = attempt(report);
                let result = tokio::select! {
                    result = running => result,
                    () = relay(progress, &sender, &changed) => return,
                };
                let delay = backoff.next_delay();
                let interval = if result.is_ok() { refresh } else { Some(delay) };
                if publish(&sender, &changed, result.clone())
                    && let Err(delay) = result
                {
                    tracing::warn!(reason = delay.message, "a download failed; retrying");
                }
                let Some(interval) = interval else { return };
                sleep(interval).await;
            }
        });
        Self {
            status,
            started: Instant::now(),
            _task: task,
        }
    }

    pub(super) fn status(&self) -> Status<T> {
        self.status.borrow().clone()
    }

    /// Waits for the first update, until [`INITIAL_WAIT`] after the job's start.
    pub(super) async fn wait_initial(&mut self) {
        let _ = timeout_at(
            self.started + INITIAL_WAIT,
            self.status.wait_for(Option::is_some),
        )
        .await;
    }
}

fn publish<T: PartialEq>(
    status: &watch::Sender<Status<T>>,
    changed: &Notify,
    result: Result<T, Delay>,
) -> bool {
    let is_new = status.send_if_modified(|it| it.replace(result) != *it);
    if is_new {
        changed.notify_one();
    }
    is_new
}

/// Publishes progress, forever. It replaces no failure, which would then flap with each retry.
async fn relay<T: PartialEq>(
    progress: watch::Receiver<String>,
    status: &watch::Sender<Status<T>>,
    changed: &Notify,
) {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let text = progress.borrow().clone();
        let is_open = matches!(
            *status.borrow(),
            None | Some(Err(Delay {
                is_failure: false,
                ..
            }))
        );
        if is_open && !text.is_empty() {
            publish(status, changed, Err(Delay::transient(text)));
        }
    }
}
