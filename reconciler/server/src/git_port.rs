//! Connects the kernel's `/v1/git` routes to the reconciler's repositories and planner.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use kelson_kernel::Kernel;
use kelson_kernel::api::{GitCall, GitError, GitFuture, GitPort};
use kelson_model::framework::{Description, Limits};
use kelson_model::id::Digest;
use kelson_model::preview::Preview;
use kelson_model::principal::Principal;
use kelson_model::repository::{Branch, Commit, RevisionDiff, RevisionPlan};
use kelson_model::spec::Spec;
use kelson_model::time::WallTime;
use kelson_reconciler::browse::{BrowseError, Repository, revision_plan};
use kelson_reconciler::client::{GrpcKernel, RowKind};
use kelson_reconciler::source::{ManifestLocation, ManifestSource, SourceError};
use kelson_reconciler::{
    Components, Draft, ManifestChecker, Mirror, PlanOptions, PlanReport, Planner, Problem,
    ReconcilerConfig, Resolutions, read_rows,
};
use kelson_reconciler_core::render::FileContents;
use kelson_trust::Dialer;
use tokio::time::{Instant, timeout_at};

use crate::declared_sources::{declarations, remote_directories};
use crate::validator::validate_spec;

/// When a plan stops adding other sources, so that it is answered before the request times out.
const RELATED_TIMEOUT: Duration = Duration::from_secs(70);
const LOCAL_PLAN: &str = "run `kelson plan` in a clone of the repository";

/// The repositories that a member can read.
pub struct MemberRepositories {
    /// The `--repo` repository.
    pub local: Option<ReconcilerConfig>,
    /// Connects to this member.
    pub own: Dialer,
    /// Returns the branch that `kelson dev` deploys, if that runs this member.
    pub dev_branch: Box<dyn Fn() -> Option<String> + Send + Sync>,
}

impl MemberRepositories {
    pub(super) async fn open(&self, call: &GitCall) -> Result<Repository, GitError> {
        let state = call.kernel.state();
        let known = state
            .history
            .iter()
            .filter_map(|it| it.revision.clone())
            .collect();
        let (all, home) = (declarations(&state), remote_directories(&call.kernel));
        let opened = Repository::open(&call.source, &all, &home, self.local.as_ref(), known);
        opened.await.map_err(failure)
    }

    pub(super) async fn dry_run(&self, call: &GitCall, location: ManifestLocation) -> Arc<DryRun> {
        let mut cluster = self.cluster().await;
        cluster.set_cluster_version(Some(call.kernel.state().cluster_version));
        let built_in = cluster.frameworks().filter(|it| it.built_in).cloned();
        let components = Arc::new(ActiveComponents(call.kernel.clone()));
        Arc::new(DryRun {
            checker: Arc::new(ManifestChecker::new(components, built_in.collect())),
            cluster,
            location,
            now: call.kernel.wall(),
        })
    }

    async fn cluster(&self) -> Mirror {
        let port = GrpcKernel::new(self.own.clone(), Principal::reconciler());
        read_rows(
            &port,
            &[RowKind::Object, RowKind::Source, RowKind::Framework],
        )
        .await
    }
}

impl GitPort for MemberRepositories {
    fn branches(&self, call: GitCall) -> GitFuture<'_, Vec<Branch>> {
        Box::pin(async move { self.open(&call).await?.branches().await.map_err(failure) })
    }

    fn commits(&self, call: GitCall, revision: String, limit: usize) -> GitFuture<'_, Vec<Commit>> {
        Box::pin(async move {
            let repository = self.open(&call).await?;
            repository.log(&revision, limit).await.map_err(failure)
        })
    }

    fn diff(&self, call: GitCall, from: Option<String>, to: String) -> GitFuture<'_, RevisionDiff> {
        Box::pin(async move {
            let repository = self.open(&call).await?;
            let to = repository.resolve_verified(&to).await.map_err(failure)?;
            let from = match from.or(to.parent.as_ref().map(ToString::to_string)) {
                Some(from) => Some(repository.resolve_verified(&from).await.map_err(failure)?),
                None => None,
            };
            let cluster = self.cluster().await;
            let diff = call.compute(move || repository.diff(&cluster, from, to));
            diff.await?.map_err(failure)
        })
    }

    fn plan(&self, call: GitCall, revision: String, is_alone: bool) -> GitFuture<'_, RevisionPlan> {
        Box::pin(async move {
            let deadline = Instant::now() + RELATED_TIMEOUT;
            let repository = self.open(&call).await?;
            let commit = repository
                .resolve_verified(&revision)
                .await
                .map_err(failure)?;
            let run = self.dry_run(&call, repository.location(&commit)).await;
            let draft = run.draft(&call, None).await?;
            let planning = Arc::clone(&run);
            let cluster = call.kernel.state().own_cluster().map(str::to_owned);
            let related = call.compute(move || {
                let related = planning
                    .planner()
                    .related_sources(&draft, cluster.as_deref());
                (related, draft)
            });
            let (related, draft) = related.await?;
            let (mut report, mut texts) = run.complete(&call, draft).await?;
            for (source, location) in related.into_iter().filter(|_| !is_alone) {
                let (call, run) = (call.for_source(source), run.at(location));
                let other = async { run.complete(&call, run.draft(&call, None).await?).await };
                let is_in_time = Instant::now() < deadline;
                let other = match is_in_time {
                    true => timeout_at(deadline, other).await.ok(),
                    false => None,
                };
                let other = match other {
                    Some(Ok((report, more))) => {
                        texts.extend(more);
                        Ok(report)
                    }
                    Some(Err(error)) => Err(error.to_string()),
                    None => Err(format!("the request has taken {RELATED_TIMEOUT:?}")),
                };
                report.include(&call.source, other);
            }
            call.compute(move || revision_plan(report, &texts, commit))
                .await
        })
    }
}

