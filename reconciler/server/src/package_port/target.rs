//! The repository that an install is for.

use kelson_kernel::api::{GitCall, GitError, InstallDelivery};
use kelson_model::id::Revision;
use kelson_package_manager::Checkout;
use kelson_package_manager::{DEV, PRODUCTION, Repository, manifest_directory};
use kelson_reconciler::ReconcilerConfig;
use kelson_reconciler::source::ManifestLocation;

use crate::git_port::{MemberRepositories, failure};

/// The newest commit of a source.
pub(super) struct Target {
    pub(super) source: String,
    /// Where the planner finds the repository.
    pub(super) location: ManifestLocation,
    pub(super) committed: Repository,
    /// Set if the install is committed here.
    pub(super) checkout: Option<Checkout>,
    pub(super) default_profile: &'static str,
}

impl Target {
    pub(super) async fn open(port: &MemberRepositories, call: &GitCall) -> Result<Self, GitError> {
        let dev = (port.dev_branch)();
        let (source, default_profile) = (
            call.source.clone(),
            dev.as_ref().map_or(PRODUCTION, |_| DEV),
        );
        let local = port.local.clone().filter(|it| it.source == source);
        if let Some((dev, local)) = dev.zip(local)
            && let Some(target) = call.compute(move || Self::for_dev(&dev, local)).await??
        {
            return Ok(target);
        }
        let repository = port.open(call).await?;
        let commit = repository.resolve_verified("HEAD").await.map_err(failure)?;
        call.compute(move || {
            let files = repository.files(&commit);
            let directory = match repository.directory() {
                Some(directory) => directory.to_owned(),
                None => manifest_directory(&[&*files]).map_err(unreadable)?,
            };
            Ok(Self {
                source,
                location: repository.location(&commit),
                committed: Repository::new(files, &directory),
                checkout: None,
                default_profile,
            })
        })
        .await?
    }

    /// `None` if another branch is checked out: a commit there would not be deployed.
    fn for_dev(branch: &str, local: ReconcilerConfig) -> Result<Option<Self>, GitError> {
        let checkout = Checkout::open_in(&local.repository, local.subpath.as_deref());
        let checkout = checkout.map_err(unreadable)?;
        if checkout.branch().as_deref() != Some(branch) {
            return Ok(None);
        }
        let location = ManifestLocation {
            repo: local.repository,
            reference: checkout.head().ok(),
            path: Some(checkout.committed.directory().to_owned()),
            overlay: None,
        };
        Ok(Some(Self {
            source: local.source,
            location,
            committed: checkout.committed.clone(),
            checkout: Some(checkout),
            default_profile: DEV,
        }))
    }

    /// The files that an install must not collide with, which includes uncommitted ones.
    pub(super) fn working(&self) -> &Repository {
        self.checkout
            .as_ref()
            .map_or(&self.committed, |it| &it.working)
    }

    /// `None` before the first commit.
    pub(super) fn revision(&self) -> Option<Revision> {
        self.location.reference.as_ref()?.parse().ok()
    }

    pub(super) fn delivery(&self) -> InstallDelivery {
        match self.checkout {
            Some(_) => InstallDelivery::Commit,
            None => InstallDelivery::Patch,
        }
    }
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> GitError {
    let hint = "run `kelson package` in a clone of the repository";
    GitError::unreadable(format!("{error:#}"), hint)
}
