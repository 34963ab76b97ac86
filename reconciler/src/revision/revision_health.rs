//! Derives the health of the applied revision from its objects, and reports changes to the kernel.

use std::collections::BTreeSet;

use kelson_model::declared::{self, ENVIRONMENT, MAX_SOURCES};
use kelson_model::id::Revision;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::request::{RecordFate, Request};
use kelson_model::soak::Soak;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{Plan, SkipReason, is_owned_by};

use super::store::RevisionStore;
use super::tip::TipState;
use crate::apply::submit::Submitter;
use crate::observed::mirror::Mirror;
use crate::planning::Lineage;
use crate::sync::retry::PassError;

/// The retry delay after a refusal.
const RETRY_DELAY_MILLIS: u64 = 30_000;

/// The progress of a revision's release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Some steps are still waiting.
    Releasing,
    /// Part of it has an error and will never be released.
    Invalid,
    /// All of it is released.
    Released,
}

/// The state of the branch in one pass.
pub(crate) struct BranchView<'a> {
    pub(crate) revisions: &'a mut RevisionStore,
    pub(crate) tip_state: &'a TipState,
    /// Whether it reflects the remote repository, and not just a possibly stale mirror.
    pub(crate) is_fetched: bool,
}

/// Tracks and reports the health of the applied revision.
#[derive(Debug, Default)]
pub(crate) struct HealthReporter {
    /// The progress according to its last plan. A newer, held revision does not affect it.
    pub(crate) progress: Option<(Revision, Progress)>,
    /// The objects that are only kept for another source. Their health must not block the
    /// promotion that they wait for.
    transferring: BTreeSet<ObjectKey>,
    /// For a fleet of files: its least healthy instance, unless all are healthy.
    pub(crate) instances: Option<(Health, ObjectKey)>,
    not_before: WallTime,
}

impl HealthReporter {
    /// Notes which objects the plan of the applied revision keeps for other sources.
    pub(crate) fn note_transfers(&mut self, plan: &Plan) {
        let lines = plan
            .report
            .iter()
            .filter(|it| it.why == SkipReason::Transferring);
        self.transferring = lines.map(|it| it.object.clone()).collect();
    }

    /// The health of the revision's least healthy object; `None` if all are healthy.
    pub(crate) fn health(&self, source: &str, mirror: &Mirror) -> Option<Health> {
        mirror
            .least_healthy(source, &self.transferring)
            .map(|it| it.health)
    }

    /// Reports the applied revision's health to the kernel if it has changed.
    pub(crate) async fn record(
        &mut self,
        source: &str,
        mirror: &Mirror,
        branch: BranchView<'_>,
        submitter: &mut Submitter,
        now: WallTime,
    ) -> Result<(), PassError> {
        let record = mirror.source(source).filter(|_| self.not_before <= now);
        let Some((record, applied)) = record.and_then(|it| Some((it, it.applied.as_ref()?))) else {
            return Ok(());
        };
        if self.progress.as_ref().is_none_or(|(of, _)| of != applied) {
            // Another leader planned it. If it was ever healthy, it was fully released.
            if record
                .fate
                .is_none_or(|revision_health| revision_health.settled != Health::Healthy)
            {
                return Ok(());
            }
            self.progress = Some((applied.clone(), Progress::Released));
        }
        let progress = self.progress.as_ref().map(|(_, progress)| *progress);
        let worst = mirror.least_healthy(source, &self.transferring);
        let instances = self.instances.as_ref();
        let failed_instance = instances.filter(|it| it.0 == Health::Degraded);
        let (health, message) = match (progress, worst) {
            _ if failed_instance.is_some() => {
                let message = failed_instance.map(|it| format!("{} is Degraded", it.1));
                (Health::Degraded, message.unwrap_or_default())
            }
            (_, Some(worst)) if worst.health == Health::Degraded => {
                // The choice of a rollback target relies on the key at the start.
                let what = if worst.quarantined {
                    "was rolled back"
                } else {
                    "is Degraded"
                };
                (Health::Degraded, format!("{} {what}", worst.key))
            }
            (Some(Progress::Invalid), _) => (Health::Degraded, "it has errors".to_owned()),
            (Some(Progress::Released), None) if instances.is_none() => {
                match soak_blocker(record, applied, mirror, branch, now).await? {
                    Some(why) => (
                        Health::Suspended,
                        format!("all its objects are healthy, {why}"),
                    ),
                    None => (Health::Healthy, "all its objects are healthy".to_owned()),
                }
            }
            (Some(Progress::Releasing | Progress::Released) | None, _) => {
                (Health::Progressing, String::new())
            }
        };
        let is_known = health == record.fate.map_or(Health::Progressing, |it| it.health);
        let restarts_soak =
            health == Health::Healthy && record.soak.as_ref().is_some_and(Soak::awaits_report);
        if is_known && !restarts_soak {
            return Ok(());
        }
        let failed = worst.filter(|it| it.health == Health::Degraded);
        let revision_health = RecordFate {
            source: source.to_owned(),
            revision: applied.clone(),
            health,
            message,
            object: (failed.map(|it| &it.key).or(failed_instance.map(|it| &it.1))).cloned(),
        };
        if submitter
            .change(Request::RecordFate(revision_health))
            .await?
            .is_err()
        {
            self.not_before = WallTime(now.0.saturating_add(RETRY_DELAY_MILLIS));
        }
        Ok(())
    }
}

