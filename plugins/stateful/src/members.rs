//! Members come, begin anew without their data, and go.

use std::collections::BTreeSet;

use crate::ledger::{Hold, Lead, Member, Stage};
use crate::look::Look;
use crate::spec::Group;

impl Look<'_, '_, '_> {
    pub(crate) fn tend_members(&mut self) {
        let spec = self.spec;
        for group in &spec.groups {
            for slot in spec.slots(&group.name) {
                if !self.ledger.members.contains_key(&slot) {
                    self.add(group, slot);
                }
                self.replace(group, slot);
            }
        }
        while let Some(slot) = self.leaving() {
            let member = self.ledger.members.get(&slot);
            if member.is_some_and(|it| it.launched().next().is_some()) {
                break;
            }
            if let Some(member) = self.ledger.members.remove(&slot)
                && self.homes.contains_key(&slot)
            {
                self.ledger.once.leave(spec, slot, &member);
            }
            self.forget_steps(slot);
        }
        let members = self.ledger.members.iter();
        let waiting = members.filter(|(slot, it)| it.left_out.is_none() && spec.wants(**slot));
        let plans: BTreeSet<&str> = waiting.filter_map(|(_, it)| it.stage.plan()).collect();
        for plan in plans {
            self.ledger.run(plan).ensure_under_way();
        }
    }

    /// The member that goes now.
    pub(crate) fn leaving(&self) -> Option<u32> {
        let slots = self.ledger.members.keys().copied();
        let unwanted = slots.filter(|slot| !self.spec.wants(*slot));
        self.ledger.first_to_go(unwanted)
    }

    /// Makes a member. Where an earlier one has left volumes, nothing is run on them that is meant
    /// for empty ones, and nobody is the primary who may have less than another.
    fn add(&mut self, group: &Group, slot: u32) {
        let mut member = Member {
            has_data: self.homes.contains_key(&slot),
            ..Member::default()
        };
        self.ledger.once.enter(self.spec, slot, &mut member);
        if group.primary.is_some() {
            let mut homes = self.homes.range(self.spec.all_slots(&group.name));
            let have_others = homes.any(|(other, _)| *other != slot);
            let lead = self.ledger.leads.entry(group.name.clone());
            let lead = lead.or_insert(Lead {
                primary: (!have_others).then_some(slot),
                epoch: 1,
                ..Lead::default()
            });
            if lead.primary == Some(slot) && have_others && !member.has_data {
                lead.primary = None;
            }
        }
        self.ledger.members.insert(slot, member);
    }

    /// Has a member begin anew whose volumes were given up, or which has none and is to.
    fn replace(&mut self, group: &Group, slot: u32) {
        let Some(member) = self.ledger.members.get_mut(&slot) else {
            return;
        };
        let has_volumes = self.homes.contains_key(&slot);
        if member.has_data && !has_volumes {
            member.hold = Some(Hold::Replaced);
        }
        if member.hold != Some(Hold::Replaced) {
            return;
        }
        member.is_in_sync = false;
        if has_volumes || member.launched().next().is_some() {
            return;
        }
        let had_data = member.has_data;
        *member = Member {
            stage: match member.stage {
                Stage::New => Stage::New,
                Stage::Deployed | Stage::Recovering => Stage::Recovering,
            },
            ..Member::default()
        };
        self.ledger.once.enter(self.spec, slot, member);
        self.forget_steps(slot);
        let mut homes = self.homes.range(self.spec.all_slots(&group.name));
        let lead = self.ledger.leads.get_mut(&group.name);
        // Followers would copy its emptiness.
        if let Some(lead) = lead.filter(|_| had_data && homes.next().is_some()) {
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
            lead.asked.take_if(|asked| *asked == slot);
        }
    }
}
