//! Reconciles each Service: builds its plan, and turns that into operations and wake-ups.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kelson_sdk::serde_json::Value;
use kelson_sdk::{
    BySlot, Call, Check, Cluster, Controller, Description, Health, Problem, Scheduler, Status,
    Successors, Task, Turn, Unmet, Work, Workload,
};

use crate::desired_slots::{DesiredSlots, Selection};
use crate::extras::{EXTRAS, Extras};
use crate::gates::Gates;
use crate::group_placement::GroupPlacement;
use crate::groups::{self, Groups};
use crate::lanes::Lanes;
use crate::plan::{Plan, plan_workload};
use crate::scaling::Scaling;
use crate::spec::{OnFailure, Ports, Spec};
use crate::status::unreadable;
use crate::steps::{self, Progress, RolloutScope};
use crate::traffic_hold::update_standby;
use crate::view::{Start, TargetVersion, View};
use crate::{schema, validate};

/// The state key for the start of a generation's deadline.
const WAITED: &str = "waited";

/// The Service scheduler of one seat. Each due Service is planned completely from its rows; the
/// limit on instances keeps that within a turn's fuel.
#[derive(Debug, Default)]
pub struct Service {
    controller: Controller<ServiceCache>,
}

/// The in-memory cache for one Service.
#[derive(Debug, Default)]
struct ServiceCache {
    /// The specifications of the newest and good generations, loaded on demand.
    specs: Vec<(u64, Rc<Spec>)>,
    /// The generation that was seen last, and whether it was being rolled out.
    version: Option<(u64, bool)>,
    /// The ports of other generations that have tasks or were rolled back; `None` if no longer
    /// retained.
    ports: Vec<(u64, Option<Ports>)>,
    /// The stored generation and deadline start, if it has waited for capacity.
    waited: Option<Option<(u64, u64)>>,
    /// Whether the seat's state is known to have no [`Extras`] of it.
    is_plain: bool,
}

/// The inputs of one reconciliation pass, besides the workload's row.
struct Pass<'a> {
    /// Its instances, by slot and then by age; a group is one task here.
    instances: &'a [&'a Task],
    /// The sidecars that caused groups to fail.
    culprits: &'a BTreeMap<u64, &'a Task>,
    /// The tasks of its gates.
    gates: &'a [&'a Task],
    extras: &'a mut Extras,
}

impl Scheduler for Service {
    fn describe() -> Description {
        schema::description()
    }

    fn validate(_kind: &str, spec: &Value, _before: Option<&Value>) -> Vec<Problem> {
        validate::problems(spec)
    }

