//! Plans at work: which steps begin, and when one is done. A step only says what its member is to
//! run; `keeping.rs` sees to it.

use crate::ledger::{Member, RunState, Stage, Step, Version};
use crate::look::Look;
use crate::plans::{DEPLOY, Gate, Phase, Plan, RECOVER, Role, Strategy, UPDATE};
use crate::spec::Goal;

impl Look<'_, '_, '_> {
    pub(crate) fn tend_plans(&mut self) {
        for plan in self.plans {
            if self.ledger.run(&plan.name).is_under_way() {
                self.tend_plan(plan);
            }
        }
    }

    fn tend_plan(&mut self, plan: &Plan) {
        let mut is_complete = true;
        for phase in &plan.phases {
            let is_due = is_complete || plan.strategy == Strategy::Parallel;
            is_complete &= self.tend_phase(plan, phase, is_due);
        }
        if !is_complete {
            return;
        }
        self.ledger.run(&plan.name).turn_to(RunState::Complete);
        let stage = match plan.name.as_str() {
            DEPLOY => Stage::New,
            RECOVER => Stage::Recovering,
            _ => return,
        };
        for (slot, member) in &mut self.ledger.members {
            if member.stage == stage && self.spec.wants(*slot) {
                member.stage = Stage::Deployed;
            }
        }
    }

    /// Carries on the steps of a phase, and begins others where it is due. Returns whether it is
    /// complete.
    fn tend_phase(&mut self, plan: &Plan, phase: &Phase, is_due: bool) -> bool {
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
        let may_begin = is_due && !run.is_paused && !lacks_primary;
        let progress = run.progress(phase);
        progress.is_at_gate = is_undecided && phase.gate.is_some() && !progress.is_gate_open;
        let is_serial = phase.strategy == Strategy::Serial;
        let mut left = open.len();
        for slot in open.into_iter().filter(|_| may_begin) {
            let progress = self.ledger.run(&plan.name).progress(phase);
            let has_gate = |gate| gate == Gate::Before || progress.has_begun;
            if phase.gate.is_some_and(has_gate) && !progress.is_gate_open {
                progress.is_at_gate = under_way == 0;
                break;
            }
            if is_serial && under_way > 0 {
                break;
            }
            if let Some(obstacle) = self.obstacle(plan, phase, &steps, slot) {
                let (phase, member) = (&phase.name, self.spec.member(slot));
                let what = || format!("phase {phase}: {member} is next, and waits for {obstacle}");
                self.obstacles.entry(plan.name.clone()).or_insert_with(what);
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

    /// What the step of a member waits for before it begins.
    fn obstacle(&self, plan: &Plan, phase: &Phase, steps: &[u32], slot: u32) -> Option<String> {
        let member = self.ledger.members.get(&slot)?;
        if let Some(step) = &member.step {
            return Some(format!("its step of {}", step.plan));
        }
        if member.hold.is_some() || plan.is_by_hand() && member.stage != Stage::Deployed {
            return Some("its start".to_owned());
        }
        if plan.name != UPDATE || phase.strategy == Strategy::Parallel || !member.is_up() {
            return None;
        }
        // One at a time means that none is away beside it, for whatever reason.
        let members = self.ledger.members.range(self.spec.slots(&phase.group));
        let mut others = members.filter(|(other, _)| steps.binary_search(other).is_ok());
        let (other, _) = others.find(|(_, other)| !other.is_up())?;
        Some(format!("{} to be ready", self.spec.member(*other)))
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
