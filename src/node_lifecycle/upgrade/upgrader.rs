//! Carries out upgrade orders: downloads, verifies and test-runs a binary before anything is shut
//! down.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_api_client::Client;
use kelson_model::cluster::{
    ProgramNews, ReplacementAnswer, ReplacementOrder, SignedProgram, UpgradeNode,
};
use kelson_model::id::{Digest, Digester, MemberId};
use kelson_model::member::Supports;
use kelson_state::State;
use kelson_trust::{Dialer, PinnedSigner, TrustDirectory};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::process::{CURRENT_EXE, RunningBinary};
use super::started_binary::StartedBinary;
use super::store::digest_of;
use crate::node_lifecycle::renewal::node_client;

const REPLACEMENT: &str = "/v1/cluster/replacement";
/// Polling interval while this node is being upgraded.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Timeout for a stalled download, and for a test run.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum output read from a test run.
const MAX_OUTPUT_BYTES: u64 = 4 << 10;

/// What a binary reports about itself in a test run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BinaryInfo {
    /// Its release version.
    pub(crate) version: String,
    /// The cluster versions that it supports.
    pub(crate) supports: Supports,
}

/// How a node learns, without polling, that it is due for an upgrade.
pub(crate) enum UpgradeTrigger {
    /// A member watches its own state.
    Member(MemberId, watch::Receiver<State>),
    /// An agent gets a flag with its lease renewal.
    Agent(watch::Receiver<bool>),
}

impl UpgradeTrigger {
    /// Waits until this node is due, or the cluster needs to learn its binary again. Returns
    /// whether the cluster knows the binary.
    async fn wait(&mut self) -> bool {
        let is_known = match self {
            Self::Member(id, states) => {
                let id = *id;
                let is_due = |state: &State| {
                    state.replacement_of(UpgradeNode::Member(id)).is_some()
                        || state.awaits_binary_report(id)
                };
                let state = states.wait_for(is_due).await;
                state.ok().map(|state| !state.awaits_binary_report(id))
            }
            Self::Agent(turns) => turns
                .wait_for(|has_turn| *has_turn)
                .await
                .ok()
                .map(|_| true),
        };
        match is_known {
            Some(is_known) => is_known,
            // The process is exiting, and the cause is reported elsewhere.
            None => std::future::pending().await,
        }
    }
}

/// Why a binary could not be prepared.
enum PrepareError {
    /// Retried while the order is active.
    Transient(anyhow::Error),
    /// Reported to the cluster as a failure.
    Permanent(String),
}

impl From<io::Error> for PrepareError {
    fn from(error: io::Error) -> Self {
        Self::Permanent(format!("cannot store it: {error}"))
    }
}

/// The upgrade loop of a node that has a pinned signer.
pub(crate) struct Upgrader {
    running: RunningBinary,
    directory: TrustDirectory,
    signer: PinnedSigner,
    kernel: Dialer,
    /// The digest of the running binary.
    pub(crate) current_digest: Digest,
    /// A newer binary that started this one, until the cluster has said whether it may run.
    pub(crate) newer: Option<StartedBinary>,
    /// The order whose binary is ready.
    prepared: Option<ReplacementOrder>,
}

impl Upgrader {
    /// Returns `None` if the data directory has no pinned signer, which disables self-upgrade.
    ///
    /// # Errors
    /// The signer or the running executable cannot be read.
    pub(crate) fn new(
        running: &RunningBinary,
        data_dir: &Path,
        kernel: &Dialer,
    ) -> Result<Option<Self>> {
        let directory = TrustDirectory::new(data_dir);
        let Some(signer) = directory.signer()? else {
            return Ok(None);
        };
        let (own, _) = digest_of(Path::new(CURRENT_EXE)).context("cannot read this binary")?;
        Ok(Some(Self {
            running: running.clone(),
            directory,
            signer,
            kernel: kernel.clone(),
            current_digest: own,
            newer: StartedBinary::if_newer(),
            prepared: None,
        }))
    }