    fn variables(_kind: &str, spec: &Value, item: Option<(&str, usize)>) -> Option<Vec<String>> {
        Some(validate::variables(spec, item.map(|(list, _)| list)))
    }

    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        groups::answer_port_requests(cluster, turn);
        self.controller.for_changed_rows(cluster, |row, cache| {
            // A quarantine can put the autoscaling policy of the good generation back in force.
            let is_rollback = TargetVersion::for_workload(row).is_rollback;
            (cache.specs).retain(|(generation, it)| {
                *generation == row.generation && it.autoscale.is_none() && !is_rollback
            });
        });
        self.controller.turn(cluster, turn, |cache, work| {
            if let Err(error) = cache.reconcile(work) {
                let want = TargetVersion::for_workload(&work.row);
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
        let answer = |row: &Workload, turn: &mut Turn<'_>| answer(cluster, row, turn, call);
        self.controller
            .call(&["Service"], cluster, turn, call, answer)
    }
}

/// Handles a command for a Service.
fn answer(
    cluster: &Cluster,
    row: &Workload,
    turn: &mut Turn<'_>,
    call: &Call,
) -> Result<Value, String> {
    let mut extras: Extras = turn.read.kept(row.id, EXTRAS)?.unwrap_or_default();
    if call.verb == "run" {
        let spec = read_spec(row.id, TargetVersion::for_workload(row).generation, turn)?;
        let answer = extras.runs.add(&spec, cluster.name(row.id), call)?;
        turn.keep(row.id, EXTRAS, &extras);
        turn.note(row.id, extras.runs.request_message(&call.caller));
        return Ok(answer);
    }
    let (mut row, newest) = (row.clone(), read_spec(row.id, row.generation, turn)?);
    extras.lineups.mix_into(&mut row, newest.sidecars);
    let youngest = cluster.tasks_of(row.id).map(|task| task.id).max();
    steps::call(&row, &newest.steps, youngest.unwrap_or(0), turn, call)
}

fn read_spec(workload: u64, generation: u64, turn: &Turn<'_>) -> Result<Spec, String> {
    let value = turn.read.spec(workload, generation);
    Spec::read(&value.ok_or("is no longer retained")?)
}

impl ServiceCache {
    /// Reconciles all tasks of one Service.
    fn reconcile(&mut self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let newest = self.spec(work, work.row.generation)?;
        let wanted = self.spec(work, TargetVersion::for_workload(&work.row).generation)?;
        // A call may have written since the last pass.
        let before: Extras = match self.is_plain && wanted.actions.is_empty() {
            true => Extras::default(),
            false => work.kept(EXTRAS)?.unwrap_or_default(),
        };
        let mut extras = before.clone();
        let tasks = Rc::clone(&work.tasks);
        let lanes = Lanes::split(&tasks);
        extras.lineups.mix_into(&mut work.row, newest.sidecars);
        extras.lineups.prune(&work.row, lanes.mains);
        let has_groups = !extras.lineups.is_empty() || !lanes.sidecars.is_empty();
        let groups = match has_groups {
            true => Groups::new(lanes, &extras.lineups, work.cluster),
            false => Groups::default(),
        };
        for (task, reason) in &groups.kills {
            work.kill(*task, *reason);
        }
        let whole: Vec<&Task> = groups.instances.iter().collect();
        let instances = if has_groups { &whole } else { lanes.mains };
        let mut pass = Pass {
            instances,
            culprits: &groups.culprits,
            gates: lanes.gates,
            extras: &mut extras,
        };
        let wanted = self.reconcile_instances(work, &mut pass)?;
        let generation = TargetVersion::for_workload(&work.row).generation;
        (extras.runs).reconcile(work, (generation, &wanted), lanes.runs, instances);
        for task in &groups.forgets {
            work.forget(*task);
        }
        self.is_plain = extras == Extras::default();
        if extras != before && self.is_plain {
            work.turn.discard(work.row.id, EXTRAS);
        } else if extras != before {
            work.keep(EXTRAS, &extras);
        }
        Ok(())
    }

    /// Plans the instances and applies the plan. Returns the target specification.
    fn reconcile_instances(
        &mut self,
        work: &mut Work<'_, '_>,
        pass: &mut Pass<'_>,
    ) -> Result<Rc<Spec>, String> {
        let Workload { id, generation, .. } = work.row;
        let want = TargetVersion::for_workload(&work.row);
        let is_rollout = work.row.good_template_id != Some(work.row.template_id);
        let count = self.spec(work, generation)?.specified_instances;
        let mut spec = self.spec(work, want.generation)?;
        // A rollback keeps the newest count, unless the count is what has failed.
        if is_rollout && spec.specified_instances != count {
            Rc::make_mut(&mut spec).specified_instances = count;
        }
        let version = Some((generation, is_rollout && !want.is_rollback));
        if std::mem::replace(&mut self.version, version) != version {
            Progress::discard_stale(work);
        }
        if !want.is_rollback {
            pass.extras.failed_gate = None;
        }
        let progress = Progress::current(&work.row, &spec.steps, work.turn);
        let step = progress.as_ref().and_then(|it| it.step(&spec.steps));
        let instances = spec
            .autoscale
            .as_ref()
            .map(|it| it.instances(&work.row, spec.update.leeway.away, step));
        let instances = instances.unwrap_or(spec.specified_instances);
        let instances = step.map_or(instances, |it| it.instances(&spec, instances));
        let spec = self.resize(want.generation, spec, instances);
        pass.extras.scaling =
            Scaling::next(pass.extras.scaling, &spec, pass.instances, work.turn.now);
        let roster = desired_slots(work, &spec, pass, progress.as_ref());
        let gates = progress.as_ref().map(|it| it.gates(&spec.steps));
        let gates = gates.map_or_else(Gates::default, |it| {
            Gates::evaluate(work, &spec, it, (pass.gates, pass.instances))
        });
        let is_paused = progress.as_ref().is_some_and(Progress::is_paused);
        if let Some((reason, why)) = progress.as_ref().and_then(|it| it.failure(&gates))
            && spec.update.on_failure == OnFailure::Rollback
            && !is_paused
        {
            pass.extras.failed_gate = Some(why.clone());
            roll_back(work, reason, &why);
            return self.reconcile_instances(work, pass);
        }
        let reach = progress.as_ref();
        let reach = reach.and_then(|it| it.reach(&spec, &roster, &work.row, pass.instances));
        let is_held = progress
            .as_ref()
            .is_some_and(|it| it.holds_traffic(&spec.steps));
        let reach = reach.map(|it| if is_held { it.uniform(true) } else { it });
        update_standby(work, &mut pass.extras.standby, pass.instances, is_held);
        let from = progress.as_ref().map(|it| it.counted_from(work.turn.now));
        let has_lapsed = |it: &&Task| {
            !work.cluster.is_working(it) && it.is_live() && it.health != Check::Unknown
        };
        let is_impaired =
            work.row.good_generation == Some(generation) && pass.instances.iter().any(has_lapsed);
        let since = pass.extras.impaired_since.unwrap_or(work.turn.now);
        pass.extras.impaired_since = is_impaired.then_some(since);
        let from = from.max(pass.extras.impaired_since);
        let mut is_unserved = false;
        let mut plan = if pass.extras.standby.is_empty() {
            self.plan(work, (pass, pass.instances), &roster, reach.as_ref(), from)?
        } else {
            let is_on_standby = |it: &&Task| pass.extras.standby.contains(&it.generation);
            let (mut held, serving): (Vec<_>, Vec<_>) =
                pass.instances.iter().copied().partition(is_on_standby);
            held.retain(|it| it.template_id == want.template_id || !it.is_live());
            let own = if is_held { &held } else { &serving };
            let mut plan = self.plan(work, (pass, own), &roster, reach.as_ref(), from)?;
            if let Some(good) = reach
                .as_ref()
                .filter(|_| is_held)
                .map(|it| it.uniform(false))
            {
                plan.include(self.plan(
                    work,
                    (pass, &serving),
                    &roster,
                    Some(&good),
                    Some(work.turn.now),
                )?);
                is_unserved = spec
                    .autoscale
                    .as_ref()
                    .map_or(spec.instances, |it| it.count)
                    > 0
                    && !serving
                        .iter()
                        .any(|it| it.is_live() && work.cluster.is_working(it));
            }
            plan
        };
        if plan.should_roll_back {
            roll_back(work, "ProgressDeadline", "made no progress");
            return self.reconcile_instances(work, pass);
        }
        if let Some(scaling) = pass.extras.scaling.as_mut().filter(|_| !plan.is_scaling_up) {
            scaling.scale_up = None;
        }
        if plan.is_good {
            work.turn.set_good_generation(id, generation);
        }
        self.apply_plan(work, pass, reach.as_ref(), &mut plan)?;
        gates.clean_up(work, pass.gates);
        if plan.is_reached && !is_paused {
            gates.start(work, &spec, pass.instances);
        }
        let mut status = plan.status.map(Status::from);
        if let Some((mut progress, reach)) = progress.zip(reach) {
            let standing = (plan.is_reached, &gates);
            let new = roster.slots().filter(|slot| reach.has(*slot)).count();
            if let Some(status) = &mut status {
                progress.annotate_status(&spec.steps, standing, new, status);
                if is_unserved {
                    (status.health, status.reason) = (Health::Degraded, "TrafficHeld".to_owned());
                    status
                        .message
                        .insert_str(0, "the old version has all traffic but no ready task; ");
                }
            }
            progress.advance(&spec.steps, standing, pass.instances, work);
        }
        if let Some(status) = status {
            work.say(status);
        }
        Ok(Rc::clone(&spec))
    }

    /// Emits the kills, launches, forgets and wake-up of a plan.
    fn apply_plan(
        &mut self,
        work: &mut Work<'_, '_>,
        pass: &mut Pass<'_>,
        reach: Option<&RolloutScope>,
        plan: &mut Plan,
    ) -> Result<(), String> {
        let want = TargetVersion::for_workload(&work.row);
        let spec = self.spec(work, want.generation)?;
        work.template = Rc::clone(&spec.template);
        let instances = usize::try_from(spec.instances).unwrap_or(usize::MAX);
        work.spend(instances.saturating_sub(work.tasks.len()));
        for (task, reason) in &plan.kills {
            work.kill(*task, *reason);
        }
        let slots = plan.starts.iter().map(|start| start.slot);
        let (new, mut others): (Vec<u32>, Vec<u32>) = match reach {
            Some(reach) => slots.partition(|slot| reach.has(*slot)),
            None => (slots.collect(), Vec::new()),
        };
        others.append(&mut plan.serving_starts);
        let before = std::mem::take(&mut pass.extras.placing);
        let unmet = self.start(work, pass.extras, &before, want.generation, &new)?;
        let mut had_offers = unmet.had_offers;
        if let Some(good) = work
            .row
            .good_generation
            .filter(|_| reach.is_some() || !others.is_empty())
        {
            had_offers |= (self.start(work, pass.extras, &before, good, &others)?).had_offers;
        }
        if plan.blocked.is_some() && !spec.template.has_volumes && spec.sidecars.count == 0 {
            // An offer signals new capacity, and `kelson why` and `kelson plan` explain the demand.
            work.demand(want.generation, 0, None, 1).spares_others = true;
        }
        if plan.is_good || want.is_rollback {
            self.drop_waited(work);
        } else if let Some(from) = plan.counted_from
            // If the old task must stop first, the new version's attempt starts then.
            && (unmet.slots.len() < new.len()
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
            plan.report_missing_offers(&starts, &spec.template.shape, work.turn.now);
        }
        if let Some(at) = plan.wake_at.filter(|at| *at > work.turn.now) {
            work.wake_at(at);
        }
        Ok(())
    }

    /// Starts instances of a generation in these slots. `before` has the previous group placement
    /// state.
    fn start(
        &mut self,
        work: &mut Work<'_, '_>,
        extras: &mut Extras,
        before: &BTreeMap<u64, GroupPlacement>,
        generation: u64,
        slots: &[u32],
    ) -> Result<Unmet, String> {
        if slots.is_empty() || extras.lineups.at_generation(generation).count == 0 {
            let starts: Vec<_> = slots.iter().copied().map(Into::into).collect();
            return Ok(work.start(generation, &starts));
        }
        let spec = self.spec(work, generation)?;
        let mut placing = before.get(&generation).cloned().unwrap_or_default();
        let unmet = placing.start(work, generation, &spec, slots);
        if !unmet.slots.is_empty() {
            extras.placing.insert(generation, placing);
        }
        Ok(unmet)
    }

    /// `from` is the earliest start of the deadline.
    fn plan(
        &mut self,
        work: &Work<'_, '_>,
        (pass, tasks): (&Pass<'_>, &[&Task]),
        roster: &DesiredSlots,
        reach: Option<&RolloutScope>,
        from: Option<u64>,
    ) -> Result<Plan, String> {
        let (row, turn) = (&work.row, &*work.turn);
        let want = TargetVersion::for_workload(row);
        let spec = self.spec(work, want.generation)?;
        let is_settled = want.is_rollback || row.good_generation == Some(row.generation);
        let waited = (!is_settled).then(|| self.waited(work)).flatten();
        let counted_from = waited.filter(|(generation, _)| *generation == want.generation);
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
        // The kernel sees versions that differ only in sidecars as one, so its topology constraints
        // span both.
        let lineups = &pass.extras.lineups;
        let is_twin = |task: &&Task| {
            let main = task.template_id ^ lineups.at_generation(task.generation).hash;
            is_old(task) && main == want.template_id ^ spec.sidecars.hash
        };
        let is_crowded =
            spec.has_topology_constraints && !lineups.is_empty() && tasks.iter().any(is_twin);
        // The kernel's estimate for the last sidecar covers the whole group.
        let successors = |generation| {
            let mut templates = vec![0, lineups.at_generation(generation).count];
            templates.dedup();
            RefCell::new(Successors::new(generation, templates))
        };
        let new = successors(want.generation);
        let good = reach.map(|reach| (reach, successors(reach.good_generation)));
        let fit_after = |task: &Task| {
            let good = good.as_ref().filter(|(reach, _)| !reach.has(task.slot));
            let mut successors = good.map_or(&new, |(_, it)| it).borrow_mut();
            match homes.contains_key(&task.slot) {
                true => successors.in_place(work, task),
                false => successors.anywhere(work, task),
            }
        };
        // Blue-green steps wait for a spare agent, because they promise to keep the old tasks.
        let is_at_limit = spec.has_limit
            && spec.update.leeway.away == 0
            && pass.extras.standby.is_empty()
            && reach.is_none_or(|it| it.kept == 0)
            && lacks_spare_agent(work, tasks, want, &mut new.borrow_mut());
        let view = View {
            fit_after: &fit_after,
            has_free_capacity: &|| new.borrow_mut().has_free_capacity(work),
            row,
            want,
            spec: &spec,
            roster,
            reach,
            scale_up: pass.extras.scaling.and_then(|it| it.scale_up),
            must_stop_first: self.is_port_shared(row, want, &spec.ports, tasks, turn)
                || is_crowded
                || is_at_limit,
            is_port_fixed,
            name: work.name(),
            now: turn.now,
            counted_from: counted_from.map(|(_, from)| from).max(from),
            failed_gate: pass.extras.failed_gate.as_deref(),
            culprits: pass.culprits,
            cluster: work.cluster,
            is_volume_blocked: &|slot| homes.get(&slot) == Some(&None),
            end_of: &|task| turn.read.end_of(task),
            restart_of: &|task| {
                let of_sidecar = pass.culprits.get(&task).and_then(|it| {
                    let how = turn.read.end_of(it.id)?;
                    Some(format!("sidecar {}.{}: {how}", work.name(), it.slot))
                });
                of_sidecar.or_else(|| turn.read.end_of(task))
            },
        };
        Ok(plan_workload(&view, tasks))
    }

    fn spec(&mut self, work: &Work<'_, '_>, generation: u64) -> Result<Rc<Spec>, String> {
        if let Some((_, spec)) = self.specs.iter().find(|(known, _)| *known == generation) {
            return Ok(Rc::clone(spec));
        }
        let row = &work.row;
        let spec = Rc::new(read_spec(row.id, generation, work.turn)?);
        // The good one is reloaded on demand, because most rollouts do not need it.
        self.specs.retain(|(known, _)| *known == row.generation);
        self.specs.push((generation, Rc::clone(&spec)));
        Ok(spec)
    }

    /// Gives a cached specification this number of instances.
    fn resize(&mut self, generation: u64, mut spec: Rc<Spec>, instances: u32) -> Rc<Spec> {
        if instances != spec.instances {
            self.specs.retain(|(known, _)| *known != generation);
            Rc::make_mut(&mut spec).instances = instances;
            self.specs.push((generation, Rc::clone(&spec)));
        }
        spec
    }

    /// Whether a task of another version may hold a requested static port. One whose specification
    /// is no longer retained may.
    fn is_port_shared(
        &mut self,
        row: &Workload,
        want: TargetVersion,
        wanted: &Ports,
        tasks: &[&Task],
        turn: &Turn<'_>,
    ) -> bool {
        if wanted.fixed.is_empty() && self.ports.is_empty() {
            return false;
        }
        let others: BTreeSet<u64> = tasks
            .iter()
            .filter(|task| !task.state.is_terminal() && task.template_id != want.template_id)
            .map(|task| task.generation)
            .collect();
        self.ports.retain(|(generation, _)| {
            others.contains(generation) || want.is_rollback && *generation == row.generation
        });
        !wanted.fixed.is_empty()
            && others.into_iter().any(|generation| {
                let ports = self.ports_of(row.id, generation, turn);
                ports.is_none_or(|ports| ports.may_hold_one_of(wanted))
            })
    }

    fn ports_of(&mut self, workload: u64, generation: u64, turn: &Turn<'_>) -> Option<&Ports> {
        if self.ports.iter().all(|(known, _)| *known != generation) {
            let spec = read_spec(workload, generation, turn).ok();
            self.ports.push((generation, spec.map(|it| it.ports)));
        }
        let (_, ports) = self.ports.iter().find(|(known, _)| *known == generation)?;
        ports.as_ref()
    }

    fn waited(&mut self, work: &Work<'_, '_>) -> Option<(u64, u64)> {
        *self
            .waited
            .get_or_insert_with(|| work.turn.read.kept(work.row.id, WAITED).ok().flatten())
    }

    /// Deletes the stored deadline start once there is no deadline.
    fn drop_waited(&mut self, work: &mut Work<'_, '_>) {
        if self.waited(work).is_some() {
            work.turn.discard(work.row.id, WAITED);
            self.waited = Some(None);
        }
    }
}

/// Whether `unique` or `maxPer` leaves no place for a new task until an old one has stopped. That
/// is not yet so during a replacement, which will free a place.
fn lacks_spare_agent(
    work: &Work<'_, '_>,
    tasks: &[&Task],
    want: TargetVersion,
    successors: &mut Successors,
) -> bool {
    let is_replacing = |slot: &[&Task]| {
        let mut present = slot.iter().filter(|it| !it.state.is_terminal());
        let is_stopping = |it: &&Task| !it.is_live() && work.cluster.is_reachable(it.agent);
        present.next().is_some_and(is_stopping) || present.any(|it| it.is_live())
    };
    let mut old = tasks
        .iter()
        .filter(|it| it.is_live() && it.template_id != want.template_id);
    !BySlot(tasks).any(is_replacing)
        && old.any(|it| successors.is_at_limit(work, it))
        && !successors.has_free_capacity(work)
}

/// The desired slots of a Service.
fn desired_slots(
    work: &mut Work<'_, '_>,
    spec: &Spec,
    pass: &mut Pass<'_>,
    progress: Option<&Progress>,
) -> DesiredSlots {
    // When the second instance of an analysis goes, the one with the target version must stay.
    let is_single = spec.autoscale.is_none() && spec.specified_instances == 1;
    let has_extra_slot = is_single && spec.instances > 1;
    pass.extras.has_gaps |= has_extra_slot;
    if spec.selection == Selection::Highest && spec.autoscale.is_none() && !pass.extras.has_gaps {
        return DesiredSlots::contiguous(spec.instances);
    }
    let new_share = match progress.and_then(|it| it.step(&spec.steps)) {
        _ if spec.autoscale.is_none() && !(is_single && pass.extras.has_gaps) => None,
        Some(step) => Some(step.new_slots(spec, step.keep_old)),
        None => (!progress.is_some_and(Progress::is_paused)).then_some(u32::MAX),
    };
    let roster = DesiredSlots::select(spec, pass.instances, new_share, work);
    pass.extras.has_gaps = roster.has_gaps() || has_extra_slot;
    roster
}

/// Quarantines the newest generation, and updates the row so that the same pass rolls back.
fn roll_back(work: &mut Work<'_, '_>, reason: &str, why: &str) {
    let Workload { id, generation, .. } = work.row;
    work.turn.quarantine(id, generation, reason);
    work.row.quarantined_generation = Some(generation);
    let good = TargetVersion::for_workload(&work.row).generation;
    let note = format!("generation {generation} {why}; rolling back to generation {good}");
    work.turn.note(id, note);
}

#[cfg(test)]
#[path = "service_tests.rs"]
mod tests;
