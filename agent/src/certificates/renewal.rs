//! Renews the certificates of this node's tasks in place.
//!
//! *Flow*: each round reports the installed versions in a long poll, and renews those that the
//! kernel calls outdated and those that are due. A node without such tasks sends nothing.
//! *Guarantees*: a version is reported only once its files are installed and the task has its
//! signal, so a rotation of the CA can rely on it. A failure is the task's status message until a
//! retry succeeds.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kelson_agent_core::parse_signal;
use kelson_backoff::Backoff;
use kelson_model::id::TaskId;
use kelson_model::time::WallTime;
use kelson_proto::v1::certificates_client::CertificatesClient;
use kelson_proto::v1::{CertificatePoll, CertificateUpdate};
use kelson_shim::proc;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::files::{CertificateFiles, Installed};
use super::issuance::{Certificates, blocking, now, request, schedule};
use crate::launch::Launcher;
use crate::proxy::Link;
use crate::record::{RUNNING, RunningRecord, SPEC, SpecRecord, read_record};
use crate::supervisor::{LiveTask, SupervisorEvent};

/// How often a node without certificates looks for new tasks.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// Longer than a member holds a poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
const MAX_CONCURRENT: usize = 16;
const DELETED: &str = "its certificate was deleted from the node's tmpfs; restart the task";
/// A signal kills a program that has not installed its handler yet.
const MIN_UPTIME_MS: u64 = 10_000;

/// A task that has a certificate.
struct Holder {
    live: LiveTask,
    files: CertificateFiles,
    installed: Installed,
}

/// Runs as long as the agent.
pub(crate) async fn run_renewal(
    launcher: Arc<Launcher>,
    supervisor: mpsc::Sender<SupervisorEvent>,
    mut links: watch::Receiver<Option<Link>>,
) -> Infallible {
    let (mut phase, mut failing) = (0, BTreeSet::new());
    let mut backoff = Backoff::with_jitter(RETRY_DELAYS.0, RETRY_DELAYS.1);
    loop {
        let Some(holders) = list(&launcher.certificates, &supervisor, &mut failing).await else {
            sleep(IDLE_INTERVAL).await;
            continue;
        };
        // Not the whole link, whose sender would keep its session open.
        let link = links.borrow_and_update().clone();
        let link = link.map(|it| (it.agent, it.channel));
        let update = tokio::select! {
            update = poll(link.clone(), phase, &holders) => update,
            Ok(()) = links.changed() => None,
        };
        phase = update.as_ref().map_or(phase, |it| it.phase);
        let outdated = Vec::from_iter(update.iter().flat_map(|it| it.outdated.clone()));
        // Renewing a task that has recovered in another way clears its message.
        let due = holders.into_iter().filter(|it| {
            it.installed.renew_at <= now().0
                || outdated.contains(&it.live.task.0)
                || failing.contains(&it.live.task)
        });
        let channel = link.map(|it| it.1);
        let renewals = Vec::from_iter(due.map(|holder| {
            let channel = channel.clone();
            async move { (renew(&holder, channel).await, holder) }
        }));
        let results = stream::iter(renewals).buffer_unordered(MAX_CONCURRENT);
        let mut has_failed = update.is_none();
        for (result, holder) in results.collect::<Vec<_>>().await {
            has_failed |= result.is_err();
            report(&holder, result, &mut failing, &supervisor).await;
        }
        if has_failed {
            tokio::select! {
                () = sleep(backoff.next_delay()) => {}
                Ok(()) = links.changed() => {}
            }
        } else {
            backoff.reset();
        }
    }
}

/// The tasks that have a certificate; `None` if no task asks for one. Reports a running task whose
/// files are gone, which its mount would not show again.
async fn list(
    certificates: &Certificates,
    supervisor: &mpsc::Sender<SupervisorEvent>,
    failing: &mut BTreeSet<TaskId>,
) -> Option<Vec<Holder>> {
    let (sender, tasks) = oneshot::channel();
    let _ = supervisor.send(SupervisorEvent::ListTasks(sender)).await;
    let mut tasks = tasks.await.ok()?;
    tasks.retain(|it| it.order.template.run.certificate().is_some());
    failing.retain(|task| tasks.iter().any(|it| it.task == *task));
    tasks.first()?;
    let running = tasks.iter().filter(|it| it.pid.is_some());
    let mut missing = BTreeSet::from_iter(running.map(|it| it.task));
    // A request in flight may have been answered in an earlier phase of the CA.
    drop(certificates.in_flight.write().await);
    let layout = certificates.layout.clone();
    let holder = move |live: LiveTask| {
        let files = CertificateFiles::open(&layout, live.task)?;
        let installed = files.installed()?;
        Some(Holder {
            live,
            files,
            installed,
        })
    };
    let holders = blocking(move || Ok(tasks.into_iter().filter_map(holder).collect()));
    let holders: Vec<Holder> = holders.await.ok()?;
    for holder in &holders {
        missing.remove(&holder.live.task);
    }
    for task in missing {
        if failing.insert(task) {
            tracing::warn!(%task, "{DELETED}");
            warn(supervisor, task, DELETED.to_owned()).await;
        }
    }
    Some(holders)
}

