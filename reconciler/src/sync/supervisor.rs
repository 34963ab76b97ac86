//! Supervises one sync loop per declared source and one fetcher per repository.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use kelson_model::declared::{self, ENVIRONMENT, Git, SourceSpec, Tenancy, Verify};
use kelson_model::id::Index;
use kelson_model::object::{self, Health, ObjectKey};
use kelson_model::reason::HoldReason;
use kelson_model::request::{Answer, RecordFate, Request, SourceReport};
use kelson_model::source::{Held, SourceRecord};
use kelson_model::spec::Spec;
use kelson_reconciler_core::manifest::fetch_denial;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::event_loop::run_loop;
use super::fetcher::{FetchRequests, FetchStatus, OnFetch, run_fetches};
use super::instance_pool::InstancePool;
use crate::apply::source_status::StatusUpdate;
use crate::client::{KernelPort, RowKind};
use crate::config::{ReconcilerConfig, ReconcilerHooks};
use crate::observed::mirror::Mirror;
use crate::observed::watch::MirrorSubscription;
use crate::remote::{
    AccessIdentity, Remote, RemoteDirectories, RemoteError, remove_unused_mirrors,
};
use crate::revision::hold::{self, held};
use crate::revision::target_revision::Upstream;
use crate::source::Limits;

/// How often stopped loops are detected, and the delay before a restart.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The kernel's declaration of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Declaration {
    /// Its specification.
    pub spec: SourceSpec,
    /// The source that owns the declaration.
    pub owner: String,
    /// The log index of the last fetch request.
    pub fetch_requested: Index,
}

/// All declared sources, by name.
pub type Declarations = BTreeMap<String, Declaration>;

/// The member's resources for running declared sources.
#[derive(Clone)]
pub struct SupervisorContext {
    /// The directories of mirrors and credentials.
    pub directories: RemoteDirectories,
    /// The repository that the member was started with.
    pub local: Option<ReconcilerConfig>,
    /// Creates a kernel client. Each loop has its own, but the instances of a fleet share a few.
    pub port: Arc<dyn Fn() -> Arc<dyn KernelPort> + Send + Sync>,
    /// Creates the hooks for a source's loop.
    pub hooks: Arc<dyn Fn(&str) -> ReconcilerHooks + Send + Sync>,
    /// Called when a fetch starts. Returns the callback for its result.
    pub on_fetch: OnFetch,
}

/// The repository that a source reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SourceRepository {
    /// The remote repository of the named Source.
    Remote(String, Box<Git>, Verify),
    /// The one that members are started with.
    Local,
    /// There is none, for this reason.
    Unknown(String),
}

/// A task that is aborted when its owner is dropped.
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Fetcher {
    git: Git,
    identity: Result<AccessIdentity, RemoteError>,
    requests: Arc<FetchRequests>,
    status: watch::Receiver<FetchStatus>,
    task: AbortOnDrop,
}

struct SyncLoop {
    inputs: (SourceRepository, Option<String>),
    /// For an instance: its fleet.
    fleet: Option<String>,
    fetch_requested: Index,
    task: AbortOnDrop,
}

impl Declaration {
    /// The fleet of an instance.
    fn fleet(&self) -> Option<&String> {
        self.spec.instance.as_ref().map(|_| &self.owner)
    }
}

