//! Requests the certificates of tasks from the kernel.

use std::time::Duration;

use kelson_model::id::TaskId;
use kelson_model::time::WallTime;
use kelson_proto::v1::certificates_client::CertificatesClient;
use kelson_proto::v1::{CertificateRequest, TaskCertificate};
use kelson_trust::PrivateKey;
use tokio::sync::RwLock;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::files::{CertificateFiles, Installed};
use crate::connection::retry_backoff;
use crate::layout::Layout;
use crate::secrets::is_permanent;

/// The total time allowed for a task's first certificate.
const FIRST_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Provides tasks with their certificates.
#[derive(Debug)]
pub(crate) struct Certificates {
    pub(super) layout: Layout,
    channel: Channel,
    /// Shared from a request for a first certificate until it is installed.
    pub(super) in_flight: RwLock<()>,
}

impl Certificates {
    pub(crate) fn new(layout: Layout, channel: Channel) -> Self {
        Self {
            layout,
            channel,
            in_flight: RwLock::default(),
        }
    }

    /// Makes sure that a task has a valid certificate. That of its previous run needs no kernel.
    /// It has the names of `original`, which differs only for the copy of a restore test.
    ///
    /// # Errors
    /// A human-readable message.
    pub(crate) async fn provide(&self, task: TaskId, original: TaskId) -> Result<(), String> {
        let layout = self.layout.clone();
        let installed = blocking(move || {
            Ok(CertificateFiles::open(&layout, task).and_then(|it| it.installed()))
        });
        if installed.await?.is_some_and(|it| now().0 < it.expires_at) {
            return Ok(());
        }
        let describe = |why: &str| format!("cannot get its certificate: {why}");
        let key = PrivateKey::generate().map_err(|error| describe(&error.to_string()))?;
        let (mut backoff, deadline) = (retry_backoff(), Instant::now() + FIRST_TIMEOUT);
        loop {
            let in_flight = self.in_flight.read().await;
            match request(self.channel.clone(), original, &key).await {
                Ok(issued) => {
                    let layout = self.layout.clone();
                    let installed = blocking(move || {
                        let files = CertificateFiles::create(&layout, task)?;
                        files.install(&key, &issued)?;
                        files.record(&schedule(&issued))
                    });
                    return installed.await.map_err(|why| describe(&why));
                }
                Err(status) if is_permanent(status.code()) || Instant::now() > deadline => {
                    return Err(describe(status.message()));
                }
                Err(status) => {
                    tracing::info!(%task, why = status.message(), "cannot get a certificate yet");
                }
            }
            drop(in_flight);
            sleep(backoff.next_delay()).await;
        }
    }
}

pub(super) async fn request(
    channel: Channel,
    task: TaskId,
    key: &PrivateKey,
) -> Result<TaskCertificate, Status> {
    let csr = key.csr().map_err(|it| Status::internal(it.to_string()))?;
    let mut client = CertificatesClient::new(channel);
    let request = client.issue(CertificateRequest { task: task.0, csr });
    let answer = timeout(REQUEST_TIMEOUT, request).await;
    let answer = answer.map_err(|_| Status::unavailable("the kernel does not respond"))?;
    Ok(answer?.into_inner())
}

/// Renews after a third of the lifetime, which leaves the rest for an outage.
pub(super) fn schedule(issued: &TaskCertificate) -> Installed {
    Installed {
        version: issued.version.clone(),
        renew_at: now().0.saturating_add(issued.lifetime_ms / 3),
        expires_at: now().0.saturating_add(issued.lifetime_ms),
    }
}

pub(super) fn now() -> WallTime {
    WallTime(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default())
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let done = spawn_blocking(work).await.map_err(|it| it.to_string())?;
    done.map_err(|it| it.to_string())
}
