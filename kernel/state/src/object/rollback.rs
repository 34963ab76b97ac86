//! Keeps a workload on an earlier release until git has a new one.
//!
//! A scheduler rolls back by quarantining the newest generation and running the good one as it is.
//! Once the good one lacks the current count, secrets or a later change, the kernel replaces the
//! quarantine with a [`Rollback`], like that of a user.

use std::sync::Arc;

use kelson_model::drift::ManualChanges;
use kelson_model::feature::Feature;
use kelson_model::object::DesiredObject;
use kelson_model::principal::Principal;
use kelson_model::rollback::RollbackStatus;
use kelson_model::spec::Spec;
use kelson_model::template_reader::TemplateReader;
use kelson_model::time::WallTime;

use super::{Generation, Object, Quarantine};
use crate::context::Context;

/// A return to an earlier release. The restored specification counts as accepted, so it is not
/// drift.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollback {
    /// The specification in git. The rollback ends when git has another release.
    pub rejected: Spec,
    /// Who requested it, and why.
    pub status: RollbackStatus,
}

impl Generation {
    /// What a rollback to it is said to restore: its release or, below cluster version 5, itself.
    pub(crate) fn restored_number(&self) -> u64 {
        match self.release {
            0 => self.number,
            release => release,
        }
    }

    /// How often the workload had been restarted.
    pub(crate) fn restarts(&self) -> u64 {
        self.restart.as_ref().map_or(0, |it| it.count)
    }
}

impl Object {
    /// The specification in git, whether or not it is rolled back.
    pub fn spec_in_git(&self) -> &Spec {
        let rollback = self.rollback.as_ref();
        rollback.map_or(self.accepted_spec(), |it| &it.rejected)
    }

    /// The restore point of the newest proven release that differs from the active one.
    pub fn previous_release(&self, reader: TemplateReader<'_>) -> Option<&Arc<Generation>> {
        self.proven_releases().find(|it| {
            let spec = self
                .lifecycle
                .preserve_ignored(&it.spec, self.accepted_spec());
            !reader.is_same_release(&spec, &self.spec)
        })
    }

    /// The specification that a return to a generation's release accepts.
    pub fn restored_spec(&self, target: &Generation, reader: TemplateReader<'_>) -> Spec {
        let (accepted, in_git) = (self.accepted_spec(), self.spec_in_git());
        // Git may have changed the resources of the rolled-back release since.
        let is_retry = reader.has_same_programs(&target.spec, in_git)
            && !reader.has_same_programs(accepted, in_git)
            && self.is_rolled_back(target.release());
        let spec = match is_retry || reader.is_same_release(&target.spec, in_git) {
            true => in_git.clone(),
            false => reader.restore(&target.spec, self.base(reader), accepted),
        };
        self.lifecycle.preserve_ignored(&spec, accepted)
    }

    /// The specification that such a return activates: it also keeps a count that was set manually.
    pub fn spec_after_restore(&self, target: &Generation, reader: TemplateReader<'_>) -> Spec {
        let restored = self.restored_spec(target, reader);
        match self.by_hand.is_some() && Feature::Releases.is_in(reader.version) {
            true => reader.with_counts(&restored, &self.spec),
            false => restored,
        }
    }

    /// The specification with which the accepted release began.
    fn base(&self, reader: TemplateReader<'_>) -> &Spec {
        let accepted = self.accepted_spec();
        let mut newest_first = self.history.iter().rev();
        let same = newest_first.find(|it| reader.is_same_release(&it.spec, accepted));
        let start = same.and_then(|it| self.start_of(it.release()));
        start.map_or(accepted, |it| &it.spec)
    }

    /// Starts a generation with the release of `target`, so that its tasks keep running.
    pub(crate) fn restore(
        &mut self,
        target: &Generation,
        reader: TemplateReader<'_>,
        context: &Context,
        status: RollbackStatus,
    ) {
        let rejected = self.spec_in_git().clone();
        let accepted = self.restored_spec(target, reader);
        self.bind_restored(target, reader);
        let differs = self.lifecycle.preserve_ignored(&rejected, &accepted) != accepted;
        self.rollback = differs.then(|| Arc::new(Rollback { rejected, status }));
        self.quarantine = None;
        self.desired = Some(accepted.digest());
        let edits = self.by_hand.take().filter(|_| accepted != self.spec);
        self.by_hand = edits.map(|edits| {
            let at = |spec: &Spec, path: &str| spec.pointer(path.strip_prefix("/spec")?);
            let mut fields = edits.fields.clone();
            fields.retain(|it| at(&accepted, &it.path) != at(&self.spec, &it.path));
            Arc::new(ManualChanges { accepted, fields })
        });
        self.generation_since = context.now;
        (self.changed_by, self.changed_at) = (context.principal.clone(), context.wall);
    }

    /// Adds the generation of a return to `target`.
    pub(crate) fn bind_restored(&mut self, target: &Generation, reader: TemplateReader<'_>) {
        self.spec = self.spec_after_restore(target, reader);
        self.generation += 1;
        self.bind_restarted(reader, self.restarts_after_restore(target, reader));
    }