/// Why an environment is not running what its branch specifies, if so. It then does not soak: a
/// manual fix proves nothing about the revision, a pin is not a release, and a suspension signals
/// doubt. This applies even without a downstream environment, because a newly declared one would
/// immediately promote what has soaked.
async fn soak_blocker(
    record: &SourceRecord,
    applied: &Revision,
    mirror: &Mirror,
    branch: BranchView<'_>,
    now: WallTime,
) -> Result<Option<&'static str>, PassError> {
    if declared::source_key(&record.name).is_none_or(|key| key.kind != ENVIRONMENT) {
        return Ok(None);
    }
    let is_stopped = record.pinned(now).is_some() || mirror.suspension(record, now).is_some();
    let is_changed = (mirror.manually_changed().values()).any(|it| is_owned_by(it, &record.name));
    if is_stopped || is_changed {
        return Ok(Some("pinned, suspended or changed manually"));
    }
    let off = Some("at a commit that is not known to be on its branch");
    let soaks = record.healthy().is_some();
    let is_promoted = mirror.declaration(&record.name).after.is_some();
    // A pinned commit stays applied after the pin ends, while the next one is held or unknown.
    if is_promoted && !soaks {
        let Some((promoted, _)) = record.pin(now) else {
            return Ok(off);
        };
        if branch.revisions.between(applied, promoted).await? != Some(Lineage::FastForward) {
            return Ok(off);
        }
    }
    // A running soak pauses only if the remote shows a branch without its commit. That may be a
    // lagging replica, but the commit may also have been withdrawn.
    if soaks && !branch.is_fetched || is_promoted && !shares_first_repository(&record.name, mirror)
    {
        return Ok(None);
    }
    let lineage = match branch.tip_state {
        TipState::Commit(tip) => branch.revisions.between(applied, tip).await?,
        TipState::Unborn | TipState::Missing | TipState::Gone | TipState::Broken(_) => None,
    };
    let is_on_branch = lineage.map_or(soaks, |it| it == Lineage::FastForward);
    Ok(off.filter(|_| !is_on_branch))
}

/// Whether an environment reads the same repository as the first of its promotion chain, and so
/// sees that branch.
fn shares_first_repository(source: &str, mirror: &Mirror) -> bool {
    let before = |it: &String| mirror.declaration(it).preceding_environment(it);
    let chain = std::iter::successors(Some(source.to_owned()), before);
    let first = chain.take(MAX_SOURCES).last();
    first.is_some_and(|first| mirror.repository(&first) == mirror.repository(source))
}