    /// Processes orders until one allows the switch to a new binary. Without an upgrader it never
    /// returns.
    ///
    /// *Guarantees:* an order is returned only right after a quorum has confirmed it. *Caveats:* a
    /// node that is not due does not poll.
    pub(crate) async fn run(this: Option<Self>, mut trigger: UpgradeTrigger) -> ReplacementOrder {
        let Some(mut this) = this else {
            return std::future::pending().await;
        };
        let mut is_known = matches!(trigger, UpgradeTrigger::Agent(_));
        loop {
            if is_known && this.running.on_trial().is_none() && this.newer.is_none() {
                is_known = trigger.wait().await;
            }
            match this.step(&mut is_known).await {
                Ok(Some(order)) => return order,
                Ok(None) => sleep(POLL_INTERVAL).await,
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::info!(error, "cannot get the upgrade target; retrying");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// `is_known` is whether the running binary has been reported to the cluster.
    async fn step(&mut self, is_known: &mut bool) -> Result<Option<ReplacementOrder>> {
        let (own, bundle) = self.directory.load()?.context("there is no certificate")?;
        let client = node_client(&self.directory, &self.kernel, &own, &bundle)?;
        let report = async |progress: ProgramNews| {
            let response = client.post_as::<ReplacementAnswer>(REPLACEMENT, &progress);
            response.await.map(drop)
        };
        let ReplacementAnswer {
            runs,
            order,
            is_unmanaged,
        } = client.get_as(REPLACEMENT, &[]).await?;
        // Only at startup: deleting the Cluster later must not restart all nodes at once.
        if let Some(newer) = self.newer.take() {
            let version = &newer.version;
            if !is_unmanaged || self.running.on_trial().is_some() {
                tracing::warn!(
                    version,
                    "this host has a newer binary than the Cluster selects"
                );
            } else if let Err(error) = self.running.return_to(&newer) {
                tracing::warn!(version, %error, "cannot run this host's newer binary");
            }
        }
        if let Some(given) = self.running.on_trial()
            && runs.as_ref() == Some(&self.current_digest)
            && order.as_ref().is_none_or(|it| it.given != given)
        {
            self.running.install()?;
            *is_known = false;
        }
        // Report only after installing, because the cluster treats this as confirmation of the
        // install.
        if !*is_known {
            report(ProgramNews::Runs(self.current_digest.clone())).await?;
            *is_known = true;
        }
        let Some(order) = order.filter(|_| self.running.on_trial().is_none()) else {
            return Ok(None);
        };
        if order.is_withdrawn {
            // Otherwise the rollback would wait for this order's deadline.
            let why = "the upgrade was withdrawn".to_owned();
            report(ProgramNews::Failed(order.given, why)).await?;
            return Ok(None);
        }
        let mut record = self.running.store.read();
        if let Some(why) = record.failure_of(&order) {
            report(ProgramNews::Failed(order.given, why)).await?;
            record.untold = None;
            self.running.store.write(&record)?;
            return Ok(None);
        }
        if self
            .prepared
            .as_ref()
            .is_some_and(|it| it.given == order.given)
        {
            if order.may_go
                && let Err(error) = self.running.record_trial(&order)
            {
                report(ProgramNews::Failed(order.given, format!("{error:#}"))).await?;
                return Ok(None);
            }
            return Ok(order.may_go.then_some(order));
        }
        match self.prepare(&client, &order).await {
            Ok(()) => {
                report(ProgramNews::Prepared(order.given)).await?;
                self.prepared = Some(order);
            }
            Err(PrepareError::Permanent(why)) => {
                tracing::warn!(program = %order.program.name, why, "rejected a binary");
                report(ProgramNews::Failed(order.given, why)).await?;
            }
            Err(PrepareError::Transient(error)) => return Err(error),
        }
        Ok(None)
    }

    async fn prepare(&self, client: &Client, order: &ReplacementOrder) -> Result<(), PrepareError> {
        let binary = &order.program;
        self.signer.check(binary).map_err(PrepareError::Permanent)?;
        let (directory, digest) = (self.running.store.clone(), binary.name.digest.clone());
        let file = directory.file(&digest);
        let checking = spawn_blocking(move || {
            anyhow::Ok((
                directory.prepare_directory(&digest)?,
                directory.contains(&digest),
            ))
        });
        let checked = checking.await.map_err(io::Error::other)?;
        let (target_dir, is_there) = checked.map_err(io::Error::other)?;
        if !is_there {
            ensure_disk_space(&target_dir, binary.size)?;
            let download = target_dir.join("coming");
            let fetched = fetch(client, binary, &download).await;
            // On a full disk, the partial file would hold space that others need.
            fetched.inspect_err(|_| drop(std::fs::remove_file(&download)))?;
            let target = file.clone();
            let renamed = spawn_blocking(move || kelson_atomic_file::rename(&download, &target));
            renamed.await.map_err(io::Error::other)??;
        }
        let BinaryInfo { version, supports } = test_run(&file).await?;
        let works_with = |cluster: &u32| (supports.oldest..=supports.newest).contains(cluster);
        let why = match order.cluster_version.filter(|it| !works_with(it)) {
            _ if version != binary.name.version => format!("it reports version {version}"),
            Some(cluster) => format!(
                "the cluster has version {cluster}, but the binary supports {} to {}",
                supports.oldest, supports.newest
            ),
            None => return Ok(()),
        };
        Err(PrepareError::Permanent(why))
    }
}

/// Requires twice the binary's size to be free, since the log and tasks share the disk.
fn ensure_disk_space(target_dir: &Path, size: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(target_dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let wanted = size.saturating_mul(2);
    // Some file systems do not report their size.
    if disk.f_blocks > 0 && free < wanted {
        let why = format!("its disk has {free} bytes free, but needs {wanted}");
        return Err(io::Error::other(why));
    }
    Ok(())
}

/// Downloads a binary, verifies its digest and syncs it.
async fn fetch(client: &Client, binary: &SignedProgram, to: &Path) -> Result<(), PrepareError> {
    let transient = |error| PrepareError::Transient(anyhow::Error::new(error));
    let download = client.stream("/v1/cluster/program", &[]).await;
    let mut download = download.map_err(transient)?;
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o755);
    let mut file = options.open(to).await?;
    let (mut digester, mut size) = (Digester::default(), 0_u64);
    while size < binary.size {
        let chunk = timeout(STALL_TIMEOUT, download.chunk())
            .await
            .unwrap_or(Ok(None));
        let chunk = chunk
            .map_err(transient)?
            .context("the download of the binary is incomplete");
        let chunk = chunk.map_err(PrepareError::Transient)?;
        size = size.saturating_add(u64::try_from(chunk.len()).unwrap_or(u64::MAX));
        digester.update(&chunk);
        file.write_all(&chunk).await?;
    }
    if digester.finish() != binary.name.digest {
        let why = "the uploaded binary does not match its signature";
        return Err(PrepareError::Permanent(why.to_owned()));
    }
    file.flush().await?;
    Ok(file.sync_all().await?)
}

/// Kills a child's process group on drop, unless it has exited.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The PID is available only until the child is reaped, so it cannot have been reused.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a binary as a child, which parses this process's arguments and reports its version.
async fn test_run(file: &Path) -> Result<BinaryInfo, PrepareError> {
    let unusable = |why: &dyn std::fmt::Display| {
        PrepareError::Permanent(format!("it does not start on this machine: {why}"))
    };
    let started = Command::new(file)
        .args(["cluster", "try", "--"])
        .args(std::env::args_os())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn();
    let mut guard = started
        .map(KillOnDrop)
        .map_err(|error| match error.kind() {
            // A child that was forked during the download briefly holds the file open for writing.
            ErrorKind::ExecutableFileBusy => PrepareError::Transient(error.into()),
            _ => unusable(&error),
        })?;
    let child = &mut guard.0;
    let (out, errors) = (
        read_output(child.stdout.take()),
        read_output(child.stderr.take()),
    );
    let ending = async {
        let (out, errors) = tokio::join!(out, errors);
        (out, errors, child.wait().await)
    };
    let ended = timeout(STALL_TIMEOUT, ending).await;
    let (out, errors, status) = ended.map_err(|_| unusable(&"it prints nothing"))?;
    let status = status.map_err(|error| unusable(&error))?;
    if !status.success() {
        return Err(unusable(&format!("{status}: {}", errors.trim())));
    }
    serde_json::from_str(&out).map_err(|_| unusable(&"it does not report its version"))
}

async fn read_output(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        // After a read error, use the output received so far.
        drop(stream.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use kelson_model::member::MemberDescription;
    use kelson_state::Records;
    use kelson_state::record::MemberRecord;
    use kelson_state::record::upgrade::Upgrade;
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[tokio::test]
    async fn a_member_reports_its_binary_again_when_the_cluster_has_forgotten_it() {
        let id = MemberId(1);
        let member = MemberRecord {
            id,
            key: None,
            description: MemberDescription::default(),
            removed_at: None,
        };
        let mut forgotten = Records::default();
        forgotten.members.insert(id, Arc::new(member));
        let mut upgrade = Upgrade::default();
        upgrade.members.insert(id, Digest::of(b"program"));
        let known = Records {
            upgrade: Some(Arc::new(upgrade)),
            ..forgotten.clone()
        };
        let (states, seen) = watch::channel(State::from(known));
        let mut trigger = UpgradeTrigger::Member(id, seen);
        assert_eq!(trigger.wait().now_or_never(), None);
        states.send_replace(State::from(forgotten));
        assert_eq!(trigger.wait().now_or_never(), Some(false));
    }

    #[test]
    fn a_binary_that_would_fill_the_disk_is_rejected_before_download() {
        let directory = tempfile::tempdir().unwrap();
        ensure_disk_space(directory.path(), 1).unwrap();
        let error = ensure_disk_space(directory.path(), u64::MAX).unwrap_err();
        assert!(error.to_string().contains("bytes free"), "{error}");
    }

    #[tokio::test]
    async fn a_hung_test_run_leaves_no_child_behind() {
        let directory = tempfile::tempdir().unwrap();
        let [file, pipe] = ["hangs", "hangs.pipe"].map(|it| directory.path().join(it));
        std::fs::write(&file, "#!/bin/sh\nsleep 60 > \"$0.pipe\" &\nwait\n").unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o700)).unwrap();
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let trying = async { while let Err(PrepareError::Transient(_)) = test_run(&file).await {} };
        let of_child = tokio::select! {
            () = trying => None,
            opened = File::open(&pipe) => opened.ok(),
        };
        assert!(of_child.is_some());
        assert_eq!(
            timeout(STALL_TIMEOUT, read_output(of_child)).await.unwrap(),
            ""
        );
    }
}