/// Runs the declared sources until the `declarations` channel closes.
///
/// *Flow*: a loop starts with its declaration, restarts when that changes its repository or
/// overlay, and stops when it is removed.
///
/// *Guarantees*: no source waits for another's repository. None is fetched or read beyond its
/// declarer's current permissions. A loop that cannot start reports why and is retried. Time
/// without a leader does not count towards a promotion. All loops share one copy of the kernel's
/// rows and kinds, and those of one fleet's instances an [`InstancePool`].
pub async fn run_sources(
    context: SupervisorContext,
    mut declarations: watch::Receiver<Declarations>,
) {
    pause_soaks(&*(context.port)(), &(context.hooks)("startup")).await;
    let mut fetchers: BTreeMap<String, Fetcher> = BTreeMap::new();
    let mut sync_loops: BTreeMap<String, SyncLoop> = BTreeMap::new();
    let mut pools: BTreeMap<String, (SourceRepository, Arc<InstancePool>)> = BTreeMap::new();
    let mut swept = None;
    let mut rows: Option<MirrorSubscription> = None;
    loop {
        let all = declarations.borrow_and_update().clone();
        rows.take_if(|rows| all.is_empty() || rows.is_closed());
        let git_of = |name: &str| all.get(name)?.spec.git.as_ref();
        let identities = access_identities(&all);
        let fetching = fetchers.iter().map(|(name, it)| (name, "fetch", &it.task));
        let syncing = sync_loops.iter().map(|(name, it)| (name, "sync", &it.task));
        for (source, kind, _) in fetching.chain(syncing).filter(|it| it.2.0.is_finished()) {
            tracing::error!(source, "the {kind} loop stopped; restarting it");
        }
        fetchers.retain(|name, it| {
            git_of(name) == Some(&it.git)
                && identities.get(name) == Some(&it.identity)
                && !it.task.0.is_finished()
        });
        sync_loops.retain(|name, sync_loop| {
            let has_fetcher = match &sync_loop.inputs.0 {
                SourceRepository::Remote(source, ..) => fetchers.contains_key(source),
                SourceRepository::Local | SourceRepository::Unknown(_) => true,
            };
            has_fetcher
                && !sync_loop.task.0.is_finished()
                && inputs_of(name, &all).as_ref() == Some(&sync_loop.inputs)
                && all.get(name).and_then(Declaration::fleet) == sync_loop.fleet.as_ref()
        });
        pools.retain(|fleet, (repository, _)| {
            inputs_of(fleet, &all).is_some_and(|it| it.0 == *repository)
        });
        let listed = listed_repositories(&all);
        let kept = all
            .keys()
            .filter_map(|name| Some((name.clone(), git_of(name)?.clone())));
        let kept: Vec<(String, Git)> = kept.collect();
        if swept.as_ref() != Some(&kept) {
            let (directories, keep) = (context.directories.clone(), kept.clone());
            if let Err(error) =
                tokio::task::spawn_blocking(move || remove_unused_mirrors(&directories, &keep))
                    .await
            {
                tracing::warn!(%error, "cannot remove unused mirrors");
            }
            swept = Some(kept.clone());
        }
        for (name, git) in kept {
            let Some(identity) = identities.get(&name) else {
                continue;
            };
            let lists = listed.contains(&name);
            let begin = |name: &String| spawn_fetcher(&context, name, git, identity.clone(), lists);
            let requests = &fetchers.entry(name).or_insert_with_key(begin).requests;
            if !requests.lists_branches.swap(lists, Ordering::SeqCst) && lists {
                requests.trigger.notify_one();
            }
        }
        for (name, declaration) in &all {
            let Some(inputs) = inputs_of(name, &all) else {
                continue;
            };
            let fetcher = match &inputs.0 {
                SourceRepository::Remote(source, ..) => fetchers.get(source),
                SourceRepository::Local | SourceRepository::Unknown(_) => None,
            };
            let sync_loop = sync_loops.entry(name.clone()).or_insert_with(|| {
                let status = fetcher.map(|fetcher| fetcher.status.clone());
                let rows = rows.get_or_insert_with(|| MirrorSubscription::start((context.port)()));
                let pool = declaration.fleet().map(|fleet| {
                    let new = || (inputs.0.clone(), Arc::default());
                    Arc::clone(&pools.entry(fleet.clone()).or_insert_with(new).1)
                });
                let running = run_source(
                    context.clone(),
                    name.clone(),
                    inputs.clone(),
                    status,
                    rows.clone(),
                    pool,
                );
                let task = AbortOnDrop(tokio::spawn(running));
                SyncLoop {
                    inputs,
                    fleet: declaration.fleet().cloned(),
                    fetch_requested: declaration.fetch_requested,
                    task,
                }
            });
            let is_requested =
                std::mem::replace(&mut sync_loop.fetch_requested, declaration.fetch_requested)
                    != sync_loop.fetch_requested;
            if let Some(fetcher) = fetcher.filter(|_| is_requested) {
                fetcher.requests.trigger.notify_one();
            }
        }
        if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, declarations.changed()).await {
            return;
        }
    }
}

