//! `kelson kernel`: runs one kernel member, and the reconciler while it is the leader.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use kelson_kernel::leader::{LeaderLoop, run_leader};
use kelson_kernel::raft::{RaftError, Timers};
use kelson_kernel::{
    Kernel as Member, KernelConfig, KernelError, MemberIdentity, api, run_blob_sync,
    run_ca_rotation, run_component_loader, run_configuration, run_divergence_check, run_heartbeats,
    run_key_sync, run_self_registration,
};
use kelson_model::cluster::ReplacementOrder;
use kelson_model::declared;
use kelson_model::framework::Ceiling;
use kelson_model::report::LoopReport;
use kelson_plugin_host::{HostConfig, WasmHost, kernel_cache_dir};
use kelson_reconciler_server::{
    MemberRepositories, leader_loops, remote_directories, run_webhooks,
};
use kelson_scheduler_api::SchedulerHost;
use kelson_state::LEASE;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::admin_credentials::{self, IssueCredentials};
use super::bootstrap::{self, Init};
use super::built_ins;
use super::compile::compiler;
use super::epoch_guard;
use super::joining::JoinOptions;
use super::kernel_options::Run;
use super::listener;
use super::log;
use super::member_endpoint::EndpointFlags;
use super::member_identity::{RAFT_DIRECTORY, resolve_identity, update_endpoint};
use super::recover::{self, Recover};
use super::saved_flags;
use super::shutdown::ShutdownSignals;
use super::supervisor_message::SupervisorMessage;
use crate::commands::security::login::parse_token;
use crate::connect::own_credentials;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::node_lifecycle::upgrade::{RunningBinary, UpgradeTrigger, Upgrader};
use crate::output::{Format, emit};
use crate::release_skew;

/// How long the previous kernel process may take to release the data directory.
const DIRECTORY_LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between checks for stalled loops.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(2);
/// How long open connections may take to close.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(300);

/// The arguments of `kernel`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Kernel {
    #[command(subcommand)]
    verb: Option<KernelAction>,
    #[command(flatten)]
    run: Option<Run>,
    // Beside them: clap sees no optional group that has another one in it.
    #[command(flatten)]
    endpoint_flags: EndpointFlags,
}

/// What makes a member.
#[derive(Debug, Subcommand)]
enum KernelAction {
    /// Initialize a cluster with this node as its first member
    ///
    /// It creates the log, the CA, the member's certificate and admin.credentials, and exits. Start
    /// the member with `kelson kernel`. Port 0 records a port that is free at that moment. An
    /// initialized directory is left unchanged, with exit code 5.
    Init(Init),
    /// Join a cluster with a token and run as a member
    ///
    /// Repeating it resumes an interrupted join or restarts the member. It exits with 5 for an
    /// invalid token, a missing log, or the data directory of another cluster or member.
    Join(Box<Join>),
    /// Issue new admin credentials from a member's data directory
    Credentials(IssueCredentials),
    /// Continue a cluster that has lost its quorum, with this member alone
    ///
    /// Without --yes, it shows the plan and exits with 1. It exits with 5 if another member
    /// answers.
    Recover(Recover),
}

/// The arguments of `kernel join`.
#[derive(Debug, Args)]
struct Join {
    /// Comma-separated member addresses
    #[arg(value_name = "ADDRESS")]
    member: String,
    /// Token from `kelson token create --role member`
    #[arg(
        long,
        env = "KELSON_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    token: String,
    #[command(flatten)]
    run: Run,
    #[command(flatten)]
    endpoint_flags: EndpointFlags,
}

/// The record that the process prints and writes to `kernel.json` once its API is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Listening {
    /// `http://127.0.0.1:7460`, or `https://…` with TLS.
    pub(crate) address: String,
    /// The process id.
    pub(crate) pid: u32,
}

pub(crate) async fn run(arguments: Kernel, format: Format) -> Result<Exit> {
    match (arguments.verb, arguments.run) {
        (Some(KernelAction::Init(init)), _) => bootstrap::init(init).await,
        (Some(KernelAction::Credentials(issue)), _) => admin_credentials::run(&issue, format),
        (Some(KernelAction::Recover(recover)), _) => recover::run(&recover, format).await,
        (Some(KernelAction::Join(join)), _) => {
            let token = parse_token(&join.token)?;
            let join_options = JoinOptions {
                addresses: &join.member,
                token: &token,
                takes_over: false,
            };
            serve(join.run, &join.endpoint_flags, Some(join_options)).await
        }
        (None, Some(run)) => serve(run, &arguments.endpoint_flags, None).await,
        (None, None) => Err(Failure::usage("no data directory; pass --data-dir FOLDER").into()),
    }
}

