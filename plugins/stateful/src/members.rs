//! Adds and removes members, and re-creates those that have lost their data.

use std::collections::BTreeSet;

use crate::ledger::{Hold, Member, PrimaryState, Stage};
use crate::reconcile::ReconcilePass;
use crate::spec::{Group, TotalLoss};

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn reconcile_members(&mut self) {
        let spec = self.spec;
        let is_reinstalled = self.ledger.members.is_empty() && !self.volume_nodes.is_empty();
        let may_be_total_loss = self.may_be_total_loss();
        for group in &spec.groups {
            // A reinstall spans groups, because one group's volumes can depend on another's.
            let adopts = !spec.volumes(&group.name).is_empty()
                && (is_reinstalled || self.has_only_volumes(group));
            for slot in spec.slots(&group.name) {
                if !self.ledger.members.contains_key(&slot) {
                    self.add(group, slot, adopts);
                }
                self.replace(group, slot, may_be_total_loss);
            }
        }
        self.redeploy_after_total_loss();
        while let Some(slot) = self.leaving() {
            let member = self.ledger.members.get(&slot);
            if member.is_some_and(|it| it.launched().next().is_some())
                || self.pending_decommission(slot).is_some()
            {
                break;
            }
            if let Some(member) = self.ledger.members.remove(&slot)
                && self.volume_nodes.contains_key(&slot)
            {
                self.ledger.once.leave(spec, slot, &member);
            }
            self.forget_steps(slot);
        }
        let members = self.ledger.members.iter();
        let waiting = members.filter(|(slot, it)| it.left_out.is_none() && spec.wants(**slot));
        let plans: BTreeSet<&str> = waiting.filter_map(|(_, it)| it.stage.plan()).collect();
        for plan in plans {
            self.ledger.run(plan).ensure_in_progress();
        }
    }

    /// With `onTotalLoss: deploy`, members that have no peer left to recover from start as new.
    fn redeploy_after_total_loss(&mut self) {
        let (spec, ledger) = (self.spec, &mut self.ledger);
        if spec.on_total_loss != Some(TotalLoss::Deploy) || !self.volume_nodes.is_empty() {
            return;
        }
        for group in spec
            .groups
            .iter()
            .filter(|it| !spec.volumes(&it.name).is_empty())
        {
            let members = ledger.members.range_mut(spec.slots(&group.name));
            for (_, member) in members.filter(|it| it.1.stage == Stage::Recovering) {
                (member.stage, member.step, member.left_out) = (Stage::New, None, None);
                if let Some(lead) = ledger.leads.get_mut(&group.name) {
                    lead.primary = Some(spec.slots(&group.name).start);
                }
            }
        }
    }

    /// Whether only members on lost nodes still have volumes, under `onTotalLoss: deploy`. A new
    /// volume would then hide the total loss that deleting theirs completes.
    fn may_be_total_loss(&self) -> bool {
        let is_down = |it: &Member| it.is_lost || it.launched().any(|it| it.seen.is_unreachable);
        let mut slots = self.volume_nodes.keys();
        self.spec.on_total_loss == Some(TotalLoss::Deploy)
            && !self.volume_nodes.is_empty()
            && slots.all(|it| self.ledger.members.get(it).is_some_and(is_down))
    }

    /// The member that is being removed.
    pub(crate) fn leaving(&self) -> Option<u32> {
        let slots = self.ledger.members.keys().copied();
        let unwanted = slots.filter(|slot| !self.spec.wants(*slot));
        self.ledger.next_to_remove(unwanted)
    }

    /// Whether a group has volumes but no members, as after scaling to zero.
    fn has_only_volumes(&self, group: &Group) -> bool {
        let slots = self.spec.all_slots(&group.name);
        self.ledger.members.range(slots.clone()).next().is_none()
            && self.volume_nodes.range(slots).next().is_some()
    }

    /// Adds a member. Its `once` tasks do not run on kept volumes, and it does not become the
    /// primary if another member may have had newer data.
    ///
    /// If the group `adopts` existing data, a member without volumes runs `recover`, because
    /// `deploy` could create a second cluster.
    fn add(&mut self, group: &Group, slot: u32, adopts: bool) {
        let has_data = self.volume_nodes.contains_key(&slot);
        let mut member = Member {
            stage: match adopts && !has_data {
                true => Stage::Recovering,
                false => Stage::New,
            },
            has_data,
            ..Member::default()
        };
        self.ledger.once.enter(self.spec, slot, &mut member);
        if group.primary.is_some() {
            let mut volumes = self.volume_nodes.range(self.spec.all_slots(&group.name));
            let have_others = volumes.any(|(other, _)| *other != slot);
            // The only remaining volume of a larger group may be a stale follower's.
            let is_safe = !have_others && (!has_data || group.count == 1);
            let lead = self.ledger.leads.entry(group.name.clone());
            let lead = lead.or_insert(PrimaryState {
                primary: is_safe.then_some(slot),
                epoch: 1,
                ..PrimaryState::default()
            });
            if lead.primary == Some(slot) && have_others && !has_data {
                lead.primary = None;
            }
        }
        self.ledger.members.insert(slot, member);
    }

    /// Re-creates a member whose volumes were deleted, or that has none and is marked for
    /// replacement.
    fn replace(&mut self, group: &Group, slot: u32, may_be_total_loss: bool) {
        let Some(member) = self.ledger.members.get_mut(&slot) else {
            return;
        };
        let has_volumes = self.volume_nodes.contains_key(&slot);
        if member.has_data && !has_volumes {
            member.hold = Some(Hold::Replaced);
        }
        if member.hold != Some(Hold::Replaced) {
            return;
        }
        member.is_in_sync = false;
        let had_data = member.has_data;
        if has_volumes || member.launched().next().is_some() || (had_data && may_be_total_loss) {
            return;
        }
        // Even during `deploy`, the other volumes may belong to a cluster that this member was in.
        let may_deploy = !had_data || self.volume_nodes.is_empty();
        *member = Member {
            stage: match member.stage {
                Stage::New if may_deploy => Stage::New,
                Stage::New | Stage::Deployed | Stage::Recovering => Stage::Recovering,
            },
            ..Member::default()
        };
        self.ledger.once.enter(self.spec, slot, member);
        self.forget_steps(slot);
        let mut volumes = self.volume_nodes.range(self.spec.all_slots(&group.name));
        let lead = self.ledger.leads.get_mut(&group.name);
        // Followers would replicate its empty data.
        if let Some(lead) = lead.filter(|_| had_data && volumes.next().is_some()) {
            lead.primary.take_if(|primary| *primary == slot);
        }
    }

    fn forget_steps(&mut self, slot: u32) {
        for run in self.ledger.runs.values_mut() {
            run.skipped.remove(&slot);
            for progress in run.phases.values_mut() {
                progress.done.remove(&slot);
            }
        }
        for lead in self.ledger.leads.values_mut() {
            lead.asked.take_if(|target| *target == slot);
        }
    }
}
