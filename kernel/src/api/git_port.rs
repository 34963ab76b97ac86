//! The interface through which `git.rs` reads repositories, which the kernel cannot do itself.

use std::sync::Arc;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use kelson_model::code::Code;
use kelson_model::image_pins::{Resolution, ResolveRequest};
use kelson_model::object::Namespace;
use kelson_model::preview::{PlanRequest, Preview};
use kelson_model::principal::Principal;
use kelson_model::repository::{Branch, Commit, RevisionDiff, RevisionPlan};
use kelson_model::secret::KeysReport;
use kelson_model::view::NamespaceView;
use kelson_state::authz::Requester;
use tokio::sync::SemaphorePermit;

use super::handlers::{images, previews};
use super::http::HttpError;
use super::package_port::PackagePort;
use super::views;
use crate::handle::kernel::Kernel;
use crate::replication::secret_keys::replicated_keys;

/// The result of a [`GitPort`] method. Dropping it cancels the request.
pub type GitFuture<'a, T> = BoxFuture<'a, Result<T, GitError>>;

/// Reads the repositories of sources on the leader. A revision is a branch name or a commit hash.
pub trait GitPort: PackagePort {
    /// Lists the branches.
    fn branches(&self, call: GitCall) -> GitFuture<'_, Vec<Branch>>;

    /// Lists a revision and its first-parent ancestors.
    fn commits(&self, call: GitCall, revision: String, limit: usize) -> GitFuture<'_, Vec<Commit>>;

    /// Compares two revisions. `from` defaults to the parent of `to`.
    fn diff(&self, call: GitCall, from: Option<String>, to: String) -> GitFuture<'_, RevisionDiff>;

    /// Plans a revision against the cluster: unless `is_alone`, for every source that gets it.
    fn plan(&self, call: GitCall, revision: String, is_alone: bool) -> GitFuture<'_, RevisionPlan>;
}

/// The port of a running API, if it has one.
pub type Repositories = Option<Arc<dyn GitPort>>;

/// An error response.
pub struct GitError(pub(super) HttpError);

impl std::fmt::Display for GitError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.0.message())
    }
}

impl GitError {
    /// The source or revision does not exist.
    pub fn not_found(message: String, hint: &str) -> Self {
        Self(HttpError::new(
            StatusCode::NOT_FOUND,
            Code::NoSuchObject,
            message,
            hint,
        ))
    }

    /// The repository or commit cannot be read.
    pub fn unreadable(message: String, hint: &str) -> Self {
        Self(HttpError::new(
            StatusCode::CONFLICT,
            Code::UnreadableRevision,
            message,
            hint,
        ))
    }
}

/// One authorized request. Its methods act with the caller's roles.
pub struct GitCall {
    /// This member.
    pub kernel: Kernel,
    /// The name of an existing source.
    pub source: String,
    pub(super) who: Requester,
    pub(super) slot: Arc<SemaphorePermit<'static>>,
}

impl GitCall {
    /// The same request for another source, which the planned commit may be the first to declare.
    #[must_use]
    pub fn for_source(&self, source: String) -> Self {
        Self {
            kernel: self.kernel.clone(),
            source,
            who: self.who.clone(),
            slot: Arc::clone(&self.slot),
        }
    }

    /// Runs blocking work at low priority. The work keeps the request's slot if the client leaves.
    ///
    /// # Errors
    /// The work timed out, or no thread could be started.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GitError> {
        let slot = Arc::clone(&self.slot);
        let done = previews::run_on_thread(true, move |_| {
            let _slot = slot;
            work()
        });
        done.await.map_err(GitError)
    }

    /// Runs the schedulers on a copy of the state, like `POST /v1/plan`.
    ///
    /// # Errors
    /// The kernel would reject the change, or the preview timed out.
    pub async fn preview(&self, request: PlanRequest) -> Result<Preview, GitError> {
        let slot = Arc::clone(&self.slot);
        let preview = previews::simulate(self.kernel.clone(), &self.who, None, request, slot);
        preview.await.map_err(GitError)
    }

    /// Resolves an image tag, like `POST /v1/images/resolve`.
    pub async fn resolve_image(
        &self,
        namespace: &Namespace,
        request: ResolveRequest,
    ) -> Resolution {
        images::resolve_as(&self.kernel, &self.who, namespace, request).await
    }

    /// The public keys for secrets, like `GET /v1/secrets/keys`.
    ///
    /// # Errors
    /// Too few members hold them.
    pub async fn secret_keys(&self) -> Result<KeysReport, GitError> {
        let keys = replicated_keys(&self.kernel).await;
        keys.map_err(|error| GitError(HttpError::unavailable(error)))
    }

    /// The caller's name, as in the audit log.
    pub fn caller(&self) -> String {
        self.who.principal(Principal::new("anonymous", "api")).actor
    }

    /// The quotas and usage of all namespaces.
    pub fn namespaces(&self) -> Vec<NamespaceView> {
        views::namespace_views(&self.kernel.state(), None)
    }
}