async fn poll(
    link: Option<(u64, Channel)>,
    phase: u64,
    holders: &[Holder],
) -> Option<CertificateUpdate> {
    let (agent, channel) = link?;
    let version = |it: &Holder| (it.live.task.0, it.installed.version.clone());
    let request = CertificatePoll {
        agent,
        phase,
        versions: holders.iter().map(version).collect(),
    };
    let mut client = CertificatesClient::new(channel);
    let answer = timeout(POLL_TIMEOUT, client.poll(request)).await.ok()?;
    let log = |status: &tonic::Status| {
        tracing::info!(
            why = status.message(),
            "cannot check the certificates of tasks"
        );
    };
    Some(answer.inspect_err(log).ok()?.into_inner())
}

async fn renew(holder: &Holder, channel: Option<Channel>) -> Result<(), String> {
    let channel = channel.ok_or("the agent is not connected to the kernel")?;
    let files = holder.files.clone();
    let key = blocking(move || files.key()).await?;
    let issued = request(channel, holder.live.task, &key).await;
    let issued = issued.map_err(|status| status.message().to_owned())?;
    let (files, installed) = (holder.files.clone(), schedule(&issued));
    blocking(move || files.install(&key, &issued)).await?;
    let wanted = holder.live.order.template.run.certificate();
    if let Some(name) = wanted.and_then(|it| it.signal.as_deref()) {
        let sent = signal(&holder.live.directory, name).await;
        sent.map_err(|error| format!("cannot send {name}: {error}"))?;
    }
    let files = holder.files.clone();
    blocking(move || files.record(&installed)).await
}

/// Signals the main program. One that starts later reads the new files anyway.
async fn signal(directory: &Path, name: &str) -> io::Result<()> {
    let running = read_record::<RunningRecord>(directory, RUNNING).map_err(io::Error::other)?;
    let Some(running) = running.filter(|it| it.step.is_none() && it.boot_id == proc::boot_id())
    else {
        return Ok(());
    };
    let uptime = now().0.saturating_sub(running.started_at_ms);
    sleep(Duration::from_millis(MIN_UPTIME_MS.saturating_sub(uptime))).await;
    let signal = parse_signal(name).ok().and_then(Signal::from_named_raw);
    let pid = i32::try_from(running.task.pid).ok().and_then(Pid::from_raw);
    let (signal, pid) = signal.zip(pid).ok_or(io::ErrorKind::InvalidInput)?;
    // Opened first, so that the check applies to the pinned process.
    let pidfd = pidfd_open(pid, PidfdFlags::empty());
    if proc::is_alive(running.task) {
        pidfd_send_signal(pidfd?, signal)?;
    }
    Ok(())
}

/// Shows a failure in the task's status, or restores its earlier message.
async fn report(
    holder: &Holder,
    result: Result<(), String>,
    failing: &mut BTreeSet<TaskId>,
    supervisor: &mpsc::Sender<SupervisorEvent>,
) {
    let task = holder.live.task;
    let message = match result {
        Ok(()) => {
            tracing::info!(%task, "renewed its certificate");
            if !failing.remove(&task) {
                return;
            }
            let spec = read_record::<SpecRecord>(&holder.live.directory, SPEC);
            let spec = spec.ok().flatten();
            spec.and_then(|it| it.launch.warning()).unwrap_or_default()
        }
        Err(why) => {
            let expiry = WallTime(holder.installed.expires_at / 1000 * 1000);
            tracing::warn!(%task, %expiry, why, "cannot renew a certificate; will retry");
            failing.insert(task);
            format!("cannot renew its certificate, which is valid until {expiry}: {why}")
        }
    };
    warn(supervisor, task, message).await;
}

async fn warn(supervisor: &mpsc::Sender<SupervisorEvent>, task: TaskId, message: String) {
    // It fails only while the agent stops.
    let _ = supervisor.send(SupervisorEvent::Warn(task, message)).await;
}