    /// A restart since the target must not be undone, unless it is what is being aborted.
    pub(crate) fn restarts_after_restore(
        &self,
        target: &Generation,
        reader: TemplateReader<'_>,
    ) -> u64 {
        let good = self.generation_of(self.good_generation);
        let good = good.filter(|it| reader.is_same_release(&it.spec, &target.spec));
        good.map_or(target.restarts(), |it| it.restarts())
    }

    /// The specification to activate for a manifest. A new release ends a rollback, and any other
    /// change applies to the restored release. New defaults are not a change.
    ///
    /// More resources may be what a release lacked to become healthy, so they end an automatic
    /// rollback. They do not fix the programs that a user has rejected.
    pub(crate) fn spec_for(&mut self, desired: &DesiredObject, reader: TemplateReader<'_>) -> Spec {
        let with_ignored = |kept: &Spec| desired.lifecycle.preserve_ignored(&desired.spec, kept);
        let accepted = self.accepted_spec().clone();
        let Some(rollback) = self.rollback.take() else {
            return with_ignored(&accepted);
        };
        let (before, after) = (&rollback.rejected, with_ignored(&rollback.rejected));
        let tracked = with_ignored(&accepted);
        let spec = if self.is_as_written(desired) || after == *before {
            accepted
        } else {
            let spec = if reader.is_same_release(before, &after) {
                reader.restore(&accepted, before, &after)
            } else if !rollback.status.is_automatic() && reader.has_same_programs(before, &after) {
                reader.restore_programs(&accepted, before, &after)
            } else {
                return tracked;
            };
            let spec = desired.lifecycle.preserve_ignored(&spec, &accepted);
            if reader.is_same_release(&spec, &tracked) {
                return tracked;
            }
            spec
        };
        self.rollback = Some(Arc::new(Rollback {
            rejected: desired.spec.clone(),
            status: rollback.status.clone(),
        }));
        spec
    }

    fn is_as_written(&self, desired: &DesiredObject) -> bool {
        desired.written.is_some() && desired.written == self.written
    }

    /// If the scheduler has rolled back the release in git: the good generation, and the status of
    /// a rollback to it.
    pub(crate) fn automatic_rollback(
        &self,
        reader: TemplateReader<'_>,
        at: WallTime,
    ) -> Option<(Arc<Generation>, RollbackStatus)> {
        let quarantine = self.quarantine.as_ref()?;
        let failed = self.generation_of(quarantine.generation)?;
        let good = self.generation_of(self.good_generation)?;
        let is_due = Feature::Releases.is_in(reader.version)
            && self.rollback.is_none()
            && reader.is_same_release(&failed.spec, self.accepted_spec())
            && !reader.is_same_release(&failed.spec, &good.spec);
        let status = RollbackStatus {
            restores: good.release(),
            by: Principal::kernel(),
            at,
            reason: quarantine.reason.clone(),
        };
        is_due.then(|| (Arc::clone(good), status))
    }

    /// Applies a manifest that changes a quarantined release, and is no new one, to the good
    /// generation. Returns the specification to activate, and that generation.
    pub(crate) fn spec_for_quarantined(
        &mut self,
        desired: &DesiredObject,
        reader: TemplateReader<'_>,
        at: WallTime,
    ) -> Option<(Spec, Arc<Generation>)> {
        let (good, status) = self.automatic_rollback(reader, at)?;
        let accepted = self.accepted_spec();
        let after = desired.lifecycle.preserve_ignored(&desired.spec, accepted);
        if self.is_as_written(desired)
            || after == *accepted
            || !reader.is_same_release(accepted, &after)
        {
            return None;
        }
        let spec = reader.restore(&good.spec, self.base(reader), &after);
        let spec = desired.lifecycle.preserve_ignored(&spec, accepted);
        // An ignored field has made the release, so only the quarantine can keep it from running.
        if reader.is_same_release(&spec, &after) {
            return None;
        }
        let rejected = desired.spec.clone();
        self.rollback = Some(Arc::new(Rollback { rejected, status }));
        self.quarantine = None;
        Some((spec, good))
    }

    /// Quarantines a generation. Its release has failed, unless the good generation shares it.
    pub(crate) fn set_quarantine(&mut self, quarantine: Quarantine) {
        let good = self.generation_of(self.good_generation);
        let good = good.map(|it| it.release);
        let mut generations = self.history.iter_mut();
        if let Some(failed) = generations.find(|it| it.number == quarantine.generation)
            && failed.release != 0
            && Some(failed.release) != good
        {
            Arc::make_mut(failed).has_failed = true;
        }
        self.quarantine = Some(quarantine);
    }

    /// Extends an earlier quarantine to the newest generation if that would start the same failed
    /// tasks, as after a manual change of the count.
    pub(crate) fn extend_quarantine(&mut self, earlier: Option<Quarantine>, cluster_version: u32) {
        let Some(mut quarantine) = earlier.filter(|_| Feature::Releases.is_in(cluster_version))
        else {
            return;
        };
        let [failed, good, newest] = [quarantine.generation, self.good_generation, self.generation]
            .map(|number| self.generation_of(number).map(|it| &it.template_ids));
        if failed != newest || good.is_none() || good == failed {
            return;
        }
        quarantine.generation = self.generation;
        if self.by_hand.is_none() {
            (quarantine.spec, quarantine.written) = (self.spec.digest(), self.written.clone());
        }
        self.set_quarantine(quarantine);
    }
}
