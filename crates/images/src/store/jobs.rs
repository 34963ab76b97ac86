//! Runs one download for all who want the same image with the same access.
//!
//! *Guarantees*: the callers share its progress and its result. It continues while a task is
//! replaced, and stops once nobody has waited for [`LINGER`]. After a failure, the registry is not
//! asked again before a backoff, or its `Retry-After`, has passed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kelson_backoff::Backoff;
use kelson_model::id::Digest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::image::Record;
use super::progress::{Progress, Report};
use crate::error::{Error, ErrorKind};
use crate::http::MAX_PAUSE;

const LINGER: Duration = Duration::from_secs(60);
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(900);

/// Receives the progress of a download.
pub(super) type Reporter = Box<dyn Fn(Progress) + Send + Sync>;
type Download = BoxFuture<'static, Result<Record, Error>>;

#[derive(Debug, Clone, Default)]
struct Status {
    progress: Option<Progress>,
    /// With the earliest time of the next attempt.
    result: Option<(Result<Record, Error>, Instant)>,
}

#[derive(Debug)]
struct Job {
    status: watch::Sender<Status>,
    /// Identifies the credentials of the last attempt.
    secret: Option<Digest>,
    backoff: Backoff,
}

/// The running and the recently failed downloads, by the path of their record.
#[derive(Debug, Default)]
pub(super) struct Jobs(Mutex<BTreeMap<PathBuf, Job>>);

impl Jobs {
    /// Joins the job `key`, or starts `download` as that job.
    pub(super) async fn run(
        &self,
        key: &Path,
        secret: Option<Digest>,
        report: Report<'_>,
        download: &(dyn Fn(Reporter) -> Download + Sync),
    ) -> Result<Record, Error> {
        loop {
            let (mut status, has_own_secret) = self.join(key, secret.as_ref(), download)?;
            let result = loop {
                let now = status.borrow_and_update().clone();
                now.progress.into_iter().for_each(report);
                if let Some((result, _)) = now.result {
                    break result;
                }
                status.changed().await.map_err(|_| cancelled())?;
            };
            match result {
                Err(error) if error.kind() == ErrorKind::Denied && !has_own_secret => {
                    tracing::info!(%error, "retrying a pull with other credentials");
                }
                result => return result,
            }
        }
    }

    fn join(
        &self,
        key: &Path,
        secret: Option<&Digest>,
        download: &dyn Fn(Reporter) -> Download,
    ) -> Result<(watch::Receiver<Status>, bool), Error> {
        let mut jobs = self.0.lock();
        jobs.retain(|_, job| {
            let status = job.status.borrow();
            status
                .result
                .as_ref()
                .is_none_or(|(result, at)| result.is_err() && at.elapsed() < MAX_RETRY_AFTER)
        });
        let mut start = Instant::now();
        if let Some(job) = jobs.get(key) {
            let has_own_secret = job.secret.as_ref() == secret;
            let result = job.status.borrow().result.clone();
            let Some((Err(error), retry_at)) = result else {
                return Ok((job.status.subscribe(), has_own_secret));
            };
            let is_local = matches!(error.kind(), ErrorKind::DiskFull | ErrorKind::Io);
            if !is_local && (has_own_secret || error.kind() != ErrorKind::Denied) {
                if retry_at > start + MAX_PAUSE {
                    return Err(error);
                }
                start = retry_at;
            }
        }
        let first = || Backoff::with_jitter(FIRST_BACKOFF, MAX_BACKOFF);
        let mut backoff = jobs.remove(key).map_or_else(first, |it| it.backoff);
        let (status, receiver) = watch::channel(Status::default());
        let sender = status.clone();
        let work = download(Box::new(move |now| {
            sender.send_modify(|it| it.progress = Some(now))
        }));
        tokio::spawn(attempt(work, status.clone(), start, backoff.next_delay()));
        jobs.insert(
            key.to_owned(),
            Job {
                status,
                secret: secret.cloned(),
                backoff,
            },
        );
        Ok((receiver, true))
    }
}

async fn attempt(work: Download, status: watch::Sender<Status>, start: Instant, pause: Duration) {
    sleep_until(start).await;
    // In a task of its own, so that a panic reaches the callers as an error.
    let mut work = tokio::spawn(work);
    let abandoned = async {
        loop {
            status.closed().await;
            sleep(LINGER).await;
            if status.is_closed() {
                break;
            }
        }
    };
    let result = tokio::select! {
        result = &mut work => result.unwrap_or_else(|error| Err(error.into())),
        () = abandoned => Err(cancelled()),
    };
    work.abort();
    let asked = result.as_ref().err().and_then(|it| it.retry_after);
    let pause = pause.max(asked.unwrap_or_default().min(MAX_RETRY_AFTER));
    if let Err(error) = &result {
        tracing::warn!(%error, ?pause, "a pull failed");
    }
    status.send_modify(|it| it.result = Some((result, Instant::now() + pause)));
}

fn cancelled() -> Error {
    Error::new(ErrorKind::Io, "the download was cancelled")
}
