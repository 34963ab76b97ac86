//! Adapts members whose volumes were restored from a backup.
//!
//! *Guarantees*: no `once` task runs on restored data, and no emptied member becomes its primary.

use serde::Deserialize;

use crate::ledger::{Hold, RunState};
use crate::plans::UPDATE;
use crate::reconcile::ReconcilePass;
use crate::spec::Goal;

/// The key under which the kernel reports the last restore of volumes.
const NOTE: &str = "kelson.volumes-restored";

#[derive(Deserialize)]
struct Note {
    index: u64,
    slots: Vec<u32>,
    #[serde(default)]
    emptied: Vec<u32>,
    /// Those of `slots` that start on an empty volume, into which a dump is then loaded.
    #[serde(default)]
    uninitialized: Vec<u32>,
    /// The primaries from before a restore that has been undone.
    #[serde(default)]
    primaries: Vec<u32>,
}

impl ReconcilePass<'_, '_, '_> {
    /// Call it after the task rows are read.
    pub(crate) fn read_restored_volumes(&mut self) -> Result<(), String> {
        let (spec, ledger) = (self.spec, &mut self.ledger);
        let note = self.work.kept::<Note>(NOTE)?;
        let Some(note) =
            note.filter(|it| ledger.volumes_restored.replace(it.index) != Some(it.index))
        else {
            return Ok(());
        };
        for group in &spec.groups {
            let slots = spec.slots(&group.name);
            let first = note.slots.iter().find(|it| slots.contains(it));
            let Some((first, lead)) = first.zip(ledger.leads.get_mut(&group.name)) else {
                continue;
            };
            let has_data = |slot: &u32| {
                !note.emptied.contains(slot)
                    && ledger.members.get(slot).is_some_and(|it| it.has_data)
            };
            let former = note.primaries.iter().find(|it| slots.contains(it));
            let kept = former
                .copied()
                .or(lead.primary)
                .filter(|it| note.slots.contains(it) || has_data(it));
            if note
                .slots
                .contains(lead.primary.insert(kept.unwrap_or(*first)))
            {
                // The followers have another history, as after a promotion.
                lead.epoch = lead
                    .epoch
                    .saturating_add(lead.epoch_gap.take().unwrap_or(0))
                    .saturating_add(1);
                (lead.asked, lead.down_since) = (None, None);
                ledger.unverified.remove(&group.name);
                ledger
                    .members
                    .range_mut(slots)
                    .for_each(|it| it.1.is_in_sync = false);
            }
        }
        for slot in &note.slots {
            let Some((member, group)) = ledger.members.get_mut(slot).zip(spec.group_of(*slot))
            else {
                continue;
            };
            (member.has_data, member.is_lost, member.is_in_sync) = (true, false, false);
            member.hold.take_if(|it| *it == Hold::Replaced);
            for task in spec.tasks_of(&group.name) {
                let record = member.tasks.entry(task.name.clone()).or_default();
                record.failed = None;
                match task.goal {
                    Goal::Once if note.uninitialized.contains(slot) => record.reached = None,
                    Goal::Once => record.reached = Some(task.listed.content),
                    // The effect of a `finish` task, such as a new password, may be younger than
                    // the backup. It must wait until the server has loaded the data.
                    Goal::Finish | Goal::Running => record.reached = None,
                }
            }
        }
        ledger.run(UPDATE).reset_to(RunState::UnderWay);
        Ok(())
    }
}
