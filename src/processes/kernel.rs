//! `kelson kernel`: runs one kernel member, and the reconciler while it is the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use kelson_kernel::WatchdogHandle;
use kelson_kernel::leader::{LeaderLoop, LeaderLoopResult, run_leader};
use kelson_kernel::raft::{RaftError, Timers};
use kelson_kernel::{
    Kernel as Member, KernelConfig, KernelError, MemberIdentity, api, run_blob_sync,
    run_ca_rotation, run_component_loader, run_divergence_check, run_heartbeats, run_key_sync,
    run_self_registration,
};
use kelson_model::cluster::ReplacementOrder;
use kelson_model::declared;
use kelson_model::framework::Ceiling;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::report::LoopReport;
use kelson_model::secret::{KeyView, SecretName};
use kelson_model::spec::Spec;
use kelson_node_lifecycle::files;
use kelson_node_lifecycle::upgrade::{RunningBinary, UpgradeTrigger, Upgrader};
use kelson_plugin_host::{HostConfig, WasmHost, kernel_cache_dir};
use kelson_reconciler::client::{GrpcKernel, KernelPort};
use kelson_reconciler::{
    Problem, ReconcilerConfig, ReconcilerHooks, UnusableSecret, Validator, change_baseline,
    report_blocked, run_reconciler,
};
use kelson_scheduler_api::SchedulerHost;
use kelson_state::LEASE;
use kelson_trust::Dialer;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use super::bootstrap::{self, Init};
use super::built_ins;
use super::compile::compiler;
use super::joining::JoinOptions;
use super::kernel_options::Run;
use super::listener;
use super::log;
use super::member_endpoint::EndpointFlags;
use super::member_identity::{resolve_identity, update_endpoint};
use super::shutdown::ShutdownSignals;
use super::sources;
use super::supervisor_message::SupervisorMessage;
use crate::commands::manifests::local::validate_spec;
use crate::commands::security::login::parse_token;
use crate::connect::own_credentials;
use crate::exit::{Exit, Failure};
use crate::output::emit;

/// How long the previous kernel process may take to release the data directory.
const DIRECTORY_LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between checks for stalled loops.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(2);
/// The retry interval for a repository that cannot be opened.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);
/// The total time that validation waits for an active component to load on this member. Loading
/// usually takes seconds, but if this node cannot compile it, syncing would otherwise block
/// forever.
const COMPONENT_LOAD_TIMEOUT: Duration = Duration::from_secs(60);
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
    Init(Init),
    /// Join a cluster with a token and run as a member
    Join(Box<Join>),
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

