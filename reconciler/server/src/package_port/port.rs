//! Implements the kernel's `PackagePort` for a member's repositories.

use std::sync::LazyLock;

use kelson_kernel::api::{
    GitCall, GitFuture, InstallReport, InstallRequest, InstalledPackages, PackagePort, PackageView,
};

use super::target::Target;
use super::{install, views};
use crate::catalog::built_in_catalog;
use crate::git_port::MemberRepositories;

static CATALOG: LazyLock<Vec<PackageView>> = LazyLock::new(|| views::catalog(&built_in_catalog()));

impl PackagePort for MemberRepositories {
    fn catalog(&self) -> Vec<PackageView> {
        CATALOG.clone()
    }

    fn instances(&self, call: GitCall) -> GitFuture<'_, InstalledPackages> {
        Box::pin(async move {
            let (target, state) = (Target::open(self, &call).await?, call.kernel.state());
            call.compute(move || views::installed(&target, &state))
                .await?
        })
    }

    fn install(
        &self,
        call: GitCall,
        request: InstallRequest,
        is_dry_run: bool,
    ) -> GitFuture<'_, InstallReport> {
        Box::pin(async move { install::run(self, &call, request, is_dry_run).await })
    }
}
