//! Runs the image updater of each repository on the leader, and connects it to the member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kelson_kernel::Kernel as Member;
use kelson_kernel::leader::{LeaderLoopResult, LeaderTerm};
use kelson_model::declared::{self, Git, Instance, SOURCE, SourceSpec, Verify};
use kelson_model::feature::Feature;
use kelson_model::id::{Digest, Index};
use kelson_model::image_pins::{ImageQuery, SecretFiles};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::{Answer, AskFetch, Request};
use kelson_model::source::Fault;
use kelson_model::task_security::KeyRule;
use kelson_model::template::Run;
use kelson_model::workload_record::GenerationCause;
use kelson_reconciler::client::{GrpcKernel, KernelPort as _};
use kelson_reconciler::image_updates::{
    Blocked, ImageUpdatePort, ImageUser, RegistryAnswer, RepositoryKind, TrackedRepository,
    WriteAccess, track_images,
};
use kelson_reconciler::remote::AccessIdentity;
use kelson_reconciler::{ReconcilerConfig, access_identities};
use kelson_reconciler_core::manifest::{ImageReference, image_name};
use kelson_state::State;
use kelson_state::object::{Generation, Object};
use kelson_trust::Dialer;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::declared_sources::{declarations, remote_directories};

/// The minimum interval between reads of the state.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// The updater of one repository, which stops and takes back its warnings when it is dropped.
struct Updater {
    /// `None` for `--repo`.
    git: Option<Git>,
    /// The log index of the source's last fetch request.
    requests: watch::Sender<Index>,
    port: Arc<MemberPort>,
    task: JoinSet<()>,
}

impl Drop for Updater {
    fn drop(&mut self) {
        self.task.abort_all();
        self.port.report(Vec::new());
    }
}

/// Keeps one updater running for each repository that has been synced.
pub(super) async fn update_images(
    term: LeaderTerm,
    local: Option<ReconcilerConfig>,
    own: Dialer,
) -> LeaderLoopResult {
    let member = term.kernel();
    let mut updaters: BTreeMap<String, Updater> = BTreeMap::new();
    let mut states = member.watch();
    states.mark_changed();
    while states.changed().await.is_ok() {
        let state = states.borrow_and_update().clone();
        let wanted = repositories(&state, local.as_ref());
        drop(state);
        updaters.retain(|source, updater| {
            if let Some(Err(error)) = updater.task.try_join_next() {
                tracing::error!(source, %error, "the image updater stopped; restarting it");
            }
            !updater.task.is_empty() && wanted.get(source).is_some_and(|it| it.0 == updater.git)
        });
        for (source, (git, asked)) in wanted {
            if let Some(updater) = updaters.get(&source) {
                let requests = &updater.requests;
                requests.send_if_modified(|known| std::mem::replace(known, asked) != asked);
                continue;
            }
            let kind = match (&git, &local) {
                (Some(git), _) => RepositoryKind::Remote(Box::new(git.clone())),
                (None, Some(config)) => RepositoryKind::Local(Box::new(config.clone())),
                (None, None) => continue,
            };
            let port = Arc::new(MemberPort {
                member: member.clone(),
                source: source.clone(),
                own: own.clone(),
            });
            let repository = TrackedRepository {
                source: source.clone(),
                home: remote_directories(member),
                kind,
            };
            let ((requests, received), mut task) = (watch::channel(asked), JoinSet::new());
            task.spawn(track_images(repository, port.clone(), received));
            let updater = Updater {
                git,
                requests,
                port,
                task,
            };
            updaters.insert(source, updater);
        }
        tokio::time::sleep(MIN_INTERVAL).await;
    }
    Ok(())
}

/// The sources that provide a repository and have applied a revision, each with its last fetch
/// request.
fn repositories(
    state: &State,
    local: Option<&ReconcilerConfig>,
) -> BTreeMap<String, (Option<Git>, Index)> {
    if !state.has(Feature::ImageUpdates) {
        return BTreeMap::new();
    }
    let declared = state.objects_of_kind(SOURCE).filter_map(|(key, object)| {
        let git = SourceSpec::from_spec(&object.spec).ok()?.git?;
        Some((declared::source_name(key), Some(git)))
    });
    let all = declared.chain(local.map(|it| (it.source.clone(), None)));
    let synced = all.filter_map(|(name, git)| {
        let record = state.sources.get(&name)?;
        record.applied.as_ref()?;
        Some((name, (git, record.asked)))
    });
    synced.collect()
}

struct MemberPort {
    member: Member,
    /// The source that provides the repository.
    source: String,
    own: Dialer,
}

impl MemberPort {
    /// The specification of a source, if it deploys the tracked branch of this repository.
    fn reader(&self, state: &State, source: &str) -> Option<SourceSpec> {
        let find = |name: &str| {
            let object = state.objects.get(&declared::source_key(name)?)?;
            let spec = SourceSpec::from_spec(&object.spec).ok()?;
            Some((spec, object.source.clone().unwrap_or_default()))
        };
        let spec = find(source).map(|it| it.0).unwrap_or_default();
        let is_preview = spec.instance.as_ref().and_then(Instance::branch).is_some();
        (!is_preview && declared::repository_of(source, find).0 == self.source).then_some(spec)
    }
}