pub(crate) async fn run(arguments: Kernel) -> Result<Exit> {
    match (arguments.verb, arguments.run) {
        (Some(KernelAction::Init(init)), _) => bootstrap::init(init).await,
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
    let timers = arguments.timers()?;
    files::create_private_dir(&arguments.data_dir)?;
    let network = listener::open(&arguments.data_dir, flags, join_options).await?;
    let tls = network.renewal.as_ref().and_then(|it| it.server.as_ref());
    let web_ui = arguments.web_ui.load(tls).await?;
    let (address, is_secure) = (network.address, network.renewal.is_some());
    if !is_secure && !arguments.supervised {
        tracing::warn!(
            "this data directory was not created by `kelson kernel init` or `join`: serving on \
             loopback without TLS or authentication, so every local user has full access"
        );
    }
    let ceiling = arguments.framework_limits.clone().unwrap_or_default();
    let repository = arguments.repo.as_deref().map(absolute);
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
        arguments.seal.clone(),
        place,
        timers,
        arguments.registries.client()?,
    )
    .await?;
    let is_local = |source: &String| declared::source_key(source).is_none();
    if arguments.repo.is_none() && member.state().sources.keys().any(is_local) {
        tracing::warn!(
            "without --repo, only declared sources are synced while this member is the leader"
        );
    }
    if let Some(acceptor) = network.acceptor {
        api::spawn_acceptor(&member, acceptor);
    }
    let repositories = Arc::new(super::git_port::MemberRepositories {
        local: arguments.local_source(),
        own: network.local_dialer.clone(),
        data_dir: absolute(&arguments.data_dir),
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
    duties.extend(reconcilers(&arguments, &network.local_dialer));
    if let Some(address) = &arguments.webhooks {
        let listener = tokio::net::TcpListener::bind(address).await;
        let listener = listener.map_err(|error| {
            Failure::usage(format!("cannot listen for webhooks at {address}: {error}"))
        })?;
        tracing::info!(address = %listener.local_addr()?, "listening for webhooks");
        let (own, home) = (member.clone(), sources::home(&member));
        subsystems.spawn(async move {
            sources::run_webhooks(own, listener, home, network.local_dialer).await;
            Ok("the webhook listener")
        });
    }
    let own = member.clone();
    subsystems.spawn(async move {
        let ended = run_leader(own, duties).await;
        ended.map_err(|reason| anyhow!(reason))?;
        Ok("the leader loop")
    });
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
fn default_seal_file() -> Option<PathBuf> {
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

/// The leader duties that sync the declared sources and the `--repo` repository. They are ordinary
/// clients of this kernel, except that they share its sandbox.
fn reconcilers(arguments: &Run, own: &Dialer) -> Vec<LeaderLoop> {
    let local = arguments.local_source();
    let local_loop = local.clone().map(|config| {
        if let Err(error) = config.open() {
            tracing::warn!(%error, "--repo is not synced while this member is the leader");
        }
        let own = own.clone();
        LeaderLoop::new("reconciler", move |term| {
            sync_local_source(term.kernel().clone(), config.clone(), own.clone())
        })
    });
    let own = own.clone();
    let declared_loop = LeaderLoop::new("sources", move |term| {
        let home = sources::home(term.kernel());
        sources::sync_declared_sources(term, home, local.clone(), own.clone())
    });
    local_loop.into_iter().chain([declared_loop]).collect()
}

/// The hooks that connect a sync loop to this member.
pub(super) fn hooks(member: &Member, watchdog: WatchdogHandle) -> ReconcilerHooks {
    ReconcilerHooks {
        validator: Arc::new(FrameworkValidator {
            member: member.clone(),
            runtime: Handle::current(),
            deadlines: Mutex::default(),
        }),
        images: Arc::new(super::image_port::MemberImages(member.clone())),
        on_note: Arc::new(notify_supervisor),
        on_heartbeat: Arc::new(move |doing, limit| watchdog.working(doing, limit)),
        ..ReconcilerHooks::default()
    }
}

/// Syncs the `--repo` repository. Failing to open it does not stop the member: if all members had
/// that problem, each new leader would exit until quorum is lost.
async fn sync_local_source(
    member: Member,
    config: ReconcilerConfig,
    own: Dialer,
) -> LeaderLoopResult {
    let port: Arc<dyn KernelPort> = Arc::new(GrpcKernel::new(own, Principal::reconciler()));
    let mut hooks = hooks(&member, member.watchdog().register("reconciler"));
    let fault = watch::Sender::new(None);
    let (last_error, cleared, on_beat) = (fault.subscribe(), fault.clone(), hooks.on_heartbeat);
    member
        .watchdog()
        .set_check("reconciler", move || last_error.borrow().clone());
    // The first watchdog beat shows that the repository is open.
    hooks.on_heartbeat = Arc::new(move |doing, limit| {
        cleared.send_replace(None);
        on_beat(doing, limit);
    });
    // Until then, the built-in kinds are unknown and every manifest would be invalid.
    built_in_loaded(&member).await;
    loop {
        let (shared, hooks) = (Arc::clone(&port), hooks.clone());
        let ended = run_reconciler(config.clone(), shared, hooks, std::future::pending()).await;
        let Err(error) = ended else {
            return Err("it stopped unexpectedly".to_owned());
        };
        fault.send_replace(Some(error.to_string()));
        report_blocked(&*port, &config.source, error.to_string()).await;
        tokio::time::sleep(REOPEN_INTERVAL).await;
    }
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

/// Waits until every built-in framework is active or has failed.
pub(super) async fn built_in_loaded(member: &Member) {
    let names = member.config().built_in.iter();
    let names: Vec<String> = names.map(|framework| framework.name.clone()).collect();
    let mut states = member.watch();
    let loaded = states.wait_for(|state| {
        names.iter().all(|name| {
            state.frameworks.values().any(|framework| {
                let is_settled = framework.component.is_some() || framework.fault.is_some();
                framework.is_built_in && framework.key.name == *name && is_settled
            })
        })
    });
    if loaded.await.is_err() {
        tracing::debug!("the log has stopped");
    }
}

/// Validates specifications with the active frameworks.
struct FrameworkValidator {
    member: Member,
    runtime: Handle,
    /// The deadline for each component that was not loaded when first needed.
    deadlines: Mutex<BTreeMap<Digest, tokio::time::Instant>>,
}

impl FrameworkValidator {
    /// Waits until a component is loaded or found invalid; returns whether that happened in time.
    fn wait_for(&self, component: &Digest) -> bool {
        let mut built_in = self.member.config().built_in.iter();
        let limit = match built_in.any(|it| it.digest == *component) {
            true => built_ins::COMPILE_TIMEOUT,
            false => COMPONENT_LOAD_TIMEOUT,
        };
        let deadline = {
            let deadlines = self.deadlines.lock();
            let mut deadlines = deadlines.unwrap_or_else(PoisonError::into_inner);
            let begin = || tokio::time::Instant::now() + limit;
            *deadlines.entry(component.clone()).or_insert_with(begin)
        };
        let components = self.member.watch_components();
        self.runtime
            .block_on(wait_until_loaded(components, component, deadline))
    }
}

async fn wait_until_loaded(
    mut components: watch::Receiver<Arc<BTreeSet<Digest>>>,
    component: &Digest,
    deadline: tokio::time::Instant,
) -> bool {
    let loaded = components.wait_for(|components| components.contains(component));
    let loaded = timeout_at(deadline, loaded).await;
    loaded.is_ok_and(|loaded| loaded.is_ok())
}

impl Validator for FrameworkValidator {
    fn keys(&self) -> Vec<KeyView> {
        self.member.secret_keys()
    }

    fn check_secret(&self, secret: &SecretName, file: &[u8]) -> Result<(), UnusableSecret> {
        let checked = self.member.check_secret(secret, file);
        checked.map_err(|error| UnusableSecret {
            why: error.to_string(),
            is_transient: error.is_transient(),
        })
    }

    fn validate(&self, key: &ObjectKey, spec: &Spec) -> Vec<Problem> {
        loop {
            let state = self.member.state();
            let framework = state.framework_for(&key.kind, &key.namespace);
            let Some(component) = framework.and_then(|framework| framework.component.as_ref())
            else {
                return Vec::new();
            };
            // After an upgrade the state briefly names the previous release's built-in component,
            // which this binary does not have.
            let mut built_in = self.member.config().built_in.iter();
            let own = built_in
                .find(|it| framework.is_some_and(|of| of.is_built_in && of.key.name == it.name));
            let component = own.map_or(component, |it| &it.digest);
            let known = state.objects.get(key);
            if !self.member.components().contains(component) {
                if known.is_some_and(|known| known.desired == Some(spec.digest())) {
                    // This specification was validated when it was accepted, so it need not wait
                    // for the component.
                    return Vec::new();
                }
                if !self.wait_for(component) {
                    // Results are cached, so a "cannot validate" error would persist after the
                    // component loads. Its scheduler sees the object once it is loaded.
                    tracing::warn!(object = %key, %component, "the component is not loaded; validated against the schema only");
                    return Vec::new();
                }
            }
            let kind = framework.and_then(|framework| framework.kind(&key.kind));
            let may_stay = kind.is_some_and(|(_, kind)| kind.has_ordered_removal());
            let known = known.filter(|it| !it.is_removed || may_stay);
            let old = known.and_then(|it| {
                let is_manual = it.by_hand.is_some();
                change_baseline(spec, &it.spec, is_manual, it.generation, it.good_generation)
            });
            let problems =
                validate_spec(self.member.host().as_ref(), component, &key.kind, spec, old);
            if problems.is_empty() || self.member.components().contains(component) {
                return problems;
            }
            // Another component became active and this one was unloaded, so retry.
        }
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::report::LoopState;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_component_that_cannot_be_loaded_is_waited_for_until_a_deadline() {
        let (known, components) = watch::channel(Arc::<BTreeSet<Digest>>::default());
        let birds = Digest::of(b"birds");
        let deadline = tokio::time::Instant::now() + COMPONENT_LOAD_TIMEOUT;
        assert!(!wait_until_loaded(components.clone(), &birds, deadline).await);
        known.send_replace(Arc::new(BTreeSet::from([birds.clone()])));
        assert!(wait_until_loaded(components, &birds, deadline).await);
    }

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
