//! `kelson kernel recover`: continues a cluster that has lost its quorum, with one member.
//!
//! *Flow*: a new log is written beside the old one. Under a marker file, it replaces the old one
//! and the member gets a certificate with a higher epoch. *Guarantees*: after a crash the member is
//! unchanged, recovered, or refuses to start until the command is repeated. The old log is kept.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use futures_util::future::join_all;
use kelson_kernel::backup::RecoveryPoint;
use kelson_kernel::raft::DirectoryLock;
use kelson_model::agent::AgentState;
use kelson_model::backup::BackupHeader;
use kelson_model::id::Digest;
use kelson_model::report::API_VERSION;
use kelson_trust::{
    CaBundle, ClientTls, Dialer, Identity, NODE_CERT_LIFETIME, Protocol, TrustDirectory, next_epoch,
};
use serde::Serialize;

use super::directory_owner::as_owner;
use super::epoch_guard::RECOVERY_MARKER;
use super::member_identity::{RAFT_DIRECTORY, StoredMember};
use crate::commands::cluster::snapshot::to_failure;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::node_lifecycle::renewal::now;
use crate::output::{Format, eprint_line, print, sanitize};

/// The new log, until it replaces the old one.
const STAGED_LOG: &str = "raft.new";

/// The arguments of `kernel recover`.
#[derive(Debug, Args)]
pub(super) struct Recover {
    /// Data directory of the surviving member, which must be stopped
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    data_dir: PathBuf,
    /// Carry out the plan instead of only showing it
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Plan {
    api_version: &'static str,
    kind: &'static str,
    from: BackupHeader,
    epoch: u64,
    address: String,
    removed: Vec<String>,
    agents: usize,
    missing: Vec<Digest>,
}

pub(super) async fn run(arguments: &Recover, format: Format) -> Result<Exit> {
    let data_dir = &arguments.data_dir;
    let (member, seen, point, _lock) = as_owner(data_dir, || {
        let (member, log) = (StoredMember::load(data_dir)?, data_dir.join(RAFT_DIRECTORY));
        if data_dir.join(RECOVERY_MARKER).exists() && !log.exists() {
            // An earlier run stopped between its two renames.
            rename(&data_dir.join(STAGED_LOG), &log)?;
        }
        let point = RecoveryPoint::of_directory(data_dir, now()).map_err(to_failure)?;
        Ok((
            member,
            TrustDirectory::new(data_dir).epoch()?,
            point,
            DirectoryLock::acquire(&log)?,
        ))
    })?;
    ensure_members_down(&point, &member.bundle).await?;
    let others = point
        .state
        .active_members()
        .filter(|it| it.id != point.head.member);
    let plan = Plan {
        api_version: API_VERSION,
        kind: "RecoveryPlan",
        from: point.head.clone(),
        epoch: next_epoch(seen.max(member.identity.epoch), now()),
        address: member.endpoint.address.clone(),
        removed: others.map(|it| it.id.to_string()).collect(),
        agents: point
            .state
            .agents
            .values()
            .filter(|it| it.state != AgentState::Gone)
            .count(),
        missing: point.missing.clone(),
    };
    print(format, &plan, |_| show(&plan))?;
    if seen > member.identity.epoch {
        eprint_line(
            "warning: an earlier recovery superseded this member; prefer one of its members",
        );
    }
    if !arguments.yes {
        eprint_line("nothing was changed; if the other members cannot return, add --yes");
        return Ok(Exit::CheckFailed);
    }
    as_owner(data_dir, || carry_out(data_dir, member, point, plan.epoch))?;
    eprint_line("recovered; start this member, and the agents reconnect by themselves");
    eprint_line("once every agent has returned or is down, run `kelson snapshot finish`");
    Ok(Exit::Success)
}

/// Refuses while any member answers, since it may have a quorum or a newer log.
pub(crate) async fn ensure_members_down(point: &RecoveryPoint, bundle: &CaBundle) -> Result<()> {
    let tls = &ClientTls::new(bundle, None, Protocol::Http1)?;
    let probes = point.state.active_members().map(|member| async move {
        let dialer = Dialer::secure(member.description.address.parse().ok()?, tls.clone());
        Some(dialer.connect().await.ok()?.1.to_string())
    });
    let running: Vec<String> = join_all(probes).await.into_iter().flatten().collect();
    if running.is_empty() {
        return Ok(());
    }
    let message = format!(
        "a member of this cluster is running at {}",
        running.join(" and ")
    );
    let hint = "if `kelson members` works, no recovery is needed; otherwise stop all members";
    Err(Failure::new(Exit::Refused, message).with_hint(hint).into())
}

fn carry_out(
    data_dir: &Path,
    member: StoredMember,
    point: RecoveryPoint,
    epoch: u64,
) -> Result<()> {
    let [log, staged, marker] =
        [RAFT_DIRECTORY, STAGED_LOG, RECOVERY_MARKER].map(|it| data_dir.join(it));
    let kept = data_dir.join(format!("raft.until-{}", point.head.index));
    let cannot_remove = |path: &Path| format!("cannot remove {}", path.display());
    if staged.exists() {
        fs::remove_dir_all(&staged).with_context(|| cannot_remove(&staged))?;
    }
    point
        .write_log(&staged, &member.endpoint.address, now())
        .map_err(to_failure)?;
    let identity = Identity {
        epoch,
        ..member.identity
    };
    let certificate = member.authority.issue(
        &identity,
        &member.endpoint.hosts(),
        now(),
        NODE_CERT_LIFETIME,
    )?;
    files::replace(&marker, b"")?;
    rename(&log, &kept)?;
    rename(&staged, &log)?;
    let trust = TrustDirectory::new(data_dir);
    trust.save(&certificate, &member.bundle)?;
    trust.save_epoch(epoch)?;
    fs::remove_file(&marker)
        .and_then(|()| fs::File::open(data_dir)?.sync_all())
        .with_context(|| cannot_remove(&marker))
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    kelson_atomic_file::rename(from, to)
        .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

fn show(plan: &Plan) -> String {
    let BackupHeader {
        cluster,
        member,
        index,
        taken_at,
        ..
    } = &plan.from;
    let mut lines = vec![
        format!("recover cluster {cluster} as epoch {}:", plan.epoch),
        format!(
            "keep {member} at {} as the only member",
            sanitize(&plan.address)
        ),
    ];
    lines.extend(
        plan.removed
            .iter()
            .map(|it| format!("remove {it} permanently")),
    );
    lines.extend([
        format!("lose any change after entry {index} of {taken_at}, including revocations"),
        "keep running tasks and user credentials; drop join tokens".to_owned(),
        format!(
            "hold possible duplicates until the agents return ({} known)",
            plan.agents
        ),
    ]);
    lines.extend(
        plan.missing
            .iter()
            .map(|it| format!("forget the missing file {it}; git may still have it")),
    );
    lines.join("\n  ") + "\n"
}
