//! Copies the discovery stream between the kernel and the proxy, without parsing it.
//!
//! The stream shares the session's connection, so it leaves a member when the session does.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use kelson_agent_proxy::{Request, open, read_frame, write_frame};
use kelson_proto::v1::discovery_client::DiscoveryClient;
use kelson_proto::v1::{AgentMessage, DiscoveryRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::connection::retry_backoff;

/// Three of the kernel's keep-alive intervals.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Stale endpoints fail requests, so retries stay frequent.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The agent's current session.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) agent: u64,
    pub(crate) config_version: Option<String>,
    pub(crate) channel: Channel,
    pub(crate) out: mpsc::Sender<AgentMessage>,
}

/// Keeps a stream open in every session. `problem` holds the error of one that keeps failing.
pub(super) async fn run(
    root: &Path,
    mut links: watch::Receiver<Option<Link>>,
    problem: &watch::Sender<Option<String>>,
) -> Infallible {
    loop {
        let link = links.borrow_and_update().clone();
        problem.send_replace(None);
        let relaying = async {
            if let Some(link) = link {
                retry(root, &link, problem).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            Ok(()) = links.changed() => {}
            () = relaying => {}
        }
    }
}

/// Reopens the stream whenever it fails.
async fn retry(root: &Path, link: &Link, problem: &watch::Sender<Option<String>>) {
    let (mut backoff, mut worked) = (retry_backoff(), Instant::now());
    loop {
        let opened = Instant::now();
        let on_batch = || {
            worked = Instant::now();
            problem.send_replace(None);
        };
        let Err(status) = relay(root, link, on_batch).await;
        if opened.elapsed() > MAX_RETRY_DELAY {
            backoff.reset();
        }
        tracing::info!(error = status.message(), "reopening the discovery stream");
        let mut pause = backoff.next_delay();
        if worked.elapsed() > IDLE_TIMEOUT {
            let cause = status.code().description();
            problem.send_replace(Some(format!(
                "endpoints are stale; see the agent's log: {cause}"
            )));
        } else {
            pause = pause.min(MAX_RETRY_DELAY);
        }
        sleep(pause).await;
    }
}

async fn relay(root: &Path, link: &Link, mut on_batch: impl FnMut()) -> Result<Infallible, Status> {
    let (mut reader, mut writer) = open(root, &Request::Sync).await?.into_split();
    let (requests, outgoing) = mpsc::channel(16);
    let up = async {
        loop {
            let request = DiscoveryRequest {
                interest: read_frame(&mut reader).await?.into(),
                host: crate::host_network::id().to_owned(),
                agent: link.agent,
            };
            // If the call has ended, the other direction returns the reason.
            let _ = requests.send(request).await;
        }
    };
    let down = async {
        let silent = |_| Status::deadline_exceeded("the kernel member does not respond");
        let mut client = DiscoveryClient::new(link.channel.clone())
            .max_decoding_message_size(kelson_proto::MAX_MESSAGE);
        let call = timeout(IDLE_TIMEOUT, client.watch(ReceiverStream::new(outgoing)));
        let mut batches = call.await.map_err(silent)??.into_inner();
        while let Some(batch) = timeout(IDLE_TIMEOUT, batches.message())
            .await
            .map_err(silent)??
        {
            write_frame(&mut writer, &batch.changes).await?;
            on_batch();
        }
        Err(Status::unavailable("the kernel member closed the stream"))
    };
    tokio::select! {
        failed = up => failed,
        failed = down => failed,
    }
}
