//! What a dry run predicts about fleets and their instances.

use kelson_model::declared::{self, Instance, is_fleet};
use kelson_model::object::{DesiredObject, PrunePolicy};
use kelson_model::source::{Fault, SourceRecord};
use kelson_reconciler_core::fleet::{Fleet, pull_request_number};
use kelson_reconciler_core::manifest::LoadedCommit;
use kelson_reconciler_core::plan::{Plan, StepKind};

use super::declarations::warning;
use super::planner::Planner;
use crate::source::{GitSource, open_repository};

/// The number of an instance's step, unless a release updates it without waiting for any other.
pub(super) fn waiting_step(fleet: &Fleet, instance: &DesiredObject) -> Option<usize> {
    let position = fleet.step_of(&instance.labels);
    let is_limited = fleet.steps.first().is_some_and(|it| it.at_once.is_some());
    (position > 0 || is_limited).then_some(position + 1)
}

impl Planner<'_> {
    /// Whether the planned files are on the branch of a preview. Only the forge knows the branch
    /// of a pull request, so that is recognized by its commit.
    pub(super) fn is_on_branch(&self, branch: &str, preview: &SourceRecord) -> bool {
        let repo = &self.location.repo;
        let reference = self.location.reference.as_deref().unwrap_or("HEAD");
        if pull_request_number(branch).is_some() {
            let git = open_repository(repo, None).ok();
            let commit = git.and_then(|it| it.resolve(reference).ok());
            return commit.is_some() && commit == preview.observed;
        }
        if reference == "HEAD" {
            return GitSource::open(repo, None, None).is_ok_and(|it| it.branch() == branch);
        }
        let prefix = reference.strip_suffix(branch);
        matches!(prefix, Some("" | "refs/heads/" | "origin/"))
    }

    /// Warns of the data that does not follow what may be a renamed fleet or file.
    pub(super) fn fleet_warnings(&self, plan: &Plan, loaded: &LoadedCommit) -> Vec<Fault> {
        let created = plan.all_steps().filter(|it| it.kind == StepKind::Create);
        let created = created.filter_map(|it| loaded.object(&it.object));
        let created = created.map(|it| &it.desired);
        let created = created
            .filter(|it| is_fleet(&it.key, &it.spec) || Instance::of(&it.key, &it.spec).is_some());
        let created = Vec::from_iter(created.map(|it| &it.key));
        let deleted = plan.all_steps().filter(|it| it.kind == StepKind::Delete);
        let (mut warnings, mut may_leave_data) = (Vec::new(), false);
        for live in deleted.filter_map(|it| self.live.objects().get(&it.object)) {
            if Instance::of(&live.key, &live.spec).is_some() {
                may_leave_data |= live.lifecycle.prune == PrunePolicy::Confirm;
            }
            if !is_fleet(&live.key, &live.spec) {
                continue;
            }
            let name = declared::source_name(&live.key);
            may_leave_data |= self.live.instances_of(&name).next().is_some();
        }
        if let Some(first) = created.first().filter(|_| may_leave_data) {
            let more = match created.len() - 1 {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            warnings.push(warning(
                format!("the new volumes of {first}{more} start empty"),
                "if this is a rename: volumes stay in the namespace of the old instance, and \
                 restoring the old name reattaches them",
            ));
        }
        warnings
    }
}
