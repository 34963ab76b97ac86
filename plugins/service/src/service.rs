//! From a look at a Service to its plan and back: how that becomes operations and wake-ups.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kelson_sdk::serde_json::Value;
use kelson_sdk::{
    Call, Cluster, Description, Problem, Scheduler, Status, Task, Tending, Turn, Work, Workload,
};

use crate::plan::{Plan, plan_workload};
use crate::spec::{Ports, Spec};
use crate::status::unreadable;
use crate::steps::{self, Progress, Reach};
use crate::view::{Start, View, Want};
use crate::{schema, validate};

/// Under which name it is kept from when the deadline of a generation counts.
const WAITED: &str = "waited";

/// The scheduler of Services of one seat. Each that is due is planned whole, from its rows; its
/// largest number of instances keeps that within the fuel of a turn.
#[derive(Debug, Default)]
pub struct Service {
    tending: Tending<Memo>,
}

/// What is kept of one Service: a cache, all of it.
#[derive(Debug, Default)]
struct Memo {
    spec: Option<(u64, Rc<Spec>)>,
    /// The generation that was seen last, and whether it was being rolled out.
    version: Option<(u64, bool)>,
    /// Ports of generations beside the wanted one, while tasks of them are there or the newest was
    /// given up. Absent: not kept any more.
    ports: BTreeMap<u64, Option<Ports>>,
    /// A generation, and from when its deadline counts, where it has waited for room: as the seat's
    /// state has it.
    waited: Option<Option<(u64, u64)>>,
}

impl Scheduler for Service {
    fn describe() -> Description {
        schema::description()
    }

    fn validate(_kind: &str, spec: &Value) -> Vec<Problem> {
        validate::problems(spec)
    }

    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        self.tending.turn(cluster, turn, |memo, work| {
            if let Err(error) = memo.tend(work) {
                let want = Want::of(&work.row);
                work.say(unreadable(work.row.generation, want, &error).into());
            }
        });
        Ok(())
    }

    fn call(
        &mut self,
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        call: &Call,
    ) -> Option<Result<Value, String>> {
        let answer = |row: &Workload, turn: &mut Turn<'_>| steps::call(row, turn, call);
        self.tending.call(&["Service"], cluster, turn, call, answer)
    }
}

impl Memo {
    /// Plans one Service and asks for what its plan says.
    fn tend(&mut self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let Workload { id, generation, .. } = work.row;
        let mut want = Want::of(&work.row);
        let spec = self.spec(id, want.generation, work.turn)?;
        let is_rollout = work.row.good_template_id != Some(work.row.template_id);
        let version = Some((generation, is_rollout && !want.is_rollback));
        if std::mem::replace(&mut self.version, version) != version {
            Progress::tidy(work);
        }
        let progress = Progress::of(&work.row, &spec.steps, work.turn);
        let mut reach =
            (progress.as_ref()).and_then(|it| it.reach(&spec.steps, spec.instances, work));
        let from = progress.as_ref().map(|it| it.counted_from(work.turn.now));
        let mut plan = self.plan(work, want, reach.as_ref(), from)?;
        if plan.is_given_up {
            work.turn.quarantine(id, generation, "ProgressDeadline");
            work.row.quarantined_generation = Some(generation);
            want = Want::of(&work.row);
            let good = want.generation;
            let note = format!(
                "generation {generation} made no progress and is given up; going back to generation {good}"
            );
            work.turn.note(id, note);
            reach = None;
            plan = self.plan(work, want, None, None)?;
        }
        let spec = self.spec(id, want.generation, work.turn)?;
        work.template = Rc::clone(&spec.template);
        let instances = usize::try_from(spec.instances).unwrap_or(usize::MAX);
        work.spend(instances.saturating_sub(work.tasks.len()));
        if plan.is_good {
            work.turn.set_good_generation(id, generation);
        }
        for (task, reason) in &plan.kills {
            work.kill(*task, *reason);
        }
        let slots = plan.starts.iter().map(|start| start.slot);
        let is_new = |slot: &u32| reach.as_ref().is_none_or(|reach| reach.has(*slot));
        let starts: Vec<_> = slots.clone().filter(is_new).map(Into::into).collect();
        let unmet = work.start(want.generation, &starts);
        let mut had_offers = unmet.had_offers;
        if let Some(reach) = &reach {
            let others: Vec<_> = slots.filter(|it| !is_new(it)).map(Into::into).collect();
            had_offers |= work.start(reach.good_generation, &others).had_offers;
        }
        if plan.is_good || want.is_rollback {
            self.drop_waited(work);
        } else if let Some(from) = plan.counted_from
            // Where the old task has to end first, the new version is tried from then on.
            && (unmet.slots.len() < starts.len()
                || spec.template.has_volumes && !plan.kills.is_empty())
        {
            work.keep(WAITED, &(want.generation, from));
            self.waited = Some(Some((want.generation, from)));
        }
        for task in &plan.forgets {
            work.forget(*task);
        }
        if !had_offers {
            let starts: Vec<Start> = std::mem::take(&mut plan.starts);
            plan.miss_offers(&starts, &spec.template.shape, work.turn.now);
        }
        if let Some(at) = plan.wake_at.filter(|at| *at > work.turn.now) {
            work.wake_at(at);
        }
        let mut status = plan.status.map(Status::from);
        if let Some((mut progress, reach)) = progress.zip(reach) {
            let new = (0..spec.instances).filter(|slot| reach.has(*slot)).count();
            if let Some(status) = &mut status {
                progress.tell(&spec.steps, plan.is_reached, new, status);
            }
            progress.follow(&spec.steps, plan.is_reached, work);
        }
        if let Some(status) = status {
            work.say(status);
        }
        Ok(())
    }

