//! Plans at work: which steps begin, and when one is done. A step only says what its member is to
//! run; `keeping.rs` sees to it.

use crate::ledger::{LeftOut, Member, Record, RunState, Stage, Step, Version};
use crate::look::Look;
use crate::plans::{Gate, Phase, Plan, Role, Strategy, UPDATE};
use crate::spec::Goal;

/// What the step of a member waits for before it begins.
enum Obstacle {
    /// Its step of this plan.
    Step(String),
    Start,
    /// The member in this slot.
    Away(u32),
}

impl Look<'_, '_, '_> {
    pub(crate) fn tend_plans(&mut self) {
        for plan in self.plans {
            if self.ledger.run(&plan.name).is_under_way() {
                self.tend_plan(plan);
            }
        }
    }

    fn tend_plan(&mut self, plan: &Plan) {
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
            let has_ended = self.tend_phase(plan, phase, is_due);
            if has_ended && is_due && plan.is_by_hand() {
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
        self.ledger.run(&plan.name).turn_to(RunState::Complete);
    }

    /// Why a plan that is complete has not given a member all that it is to run.
    fn left_out(&self, plan: &Plan, slot: u32) -> Option<LeftOut> {
        let member = self.ledger.members.get(&slot)?;
        let is_meant = |it: &&Phase| !it.promote && self.ledger.is_meant(self.spec, it, slot);
        let mut phases = plan.phases.iter().filter(is_meant).peekable();
        if phases.peek().is_none() {
            let has_begun = member.tasks.values().any(|it| it.wanted.is_some());
            return (!has_begun).then_some(LeftOut::Unnamed);
        }
        let has_begun = |it: &Record| it.wanted.is_some() || it.reached.is_some();
        let mut tasks = phases.flat_map(|phase| &phase.tasks);
        let is_skipped = self.ledger.runs.get(&plan.name)?.skipped.contains(&slot);
        (is_skipped && !tasks.all(|name| member.tasks.get(name).is_some_and(has_begun)))
            .then_some(LeftOut::Skipped)
    }

    /// Carries on the steps of a phase, and begins others where it is due. Returns whether it is
    /// complete.
    fn tend_phase(&mut self, plan: &Plan, phase: &Phase, is_due: bool) -> bool {
        if self.ledger.run(&plan.name).progress(phase).has_ended {
            return true;
        }
        let steps = self.ledger.steps(self.spec, plan, phase);
        for (slot, member) in &mut self.ledger.members {
            if member.is_in(plan, phase) && steps.binary_search(slot).is_err() {
                member.step = None;
            }
        }
        let (mut under_way, mut open) = (0, Vec::new());
        for slot in steps.iter().copied() {
            let Some(member) = self.ledger.members.get(&slot) else {
                continue;
            };
            if member.is_in(plan, phase) {
                under_way += usize::from(!self.carry_on(plan, phase, slot));
            } else if plan.renews(phase) && self.has_nothing_to_do(phase, member) {
                let run = self.ledger.run(&plan.name);
                run.progress(phase).done.insert(slot);
            } else if !self.ledger.run(&plan.name).is_done(phase, slot) {
                open.push(slot);
            }
        }
        open.sort_by_cached_key(|slot| self.rank(*slot));
        let is_undecided = phase.promote && self.undecided.contains(phase.group.as_str());
        let lacks_primary = !phase.promote && self.ledger.lacks_primary(self.spec, &phase.group);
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
                progress.is_at_gate = under_way == 0;
                break;
            }
            if is_serial && under_way > 0 {
                break;
            }
            if let Some(obstacle) = self.obstacle(plan, phase, slot) {
                self.wait_for(obstacle, plan, phase, slot);
                match is_serial {
                    true => break,
                    false => continue,
                }
            }
            if let Some(member) = self.ledger.members.get_mut(&slot) {
                member.step = Some(Step::of(plan, phase));
            }
            left -= 1;
            under_way += usize::from(!self.carry_on(plan, phase, slot));
        }
        // Who is meant by a role is not known without a primary.
        let is_unknown = lacks_primary && phase.role.is_some();
        left + under_way == 0 && !is_undecided && !is_unknown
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

    /// Those that are down come first, since nothing is lost by it, and of these the primary,
    /// without which no follower starts. Of those that are up it is the last.
    fn rank(&self, slot: u32) -> (bool, bool, u32) {
        let is_up = self.ledger.members.get(&slot).is_some_and(Member::is_up);
        let is_primary = self.ledger.role(self.spec, slot) == Some(Role::Primary);
        (is_up, is_up == is_primary, slot)
    }

    fn obstacle(&self, plan: &Plan, phase: &Phase, slot: u32) -> Option<Obstacle> {
        let member = self.ledger.members.get(&slot)?;
        if let Some(step) = &member.step {
            return Some(Obstacle::Step(step.plan.clone()));
        }
        if member.hold.is_some() || plan.is_by_hand() && member.stage != Stage::Deployed {
            return Some(Obstacle::Start);
        }
        if plan.name != UPDATE || phase.strategy == Strategy::Parallel || !member.is_up() {
            return None;
        }
        // One at a time means that none of its group is away beside it, for whatever reason. A new
        // one was never there.
        let skipped = &self.ledger.runs.get(UPDATE)?.skipped;
        let mut members = self.ledger.members.range(self.spec.slots(&phase.group));
        let (other, _) = members.find(|(slot, it)| {
            let is_updated = it.step.as_ref().is_some_and(|step| step.plan == UPDATE);
            it.stage != Stage::New && !skipped.contains(slot) && (is_updated || !it.is_up())
        })?;
        Some(Obstacle::Away(*other))
    }

    /// Says what a step waits for. Where that is a member whose version does not work, its own step
    /// may begin out of turn: a revert would wait for ever.
    fn wait_for(&mut self, obstacle: Obstacle, plan: &Plan, phase: &Phase, slot: u32) {
        let obstacle = match obstacle {
            Obstacle::Step(plan) => format!("its step of {plan}"),
            Obstacle::Start => "its start".to_owned(),
            Obstacle::Away(other) => {
                let is_broken = |it: &Member| it.tasks.values().any(Record::is_broken);
                if self.ledger.members.get(&other).is_some_and(is_broken) {
                    self.urgent.insert(other);
                }
                format!("{} to be ready", self.spec.member(other))
            }
        };
        let (phase, member) = (&phase.name, self.spec.member(slot));
        let what = || format!("phase {phase}: {member} is next, and waits for {obstacle}");
        self.obstacles.entry(plan.name.clone()).or_insert_with(what);
    }

    /// Takes the step of a member as far as it goes now; returns whether it is done.
    fn carry_on(&mut self, plan: &Plan, phase: &Phase, slot: u32) -> bool {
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
                    let told = record.launched.as_ref().map(|it| it.epoch);
                    record.is_proved() && told == Some(epoch)
                }
                Goal::Finish if !renews => {
                    step.has_succeeded && step.awaited.as_ref() == Some(&task.name)
                }
                Goal::Running | Goal::Finish | Goal::Once => record.has_reached(task),
            };
            if !has_reached {
                return false;
            }
            step.pass(task);
        }
        member.step = None;
        let run = self.ledger.run(&plan.name);
        run.progress(phase).done.insert(slot);
        true
    }
}
