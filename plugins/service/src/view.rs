//! What a plan looks at: the workload, the generation that is worked towards, and its slots.

use std::collections::BTreeMap;

use kelson_sdk::{Cluster, Fit, Leeway, Task, Workload};

use crate::roster::Roster;
use crate::slots::Slot;
use crate::spec::Spec;
use crate::steps::Reach;

/// Which generation is worked towards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Want {
    /// The generation that new tasks run.
    pub generation: u64,
    /// Names the content of its template: tasks that run it are kept, whatever their generation.
    pub template_id: u64,
    /// Whether it is the good generation, because the newest was quarantined.
    pub is_rollback: bool,
}

impl Want {
    /// The newest generation, or the good one where the newest is quarantined.
    pub fn of(row: &Workload) -> Self {
        match (row.good_generation, row.good_template_id) {
            (Some(generation), Some(template_id))
                if row.quarantined_generation == Some(row.generation)
                    && generation != row.generation =>
            {
                Self {
                    generation,
                    template_id,
                    is_rollback: true,
                }
            }
            _ => Self {
                generation: row.generation,
                template_id: row.template_id,
                is_rollback: false,
            },
        }
    }
}

/// Everything that a plan is a function of, beside the tasks.
pub struct View<'a> {
    /// The workload.
    pub row: &'a Workload,
    /// Which generation is worked towards.
    pub want: Want,
    /// The specification of that generation.
    pub spec: &'a Spec,
    /// The slots that are wanted.
    pub roster: &'a Roster,
    /// How far it may go for now; absent: all the way.
    pub reach: Option<&'a Reach>,
    /// Whether a task of another version has to go first: it may hold a port that this generation
    /// asks for by its number, or the place that its constraints leave.
    pub is_in_the_way: bool,
    /// Whether the newest generation asks for a port by its number.
    pub is_port_fixed: bool,
    /// The workload's name, for messages.
    pub name: &'a str,
    /// Cluster time in ms.
    pub now: u64,
    /// From when the deadline of this generation counts, where it has waited for room in between.
    pub counted_from: Option<u64>,
    /// How the newest generation has failed a gate, where it was given up for that.
    pub failed_gate: Option<&'a str>,
    /// The sidecar with which an instance has ended, by the id of its task.
    pub culprits: &'a BTreeMap<u64, &'a Task>,
    /// Asked how agents are.
    pub cluster: &'a Cluster,
    /// Whether no task of this generation could begin now where the volumes of a slot are.
    pub is_homeless: &'a dyn Fn(u32) -> bool,
    /// Whether the successor of a task could be placed once that task has stopped.
    pub fit_after: &'a dyn Fn(&Task) -> Fit,
    /// Whether an empty slot could be filled now.
    pub has_free_capacity: &'a dyn Fn() -> bool,
    /// How the kernel says that a task ended.
    pub end_of: &'a dyn Fn(u64) -> Option<String>,
}

impl View<'_> {
    /// Names the template that a slot wants.
    #[inline]
    pub(crate) fn template_of(&self, slot: u32) -> u64 {
        let beyond = self.reach.filter(|reach| !reach.has(slot));
        beyond.map_or(self.want.template_id, |reach| reach.good_template_id)
    }

    /// Whether a task of the good version runs on beside its successor for now.
    pub(crate) fn is_kept(&self, task: &Task) -> bool {
        let keeps = |reach: &Reach| reach.kept > 0 && task.template_id == reach.good_template_id;
        self.reach.is_some_and(keeps) && !self.cluster.has_to_go(task)
    }

    /// Whether another task is to take the place of this one: it runs another version, or is where
    /// tasks may not stay.
    #[inline]
    pub(crate) fn is_stale(&self, task: &Task) -> bool {
        task.template_id != self.template_of(task.slot)
            || self.cluster.is_to_move(task, &self.spec.template)
    }

    /// Whether no other task could take the place of this one: it has a volume where none may
    /// begin, or has no place.
    pub(crate) fn is_stuck(&self, task: &Task) -> bool {
        self.spec.template.has_volumes
            && (self.cluster.has_to_go(task) || (self.is_homeless)(task.slot))
    }

    /// How many tasks are replaced at a time.
    pub(crate) fn leeway(&self) -> Leeway {
        let leeway = self.spec.update.leeway;
        if self.is_in_the_way || self.spec.template.has_volumes {
            leeway.without_surge()
        } else if let Some(reach) = self.reach.filter(|reach| reach.kept > 0) {
            Leeway {
                away: 0,
                surge: reach.kept.saturating_add(leeway.surge.max(1)),
            }
        } else {
            leeway
        }
    }

    /// Whether an ended task of the newest version says something about it. That its machine could
    /// not start it says nothing; nor that a port was taken, unless the version asks for one by its
    /// number: no try of it gets another.
    pub(crate) fn is_telling(&self, ended: &Task) -> bool {
        !ended.is_refused() || ended.is_port_taken && self.is_port_fixed
    }

    /// When the slot of a seat that was tried may be tried again.
    #[inline]
    pub(crate) fn retry_at(&self, seat: &Seat<'_>) -> Option<u64> {
        let ended = seat.slot.last_try?;
        let min_healthy = self.spec.update.min_healthy;
        Some(self.spec.backoff.retry_at(ended, min_healthy))
    }
}

/// A slot that needs a task now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    /// Which.
    pub slot: u32,
    /// Since when, in cluster time.
    pub since: u64,
}

/// One wanted slot, with at most one task of each sort.
pub(crate) struct Seat<'a> {
    pub(crate) slot: Slot<'a>,
    pub(crate) fresh: Option<&'a Task>,
    pub(crate) stale: Option<&'a Task>,
    pub(crate) is_fresh_working: bool,
    pub(crate) is_fresh_proved: bool,
    pub(crate) is_stale_working: bool,
}

impl Seat<'_> {
    #[inline]
    pub(crate) fn is_served(&self) -> bool {
        self.is_fresh_proved || self.is_stale_working
    }

    /// Whether nothing is left to do here.
    #[inline]
    pub(crate) fn is_done(&self, view: &View<'_>) -> bool {
        self.is_fresh_proved && self.stale.is_none_or(|task| view.is_kept(task))
    }

    /// Whether nothing of the wanted version is there, nor ends there.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.fresh.is_none() && !self.slot.is_fresh_ending
    }
}