/// The Sources whose branches a fleet follows.
fn listed_repositories(all: &Declarations) -> BTreeSet<String> {
    let fleets = all.iter().filter(|(_, it)| {
        let each = it.spec.each.as_ref();
        each.is_some_and(|it| it.branches.is_some())
    });
    let repositories = fleets.filter_map(|(name, _)| match inputs_of(name, all)?.0 {
        SourceRepository::Remote(source, ..) => Some(source),
        SourceRepository::Local | SourceRepository::Unknown(_) => None,
    });
    repositories.collect()
}

/// Pauses the soak of every environment until its loop sees it healthy. Health has gone unobserved
/// for an unknown time, which the kernel does not count.
pub(crate) async fn pause_soaks(port: &dyn KernelPort, hooks: &ReconcilerHooks) {
    // A single heartbeat: if this takes longer, the watchdog reports it in the cluster's status.
    (hooks.on_heartbeat)(
        "pauses soaks, and no declared source syncs until then",
        RETRY_INTERVAL * 6,
    );
    let mirror = source_rows(port).await;
    let mut ends: Vec<RecordFate> = mirror.sources().filter_map(pause_of_soak).collect();
    ends.retain(|it| declared::source_key(&it.source).is_some_and(|key| key.kind == ENVIRONMENT));
    for update in ends {
        let request = Request::RecordFate(update.clone());
        while !submit(port, &update.source, "pause the soak", request.clone()).await {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Reads the status of every source.
async fn source_rows(port: &dyn KernelPort) -> Mirror {
    read_rows(port, &[RowKind::Source]).await
}

/// Reads all rows of these kinds once.
pub async fn read_rows(port: &dyn KernelPort, kinds: &[RowKind]) -> Mirror {
    let mut mirror = Mirror::default();
    let mut rows = port.watch(kinds);
    while !mirror.is_current() {
        if let Some(batch) = rows.next().await {
            mirror.apply_batch(batch, port.now());
        } else {
            tracing::warn!(?kinds, "the watch ended; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
            rows = port.watch(kinds);
        }
    }
    mirror
}

/// Submits a request and logs a failure. Returns whether the kernel answered.
async fn submit(port: &dyn KernelPort, source: &str, action: &str, request: Request) -> bool {
    let answer = port.submit(request).await;
    match &answer {
        Ok(Answer::Done { .. }) => {}
        Ok(Answer::Refused(refusal)) => tracing::warn!(source, %refusal, "cannot {action}"),
        Err(error) => tracing::warn!(source, %error, "cannot {action}; retrying"),
    }
    answer.is_ok()
}

/// Records that a source cannot open its repository, unless its status shows that already. Call it
/// after each failed attempt.
pub async fn report_blocked(port: &dyn KernelPort, source: &str, message: String) {
    let record = source_rows(port).await.source(source).cloned();
    let held = held(HoldReason::RepositoryMissing, message);
    report_hold(port, source, record.unwrap_or_default(), held).await;
}

async fn report_hold(port: &dyn KernelPort, source: &str, record: SourceRecord, held: Held) {
    // Without a loop its objects' health is unobserved, so nothing may soak.
    if let Some(update) = pause_of_soak(&record) {
        submit(port, source, "pause the soak", Request::RecordFate(update)).await;
    }
    if record.sync != object::Sync::Unknown || record.held.as_ref() != Some(&held) {
        tracing::warn!(source, reason = held.message, "the source is blocked");
        let report = Request::ReportSource(blocked_report(source, record, held));
        submit(port, source, "report that the source is blocked", report).await;
    }
}

/// The update that pauses a source's soak, if one is running.
fn pause_of_soak(record: &SourceRecord) -> Option<RecordFate> {
    let is_running = record.healthy().is_some() || record.soak().clock.is_some();
    let applied = record.applied.as_ref().filter(|_| is_running)?;
    Some(RecordFate {
        source: record.name.clone(),
        revision: applied.clone(),
        health: Health::Progressing,
        message: String::new(),
        object: None,
    })
}

/// The identity with which each Source is fetched, or why it is denied. Manifest validation is not
/// enough: the kernel retains fields that a later manifest ignores, and permissions can be revoked.
pub fn access_identities(
    all: &Declarations,
) -> BTreeMap<String, Result<AccessIdentity, RemoteError>> {
    let permissions = all.iter().filter_map(|(name, it)| {
        let given = Spec::from(json!({"may": it.spec.may}));
        Some((declared::source_key(name)?, (given, it.owner.as_str())))
    });
    let permissions: BTreeMap<ObjectKey, (Spec, &str)> = permissions.collect();
    let find = |key: &ObjectKey| {
        permissions
            .get(key)
            .map(|(given, owner)| (given, Some(*owner)))
    };
    let identity = |name: &str, git: &Git, owner: &str| {
        // The restrictions on its URL disappeared with the source that set them.
        if let Some(why) = Tenancy::resolve(name, find).and_then(|own| own.orphan_denial()) {
            return Err(RemoteError::Orphaned(why));
        }
        let declarer = Tenancy::resolve(owner, find);
        match fetch_denial(git, declarer.as_ref()) {
            Some((message, hint)) => Err(RemoteError::InvalidDeclaration {
                field: "url",
                message,
                hint: hint.to_owned(),
            }),
            None if declarer.as_ref().is_some_and(Tenancy::has_every_namespace) => {
                Ok(AccessIdentity::AsMember)
            }
            None => Ok(AccessIdentity::AsTenant),
        }
    };
    let identities = all.iter().filter_map(|(name, it)| {
        let git = it.spec.git.as_ref()?;
        Some((name.clone(), identity(name, git, &it.owner)))
    });
    identities.collect()
}

fn spawn_fetcher(
    context: &SupervisorContext,
    name: &str,
    git: Git,
    identity: Result<AccessIdentity, RemoteError>,
    lists_branches: bool,
) -> Fetcher {
    let on_fetch = Arc::clone(&context.on_fetch);
    let requests = Arc::new(FetchRequests {
        lists_branches: lists_branches.into(),
        ..FetchRequests::default()
    });
    let (sender, status) = watch::channel(FetchStatus::default());
    let fetches = run_fetches(
        context.directories.clone(),
        name.to_owned(),
        (git.clone(), identity.clone()),
        Arc::clone(&requests),
        sender,
        on_fetch,
    );
    let task = AbortOnDrop(tokio::spawn(fetches));
    Fetcher {
        git,
        identity,
        requests,
        status,
        task,
    }
}

/// The repository and the overlay that a source reads.
pub(crate) fn inputs_of(
    name: &str,
    all: &Declarations,
) -> Option<(SourceRepository, Option<String>)> {
    let overlay = all.get(name)?.spec.overlay.clone();
    let find = |name: &str| all.get(name).map(|it| (it.spec.clone(), it.owner.clone()));
    let (at, spec) = declared::repository_of(name, find);
    let repository = match spec.and_then(|spec| Some((spec.git?, spec.verify))) {
        Some((git, verify)) => SourceRepository::Remote(at, Box::new(git), verify),
        None if declared::source_key(&at).is_none() && at != declared::MANUAL_OWNER => {
            SourceRepository::Local
        }
        None => SourceRepository::Unknown(format!(
            "it reads the repository of {at}, which does not exist"
        )),
    };
    Some((repository, overlay))
}

/// Runs the loop of one source, and reports the reason while it cannot start.
async fn run_source(
    context: SupervisorContext,
    source: String,
    (repository, overlay): (SourceRepository, Option<String>),
    status: Option<watch::Receiver<FetchStatus>>,
    mut rows: MirrorSubscription,
    pool: Option<Arc<InstancePool>>,
) {
    let port = match &pool {
        Some(pool) => pool.port(&*context.port),
        None => (context.port)(),
    };
    let hooks = (context.hooks)(&source);
    let missing = |message: String| held(HoldReason::RepositoryMissing, message);
    loop {
        (hooks.on_heartbeat)("waits for its repository", RETRY_INTERVAL * 60);
        let held = match open(&context, &repository, status.clone()).await {
            Ok((config, upstream)) => {
                let (source, overlay) = (source.clone(), overlay.clone());
                let config = ReconcilerConfig {
                    source,
                    overlay,
                    ..config
                };
                let never = std::future::pending();
                let kernel = (Arc::clone(&port), rows.clone());
                match run_loop(
                    config,
                    upstream,
                    kernel,
                    pool.as_deref(),
                    hooks.clone(),
                    never,
                )
                .await
                {
                    Ok(()) => return,
                    Err(error) => missing(error.to_string()),
                }
            }
            Err(held) => held,
        };
        let Some(mirror) = rows.wait_current().await else {
            return;
        };
        let record = mirror.source(&source).cloned().unwrap_or_default();
        drop(mirror);
        report_hold(&*port, &source, record, held).await;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The report for a source whose loop cannot start: the hold and its last known status.
pub(crate) fn blocked_report(source: &str, record: SourceRecord, held: Held) -> SourceReport {
    let update = StatusUpdate::held(record.observed.clone(), object::Sync::Unknown, held);
    let update = update.retaining_claims(&record, false);
    SourceReport {
        source: source.to_owned(),
        branch: record.branch,
        observed: update.observed,
        sync: update.sync,
        holds: update.holds,
        errors: update.errors,
        kept: update.kept,
        waiting_more: update.waiting_more,
        observed_by: record.observed_by,
        applied_by: record.applied_by,
        ..SourceReport::default()
    }
}

/// Waits for a source's repository and returns the configuration of its loop.
async fn open(
    context: &SupervisorContext,
    repository: &SourceRepository,
    status: Option<watch::Receiver<FetchStatus>>,
) -> Result<(ReconcilerConfig, Option<Upstream>), Held> {
    let missing = |message: &str| held(HoldReason::RepositoryMissing, message.to_owned());
    let (git, verify, mut status) = match (repository, status) {
        (SourceRepository::Remote(_, git, verify), Some(status)) => (git, verify.clone(), status),
        (SourceRepository::Unknown(why), _) => return Err(missing(why)),
        (SourceRepository::Local | SourceRepository::Remote(..), _) => {
            let why = "the leader was started without --repo";
            return Ok((context.local.clone().ok_or_else(|| missing(why))?, None));
        }
    };
    let first = status
        .wait_for(|it| it.remote.is_some() || it.fetched.is_some())
        .await;
    let first = first.map(|it| it.clone()).unwrap_or_default();
    let mirror: PathBuf = match (first.remote, first.fetched) {
        (Some(remote), _) => remote.path().to_owned(),
        (None, Some(Err(error))) => return Err(hold::fetch_failed(&error)),
        (None, Some(Ok(_)) | None) => return Err(missing("its mirror is being created")),
    };
    let mut config = ReconcilerConfig::dev(mirror);
    config.branch = Some(Remote::TRACKING_BRANCH.to_owned());
    config.subpath.clone_from(&git.path);
    config.limits = Limits::for_remote(git);
    if let Some(local) = &context.local {
        config.prune_window = local.prune_window;
    }
    let is_branch = git.tag.is_none() && git.commit.is_none() && git.semver.is_none();
    Ok((
        config,
        Some(Upstream {
            fetch_status: status,
            verify,
            is_branch,
        }),
    ))
}