async fn serve(
    arguments: Run,
    flags: &EndpointFlags,
    join_options: Option<JoinOptions<'_>>,
) -> Result<Exit> {
    log::start()?;
    let running = RunningBinary::enter(&arguments.data_dir)?;
    running.leave(run_member(&running, arguments, flags, join_options).await)?;
    Ok(Exit::Success)
}

/// Runs the member until it shuts down or is ordered to replace its binary.
async fn run_member(
    running: &RunningBinary,
    arguments: Run,
    flags: &EndpointFlags,
    join_options: Option<JoinOptions<'_>>,
) -> Result<Option<ReplacementOrder>> {
    let mut signals = ShutdownSignals::watch(arguments.supervised)?;
    let settings = arguments.settings()?;
    let timers = settings.timers()?;
    let has_log = arguments.data_dir.join(RAFT_DIRECTORY).is_dir();
    let may_be_plain = arguments.dev || has_log && !arguments.require_tls;
    if !may_be_plain && join_options.is_none() {
        listener::ensure_initialized(&arguments.data_dir)?;
    }
    files::create_private_dir(&arguments.data_dir)?;
    let network = listener::open(&arguments.data_dir, flags, join_options).await?;
    let tls = network.renewal.as_ref().and_then(|it| it.server.as_ref());
    let certified = network.certified.as_ref();
    let epoch = certified.map_or(0, |it| it.identity.epoch);
    let fences = [
        certified.map(|it| it.client.fence()),
        tls.map(|it| it.fence()),
    ]
    .map(|it| it.cloned().unwrap_or_default());
    epoch_guard::ensure_current(&arguments.data_dir, epoch)?;
    let web_ui = settings.web_ui.load(tls).await?;
    let (address, is_secure) = (network.address, network.renewal.is_some());
    if !is_secure && !arguments.supervised {
        tracing::warn!(
            "this data directory was not created by `kelson kernel init` or `join`: serving on \
             loopback without TLS or authentication, so every local user has full access"
        );
    }
    let ceiling = settings.framework_limits.clone().unwrap_or_default();
    let repository = settings.repo.as_deref().map(absolute);
    let place = resolve_identity(
        &arguments.data_dir,
        &network.endpoint,
        network.certified.as_ref(),
    )?;
    if let Some(certified) = &network.certified {
        update_endpoint(&arguments.data_dir, &network.endpoint, certified).await?;
    }
    let replacing = Upgrader::new(running, &arguments.data_dir, &network.local_dialer)?;
    let member = start_member(
        &arguments.data_dir,
        ceiling,
        repository,
        settings.seal.clone(),
        place,
        timers,
        settings.registries.client()?,
    )
    .await?;
    // A recovery may have held the log's lock in between.
    epoch_guard::ensure_current(&arguments.data_dir, epoch)?;
    let is_local = |source: &String| declared::source_key(source).is_none();
    if settings.repo.is_none() && member.state().sources.keys().any(is_local) {
        tracing::warn!(
            "without --repo, only declared sources are synced while this member is the leader"
        );
    }
    member.check_policies_with(kelson_reconciler_server::policy_denials);
    if let Some(acceptor) = network.acceptor {
        api::spawn_acceptor(&member, acceptor);
    }
    let data_dir = absolute(&arguments.data_dir);
    let repositories = Arc::new(MemberRepositories {
        local: settings.local_source(),
        own: network.local_dialer.clone(),
        dev_branch: Box::new(move || {
            Some(crate::dev_directory::ready_in(data_dir.parent()?)?.branch)
        }),
    });
    let trust = network.trust.clone();
    let (stop_api, notification) = oneshot::channel::<()>();
    let mut subsystems: JoinSet<Result<&'static str>> = JoinSet::new();
    let own = member.clone();
    subsystems.spawn(async move {
        let shutdown = async move { drop(notification.await) };
        web_ui
            .serve(
                own,
                network.listener,
                network.trust,
                Some(repositories),
                shutdown,
            )
            .await?;
        Ok("the API")
    });
    if let Some(trust) = trust {
        let own = member.clone();
        subsystems.spawn(async move {
            run_ca_rotation(own, trust).await;
            Ok("the CA rotation loop")
        });
    }
    if let Some(renewal) = network.renewal {
        subsystems.spawn(async move {
            renewal.run().await;
            Ok("certificate renewal")
        });
    }
    spawn_member(&member, &mut subsystems);
    let mut duties = LeaderLoop::defaults();
    duties.extend(leader_loops(
        settings.local_source(),
        &network.local_dialer,
        notify_supervisor,
    ));
    if let Some(address) = &settings.webhooks {
        let listener = tokio::net::TcpListener::bind(address).await;
        let listener = listener.map_err(|error| {
            Failure::usage(format!("cannot listen for webhooks at {address}: {error}")).with_hint(
                "change --webhooks, or remove a remembered address with --unset webhooks",
            )
        })?;
        tracing::info!(address = %listener.local_addr()?, "listening for webhooks");
        let (own, home) = (member.clone(), remote_directories(&member));
        subsystems.spawn(async move {
            run_webhooks(own, listener, home, network.local_dialer).await;
            Ok("the webhook listener")
        });
    }
    let own = member.clone();
    subsystems.spawn(async move {
        let ended = run_leader(own, duties).await;
        ended.map_err(|reason| anyhow!(reason))?;
        Ok("the leader loop")
    });
    // Only now, so that a failed start changes nothing.
    if !arguments.supervised
        && let Err(error) = saved_flags::save(&arguments.data_dir, &settings)
    {
        tracing::warn!(%error, "cannot save the settings; pass all flags at the next start");
    }
    announce(&arguments.data_dir, address, is_secure)?;
    // Only now, because the listen address must be the first line.
    if arguments.supervised {
        // It exits once they are loaded.
        tokio::spawn(built_ins::report_progress(member.clone()));
    }
    let own = member.clone();
    subsystems.spawn(async move {
        run_watchdog_reports(own).await;
        Ok("the loop monitor")
    });
    let stopped = async || to_failure(member.stopped().await).context("the log has stopped");
    let cue = UpgradeTrigger::Member(member.config().identity.member, member.watch());
    let ended = tokio::select! {
        _ = signals.next() => Ok(None),
        order = Upgrader::run(replacing, cue) => Ok(Some(order)),
        error = stopped() => Err(error),
        Err(error) = release_skew::check_peers(&member, &arguments.data_dir) => Err(error),
        error = epoch_guard::watch(&arguments.data_dir, epoch, fences) => Err(error),
        subsystem = subsystems.join_next() => {
            let symptom = match subsystem {
                Some(Ok(Ok(name))) => anyhow!("{name} stopped unexpectedly"),
                Some(Ok(Err(error))) => error,
                Some(Err(error)) => anyhow!("a kernel subsystem failed: {error}"),
                None => anyhow!("all kernel subsystems have stopped"),
            };
            // Most subsystems stop when the log does, and its error is the root cause.
            let cause = tokio::time::timeout(SHUTDOWN_TIMEOUT, stopped()).await;
            Err(cause.unwrap_or(symptom))
        }
    };
    tracing::info!("ending");
    let _is_received = stop_api.send(());
    // Watches never end by themselves, so the wait is bounded.
    let _has_drained = tokio::time::timeout(SHUTDOWN_TIMEOUT, async {
        while let Some(subsystem) = subsystems.join_next().await {
            if matches!(subsystem, Ok(Ok("the API"))) {
                break;
            }
        }
    })
    .await;
    subsystems.shutdown().await;
    member.member().shutdown().await;
    ended.map(|next| next.filter(|_| !signals.is_pending()))
}