impl ImageUpdatePort for MemberPort {
    fn users(&self, names: &BTreeSet<&str>) -> Vec<ImageUser> {
        let (state, mut readers, mut users) = (self.member.state(), BTreeMap::new(), Vec::new());
        for object in state.objects.values().filter(|it| !it.is_removed) {
            let Some(source) = object.source.as_deref() else {
                continue;
            };
            for run in object.newest_templates().flat_map(|it| it.runs()) {
                let name = run.image.as_deref().map(image_name);
                let Some(name) = name.filter(|it| names.contains(it)) else {
                    continue;
                };
                let reader = readers
                    .entry(source)
                    .or_insert_with(|| self.reader(&state, source));
                let Some(reader) = reader else { break };
                let secret = run.pull_secret.as_ref();
                users.push(ImageUser {
                    object: object.key.clone(),
                    overlay: reader.overlay.clone(),
                    applied: state.sources.get(source).and_then(|it| it.applied.clone()),
                    query: ImageQuery {
                        image: name.to_owned(),
                        secret: secret.map(|it| it.secret_ref.clone()),
                        secret_digest: secret.and_then(|it| it.digest.clone()),
                    },
                    key_rules: self.member.key_rules(&object.key.namespace),
                    versions: versions(object, name),
                });
            }
        }
        users
    }

    fn write_access(&self) -> Result<WriteAccess, Blocked> {
        let state = self.member.state();
        let record = state.sources.get(&self.source);
        let applied = record.and_then(|it| it.applied.clone());
        if declared::source_key(&self.source).is_none() {
            if state.members.len() > 1 {
                return Err(Blocked::new(
                    "each member has its own --repo repository, and only one would get the commit",
                    "add the shared repository with `kelson source add`",
                ));
            }
            return Ok(WriteAccess {
                identity: AccessIdentity::AsMember,
                verify: Verify::default(),
                applied,
            });
        }
        let identity = access_identities(&declarations(&state)).remove(&self.source);
        let (identity, spec) = identity
            .zip(state.declaration(&self.source))
            .ok_or_else(|| Blocked::new("its Source was removed", "declare it again"))?;
        Ok(WriteAccess {
            identity: identity?,
            verify: spec.verify,
            applied,
        })
    }

    fn tags<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
    ) -> RegistryAnswer<'a, Vec<String>> {
        Box::pin(self.member.list_tags(namespace, query))
    }

    fn resolve<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
    ) -> RegistryAnswer<'a, Digest> {
        Box::pin(async move {
            let files = SecretFiles::new();
            self.member.resolve_image(namespace, query, &files).await
        })
    }

    fn verify<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
        rules: &'a [KeyRule],
    ) -> RegistryAnswer<'a, Digest> {
        Box::pin(async move {
            let (member, files) = (&self.member, SecretFiles::new());
            member.verify_image(namespace, query, &files, rules).await
        })
    }

    fn request_fetch(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let port = GrpcKernel::new(self.own.clone(), Principal::reconciler());
            let source = self.source.clone();
            let why = match port.submit(Request::AskFetch(AskFetch { source })).await {
                Ok(Answer::Done { .. }) => return,
                Ok(Answer::Refused(refusal)) => refusal.to_string(),
                Err(error) => error.to_string(),
            };
            let source = &self.source;
            tracing::warn!(source, why, "a new image waits for the next poll");
        })
    }

    fn report(&self, warnings: Vec<Fault>) {
        self.member.image_warnings().send_if_modified(|all| {
            let known = match warnings.is_empty() {
                true => all.remove(&self.source),
                false => all.insert(self.source.clone(), warnings.clone()),
            };
            known.unwrap_or_default() != warnings
        });
    }
}

/// The versions of an image that a workload has had, oldest first and ending with the one that
/// runs. Trying one with `kelson set` is no release, so ending the trial is no rollback.
fn versions(object: &Object, name: &str) -> Vec<ImageReference> {
    let is_edit = |it: &Generation| {
        let info = it.info.as_ref();
        info.is_some_and(|it| it.cause == GenerationCause::Edit)
    };
    let version = |run: &Run| {
        let image = run.image.as_deref().filter(|it| image_name(it) == name)?;
        let mut image = image.parse::<ImageReference>().ok()?;
        image.digest = image.digest.or_else(|| run.image_digest.clone());
        Some(image)
    };
    let restored = object.generation_of(object.good_generation);
    let restored = restored.filter(|_| object.quarantine.is_some() && object.rollback.is_none());
    let releases = object.history.iter().filter(|it| !is_edit(it));
    let first_of = |generation: &Arc<Generation>| {
        let mut runs = generation.templates.iter().flat_map(|it| it.runs());
        runs.find_map(version)
    };
    releases.chain(restored).filter_map(first_of).collect()
}
