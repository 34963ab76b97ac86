//! Runs probes with bounded concurrency, each within its check's timeout.

use std::net::Ipv4Addr;
use std::sync::OnceLock;
use std::time::Duration;

use kelson_agent_core::{HookAction, HookKind, Probe, ProbeKind};
use kelson_agent_network::Netns;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_shim::ExecPurpose;
use tokio::sync::Semaphore;

use super::dialer::Dialer;
use super::once::with_timeout;
use super::{command, grpc, http};
use crate::driver::TaskAccess;
use crate::layout::Layout;

/// Maximum number of concurrent probes, so that a thousand hanging checks do not occupy a thousand
/// processes.
const MAX_CONCURRENT_PROBES: usize = 64;

/// Runs probes.
#[derive(Debug)]
pub(crate) struct Prober {
    layout: Layout,
    /// Where tasks listen.
    address: String,
    permits: Semaphore,
    netns: OnceLock<Option<Netns>>,
    /// The namespace of a task that has no network, in which all connections are made.
    offline: Option<Netns>,
}

impl Prober {
    pub(crate) fn new(layout: Layout, address: String) -> Self {
        Self {
            layout,
            address,
            netns: OnceLock::new(),
            offline: None,
            permits: Semaphore::new(MAX_CONCURRENT_PROBES),
        }
    }

    /// A prober for the one task that has `address` in this namespace.
    pub(crate) fn inside(layout: Layout, address: String, netns: Netns) -> Self {
        Self {
            offline: Some(netns),
            ..Self::new(layout, address)
        }
    }

    fn dialer(&self, task: TaskId, port: u16, is_relayed: bool) -> Dialer {
        if let Some(netns) = &self.offline {
            let address = self.address.parse().unwrap_or(Ipv4Addr::LOCALHOST);
            let bound =
                TaskAccess::open(&self.layout, task).map_or(port, |it| it.port_behind(port));
            return Dialer::Inside(netns.clone(), (address, bound).into());
        }
        let inside = || {
            let netns = self
                .netns
                .get_or_init(|| Netns::of_agent(self.layout.root()))
                .clone()?;
            let task = TaskAccess::open(&self.layout, task).ok()?;
            Some(Dialer::Inside(
                netns,
                (task.order().task_address?, task.port_behind(port)).into(),
            ))
        };
        is_relayed
            .then(inside)
            .flatten()
            .unwrap_or_else(|| Dialer::Host(self.address.clone(), port))
    }

    /// Probes once; the error is human-readable. The check's timeout starts when a permit is
    /// acquired. `is_mapped`: the task's ports are mapped into a network namespace.
    pub(crate) async fn probe(
        &self,
        task: TaskId,
        probe: &Probe,
        is_mapped: bool,
    ) -> Result<(), String> {
        let _permit = self.permits.acquire().await;
        self.attempt(
            task,
            &probe.kind,
            ExecPurpose::Check,
            probe.timing.timeout,
            is_mapped,
        )
        .await
    }

    /// Runs a hook. It takes no permit, so hanging hooks and checks do not hold each other up.
    pub(crate) async fn hook(
        &self,
        task: TaskId,
        which: HookKind,
        action: &HookAction,
        timeout: Millis,
        is_mapped: bool,
    ) -> Result<(), String> {
        let result = match action {
            HookAction::Probe(kind) => {
                self.attempt(task, kind, ExecPurpose::Hook, timeout, is_mapped)
                    .await
            }
            HookAction::Sleep(delay) => {
                tokio::time::sleep(Duration::from_millis(delay.0.min(timeout.0))).await;
                Ok(())
            }
        };
        match result {
            // A command that shuts the program down dies with it.
            Err(error) if which == HookKind::PreStop && error.starts_with(command::KILLED) => {
                Ok(())
            }
            other => other,
        }
    }

    async fn attempt(
        &self,
        task: TaskId,
        kind: &ProbeKind,
        purpose: ExecPurpose,
        timeout: Millis,
        is_mapped: bool,
    ) -> Result<(), String> {
        let address = self.address.as_str();
        let is_relayed = is_mapped && !rustix::process::geteuid().is_root();
        let dialer = |port: &u16| self.dialer(task, *port, is_relayed);
        match kind {
            ProbeKind::Http {
                port,
                path,
                scheme,
                headers,
            } => {
                let dialer = dialer(port);
                let target = http::Target {
                    dialer: Some(&dialer),
                    host: address,
                    port: *port,
                    path,
                    scheme: *scheme,
                    headers,
                };
                http::get(target, timeout).await
            }
            ProbeKind::Grpc { port, service } => {
                with_timeout(timeout, grpc::check(dialer(port), address, *port, service)).await
            }
            ProbeKind::Tcp { port } => {
                let failed = |error: std::io::Error| format!("port {port}: {}", error.kind());
                let dialer = dialer(port);
                with_timeout(timeout, async {
                    dialer.clone().connect().await.map_err(failed)?;
                    // A rootless host port accepts a connection even if the container does not.
                    if is_relayed && matches!(dialer, Dialer::Host(..)) {
                        TaskAccess::open(&self.layout, task)?
                            .connect_behind(*port)
                            .await
                            .map_err(failed)?;
                    }
                    Ok(())
                })
                .await
            }
            ProbeKind::Command { program, arguments } => {
                let task = TaskAccess::open(&self.layout, task)?;
                command::run(task, program, arguments, purpose, timeout).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::path::PathBuf;
    use std::sync::Arc;

    use kelson_agent_core::ProbeTiming;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    fn probe(port: u16) -> Probe {
        let pace = ProbeTiming {
            interval: Millis(1000),
            timeout: Millis(60_000),
            grace: Millis(0),
            failures: 1,
        };
        let path = "/".to_owned();
        let kind = ProbeKind::Http {
            port,
            path,
            scheme: Default::default(),
            headers: Default::default(),
        };
        Probe { kind, timing: pace }
    }

    #[tokio::test]
    async fn probe_concurrency_is_bounded() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let prober = Arc::new(Prober::new(
            Layout::new(PathBuf::from("/nowhere")),
            "127.0.0.1".to_owned(),
        ));
        let mut probes = tokio::task::JoinSet::new();
        let (all, mut answered, mut waiting) = (3 * MAX_CONCURRENT_PROBES, 0, Vec::new());
        for task in 1..=all {
            let (prober, probe) = (Arc::clone(&prober), probe(port));
            let task = TaskId(task as u64);
            probes.spawn(async move { prober.probe(task, &probe, false).await });
        }
        while answered < all {
            while waiting.len() < MAX_CONCURRENT_PROBES {
                waiting.push(listener.accept().await.unwrap().0);
            }
            // A probe beyond the limit would connect within this time.
            for _ in 0..200 {
                tokio::task::yield_now().await;
                let more = tokio::select! {
                    biased;
                    _ = listener.accept() => true,
                    () = std::future::ready(()) => false,
                };
                assert!(!more, "more than {MAX_CONCURRENT_PROBES} at once");
            }
            for mut stream in waiting.drain(..) {
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                answered += 1;
            }
        }
        while let Some(result) = probes.join_next().await {
            result.unwrap().unwrap();
        }
    }
}
