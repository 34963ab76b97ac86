//! One pass of the sync loop: observes the whole state, decides, and performs one action.

mod applying;
mod baseline;
mod drift_correction;
mod fleet;
mod outlook;
mod ownership;
mod reporting;
mod rollback;

use std::sync::Arc;

use kelson_model::config::ReceiverFailure;
use kelson_model::declared::{ForcePush, Instance};
use kelson_model::id::{Digest, Revision};
use kelson_model::object::Sync;
use kelson_model::outlook::Outlook;
use kelson_model::ownership::EarlierClusters;
use kelson_model::reason::HoldReason;
use kelson_model::request::Request;
use kelson_model::source::{Fault, Held, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{Comparison, Plan, ReportLine, SkipReason, Step};
use kelson_reconciler_core::window::closed;
use tokio::sync::{Notify, watch};

use self::fleet::FleetState;
use super::drift::DriftController;
use super::retry::PassError;
use super::sibling_manifests::SiblingManifests;
use super::sibling_sources::SiblingSources;
use crate::apply::execute;
use crate::apply::size_limits;
use crate::apply::source_status::{StatusReporter, StatusUpdate, source_diagnostic};
use crate::apply::submit::Submitter;
use crate::baseline::Baselines;
use crate::client::KernelPort;
use crate::config::{HadContent, ReconcilerConfig, ReconcilerHooks};
use crate::images::downloads::Images;
use crate::images::tag_watch::TagWatch;
use crate::load::desired::DesiredState;
use crate::load::pool::LoaderPool;
use crate::observed::mirror::Mirror;
use crate::planning::{Lineage, PlanInputs, plan_revision};
use crate::revision::authors::Authors;
use crate::revision::earlier_clusters::Declared;
use crate::revision::hold;
use crate::revision::revision_health::{BranchView, HealthReporter, Progress};
use crate::revision::store::RevisionStore;
use crate::revision::target_revision::{Target, TargetDecision, TargetSelector, Upstream};
use crate::revision::tip::{ChangeSignal, TipState, TipWatcher};
use crate::source::{GitSource, SourceError};

/// The state of one source's sync loop.
pub(crate) struct Reconciler {
    git: Arc<GitSource>,
    /// The overlay that the loop was started for.
    overlay: Option<String>,
    /// The digest of that overlay and its directory.
    selection: Option<Digest>,
    /// The newest commit of the branch, once it has been fetched.
    tip: Option<Revision>,
    tip_watcher: TipWatcher,
    selector: TargetSelector,
    health: HealthReporter,
    /// Whether the last plan had steps that wait for other objects.
    awaits_health: bool,
    /// Whether the applied revision's plan had such steps. `None` if another loop applied it.
    is_releasing: Option<bool>,
    /// Whether the applied revision has an `onFailure` hook.
    has_failure_hook: bool,
    sibling_sources: SiblingSources,
    siblings: SiblingManifests,
    baselines: Baselines,
    /// Set for an Environment with `each`.
    fleet: Option<FleetState>,
    had_content: HadContent,
    revisions: RevisionStore,
    images: Images,
    tags: TagWatch,
    mirror: Mirror,
    /// Rows from earlier watch generations are ignored.
    min_watch_generation: u64,
    compared: Comparison,
    submitter: Submitter,
    drift: DriftController,
    reporter: StatusReporter,
    authors: Authors,
    receiver_failures: watch::Receiver<Vec<ReceiverFailure>>,
    image_warnings: crate::config::ImageWarnings,
    /// Whether a read failed that may succeed on retry.
    has_transient_error: bool,
    /// The tip at the last successful pass. The same tip needs no pass unless the loop is dirty.
    settled: Option<TipState>,
    is_dirty: bool,
    /// Whether the last pass found the source in sync and reported as such, so that ticks can be
    /// ignored.
    is_idle: bool,
    /// Whether the kernel has been checked for all files of an applied revision.
    has_restored_blobs: bool,
    /// The applied revision, once the git mirror retains it.
    kept: Option<Revision>,
    /// The last revision that rewrote history, and its warning.
    rewritten: Option<(Revision, Fault)>,
    /// The history of the Environment's `cluster`, as of one declaration.
    earlier: Option<(Declared, EarlierClusters)>,
}

impl Reconciler {
    pub(crate) fn new(
        config: &ReconcilerConfig,
        (git, upstream): (Arc<GitSource>, Option<Upstream>),
        port: Arc<dyn KernelPort>,
        hooks: &ReconcilerHooks,
        signal: ChangeSignal,
    ) -> Self {
        let reads_tip = !upstream.as_ref().is_some_and(Upstream::is_signed);
        let changed = Arc::new(Notify::new());
        Self {
            tags: TagWatch::start(Arc::clone(&hooks.images), Arc::clone(&changed)),
            images: Images::new(Arc::clone(&git), Arc::clone(&hooks.images), changed),
            siblings: SiblingManifests::new(Arc::clone(&git), reads_tip),
            baselines: Baselines::new(
                Arc::clone(&git),
                config.overlay.clone(),
                hooks.compare_options,
            ),
            tip_watcher: TipWatcher::new(Arc::clone(&git), signal),
            overlay: config.overlay.clone(),
            selection: None,
            tip: None,
            fleet: None,
            had_content: Arc::clone(&hooks.had_content),
            selector: TargetSelector::new(Arc::clone(&git), upstream),
            health: HealthReporter::default(),
            awaits_health: false,
            is_releasing: None,
            has_failure_hook: false,
            sibling_sources: SiblingSources::default(),
            revisions: RevisionStore::new(Arc::clone(&git), hooks),
            mirror: Mirror::default(),
            min_watch_generation: 0,
            compared: Comparison::default(),
            submitter: Submitter::new(&config.source, port),
            drift: DriftController::default(),
            reporter: StatusReporter::new(&config.source, config.prune_window),
            authors: Authors::default(),
            receiver_failures: hooks.receiver_failures.clone(),
            image_warnings: hooks.image_warnings.clone(),
            has_transient_error: false,
            git,
            settled: None,
            is_dirty: true,
            is_idle: false,
            has_restored_blobs: false,
            kept: None,
            rewritten: None,
            earlier: None,
        }
    }

    /// Makes an instance use the loaders of its fleet.
    pub(crate) fn share_loaders(&mut self, pool: Arc<LoaderPool>) {
        self.revisions.pool = Some(pool);
    }

    /// Whether the source is in sync, so that it waits for nothing but its own changes.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Replaces the rows. Returns whether their changes require a pass.
    pub(crate) fn update_mirror(&mut self, mirror: Mirror) -> bool {
        if mirror.watch_generation() < self.min_watch_generation {
            return false;
        }
        let was_ready = self.is_ready();
        let before = std::mem::replace(&mut self.mirror, mirror);
        let changes = self.mirror.changes_since(&before);
        // The changes are those of the whole cluster, most of which an instance does not see.
        let is_affected = !(changes.is_none()
            || self.is_idle && self.mirror.is_same_view(&before, &self.reporter.source));
        let needs_pass =
            is_affected || changes.health && (self.awaits_health || self.has_failure_hook);
        self.is_dirty |= needs_pass;
        let worst = |mirror: &Mirror| self.health.health(&self.reporter.source, mirror);
        needs_pass || worst(&before) != worst(&self.mirror) || !was_ready && self.is_ready()
    }

    /// Drops all rows. Returns the first watch generation that will be accepted.
    pub(crate) fn reset_rows(&mut self) -> u64 {
        self.min_watch_generation = self
            .min_watch_generation
            .max(std::mem::take(&mut self.mirror).watch_generation() + 1);
        self.drift.reset();
        self.submitter.reset_written();
        self.is_dirty = true;
        self.min_watch_generation
    }

    /// Forces the next pass to run in full, even if nothing appears to have changed.
    pub(crate) fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    /// Whether the rows are complete and include this loop's last write.
    pub(crate) fn is_ready(&self) -> bool {
        self.mirror.is_current() && !self.is_behind()
    }

    /// Whether the rows do not show yet what this loop has written.
    pub(crate) fn is_behind(&self) -> bool {
        self.mirror.index() < self.submitter.written()
    }

    /// Schedules a retry of failed or waiting work.
    pub(crate) fn tick(&mut self) {
        if !self.is_idle {
            self.reporter.tick();
            self.selector.tick();
            self.fleet.iter_mut().for_each(|it| it.branches.retry());
            self.mark_dirty();
        }
    }

    /// Handles a change in the remote repository's fetch status.
    pub(crate) fn on_fetch_update(&mut self) {
        self.selector.clear_failures();
        // The git mirror may have been recreated.
        self.kept = None;
        self.mark_dirty();
    }

    /// Notified when a registry lookup, a download or a forge has an update.
    pub(crate) fn downloads(&self) -> Arc<Notify> {
        Arc::clone(&self.images.changed)
    }

    /// When a pass is due although nothing has changed.
    pub(crate) fn wake(&self) -> Option<WallTime> {
        self.selector.wake
    }

    /// Runs one reconciliation pass.
    #[tracing::instrument(name = "pass", skip_all, fields(source = self.reporter.source, revision = tracing::field::Empty))]
    pub(crate) async fn pass(&mut self, now: WallTime) -> Result<(), PassError> {
        // Read this first, so that the tip is at least as new as that fetch.
        let is_fetched = self.selector.is_fetched();
        let instance = self.mirror.instance(&self.reporter.source);
        self.selector.instance = instance.map(|it| it.instance.clone());
        let tip_state = match instance.and_then(|it| it.instance.revision.clone()) {
            Some(revision) => TipState::Commit(revision),
            None => self.tip_watcher.read_tip().await?,
        };
        self.observe_fleet(now).await?;
        if self.is_dirty || self.settled.as_ref() != Some(&tip_state) {
            // Changes from here on trigger the next pass.
            (self.is_dirty, self.is_idle, self.selector.wake) = (false, false, None);
            self.decide(&tip_state, now).await?;
            // After a transient read error, the next poll runs a full pass again.
            self.settled = (!self.has_transient_error).then(|| tip_state.clone());
        }
        if self.is_behind() {
            return Ok(());
        }
        self.keep_applied().await?;
        let (source, submitter) = (&self.reporter.source, &mut self.submitter);
        let branch = BranchView {
            revisions: &mut self.revisions,
            tip_state: &tip_state,
            is_fetched,
        };
        self.health
            .record(source, &self.mirror, branch, submitter, now)
            .await
    }

    /// Retains the applied commit in the git mirror, whichever leader applied it.
    async fn keep_applied(&mut self) -> Result<(), PassError> {
        let record = self.mirror.source(&self.reporter.source);
        if let Some(applied) = record.and_then(|it| it.applied.clone())
            && self.selector.upstream.is_some()
            // Its fleet retains the history, and a branch must not displace rollback targets.
            && self.selector.instance.is_none()
            && self.kept.as_ref() != Some(&applied)
            && self.selector.has(&applied).await?
        {
            self.selector.keep(&applied).await;
            self.kept = Some(applied);
        }
        Ok(())
    }

    async fn decide(&mut self, tip_state: &TipState, now: WallTime) -> Result<(), PassError> {
        let name = self.reporter.source.clone();
        (self.mirror).set_cluster_version(self.revisions.validator.cluster_version());
        let options = self.mirror.load_options(&name);
        // The supervisor is about to stop this loop.
        let Some(options) = options.filter(|it| it.overlay == self.overlay) else {
            return Ok(());
        };
        self.revisions.set_frameworks(&self.mirror);
        if self.baselines.set_parameters(&options.parameters) {
            self.selection = None;
        }
        if self.revisions.set_options(options) {
            self.reporter.clear_refusals();
        }
        let spec = self.mirror.declaration(&name);
        let known = self.mirror.source(&name).cloned();
        let is_known = known.is_some();
        let record = &SourceRecord {
            name,
            ..known.unwrap_or_default()
        };
        if let Some(due) = self.drift.update_pauses(&self.mirror, record, now) {
            self.selector.wake_at(due);
        }
        if let Some(label) = self.selector.label() {
            let upstream = self.selector.upstream.as_ref();
            self.revisions.note_branch(record, &label, upstream);
        }
        self.reporter.branch = self.selector.shown_label(record);
        self.tip = (self.selector.tip(tip_state)).filter(|_| self.selector.is_fetched());
        self.selection = (self.selection.take()).or_else(|| self.mirror.selection(&record.name));
        if self.defer_to_cluster(record, &spec, now).await? {
            return Ok(());
        }
        if is_known
            && let Some(due) = self.due_promotion(record, &spec, now).await?
            && self
                .submitter
                .change(Request::SetOverride(due))
                .await?
                .is_ok()
        {
            self.mark_dirty();
            return Ok(());
        }
        if let Some(opens) = closed(&spec.windows, now).and_then(|it| it.opens) {
            self.selector.wake_at(opens);
        }
        match self
            .selector
            .select(tip_state, record, (&spec, &self.mirror), now)
            .await?
        {
            TargetDecision::Apply(target) => {
                tracing::Span::current().record("revision", target.revision.short());
                self.sync_revision(*target, record, now).await
            }
            TargetDecision::Hold(status) => self.hold_revision(*status, record, now).await,
            TargetDecision::Wait => {
                self.scan_drift(record, now).await?;
                self.enforce(record, now).await.map(drop)
            }
        }
    }

    /// Applies no new revision. Continues the applied one's release unless the source is suspended
    /// or orphaned, reverts drift, and reports the reason.
    async fn hold_revision(
        &mut self,
        status: StatusUpdate,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        self.scan_drift(record, now).await?;
        let stops = |it: &Held| matches!(it.reason, HoldReason::Suspended | HoldReason::Orphaned);
        if !status.holds.iter().any(stops) && self.continue_release(record, now).await? {
            return Ok(());
        }
        let released = record.applied.clone().map(|it| (it, Progress::Released));
        let is_released = self.health.progress == released;
        let status = StatusUpdate {
            is_stopped: true,
            ..status.retaining_claims(record, is_released)
        };
        self.enforce_or_report(status, record, now).await
    }

    async fn sync_revision(
        &mut self,
        target: Target,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        let revision = &target.revision;
        self.tip_watcher.ignores_tip = target.overrides_tip;
        let desired = match self.revisions.desired(revision, &self.mirror).await? {
            Ok(desired) => self.with_instances(desired, record, now).await?,
            Err(error) => {
                let status = self.unreadable(&error, revision, record);
                return self.hold_revision(status, record, now).await;
            }
        };
        let desired = self.reporter.with_refusals(desired);
        let desired = self.images.pin(desired, &self.mirror, record).await;
        self.has_transient_error = desired.has_transient_error;
        self.scan_drift(record, now).await?;
        let lineage = match target.overrides_tip {
            true if record.pinned(now).is_some() => {
                rollback::lineage(&self.git, revision, record, &self.mirror).await?
            }
            true => Lineage::FastForward,
            false => self.lineage(revision, record).await?,
        };
        let (mut plan, waits) = self.plan(revision, &desired, record, lineage, now).await?;
        self.hold_rolled_back(&mut plan, revision, record, now)
            .await?;
        self.images.prefetch(revision, &plan);
        self.awaits_health = plan.waits_for_others();
        let is_applied = record.applied.as_ref() == Some(revision);
        let is_stopped = plan.is_blocked || self.reporter.is_refused(revision);
        if is_applied {
            self.record_progress(revision, &desired, &plan);
        } else if is_stopped && self.continue_release(record, now).await? {
            return Ok(());
        }
        if waits {
            // Do not request confirmation for deletions that may turn out to be transfers.
            plan.holds.retain(|held| !held.reason.is_destructive());
        } else if self.has_work(revision, &desired, &plan, record) {
            // If a newer revision waits behind this one, its hold stays in the status.
            let should_report = record.held.is_none() || !is_applied;
            return self
                .apply(revision, &desired, &plan, record, should_report, now)
                .await;
        }
        let sync = if plan.is_blocked || !is_applied || self.drift.is_pausing() {
            Sync::OutOfSync
        } else if target.held.is_some() {
            Sync::Unknown
        } else {
            plan.sync(&desired.loaded)
        };
        let (kept, waiting_more) = size_limits::kept(&plan);
        let faults = desired.loaded.faults.iter().chain(&desired.warnings);
        let rewritten = self.rewritten.iter().filter(|(of, _)| of == revision);
        let faults = faults.chain(rewritten.map(|(_, warning)| warning));
        let status = StatusUpdate {
            outlook: Outlook {
                selection: self.settled_selection(revision, &desired, &plan, record),
                ..Outlook::default()
            },
            observed: Some(revision.clone()),
            sync,
            kept,
            waiting_more,
            holds: plan.holds.into_iter().chain(target.held).collect(),
            errors: faults.cloned().chain(target.warning).collect(),
            is_stopped,
        };
        self.is_idle = [sync, record.sync] == [Sync::Synced; 2]
            && status.errors.is_empty()
            && record.errors.is_empty()
            && record.observed == record.applied;
        self.enforce_or_report(status, record, now).await?;
        if !self.has_restored_blobs && is_applied {
            let (submitter, tip_watcher) = (&self.submitter, &mut self.tip_watcher);
            execute::restore_blobs(&self.git, revision, &desired, submitter, tip_watcher).await?;
            self.has_restored_blobs = true;
        }
        Ok(())
    }

    /// The tip's relation to the applied revision.
    async fn lineage(
        &mut self,
        tip: &Revision,
        record: &SourceRecord,
    ) -> Result<Lineage, PassError> {
        // A fleet of files has checked the history, and a preview's branch may be rewritten.
        match self.selector.instance.as_ref().map(|it| it.rollback) {
            Some(true) => return Ok(Lineage::Rollback),
            Some(false) => return Ok(Lineage::FastForward),
            None => {}
        }
        let label = self.selector.label().unwrap_or_default();
        let is_tag = matches!(&self.selector.upstream, Some(it) if !it.is_branch);
        if let Some(applied) = record.applied.as_ref().filter(|_| is_tag) {
            // A new leader's mirror has only the tag's history.
            let _ = self.selector.ensure_commit(applied).await;
        }
        let (named, upstream) = ((tip, label.as_str()), self.selector.upstream.as_ref());
        let lineage = self.revisions.lineage(named, record, upstream).await?;
        if lineage == Lineage::Rewritten && self.mirror.force_push(&record.name) == ForcePush::Warn
        {
            self.rewritten = Some((tip.clone(), hold::rewritten(tip)));
        }
        Ok(lineage)
    }

    /// Plans a revision. Also returns whether it must wait briefly for other sources to fetch.
    async fn plan(
        &mut self,
        revision: &Revision,
        desired: &DesiredState,
        record: &SourceRecord,
        lineage: Lineage,
        now: WallTime,
    ) -> Result<(Plan, bool), PassError> {
        let (mirror, sibling_sources) = (&self.mirror, &mut self.sibling_sources);
        let inputs = PlanInputs {
            record,
            kinds: Some(mirror.kinds()),
            lineage,
            earlier: &[],
            baseline: None,
            reservations: &[],
            prune_window: self.reporter.prune_window,
            now,
            omits_new_fields: true,
        };
        let plan = plan_revision(desired, mirror, &mut self.compared, inputs);
        let mut plan = self.drift.without_paused(plan);
        if self.fleet.is_some() {
            self.follow_steps(&mut plan, desired, lineage, now);
            return Ok((plan, false));
        }
        let earlier = sibling_sources.earlier((revision, &plan), record, mirror, &self.git);
        let earlier = &earlier.await?;
        let request = sibling_sources.request_fetches(
            (revision, earlier),
            record,
            mirror,
            &mut self.submitter,
            now,
        );
        if let Some(until) = request.await?.filter(|_| !self.tip_watcher.ignores_tip) {
            self.selector.wake_at(until);
            return Ok((plan, true));
        }
        let siblings = &mut self.siblings;
        // No other source reads a preview's branch.
        let reservations = &match self.selector.instance.as_ref().and_then(Instance::branch) {
            Some(_) => Vec::new(),
            None => (siblings.reservations(&plan, &record.name, desired, mirror)).await?,
        };
        let revision = (&self.git, revision, desired);
        let baseline = baseline::compare(&mut self.baselines, revision, &plan, record, mirror);
        let baseline = baseline.await?;
        if earlier.is_empty() && reservations.is_empty() && baseline.is_none() {
            return Ok((plan, false));
        }
        let inputs = PlanInputs {
            earlier,
            reservations,
            baseline: baseline.as_ref(),
            ..inputs
        };
        let plan = plan_revision(desired, mirror, &mut self.compared, inputs);
        Ok((self.drift.without_paused(plan), false))
    }

    /// Continues the applied revision's release while a newer one is held or refused. Returns
    /// whether anything was applied.
    async fn continue_release(
        &mut self,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<bool, PassError> {
        // Do not continue a revision that is being rolled back or that the kernel has refused.
        let is_pinned = record.pinned(now).is_some();
        let applied = record
            .applied
            .as_ref()
            .filter(|_| (self.is_releasing != Some(false) || self.has_failure_hook) && !is_pinned);
        let Some(applied) = applied.filter(|applied| !self.reporter.is_refused(applied)) else {
            return Ok(false);
        };
        // Its cached manifests are not enough, because its files are read when their steps run.
        if !self.selector.has(applied).await? {
            return Ok(false);
        }
        let Some(desired) = self.revisions.applied_state(applied, &self.mirror).await? else {
            return Ok(false);
        };
        let desired = self.with_instances(desired, record, now).await?;
        let desired = self.reporter.with_refusals(desired);
        let desired = self.images.pin(desired, &self.mirror, record).await;
        let (plan, _) = self
            .plan(applied, &desired, record, Lineage::FastForward, now)
            .await?;
        // After a transient read error, the plan says nothing about health or remaining work.
        if !desired.has_transient_error {
            self.record_progress(applied, &desired, &plan);
        }
        self.images.prefetch(applied, &plan);
        self.awaits_health |= plan.waits_for_others();
        if !self.has_work(applied, &desired, &plan, record) {
            return Ok(false);
        }
        self.tip_watcher.ignores_tip = true;
        self.is_releasing = Some(true);
        // The status describes the newer revision, so do not report this one.
        self.apply(applied, &desired, &plan, record, false, now)
            .await?;
        Ok(true)
    }

    /// The status for a revision that cannot be read at all.
    fn unreadable(
        &mut self,
        error: &SourceError,
        revision: &Revision,
        record: &SourceRecord,
    ) -> StatusUpdate {
        let observed = Some(revision.clone());
        if let SourceError::Gone { .. } = error {
            let held = hold::repository_missing(self.git.path());
            return StatusUpdate::held(record.observed.clone(), Sync::Unknown, held);
        }
        if let SourceError::NoManifestDirectory { .. } = error {
            return StatusUpdate::held(
                observed,
                Sync::Unknown,
                hold::no_directory(error.to_string()),
            );
        }
        self.has_transient_error = error.is_transient();
        StatusUpdate {
            observed,
            sync: Sync::OutOfSync,
            errors: vec![source_diagnostic(error)],
            ..StatusUpdate::default()
        }
    }

    fn record_progress(&mut self, applied: &Revision, desired: &DesiredState, plan: &Plan) {
        // A suspended change has not been tried, so its health is unknown.
        let waits =
            |line: &ReportLine| line.why.reason().is_waiting() || line.why == SkipReason::Suspended;
        let is_due = |step: &Step| !step.is_drift && step.held.is_none();
        let has_failed = desired.loaded.delayed.values().any(|it| it.is_failure);
        let progress = if has_failed || !desired.loaded.faults.is_empty() {
            Progress::Invalid
        } else if plan.report.iter().any(waits) || plan.steps.iter().any(is_due) {
            Progress::Releasing
        } else {
            Progress::Released
        };
        if !plan.waits_for_others() || plan.is_stuck {
            self.selector.record_release();
        }
        (self.is_releasing, self.has_failure_hook) =
            (Some(plan.waits_for_others()), plan.stands_by);
        self.health.note_transfers(plan);
        self.health.progress = Some((applied.clone(), progress));
    }
}
