//! The handle through which the proxy process serves host ports.

use std::sync::Arc;

use kelson_agent_catalog::Catalog;
use socket2::Socket;
use tokio::sync::{mpsc, watch};

use super::worker::{Request, Worker};
use crate::vip::handle::{Settings, ask};

/// Follows the agent's port mappings until the last handle is dropped.
#[derive(Debug, Clone)]
pub struct HostPortService {
    requests: mpsc::Sender<Request>,
    problems: watch::Receiver<Vec<String>>,
}

impl HostPortService {
    /// Starts in the current multi-threaded runtime, with the [`Self::sockets`] of a predecessor.
    #[must_use]
    pub fn start(settings: Settings, catalog: Catalog, inherited: Vec<Socket>) -> Self {
        let ((requests, inbox), (report, problems)) =
            (mpsc::channel(1024), watch::channel(Vec::new()));
        tokio::spawn(Worker::new(settings, catalog, inherited).run(inbox, report));
        Self { requests, problems }
    }

    /// Applies the current mappings.
    ///
    /// # Errors
    /// Why one of these ports is not served.
    pub async fn sync(&self, ports: &[u16]) -> Result<(), String> {
        let mut failures = ask(&self.requests, Request::Sync)
            .await
            .ok_or("the proxy is shutting down")??;
        ports
            .iter()
            .find_map(|it| failures.remove(it))
            .map_or(Ok(()), Err)
    }

    /// Returns the listening sockets.
    pub async fn sockets(&self) -> Vec<Arc<Socket>> {
        ask(&self.requests, Request::Sockets)
            .await
            .unwrap_or_default()
    }

    /// Returns what currently keeps host ports from working.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.problems.borrow().clone()
    }

    /// Stops accepting. Returns when the relayed connections have ended.
    pub async fn hand_over(&self) {
        ask(&self.requests, Request::HandOver).await;
    }

    /// Closes the ports, deletes the rules, and stops.
    pub async fn remove(&self) {
        ask(&self.requests, Request::Remove).await;
    }
}