/// Owns the inputs of a [`Planner`], so that they can move to a worker thread.
pub(super) struct DryRun {
    cluster: Mirror,
    location: ManifestLocation,
    checker: Arc<ManifestChecker>,
    now: WallTime,
}

impl DryRun {
    pub(super) fn planner(&self) -> Planner<'_> {
        Planner {
            live: &self.cluster,
            scope: None,
            location: &self.location,
            checker: &self.checker,
            compare_options: kelson_package_manager::immutable_options,
            now: self.now,
        }
    }

    /// The same for other manifests.
    fn at(&self, location: ManifestLocation) -> Arc<Self> {
        Arc::new(Self {
            cluster: self.cluster.clone(),
            location,
            checker: Arc::clone(&self.checker),
            now: self.now,
        })
    }

    /// Adds the preview to a draft. Also returns the contents of the files that change.
    async fn complete(
        self: &Arc<Self>,
        call: &GitCall,
        mut draft: Draft,
    ) -> Result<(PlanReport, FileContents), GitError> {
        draft.backups = Some(call.kernel.state().backup_statuses().cloned().collect());
        let preview = self.preview(call, &draft).await?;
        let (run, namespaces) = (Arc::clone(self), call.namespaces());
        let report = call.compute(move || {
            let texts = run.planner().texts(&draft);
            let report = run.planner().report(draft, preview, &namespaces);
            report.map(|it| (it, texts))
        });
        report.await?.map_err(failure)
    }

    pub(super) async fn preview(
        &self,
        call: &GitCall,
        draft: &Draft,
    ) -> Result<Option<Preview>, GitError> {
        let request = self.planner().preview_request(draft);
        match request {
            Some(request) => call.preview(request).await.map(Some),
            None => Ok(None),
        }
    }

    /// Plans the location, or `files` in its place, until every image lookup has an answer.
    pub(super) async fn draft(
        self: &Arc<Self>,
        call: &GitCall,
        files: Option<Arc<dyn ManifestSource>>,
    ) -> Result<Draft, GitError> {
        let mut resolved = Resolutions::new();
        loop {
            let (run, source, images) = (Arc::clone(self), call.source.clone(), resolved.clone());
            let files = files.clone();
            let draft = call.compute(move || {
                let options = PlanOptions {
                    source: Some(&source),
                    is_saved: false,
                    images: Some(&images),
                };
                run.planner().draft_of(files, options)
            });
            let draft = draft.await?;
            let draft = draft.map_err(|it| GitError::unreadable(it.to_string(), LOCAL_PLAN))?;
            if draft.unresolved.is_empty() {
                return Ok(draft);
            }
            let mut lookups = Vec::new();
            for lookup in draft.unresolved.clone() {
                let request = draft.resolve_request(&lookup.1);
                lookups.push(async move {
                    let answer = call.resolve_image(&lookup.0, request).await;
                    (lookup, answer)
                });
            }
            let answers: Vec<_> = stream::iter(lookups).buffer_unordered(8).collect().await;
            resolved.extend(answers);
        }
    }
}

/// The components that the member already runs. A reader must not make the leader compile others.
struct ActiveComponents(Kernel);

impl ActiveComponents {
    fn description(&self, component: &Digest) -> Option<Description> {
        let state = self.0.state();
        let mut frameworks = state.frameworks.values();
        let active = frameworks.find(|it| it.component.as_ref() == Some(component))?;
        active.description.as_deref().cloned()
    }
}

impl Components for ActiveComponents {
    fn can_run(&self, component: &Digest) -> bool {
        self.description(component).is_some()
    }

    fn describe(&self, component: &Digest, _: &[u8], _: &Limits) -> Result<Description, String> {
        let description = self.description(component);
        description.ok_or_else(|| "the component was replaced during planning".to_owned())
    }

    fn validate(
        &self,
        component: &Digest,
        kind: &str,
        spec: &Spec,
        before: Option<&Spec>,
    ) -> Vec<Problem> {
        match self.0.components().contains(component) {
            true => validate_spec(self.0.host().as_ref(), component, kind, spec, before),
            false => Vec::new(),
        }
    }
}

pub(super) fn failure(error: impl Into<BrowseError>) -> GitError {
    let error = error.into();
    let message = error.to_string();
    match error {
        BrowseError::NoSuchRevision(_)
        | BrowseError::Source(SourceError::NoSuchRevision { .. }) => {
            let hint = "push the branch, or use at least seven digits of a commit hash";
            GitError::not_found(message, hint)
        }
        BrowseError::Unverified(_) => GitError::unreadable(message, LOCAL_PLAN),
        BrowseError::Remote(error) => GitError::unreadable(message, &error.hint()),
        BrowseError::NoRepository(..) | BrowseError::Source(_) | BrowseError::Interrupted(_) => {
            GitError::unreadable(message, "`kelson source` shows the status of the source")
        }
    }
}
