//! Executes plans: decides when steps start and complete. A step only sets a member's desired
//! tasks, and `tasks.rs` acts on them.

use crate::ledger::{LeftOut, Member, RunState, Stage, Step, TaskRecord, Version};
use crate::plans::{Gate, Phase, Plan, Role, Strategy, UPDATE};
use crate::reconcile::ReconcilePass;
use crate::spec::Goal;

/// What blocks a member's step from starting.
enum Blocker {
    /// The member's current step in the named plan.
    Step(String),
    Start,
    /// The member in this slot is down.
    MemberDown(u32),
    /// The member in this slot is handing its data over.
    Decommission(u32),
}

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn reconcile_plans(&mut self) {
        for plan in self.plans {
            if let Some(failure) = self.exhausted_task(plan) {
                self.ledger.stop_run(&plan.name);
                self.ledger.run(&plan.name).failure = Some(failure);
            } else if self.ledger.run(&plan.name).is_in_progress() {
                self.reconcile_plan(plan);
            }
        }
    }

    /// Describes a task that has failed more often than its plan's `retries` allow.
    fn exhausted_task(&self, plan: &Plan) -> Option<String> {
        let retries = plan.retry_limit()?;
        self.ledger.members.iter().find_map(|(slot, member)| {
            let step = member.step.as_ref().filter(|it| it.plan == plan.name)?;
            let (task, record) = member.tasks.get_key_value(step.awaited.as_ref()?)?;
            let failed = record.failed.as_ref().filter(|it| it.times > retries)?;
            Some(format!(
                "task {task} of {}: {}",
                self.spec.member(*slot),
                failed.how
            ))
        })
    }

    fn reconcile_plan(&mut self, plan: &Plan) {
        let mut own = Vec::new();
        for (slot, member) in &mut self.ledger.members {
            if member.stage.plan() == Some(&plan.name) && self.spec.wants(*slot) {
                member.left_out = None;
                own.push(*slot);
            }
        }
        let mut is_complete = true;
        for phase in &plan.phases {
            let is_due = is_complete || plan.strategy == Strategy::Parallel;
            let has_ended = self.reconcile_phase(plan, phase, is_due);
            if has_ended && is_due && plan.is_manual() {
                self.ledger.run(&plan.name).progress(phase).has_ended = true;
            }
            is_complete &= has_ended;
        }
        self.urgent.clear();
        if !is_complete {
            return;
        }
        for slot in own {
            let left_out = self.left_out(plan, slot);
            match self.ledger.members.get_mut(&slot) {
                Some(member) if left_out.is_none() => member.stage = Stage::Deployed,
                Some(member) => member.left_out = left_out,
                None => {}
            }
        }
        self.ledger.run(&plan.name).reset_to(RunState::Complete);
    }

    /// Why a completed plan did not fully deploy a member.
    fn left_out(&self, plan: &Plan, slot: u32) -> Option<LeftOut> {
        let member = self.ledger.members.get(&slot)?;
        let is_targeted =
            |it: &&Phase| !it.promote && self.ledger.phase_targets(self.spec, it, slot);
        let mut phases = plan.phases.iter().filter(is_targeted).peekable();
        if phases.peek().is_none() {
            let has_begun = member.tasks.values().any(|it| it.wanted.is_some());
            return (!has_begun).then_some(LeftOut::Unnamed);
        }
        let has_begun = |it: &TaskRecord| it.wanted.is_some() || it.reached.is_some();
        let mut tasks = phases.flat_map(|phase| &phase.tasks);
        let is_skipped = self.ledger.runs.get(&plan.name)?.skipped.contains(&slot);
        (is_skipped && !tasks.all(|name| member.tasks.get(name).is_some_and(has_begun)))
            .then_some(LeftOut::Skipped)
    }

    /// Advances a phase's steps, and starts more if `is_due`. Returns whether the phase is
    /// complete.
    fn reconcile_phase(&mut self, plan: &Plan, phase: &Phase, is_due: bool) -> bool {
        if self.ledger.run(&plan.name).progress(phase).has_ended {
            return true;
        }
        let steps = self.ledger.steps(self.spec, plan, phase);
        for (slot, member) in &mut self.ledger.members {
            if member.is_in(plan, phase) && steps.binary_search(slot).is_err() {
                member.step = None;
            }
        }
        let (mut in_progress, mut open) = (0, Vec::new());
        for slot in steps.iter().copied() {
            let Some(member) = self.ledger.members.get(&slot) else {
                continue;
            };
            if member.is_in(plan, phase) {
                in_progress += usize::from(!self.advance_step(plan, phase, slot));
            } else if plan.renews(phase) && self.has_nothing_to_do(phase, member) {
                let run = self.ledger.run(&plan.name);
                run.progress(phase).done.insert(slot);
            } else if !self.ledger.run(&plan.name).is_done(phase, slot) {
                open.push(slot);
            }
        }
        open.sort_by_cached_key(|slot| self.rank(plan, *slot));
        let is_undecided = phase.promote && self.gated_failovers.contains(phase.group.as_str());
        let lacks_primary = !phase.promote
            && self.ledger.lacks_primary(self.spec, &phase.group)
            && (phase.role.is_some() || !self.spec.is_self_electing(&phase.group));
        let run = self.ledger.run(&plan.name);
        let may_begin = !run.is_paused && !lacks_primary;
        let progress = run.progress(phase);
        progress.is_at_gate = is_undecided && phase.gate.is_some() && !progress.is_gate_open;
        let is_serial = phase.strategy == Strategy::Serial;
        let mut left = open.len();
        open.retain(|slot| may_begin && (self.urgent.remove(slot) || is_due));
        for slot in open {
            let progress = self.ledger.run(&plan.name).progress(phase);
            let has_gate = |gate| gate == Gate::Before || progress.has_begun;
            if phase.gate.is_some_and(has_gate) && !progress.is_gate_open {
                progress.is_at_gate = in_progress == 0;
                break;
            }
            if is_serial && in_progress > 0 {
                break;
            }
            if let Some(blocker) = self.blocker(plan, phase, slot) {
                self.wait_for(blocker, plan, phase, slot);
                match is_serial {
                    true => break,
                    false => continue,
                }
            }
            if let Some(member) = self.ledger.members.get_mut(&slot) {
                member.step = Some(Step::new(plan, phase));
            }
            left -= 1;
            in_progress += usize::from(!self.advance_step(plan, phase, slot));
        }
        // A role cannot be resolved without a primary.
        let is_unknown = lacks_primary && phase.role.is_some();
        left + in_progress == 0 && !is_undecided && !is_unknown
    }

    fn has_nothing_to_do(&self, phase: &Phase, member: &Member) -> bool {
        phase.tasks.iter().all(|name| {
            let both = member
                .tasks
                .get(name)
                .zip(self.spec.task(&phase.group, name));
            both.is_some_and(|(record, task)| record.has_reached(task))
        })
    }

    /// Orders steps. Members that are down go first, since that costs no availability, starting
    /// with the primary, which followers need. Among those that are up, the primary goes last.
    fn rank(&self, plan: &Plan, slot: u32) -> (bool, bool, u32) {
        if self.goes_first(plan, slot) {
            return (false, false, slot);
        }
        let is_up = self.ledger.members.get(&slot).is_some_and(Member::is_up);
        let is_primary = self.ledger.role(self.spec, slot) == Some(Role::Primary);
        (is_up, is_up == is_primary, slot)
    }

    /// Whether a member is a primary that is updated before its followers.
    fn goes_first(&self, plan: &Plan, slot: u32) -> bool {
        plan.name == UPDATE
            && self.ledger.role(self.spec, slot) == Some(Role::Primary)
            && self
                .spec
                .group_of(slot)
                .is_some_and(|it| self.updates_primary_first(it))
    }

    fn blocker(&self, plan: &Plan, phase: &Phase, slot: u32) -> Option<Blocker> {
        let member = self.ledger.members.get(&slot)?;
        if let Some(step) = &member.step {
            return Some(Blocker::Step(step.plan.clone()));
        }
        if member.hold.is_some() || plan.is_manual() && member.stage != Stage::Deployed {
            return Some(Blocker::Start);
        }
        if plan.name == UPDATE
            && member.is_up()
            && let Some(other) = self.decommissioning()
        {
            return Some(Blocker::Decommission(other));
        }
        if plan.name != UPDATE || phase.strategy == Strategy::Parallel || !member.is_up() {
            return None;
        }
        // Its followers may be down because they cannot run the new version before it does.
        if self.goes_first(plan, slot) {
            return None;
        }
        // A serial update requires that no other member of the group is down, for any reason. New
        // members do not count.
        let skipped = &self.ledger.runs.get(UPDATE)?.skipped;
        let mut members = self.ledger.members.range(self.spec.slots(&phase.group));
        let (other, _) = members.find(|(slot, it)| {
            let is_updated = it.step.as_ref().is_some_and(|step| step.plan == UPDATE);
            it.stage != Stage::New && !skipped.contains(slot) && (is_updated || !it.is_up())
        })?;
        Some(Blocker::MemberDown(*other))
    }

    /// Records what a step waits for. If that is a member with a broken version, its own step may
    /// start out of order, or a revert would wait forever.
    fn wait_for(&mut self, blocker: Blocker, plan: &Plan, phase: &Phase, slot: u32) {
        let blocker = match blocker {
            Blocker::Step(plan) => format!("its step of {plan}"),
            Blocker::Start => "its start".to_owned(),
            Blocker::Decommission(other) => format!("{} to leave", self.spec.member(other)),
            Blocker::MemberDown(other) => {
                let is_broken = |it: &Member| it.tasks.values().any(TaskRecord::is_broken);
                if self.ledger.members.get(&other).is_some_and(is_broken) {
                    self.urgent.insert(other);
                }
                format!("{} to be ready", self.spec.member(other))
            }
        };
        let (phase, member) = (&phase.name, self.spec.member(slot));
        let what = || format!("phase {phase}: {member} is next, and waits for {blocker}");
        self.blockers.entry(plan.name.clone()).or_insert_with(what);
    }

    /// Advances a member's step as far as possible. Returns whether it is complete.
    fn advance_step(&mut self, plan: &Plan, phase: &Phase, slot: u32) -> bool {
        let (generation, epoch) = (self.ledger.generation, self.ledger.epoch(&phase.group));
        self.ledger.run(&plan.name).progress(phase).has_begun = true;
        let Some(member) = self.ledger.members.get_mut(&slot) else {
            return true;
        };
        let renews = plan.renews(phase);
        while let Some(step) = &mut member.step
            && let Some(task) = step.task(self.spec, self.plans)
        {
            let record = member.tasks.entry(task.name.clone()).or_default();
            let content = task.listed.content;
            if plan.is_manual() && task.goal != Goal::Running && step.awaited.is_none() {
                // Failures of an earlier run do not count.
                record.failed = None;
            }
            let is_outdated = |wanted: Version| renews && wanted.content != content;
            if task.goal == Goal::Running && record.wanted.is_none_or(is_outdated) {
                record.reached = None;
                record.wanted = Some(Version {
                    generation,
                    content,
                });
            }
            let has_reached = match task.goal {
                Goal::Running if !renews => {
                    let launched_epoch = record.launched.as_ref().map(|it| it.epoch);
                    record.is_stable() && launched_epoch == Some(epoch)
                }
                Goal::Finish if !renews => {
                    step.has_succeeded && step.awaited.as_ref() == Some(&task.name)
                }
                Goal::Running | Goal::Finish | Goal::Once => record.has_reached(task),
            };
            if !has_reached {
                return false;
            }
            step.advance(task);
        }
        member.step = None;
        let run = self.ledger.run(&plan.name);
        run.progress(phase).done.insert(slot);
        true
    }
}
