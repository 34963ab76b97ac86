//! The inputs of a plan: the workload, its target version and its slots.

use std::collections::BTreeMap;

use kelson_sdk::{Backoff, Cluster, Fit, Leeway, Task, Workload};

use crate::desired_slots::DesiredSlots;
use crate::scaling::ScaleUp;
use crate::slots::Slot;
use crate::spec::Spec;
use crate::steps::RolloutScope;

/// The version that the Service converges to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetVersion {
    /// The generation that new tasks run.
    pub generation: u64,
    /// Its template's content ID. Tasks with that ID are kept, whatever their generation.
    pub template_id: u64,
    /// Whether it is the good generation, because the newest was quarantined.
    pub is_rollback: bool,
}

impl TargetVersion {
    /// The newest generation, or the good one where the newest is quarantined.
    pub fn for_workload(row: &Workload) -> Self {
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

/// All inputs of a plan except the tasks.
pub struct View<'a> {
    /// The workload.
    pub row: &'a Workload,
    /// The target version.
    pub want: TargetVersion,
    /// The specification of that generation.
    pub spec: &'a Spec,
    /// The desired slots.
    pub roster: &'a DesiredSlots,
    /// The slots that the rollout may reach now; `None` means all.
    pub reach: Option<&'a RolloutScope>,
    /// The scale-up in progress.
    pub scale_up: Option<ScaleUp>,
    /// Whether a task of another version must stop first, because it may hold a needed static port
    /// or the only place that constraints allow.
    pub must_stop_first: bool,
    /// Whether the newest generation has a static port.
    pub is_port_fixed: bool,
    /// The workload's name, for messages.
    pub name: &'a str,
    /// Cluster time in ms.
    pub now: u64,
    /// The start of this generation's deadline, if it has waited for capacity.
    pub counted_from: Option<u64>,
    /// The gate failure for which the newest generation was rolled back.
    pub failed_gate: Option<&'a str>,
    /// The sidecar that caused each instance to fail, by main task ID.
    pub culprits: &'a BTreeMap<u64, &'a Task>,
    /// Provides the state of agents.
    pub cluster: &'a Cluster,
    /// Whether no task of this generation could start now on the agent with a slot's volumes.
    pub is_volume_blocked: &'a dyn Fn(u32) -> bool,
    /// Whether the successor of a task could be placed once that task has stopped.
    pub fit_after: &'a dyn Fn(&Task) -> Fit,
    /// Whether an empty slot could be filled now.
    pub has_free_capacity: &'a dyn Fn() -> bool,
    /// The kernel's exit reason for a task.
    pub end_of: &'a dyn Fn(u64) -> Option<String>,
    /// Why a live task, or a member of its group, was last restarted in place.
    pub restart_of: &'a dyn Fn(u64) -> Option<String>,
}

impl View<'_> {
    /// The template ID that a slot targets.
    #[inline]
    pub(crate) fn template_of(&self, slot: u32) -> u64 {
        let beyond = self.reach.filter(|reach| !reach.has(slot));
        beyond.map_or(self.want.template_id, |reach| reach.good_template_id)
    }

    /// Whether a task of the good version keeps running next to its successor for now.
    pub(crate) fn is_kept(&self, task: &Task) -> bool {
        let keeps =
            |reach: &RolloutScope| reach.kept > 0 && task.template_id == reach.good_template_id;
        self.reach.is_some_and(keeps) && !self.cluster.has_to_go(task)
    }

    /// Whether a task needs replacing, because it is outdated or must move.
    #[inline]
    pub(crate) fn is_stale(&self, task: &Task) -> bool {
        task.template_id != self.template_of(task.slot)
            || self.cluster.is_to_move(task, &self.spec.template)
    }

    /// Whether a task cannot be replaced, because its volume's agent accepts no tasks or lacks
    /// capacity.
    pub(crate) fn is_stuck(&self, task: &Task) -> bool {
        self.spec.template.has_volumes
            && (self.cluster.has_to_go(task) || (self.is_volume_blocked)(task.slot))
    }

    /// How many tasks are replaced at a time.
    pub(crate) fn leeway(&self) -> Leeway {
        let leeway = self.spec.update.leeway;
        if self.must_stop_first || self.spec.template.has_volumes {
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

    /// Whether a terminated task counts against the newest version. An unfit node does not, nor
    /// does a taken port unless it is static, so that no retry gets another.
    pub(crate) fn counts_as_failure(&self, ended: &Task) -> bool {
        !ended.is_refused() || ended.is_port_taken && self.is_port_fixed
    }

    /// If a slot has crashed after it counted as available: when its task will have been healthy
    /// for long enough to count as progress again.
    #[inline]
    pub(crate) fn unstable_until(&self, seat: &SlotState<'_>) -> Option<u64> {
        let task = seat.fresh.filter(|it| it.attempts > 1)?;
        let until = task
            .proved_at(Backoff::STEADY)
            .filter(|at| *at > self.now)?;
        let crashed_late =
            |it: &Task| it.had_proved(self.spec.update.min_healthy) && !it.is_ended_by_hand;
        (seat.slot.last_try.is_some_and(crashed_late) || (self.restart_of)(task.id).is_some())
            .then_some(until)
    }

    /// When a slot with a failed attempt may be retried.
    #[inline]
    pub(crate) fn retry_at(&self, seat: &SlotState<'_>) -> Option<u64> {
        let ended = seat.slot.last_try?;
        let min_healthy = self.spec.update.min_healthy;
        Some(self.spec.backoff.retry_at(ended, min_healthy))
    }
}

/// A slot that needs a task now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    /// The slot.
    pub slot: u32,
    /// Since when, in cluster time.
    pub since: u64,
}

/// One desired slot, with at most one up-to-date and one stale task.
pub(crate) struct SlotState<'a> {
    pub(crate) slot: Slot<'a>,
    pub(crate) fresh: Option<&'a Task>,
    pub(crate) stale: Option<&'a Task>,
    pub(crate) is_fresh_working: bool,
    /// Whether a task of the target version is available, or has completed.
    pub(crate) is_fresh_proved: bool,
    pub(crate) is_stale_working: bool,
}

impl SlotState<'_> {
    #[inline]
    pub(crate) fn is_served(&self) -> bool {
        self.is_fresh_proved || self.is_stale_working
    }

    /// Whether nothing is left to do here.
    #[inline]
    pub(crate) fn is_done(&self, view: &View<'_>) -> bool {
        self.is_fresh_proved && self.stale.is_none_or(|task| view.is_kept(task))
    }

    /// Whether no task of the target version is live, stopping or complete in it.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.fresh.is_none() && !self.slot.is_fresh_ending && !self.is_fresh_proved
    }
}