/// Canonicalizes a path, so that it is valid for every local client.
fn absolute(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// The default seal file: outside the data directory, next to the user's credentials.
pub(crate) fn default_seal_file() -> Option<PathBuf> {
    let beside = own_credentials().map(|file| file.with_file_name("seal"));
    // A system service may have no HOME.
    let at_home = || Some(std::env::home_dir()?.join(".config/kelson/seal"));
    beside.or_else(at_home).filter(|file| file.is_absolute())
}

/// Starts the member with this data directory.
///
/// # Errors
/// The directory cannot be used.
pub(super) async fn start_member(
    data_dir: &Path,
    ceiling: Ceiling,
    repository: Option<PathBuf>,
    seal: Option<PathBuf>,
    place: MemberIdentity,
    timers: Timers,
    registries: kelson_images::Registries,
) -> Result<Member> {
    let host = WasmHost::new(HostConfig {
        compiler: compiler(),
        ..HostConfig::new(kernel_cache_dir(data_dir))
    })?;
    let config = KernelConfig {
        data_dir: data_dir.to_owned(),
        lease: Duration::from_millis(LEASE.0),
        built_in: built_ins::all()?,
        ceiling,
        repository,
        seal,
        own_seal: default_seal_file(),
        registries,
        identity: place,
        timers,
    };
    let host: Arc<dyn SchedulerHost> = Arc::new(host);
    let since = Instant::now();
    loop {
        match Member::start(config.clone(), host.clone()).await {
            // A kernel that was killed with `dev` releases its directory a moment later.
            Err(KernelError::Raft(RaftError::InUse { .. }))
                if since.elapsed() < DIRECTORY_LOCK_TIMEOUT =>
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            started => return started.map_err(to_failure),
        }
    }
}

/// Maps a rejection by the cluster to a refusal, not a local setup error.
fn to_failure(error: KernelError) -> anyhow::Error {
    match error {
        KernelError::BinaryTooOld(refusal) => Failure::new(Exit::Refused, refusal.message)
            .with_code(refusal.code)
            .with_hint(refusal.hint)
            .into(),
        KernelError::Raft(error @ (RaftError::Removed { .. } | RaftError::DataLost { .. })) => {
            Failure::new(Exit::Refused, error.to_string()).into()
        }
        error @ (KernelError::Raft(_)
        | KernelError::Blobs(_)
        | KernelError::Keys(_)
        | KernelError::Diverged(_)
        | KernelError::Bootstrap(_)) => error.into(),
    }
}

/// Spawns the background loops that every member runs.
fn spawn_member(member: &Member, subsystems: &mut JoinSet<Result<&'static str>>) {
    let own = member.clone();
    subsystems.spawn(async move {
        run_component_loader(own).await;
        Ok("the component loader")
    });
    let own = member.clone();
    subsystems.spawn(async move {
        run_blob_sync(own).await;
        Ok("the blob store loop")
    });
    let own = member.clone();
    subsystems.spawn(async move {
        run_divergence_check(own).await?;
        Ok("the state comparison loop")
    });
    let own = member.clone();
    subsystems.spawn(async move {
        run_heartbeats(own).await;
        Ok("the session loop")
    });
    let own = member.clone();
    subsystems.spawn(async move {
        run_key_sync(own).await;
        Ok("secret key distribution")
    });
    let own = member.clone();
    subsystems.spawn(async move {
        run_configuration(own).await;
        Ok("the cluster configuration loop")
    });
    // It exits once it has recorded this member's description.
    tokio::spawn(run_self_registration(member.clone()));
    let own = member.clone();
    subsystems.spawn(async move {
        api::run_dispatch(own).await;
        Ok("the dispatch to agents")
    });
}

fn announce(data_dir: &Path, address: SocketAddr, is_secure: bool) -> Result<()> {
    let scheme = if is_secure { "https" } else { "http" };
    let listening = Listening {
        address: format!("{scheme}://{address}"),
        pid: std::process::id(),
    };
    let line = serde_json::to_string(&listening)?;
    if let Err(error) = files::replace(&data_dir.join("kernel.json"), line.as_bytes()) {
        // A full disk must not stop the member from serving.
        tracing::warn!(%error, "cannot save this member's listen address");
    }
    tracing::info!(address = %listening.address, "the API is ready");
    // The parent process may not read stdout.
    if let Err(error) = emit(&format!("{line}\n")) {
        tracing::debug!(%error, "cannot write to stdout");
    }
    Ok(())
}

/// Sends a warning to the supervising process, which may not read it.
pub(super) fn notify_supervisor(message: String) {
    SupervisorMessage::print(message, false);
}

/// Reports each stalled loop once, and again when it recovers.
async fn run_watchdog_reports(member: Member) {
    let mut reported: BTreeSet<String> = BTreeSet::new();
    let mut ticks = tokio::time::interval(WATCHDOG_INTERVAL);
    loop {
        ticks.tick().await;
        for notification in loop_status_changes(&mut reported, member.watchdog().unhealthy()) {
            tracing::warn!("{notification}");
            notify_supervisor(notification);
        }
    }
}

/// Messages for the loops that have stalled or recovered since the last call.
fn loop_status_changes(reported: &mut BTreeSet<String>, late: Vec<LoopReport>) -> Vec<String> {
    let unknown = late.iter().filter(|one| !reported.contains(&one.name));
    let mut changes: Vec<String> = unknown.map(ToString::to_string).collect();
    let names: BTreeSet<String> = late.into_iter().map(|one| one.name).collect();
    let recovered = reported.difference(&names);
    changes.extend(recovered.map(|name| format!("the loop {name} has recovered")));
    *reported = names;
    changes
}

#[cfg(test)]
mod tests {
    use kelson_model::report::LoopState;

    use super::*;

    #[test]
    fn a_stalled_loop_is_reported_once_and_again_when_it_recovers() {
        let late = |name: &str| LoopReport {
            name: name.to_owned(),
            state: LoopState::Late,
            doing: "writes to the disk".to_owned(),
            silent_ms: 31_000,
            limit_ms: Some(30_000),
        };
        let mut reported = BTreeSet::new();
        let standing = "the loop log has been silent for 31 s; it writes to the disk";
        assert_eq!(
            loop_status_changes(&mut reported, vec![late("log")]),
            [standing]
        );
        assert!(loop_status_changes(&mut reported, vec![late("log")]).is_empty());
        let mut ended = late("rounds");
        ended.state = LoopState::Ended;
        assert_eq!(
            loop_status_changes(&mut reported, vec![ended]),
            ["the loop rounds has ended", "the loop log has recovered"]
        );
    }
}