    /// `from`: from when the deadline counts at the earliest.
    fn plan(
        &mut self,
        work: &Work<'_, '_>,
        want: Want,
        reach: Option<&Reach>,
        from: Option<u64>,
    ) -> Result<Plan, String> {
        let (row, tasks, turn) = (&work.row, &*work.tasks, &*work.turn);
        let spec = self.spec(row.id, want.generation, turn)?;
        let is_settled = want.is_rollback || row.good_generation == Some(row.generation);
        let waited = (!is_settled).then(|| self.waited(work)).flatten();
        let counted_from = waited.filter(|(generation, _)| *generation == want.generation);
        let is_port_shared = self.is_port_shared(row, want, &spec.ports, tasks, turn);
        let is_port_fixed = if want.is_rollback {
            let newest = self.ports_of(row.id, row.generation, turn);
            newest.is_some_and(|ports| !ports.fixed.is_empty())
        } else {
            !spec.ports.fixed.is_empty()
        };
        let is_old = |task: &&Task| task.is_live() && task.template_id != want.template_id;
        let homes = if spec.template.has_volumes && tasks.iter().any(is_old) {
            turn.read.volumes(row.id, want.generation, 0)
        } else {
            BTreeMap::new()
        };
        let view = View {
            row,
            want,
            spec: &spec,
            reach,
            is_port_shared,
            is_port_fixed,
            name: work.name(),
            now: turn.now,
            counted_from: counted_from.map(|(_, from)| from).max(from),
            is_reachable: &|agent| work.cluster.is_reachable(agent),
            is_drained: &|agent| work.cluster.is_draining(agent),
            is_homeless: &|slot| homes.get(&slot) == Some(&None),
            end_of: &|task| turn.read.end_of(task),
        };
        Ok(plan_workload(&view, tasks.iter().copied()))
    }

    fn spec(
        &mut self,
        workload: u64,
        generation: u64,
        turn: &Turn<'_>,
    ) -> Result<Rc<Spec>, String> {
        if let Some((known, spec)) = &self.spec
            && *known == generation
        {
            return Ok(Rc::clone(spec));
        }
        let value = turn
            .read
            .spec(workload, generation)
            .ok_or("is not kept any more")?;
        let spec = Rc::new(Spec::read(&value)?);
        self.spec = Some((generation, Rc::clone(&spec)));
        Ok(spec)
    }

    /// Whether a task of another version may hold a port that is asked for by its number; one whose
    /// specification is not kept may.
    fn is_port_shared(
        &mut self,
        row: &Workload,
        want: Want,
        wanted: &Ports,
        tasks: &[&Task],
        turn: &Turn<'_>,
    ) -> bool {
        let others: BTreeSet<u64> = tasks
            .iter()
            .filter(|task| !task.state.is_terminal() && task.template_id != want.template_id)
            .map(|task| task.generation)
            .collect();
        self.ports.retain(|generation, _| {
            others.contains(generation) || want.is_rollback && *generation == row.generation
        });
        !wanted.fixed.is_empty()
            && others.into_iter().any(|generation| {
                let ports = self.ports_of(row.id, generation, turn);
                ports.is_none_or(|ports| ports.may_hold_one_of(wanted))
            })
    }

    fn ports_of(&mut self, workload: u64, generation: u64, turn: &Turn<'_>) -> Option<&Ports> {
        let ports = self.ports.entry(generation).or_insert_with(|| {
            let spec = turn.read.spec(workload, generation)?;
            Some(Ports::read(&spec))
        });
        ports.as_ref()
    }

    fn waited(&mut self, work: &Work<'_, '_>) -> Option<(u64, u64)> {
        *self
            .waited
            .get_or_insert_with(|| work.turn.read.kept(work.row.id, WAITED).ok().flatten())
    }

    /// Drops that note: there is no deadline any more.
    fn drop_waited(&mut self, work: &mut Work<'_, '_>) {
        if self.waited(work).is_some() {
            work.turn.discard(work.row.id, WAITED);
            self.waited = Some(None);
        }
    }
}

#[cfg(test)]
#[path = "service_tests.rs"]
mod tests;
