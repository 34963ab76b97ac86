//! One pass of the sync loop: look at the whole, decide, carry out one thing.

mod reporting;

use std::sync::Arc;

use kelson_model::declared::ForcePush;
use kelson_model::id::Revision;
use kelson_model::object::Sync;
use kelson_model::overrides::Order;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::request::Request;
use kelson_model::source::{Fault, Held, Kept, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{Comparison, Plan, ReportLine, Step, Why};
use kelson_reconciler_core::window::closed;
use tokio::sync::Notify;

use super::drift::Drifting;
use super::retry::Trouble;
use super::sibling_manifests::SiblingManifests;
use super::sibling_sources::Others;
use crate::apply::execute;
use crate::apply::renames::refused_renames;
use crate::apply::size_limits;
use crate::apply::source_status::{Verdict, Voice, source_fault, told_of};
use crate::apply::submit::Submitter;
use crate::client::KernelPort;
use crate::config::{Config, Hooks};
use crate::images::downloads::Images;
use crate::images::tag_watch::TagWatch;
use crate::load::desired::Desired;
use crate::observed::mirror::Mirror;
use crate::planning::{Circumstances, Lineage, plan_revision};
use crate::revision::authors::Authors;
use crate::revision::hold;
use crate::revision::revision_health::{Branch, Fates, Progress};
use crate::revision::store::{Revisions, loaded};
use crate::revision::target_revision::{Aim, Aiming, Target, Upstream};
use crate::revision::tip::{Beats, Look, Lookout};
use crate::source::{GitSource, SourceError};

/// Everything that the sync loop knows.
pub(crate) struct Reconciler {
    git: Arc<GitSource>,
    /// The overlay that it was begun for.
    overlay: Option<String>,
    lookout: Lookout,
    aiming: Aiming,
    fates: Fates,
    /// Whether the last plan had steps that wait for other objects.
    awaits_health: bool,
    /// Whether that of the applied revision had; not known where another loop has applied it.
    is_releasing: Option<bool>,
    /// Whether it has a hook for failures.
    stands_by: bool,
    others: Others,
    siblings: SiblingManifests,
    revisions: Revisions,
    images: Images,
    tags: TagWatch,
    mirror: Mirror,
    /// The first watch whose rows count.
    watch: u64,
    compared: Comparison,
    submitter: Submitter,
    drifting: Drifting,
    voice: Voice,
    authors: Authors,
    /// Whether something could not be read that may be readable the next time.
    is_unsure: bool,
    /// What the last pass that ended well looked at; the same again needs no pass unless something
    /// has stirred.
    settled: Option<Look>,
    is_stirred: bool,
    /// Whether the last pass found all as git says, and known to be: time alone changes none of it.
    is_at_rest: bool,
    /// Whether the kernel was asked for all files of a revision that is applied.
    has_restocked: bool,
    /// The applied revision, once the mirror keeps it.
    kept: Option<Revision>,
    /// The last revision that has rewritten history, and the warning of it.
    rewritten: Option<(Revision, Fault)>,
}

impl Reconciler {
    pub(crate) fn new(
        config: &Config,
        (git, upstream): (Arc<GitSource>, Option<Upstream>),
        port: Arc<dyn KernelPort>,
        hooks: &Hooks,
        beats: Beats,
    ) -> Self {
        let reads_tip = !upstream.as_ref().is_some_and(Upstream::is_signed);
        let news = Arc::new(Notify::new());
        Self {
            tags: TagWatch::start(Arc::clone(&hooks.images), Arc::clone(&news)),
            images: Images::new(Arc::clone(&git), Arc::clone(&hooks.images), news),
            siblings: SiblingManifests::new(Arc::clone(&git), reads_tip),
            lookout: Lookout::new(Arc::clone(&git), beats),
            overlay: config.overlay.clone(),
            aiming: Aiming::new(Arc::clone(&git), upstream),
            fates: Fates::default(),
            awaits_health: false,
            is_releasing: None,
            stands_by: false,
            others: Others::default(),
            revisions: Revisions::new(Arc::clone(&git), hooks),
            mirror: Mirror::default(),
            watch: 0,
            compared: Comparison::default(),
            submitter: Submitter::new(&config.source, port),
            drifting: Drifting::default(),
            voice: Voice::new(&config.source, config.prune_window),
            authors: Authors::default(),
            is_unsure: false,
            git,
            settled: None,
            is_stirred: true,
            is_at_rest: false,
            has_restocked: false,
            kept: None,
            rewritten: None,
        }
    }

    /// Takes in rows; says whether they are a reason for a pass.
    pub(crate) fn take_in(&mut self, mirror: Mirror) -> bool {
        if mirror.watch() < self.watch {
            return false;
        }
        let was_ready = self.is_ready();
        let before = std::mem::replace(&mut self.mirror, mirror);
        let changes = self.mirror.changes_since(&before);
        let stirs = !changes.is_none() || changes.health && (self.awaits_health || self.stands_by);
        self.is_stirred |= stirs;
        let worst = |mirror: &Mirror| self.fates.health(&self.voice.source, mirror);
        stirs || worst(&before) != worst(&self.mirror) || !was_ready && self.is_ready()
    }

    /// Drops all rows; says from which watch on it takes any again.
    pub(crate) fn forget_rows(&mut self) -> u64 {
        self.watch = self.watch.max(std::mem::take(&mut self.mirror).watch() + 1);
        self.drifting.forget();
        self.submitter.forget_written();
        self.is_stirred = true;
        self.watch
    }

    /// The next pass looks at everything, whatever seems to have changed.
    pub(crate) fn stir(&mut self) {
        self.is_stirred = true;
    }

    /// Whether the rows are the whole, and as new as this loop's own last write.
    pub(crate) fn is_ready(&self) -> bool {
        self.mirror.is_current() && !self.is_behind()
    }

    /// Whether the rows do not show yet what this loop has written.
    pub(crate) fn is_behind(&self) -> bool {
        self.mirror.index() < self.submitter.written()
    }

    /// Time has gone by: what has failed, or waits, is looked at again.
    pub(crate) fn tick(&mut self) {
        if !self.is_at_rest {
            self.voice.tick();
            self.aiming.tick();
            self.stir();
        }
    }

    /// Something is known of the repository elsewhere that was not.
    pub(crate) fn try_again(&mut self) {
        self.aiming.forget_failures();
        // Its mirror may be a new one.
        self.kept = None;
        self.stir();
    }

    /// Notified when a registry or a download has news.
    pub(crate) fn downloads(&self) -> Arc<Notify> {
        Arc::clone(&self.images.news)
    }

    /// When a pass is due although nothing has changed.
    pub(crate) fn wake(&self) -> Option<WallTime> {
        self.aiming.wake
    }

    /// Looks at the whole and carries out what follows.
    #[tracing::instrument(name = "pass", skip_all, fields(source = self.voice.source, revision = tracing::field::Empty))]
    pub(crate) async fn pass(&mut self, now: WallTime) -> Result<(), Trouble> {
        // Before the look, which is then as new as that fetch.
        let is_fetched = self.aiming.is_fetched();
        let look = self.lookout.look().await?;
        if self.is_stirred || self.settled.as_ref() != Some(&look) {
            // Whatever stirs from here on is for the next pass.
            (self.is_stirred, self.is_at_rest, self.aiming.wake) = (false, false, None);
            self.decide(&look, now).await?;
            // What could not be read is read again at the next look at the references.
            self.settled = (!self.is_unsure).then(|| look.clone());
        }
        if self.is_behind() {
            return Ok(());
        }
        self.keep_applied().await?;
        let (source, submitter) = (&self.voice.source, &mut self.submitter);
        let branch = Branch {
            revisions: &mut self.revisions,
            look: &look,
            is_fetched,
        };
        self.fates
            .record(source, &self.mirror, branch, submitter, now)
            .await
    }

    /// Has the mirror keep the applied commit, whichever leader has applied it.
    async fn keep_applied(&mut self) -> Result<(), Trouble> {
        let record = self.mirror.source(&self.voice.source);
        if let Some(applied) = record.and_then(|it| it.applied.clone())
            && self.aiming.upstream.is_some()
            && self.kept.as_ref() != Some(&applied)
            && self.aiming.has(&applied).await?
        {
            self.aiming.keep(&applied).await;
            self.kept = Some(applied);
        }
        Ok(())
    }

    async fn decide(&mut self, look: &Look, now: WallTime) -> Result<(), Trouble> {
        let name = self.voice.source.clone();
        let reading = self.mirror.reading(&name);
        // This loop is about to be ended.
        let Some(reading) = reading.filter(|it| it.overlay == self.overlay) else {
            return Ok(());
        };
        self.revisions.read_with(&self.mirror);
        if self.revisions.read_by(reading) {
            self.voice.forget_refusal();
        }
        let spec = self.mirror.declaration(&name);
        let known = self.mirror.source(&name).cloned();
        let is_known = known.is_some();
        let record = &SourceRecord {
            name,
            ..known.unwrap_or_default()
        };
        if let Some(due) = self.drifting.pause(&self.mirror, record, now) {
            self.aiming.wake_at(due);
        }
        if let Some(label) = self.aiming.label() {
            let upstream = self.aiming.upstream.as_ref();
            self.revisions.note_branch(record, &label, upstream);
        }
        self.voice.branch = self.aiming.shown_label(record);
        if is_known
            && let Some(due) = self
                .aiming
                .promotion(record, &spec, &self.mirror, now)
                .await
            && self
                .submitter
                .change(Request::SetOverride(due))
                .await?
                .is_ok()
        {
            self.stir();
            return Ok(());
        }
        if let Some(opens) = closed(&spec.windows, now).and_then(|it| it.opens) {
            self.aiming.wake_at(opens);
        }
        match self
            .aiming
            .aim(look, record, (&spec, &self.mirror), now)
            .await?
        {
            Aim::Follow(target) => {
                tracing::Span::current().record("revision", target.revision.short());
                self.follow(*target, record, now).await
            }
            Aim::Stand(verdict) => self.stand_still(verdict, record, now).await,
            Aim::Wait => {
                self.look_for_drift(record, now).await?;
                self.enforce(record, now).await.map(drop)
            }
        }
    }

    /// No new revision is applied: the release of the applied one goes on, unless the source may
    /// do nothing; what is accepted is enforced, and why is said.
    async fn stand_still(
        &mut self,
        verdict: Verdict,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), Trouble> {
        self.look_for_drift(record, now).await?;
        let stops = |it: &Held| matches!(it.reason, HoldReason::Suspended | HoldReason::Orphaned);
        if !verdict.holds.iter().any(stops) && self.go_on(record, now).await? {
            return Ok(());
        }
        let released = record.applied.clone().map(|it| (it, Progress::Released));
        let is_released = self.fates.progress == released;
        let verdict = Verdict {
            is_stopped: true,
            ..verdict.still_wanting(record, is_released)
        };
        self.enforce_or_say(verdict, record, now).await
    }

    async fn follow(
        &mut self,
        target: Target,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), Trouble> {
        let revision = &target.revision;
        self.lookout.is_elsewhere = target.is_chosen;
        let desired = match self.revisions.desired(revision, &self.mirror).await? {
            Ok(desired) => self.voice.with_refusals(desired),
            Err(error) => {
                let verdict = self.unreadable(&error, revision, record);
                return self.stand_still(verdict, record, now).await;
            }
        };
        let desired = self.images.pin(desired, &self.mirror, record).await;
        self.is_unsure = desired.is_unsure;
        self.look_for_drift(record, now).await?;
        let lineage = match target.is_chosen {
            true => Lineage::GoesOn,
            false => self.lineage(revision, record).await?,
        };
        let (mut plan, waits) = self.plan(revision, &desired, record, lineage, now).await?;
        self.images.prefetch(revision, &plan);
        self.awaits_health = plan.waits_for_others();
        let is_applied = record.applied.as_ref() == Some(revision);
        let is_stopped = plan.is_blocked || self.voice.is_refused(revision);
        if is_applied {
            self.note_progress(revision, &desired, &plan);
        } else if is_stopped && self.go_on(record, now).await? {
            return Ok(());
        }
        if waits {
            // Nobody is asked to confirm what may not go at all.
            plan.holds
                .retain(|held| held.reason != HoldReason::PruneGuard);
        } else if self.has_work(revision, &desired, &plan, record) {
            // A revision that waits behind this one is told of by its hold.
            let is_told = record.held.is_none() || !is_applied;
            return self
                .apply(revision, &desired, &plan, record, is_told, now)
                .await;
        }
        let sync = if plan.is_blocked || !is_applied || self.drifting.is_pausing() {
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
        let verdict = Verdict {
            observed: Some(revision.clone()),
            sync,
            kept,
            waiting_more,
            holds: plan.holds.into_iter().chain(target.held).collect(),
            errors: faults.cloned().chain(target.warning).collect(),
            is_stopped,
        };
        self.is_at_rest = [sync, record.sync] == [Sync::Synced; 2]
            && verdict.errors.is_empty()
            && record.errors.is_empty()
            && record.observed == record.applied;
        self.enforce_or_say(verdict, record, now).await?;
        if !self.has_restocked && is_applied {
            let (submitter, lookout) = (&self.submitter, &mut self.lookout);
            execute::restock(&self.git, revision, &desired, submitter, lookout).await?;
            self.has_restocked = true;
        }
        Ok(())
    }

    /// How the tip stands to what is applied.
    async fn lineage(&mut self, tip: &Revision, record: &SourceRecord) -> Result<Lineage, Trouble> {
        let label = self.aiming.label().unwrap_or_default();
        let is_tag = matches!(&self.aiming.upstream, Some(it) if !it.is_branch);
        if let Some(applied) = record.applied.as_ref().filter(|_| is_tag) {
            // The mirror of a new leader has only what the tag leads to.
            let _ = self.aiming.finds(applied).await;
        }
        let (named, upstream) = ((tip, label.as_str()), self.aiming.upstream.as_ref());
        let lineage = self.revisions.lineage(named, record, upstream).await?;
        if lineage == Lineage::Rewritten && self.mirror.force_push(&record.name) == ForcePush::Warn
        {
            self.rewritten = Some((tip.clone(), hold::rewritten(tip)));
        }
        Ok(lineage)
    }

    /// The plan of a revision, and whether all of it waits a moment for other sources to look.
    async fn plan(
        &mut self,
        revision: &Revision,
        desired: &Desired,
        record: &SourceRecord,
        lineage: Lineage,
        now: WallTime,
    ) -> Result<(Plan, bool), Trouble> {
        let (mirror, others) = (&self.mirror, &mut self.others);
        let circumstances = Circumstances {
            record,
            kinds: Some(mirror.kinds()),
            lineage,
            earlier: &[],
            reservations: &[],
            prune_window: self.voice.prune_window,
            now,
            is_unread: true,
        };
        let plan = plan_revision(desired, mirror, &mut self.compared, circumstances);
        let plan = self.drifting.without_paused(plan);
        let earlier = others.earlier((revision, &plan), record, mirror, &self.git);
        let earlier = &earlier.await?;
        let asking = others.ask(
            (revision, earlier),
            record,
            mirror,
            &mut self.submitter,
            now,
        );
        if let Some(until) = asking.await?.filter(|_| !self.lookout.is_elsewhere) {
            self.aiming.wake_at(until);
            return Ok((plan, true));
        }
        let siblings = &mut self.siblings;
        let reservations = siblings.reservations(&plan, &record.name, desired, mirror);
        let reservations = &reservations.await?;
        if earlier.is_empty() && reservations.is_empty() {
            return Ok((plan, false));
        }
        let circumstances = Circumstances {
            earlier,
            reservations,
            ..circumstances
        };
        let plan = plan_revision(desired, mirror, &mut self.compared, circumstances);
        Ok((self.drifting.without_paused(plan), false))
    }

    /// Goes on with a release that is under way, while a newer revision is held or refused; says
    /// whether anything was carried out.
    async fn go_on(&mut self, record: &SourceRecord, now: WallTime) -> Result<bool, Trouble> {
        // What somebody is rolling back from, or the kernel has refused, goes no further.
        let is_pinned = record
            .pin(now)
            .is_some_and(|(_, by)| matches!(by.order, Order::Pin(_)));
        let applied = record
            .applied
            .as_ref()
            .filter(|_| (self.is_releasing != Some(false) || self.stands_by) && !is_pinned);
        let Some(applied) = applied.filter(|applied| !self.voice.is_refused(applied)) else {
            return Ok(false);
        };
        // What is remembered of it is not enough: its files are read when their turn comes.
        if !self.aiming.has(applied).await? {
            return Ok(false);
        }
        let Some(desired) = self.revisions.places(applied, &self.mirror).await? else {
            return Ok(false);
        };
        let desired = self.voice.with_refusals(desired);
        let desired = self.images.pin(desired, &self.mirror, record).await;
        let (plan, _) = self
            .plan(applied, &desired, record, Lineage::GoesOn, now)
            .await?;
        // What cannot be read for now says nothing of how it does, nor of what is left to do.
        if !desired.is_unsure {
            self.note_progress(applied, &desired, &plan);
        }
        self.images.prefetch(applied, &plan);
        self.awaits_health |= plan.waits_for_others();
        if !self.has_work(applied, &desired, &plan, record) {
            return Ok(false);
        }
        self.lookout.is_elsewhere = true;
        self.is_releasing = Some(true);
        // It is the newer revision that is told of.
        self.apply(applied, &desired, &plan, record, false, now)
            .await?;
        Ok(true)
    }

    /// What is said of a revision that cannot be read as a whole.
    fn unreadable(
        &mut self,
        error: &SourceError,
        revision: &Revision,
        record: &SourceRecord,
    ) -> Verdict {
        let observed = Some(revision.clone());
        if let SourceError::Gone { .. } = error {
            let held = hold::repository_missing(self.git.path());
            return Verdict::held(record.observed.clone(), Sync::Unknown, held);
        }
        if let SourceError::NoManifestFolder { .. } = error {
            return Verdict::held(observed, Sync::Unknown, hold::no_folder(error.to_string()));
        }
        self.is_unsure = error.may_pass();
        Verdict {
            observed,
            sync: Sync::OutOfSync,
            errors: vec![source_fault(error)],
            ..Verdict::default()
        }
    }

    fn note_progress(&mut self, applied: &Revision, desired: &Desired, plan: &Plan) {
        // What a person keeps back is not tried, so that nobody knows how it does.
        let waits = |line: &ReportLine| line.why.reason().waits() || line.why == Why::Suspended;
        let is_due = |step: &Step| !step.is_drift && step.held.is_none();
        let has_failed = desired.loaded.delayed.values().any(|it| it.is_failure);
        let progress = if has_failed || !desired.loaded.faults.is_empty() {
            Progress::Faulty
        } else if plan.report.iter().any(waits) || plan.steps.iter().any(is_due) {
            Progress::UnderWay
        } else {
            Progress::Released
        };
        if !plan.waits_for_others() || plan.is_stuck {
            self.aiming.note_release();
        }
        (self.is_releasing, self.stands_by) = (Some(plan.waits_for_others()), plan.stands_by);
        self.fates.note_transfers(plan);
        self.fates.progress = Some((applied.clone(), progress));
    }

    /// Whether a plan has to be carried out: nothing blocks it, and it has steps, or the applied
    /// revision moves on without any. One with faults counts as applied where something of it is
    /// accepted, and not where nothing is to be accepted of it.
    fn has_work(
        &self,
        revision: &Revision,
        desired: &Desired,
        plan: &Plan,
        record: &SourceRecord,
    ) -> bool {
        let moves_on =
            record.applied.as_ref() != Some(revision) && desired.loaded.faults.is_empty();
        let may_go = !plan.is_blocked && !self.voice.is_refused(revision);
        may_go && (!plan.is_empty() || moves_on)
    }

    async fn apply(
        &mut self,
        revision: &Revision,
        desired: &Desired,
        plan: &Plan,
        record: &SourceRecord,
        is_told: bool,
        now: WallTime,
    ) -> Result<(), Trouble> {
        let missing = execute::missing_files(plan, desired, &self.submitter).await?;
        let (kept, waiting_more) = size_limits::kept(plan);
        let is_news = |it: &Kept| {
            let is_unpruned =
                it.reason == KeptReason::FaultsElsewhere && desired.loaded.faults.is_empty();
            (it.reason.waits() || it.reason == KeptReason::OtherSource || is_unpruned)
                && !record.kept.contains(it)
        };
        let has_news = kept.iter().any(is_news) || waiting_more > record.waiting_more;
        let previous = record.applied.as_ref();
        // What was refused of the one before would be taken for a fault of this one.
        let ends_refusal = previous.is_some_and(|it| self.voice.is_refused(it));
        if !missing.is_empty() || has_news || ends_refusal {
            // It takes a while, and people should see what for; and nobody should take what waits
            // for done because its revision is applied.
            let verdict = Verdict {
                observed: Some(revision.clone()),
                // Errors are told once the good files have gone ahead: with them, a revision is
                // done with. Until then, no other source is to take it for one without any.
                sync: match desired.loaded.faults.is_empty() {
                    true => Sync::OutOfSync,
                    false => Sync::Unknown,
                },
                errors: told_of(Some(revision), record),
                holds: plan.holds.clone(),
                kept,
                waiting_more,
                is_stopped: false,
            };
            if is_told {
                self.say(verdict, record, now).await?;
            }
            let (submitter, lookout) = (&self.submitter, &mut self.lookout);
            execute::upload(&self.git, revision, desired, missing, submitter, lookout).await?;
        }
        let author = self.authors.of(&self.git, Some(revision)).await?;
        let ways = (&mut self.submitter, &mut self.lookout);
        let mirror = &self.mirror;
        let done =
            execute::carry_out(plan, revision, previous, desired, mirror, author, ways).await?;
        if done.is_ok() {
            self.drifting.note_carried_out(plan, now);
        }
        match done {
            // The next pass says so.
            Err(refusal) => {
                let faults = refused_renames(&refusal, plan, &desired.loaded, mirror.objects());
                if !self.voice.note_files(revision, faults) {
                    self.voice.note_refusal(revision, refusal);
                } else if previous == Some(revision) {
                    // Another try is no change of its fate.
                    self.fates.progress = Some((revision.clone(), Progress::Faulty));
                }
            }
            Ok(()) if previous != Some(revision) => {
                if self.is_releasing.replace(plan.waits_for_others()) == Some(true) {
                    self.aiming.note_preemption();
                }
                self.stands_by = plan.stands_by;
            }
            Ok(()) => {}
        }
        self.stir();
        Ok(())
    }

    /// Records what has drifted and what has healed. The same rows are not looked through twice.
    async fn look_for_drift(
        &mut self,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), Trouble> {
        if self.drifting.has_scanned(&self.mirror) && !self.tags.has_news() {
            return Ok(());
        }
        let has_changes = !self.mirror.by_hand().is_empty();
        let places = match &record.applied {
            Some(applied) if has_changes => self.revisions.places(applied, &self.mirror).await?,
            Some(_) | None => None,
        };
        let source = &self.voice.source;
        let known = (loaded(places.as_ref()), &**self.mirror.kinds());
        self.voice.standing = self
            .drifting
            .record(
                source,
                &self.mirror,
                known,
                &mut self.tags,
                &mut self.submitter,
                now,
            )
            .await?;
        Ok(())
    }

    /// Puts back what was changed by hand; says whether anything was.
    async fn enforce(&mut self, record: &SourceRecord, now: WallTime) -> Result<bool, Trouble> {
        let ways = (&mut self.submitter, &mut self.lookout);
        let has_enforced = self
            .drifting
            .enforce(&self.mirror, record, ways, now)
            .await?;
        self.is_stirred |= has_enforced;
        Ok(has_enforced)
    }

    /// Puts back what was changed by hand; where nothing was, says what the source shows.
    async fn enforce_or_say(
        &mut self,
        verdict: Verdict,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), Trouble> {
        if self.enforce(record, now).await? {
            return Ok(());
        }
        self.say(verdict, record, now).await
    }
}
