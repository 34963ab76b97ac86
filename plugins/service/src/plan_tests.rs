#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_sdk::testing::{cluster_with, working_task};
use kelson_sdk::{AgentState, Backoff, Health, Leeway, Rollout, Span, Workload};

use super::*;
use crate::spec::{Ports, Spec, Update};
use crate::view::TargetVersion;

const OLD: u64 = 100;
const NEW: u64 = 200;
const NOW: u64 = 1_000_000;

fn spec(instances: u32) -> Spec {
    Spec {
        instances,
        specified_instances: instances,
        autoscale: None,
        backoff: Backoff {
            initial: Span(1000),
            factor: 1.15,
            max: Span(300_000),
        },
        update: Update {
            leeway: Leeway { away: 0, surge: 1 },
            min_healthy: 5000,
            deadline: 600_000,
            on_failure: OnFailure::Rollback,
        },
        steps: Vec::new(),
        ports: Ports::default(),
        template: Default::default(),
        sidecars: Default::default(),
        needs: Default::default(),
        is_container_group: false,
        is_success_final: false,
        is_start_ordered: false,
        has_topology_constraints: false,
        has_limit: false,
        group_by: None,
        actions: Vec::new(),
        selection: Default::default(),
    }
}

/// Generation 2 with a new template, after a good generation 1.
fn updated() -> Workload {
    Workload {
        id: 7,
        generation: 2,
        good_generation: Some(1),
        quarantined_generation: None,
        template_id: NEW,
        good_template_id: Some(OLD),
        generation_since: NOW - 10_000,
        kind: 0,
        is_gone: false,
    }
}

/// A first generation that was not good yet.
fn first() -> Workload {
    Workload {
        generation: 1,
        good_generation: None,
        good_template_id: None,
        ..updated()
    }
}

/// A generation that is good already.
fn settled() -> Workload {
    Workload {
        good_generation: Some(2),
        good_template_id: Some(NEW),
        generation_since: NOW - 900_000,
        ..updated()
    }
}

fn task(id: u64, slot: u32, template_id: u64) -> Task {
    Task {
        workload: 7,
        generation: if template_id == NEW { 2 } else { 1 },
        template_id,
        slot,
        state_since: NOW - 9000,
        healthy_since: Some(NOW - 8000),
        ..working_task(id)
    }
}

/// A task that has just been launched.
fn starting(id: u64, slot: u32, template_id: u64) -> Task {
    Task {
        state: TaskState::Starting,
        health: Check::Unknown,
        is_ready: false,
        healthy_since: None,
        ..task(id, slot, template_id)
    }
}

/// A task that failed `ago` ms ago.
fn failed(id: u64, slot: u32, template_id: u64, attempts: u32, ago: u64) -> Task {
    Task {
        state: TaskState::Failed,
        state_since: NOW - ago,
        exit_code: Some(1),
        attempts,
        ..starting(id, slot, template_id)
    }
}

fn plan_at(row: &Workload, spec: &Spec, tasks: &[Task], unreachable: Option<u32>) -> Plan {
    let mut tasks: Vec<&Task> = tasks.iter().collect();
    tasks.sort_by_key(|task| (task.slot, task.id));
    let view = View {
        row,
        want: TargetVersion::for_workload(row),
        spec,
        roster: &crate::DesiredSlots::contiguous(spec.instances),
        reach: None,
        scale_up: None,
        must_stop_first: false,
        failed_gate: None,
        culprits: &Default::default(),
        is_port_fixed: !spec.ports.fixed.is_empty(),
        name: "web",
        now: NOW,
        counted_from: None,
        cluster: &cluster_with(unreachable.map(|id| (id, AgentState::Unreachable))),
        is_volume_blocked: &|_| false,
        fit_after: &|_| Fit::Always,
        has_free_capacity: &|| true,
        restart_of: &|_| None,
        end_of: &|_| Some("could not be started: another program listens at port 8080".to_owned()),
    };
    plan_workload(&view, &tasks)
}

fn plan(row: &Workload, spec: &Spec, tasks: &[Task]) -> Plan {
    plan_at(row, spec, tasks, None)
}

fn slots(plan: &Plan) -> Vec<u32> {
    plan.starts.iter().map(|start| start.slot).collect()
}

fn status_of_plan(plan: &Plan) -> (Health, Rollout, &str, &str) {
    let status = plan.status.as_ref().unwrap();
    (
        status.health,
        status.rollout,
        status.reason.word(),
        status.message.as_str(),
    )
}

#[test]
fn missing_slots_are_started() {
    let plan = plan(&first(), &spec(3), &[task(1, 1, NEW)]);
    assert_eq!(slots(&plan), [0, 2]);
    assert!(plan.kills.is_empty());
    assert_eq!(
        status_of_plan(&plan),
        (
            Health::Progressing,
            Rollout::Progressing,
            "Waiting",
            "1 of 3 healthy; waiting for an offer for web.0"
        )
    );
}

#[test]
fn a_complete_service_is_declared_good_once_and_then_idle() {
    let tasks = [task(1, 0, NEW), task(2, 1, NEW)];
    let whole = plan(&first(), &spec(2), &tasks);
    assert!(whole.is_good);
    assert_eq!(
        status_of_plan(&whole),
        (Health::Healthy, Rollout::Complete, "", "2 of 2 healthy")
    );
    let after = plan(&settled(), &spec(2), &tasks);
    assert!(after.is_idle());
    assert_eq!(after.wake_at, None);
}

#[test]
fn zero_instances_are_healthy_when_nothing_runs() {
    let plan = plan(&first(), &spec(0), &[]);
    assert_eq!(
        status_of_plan(&plan),
        (
            Health::Healthy,
            Rollout::Complete,
            "",
            "scaled to 0 instances"
        )
    );
}

#[test]
fn a_version_with_zero_instances_is_not_declared_good() {
    assert!(!plan(&first(), &spec(0), &[]).is_good);
    assert!(!plan(&updated(), &spec(0), &[]).is_good);
    let scaled_down = Workload {
        good_template_id: Some(NEW),
        ..updated()
    };
    assert!(
        plan(&scaled_down, &spec(0), &[]).is_good,
        "what runs in it has run before"
    );
}

#[test]
fn scaling_down_stops_the_highest_slots() {
    let tasks = [task(1, 0, NEW), task(2, 1, NEW), task(3, 2, NEW)];
    let plan = plan(&settled(), &spec(1), &tasks);
    assert_eq!(
        plan.kills,
        [(2, KillReason::ScaledDown), (3, KillReason::ScaledDown)]
    );
    assert!(!plan.is_good, "not before they are gone");
}

#[test]
fn a_failed_first_attempt_waits_for_the_initial_backoff() {
    let early = plan(&first(), &spec(1), &[failed(1, 0, NEW, 1, 400)]);
    assert_eq!(slots(&early), [] as [u32; 0]);
    assert_eq!(early.wake_at, Some(NOW + 600));
    assert!(status_of_plan(&early).3.contains("exited with status 1"));
    let due = plan(&first(), &spec(1), &[failed(1, 0, NEW, 1, 1000)]);
    assert_eq!(slots(&due), [0]);
}

#[test]
fn the_first_failure_after_a_healthy_run_is_replaced_immediately() {
    let lived = Task {
        healthy_since: Some(NOW - 6000),
        ..failed(1, 0, NEW, 1, 0)
    };
    assert_eq!(
        slots(&plan(&settled(), &spec(1), std::slice::from_ref(&lived))),
        [0]
    );
    let again = Task {
        attempts: 2,
        ..lived.clone()
    };
    assert_eq!(
        plan(&settled(), &spec(1), &[again]).wake_at.unwrap(),
        NOW + 1150
    );
    let long = Task {
        attempts: 9,
        healthy_since: Some(NOW - 60_000),
        ..lived
    };
    assert_eq!(slots(&plan(&settled(), &spec(1), &[long])), [0]);
}

#[test]
fn a_task_stopped_manually_or_by_agent_loss_is_replaced_immediately() {
    let stopped = Task {
        state: TaskState::Killed,
        is_ended_by_hand: true,
        is_stop_asked: true,
        ..failed(1, 0, NEW, 1, 0)
    };
    let lost = Task {
        state: TaskState::Lost,
        is_agent_lost: true,
        ..failed(2, 1, NEW, 5, 0)
    };
    assert_eq!(
        slots(&plan(&settled(), &spec(2), &[stopped, lost.clone()])),
        [0, 1]
    );
    // Any other cause of loss may recur, so it backs off like a failure.
    let without_a_record = Task {
        is_agent_lost: false,
        slot: 0,
        ..lost
    };
    let waiting = plan(&settled(), &spec(1), &[without_a_record]);
    assert!(slots(&waiting).is_empty());
    assert!(waiting.wake_at.is_some_and(|at| at > NOW));
}

#[test]
fn a_crash_signal_is_not_a_manual_stop() {
    let faulted = Task {
        is_ended_by_hand: true,
        exit_code: None,
        ..failed(1, 0, NEW, 1, 0)
    };
    assert_eq!(
        slots(&plan(&settled(), &spec(1), &[faulted])),
        [] as [u32; 0]
    );
}

#[test]
fn a_crash_loop_is_degraded_and_stays_so_while_it_is_tried_again() {
    let waiting = plan(&first(), &spec(1), &[failed(4, 0, NEW, 3, 0)]);
    assert_eq!(
        status_of_plan(&waiting),
        (
            Health::Degraded,
            Rollout::Progressing,
            "CrashLoop",
            "0 of 1 healthy; web.0 exited with status 1, 3 times in a row; retrying after a pause"
        )
    );
    let trying = Task {
        attempts: 4,
        ..starting(5, 0, NEW)
    };
    let trying = plan(&first(), &spec(1), &[failed(4, 0, NEW, 3, 5000), trying]);
    assert_eq!(status_of_plan(&trying).2, "CrashLoop");
    let finished = Task {
        state: TaskState::Finished,
        exit_code: Some(0),
        ..failed(4, 0, NEW, 3, 0)
    };
    let finished = plan(&first(), &spec(1), &[finished]);
    assert!(
        status_of_plan(&finished)
            .3
            .contains("web.0 exited unexpectedly")
    );
}

#[test]
fn a_taken_port_is_named_and_is_not_a_crash_loop() {
    let refused = |times| Task {
        is_port_taken: true,
        exit_code: None,
        ..failed(4, 0, NEW, times, 0)
    };
    let waiting = plan(&first(), &spec(1), &[refused(2)]);
    assert!(slots(&waiting).is_empty());
    assert!(waiting.wake_at.is_some_and(|at| at > NOW));
    assert_eq!(
        status_of_plan(&waiting),
        (
            Health::Progressing,
            Rollout::Progressing,
            "PortsTaken",
            "0 of 1 healthy; web.0 could not be started: another program listens at port 8080, 2 times in a row; retrying after a pause"
        )
    );
    let often = plan(&first(), &spec(1), &[refused(9)]);
    assert_eq!(
        (status_of_plan(&often).0, status_of_plan(&often).2),
        (Health::Degraded, "PortsTaken")
    );
    // Nothing of the version was tried, so its deadline does not run.
    let row = Workload {
        generation_since: NOW - 900_000,
        ..updated()
    };
    let late = plan(&row, &spec(1), &[task(1, 0, OLD), refused(9)]);
    assert!(!late.should_roll_back, "{late:?}");
    assert_eq!(status_of_plan(&late).2, "PortsTaken");
}

#[test]
fn a_taken_static_port_rolls_back_at_the_deadline_without_a_crash_loop() {
    let refused = Task {
        is_port_taken: true,
        exit_code: None,
        ..failed(4, 0, NEW, 9, 0)
    };
    let mut fixed = spec(1);
    fixed.ports.fixed.insert(9090);
    let row = |ago| Workload {
        generation_since: NOW - ago,
        ..updated()
    };
    let tasks = [task(1, 0, OLD), refused];
    let early = plan(&row(599_000), &fixed, &tasks);
    assert_eq!(
        (early.should_roll_back, early.wake_at),
        (false, Some(NOW + 1000))
    );
    assert_eq!(status_of_plan(&early).2, "PortsTaken");
    assert!(plan(&row(600_000), &fixed, &tasks).should_roll_back);
    fixed.update.on_failure = OnFailure::Pause;
    let paused = plan(&row(600_000), &fixed, &tasks);
    assert!(!paused.should_roll_back);
    let (health, rollout, reason, message) = status_of_plan(&paused);
    assert_eq!(
        (health, rollout, reason),
        (Health::Degraded, Rollout::Paused, "PortsTaken")
    );
    assert!(message.ends_with("no progress for 10m"), "{message}");
}

#[test]
fn an_unfit_node_does_not_count_against_the_version() {
    let refused = Task {
        is_machine_unfit: true,
        exit_code: None,
        ..failed(4, 0, NEW, 9, 0)
    };
    let mut fixed = spec(1);
    fixed.ports.fixed.insert(9090);
    let row = Workload {
        generation_since: NOW - 900_000,
        ..updated()
    };
    let late = plan(&row, &fixed, &[task(1, 0, OLD), refused]);
    assert!(!late.should_roll_back, "{late:?}");
    assert_eq!(status_of_plan(&late).2, "MachineUnfit");
}

#[test]
fn an_unhealthy_task_is_stopped_and_its_slot_waits_for_it() {
    let sick = Task {
        health: Check::Unhealthy,
        healthy_since: None,
        ..task(1, 0, NEW)
    };
    let ended = plan(&settled(), &spec(1), std::slice::from_ref(&sick));
    assert_eq!(ended.kills, [(1, KillReason::Unhealthy)]);
    let going = Task {
        is_stop_asked: true,
        ..sick
    };
    let waiting = plan(&settled(), &spec(1), &[going]);
    assert!(waiting.is_idle());
    assert!(
        status_of_plan(&waiting)
            .3
            .contains("waiting for web.0 to stop")
    );
}

#[test]
fn tasks_on_an_unreachable_agent_are_left_alone() {
    let sick = Task {
        health: Check::Unhealthy,
        ..task(1, 0, NEW)
    };
    let plan = plan_at(&settled(), &spec(2), &[sick, task(2, 1, NEW)], Some(1));
    assert!(plan.is_idle());
    assert_eq!(
        status_of_plan(&plan).3,
        "0 of 2 healthy; web.0 is on an agent that cannot be reached"
    );
}

#[test]
fn an_update_surges_by_one_and_takes_the_slot_of_the_task_that_it_replaces() {
    let tasks = [task(1, 0, OLD), task(2, 1, OLD), task(3, 2, OLD)];
    let plan = plan(&updated(), &spec(3), &tasks);
    assert_eq!(slots(&plan), [0]);
    assert!(plan.kills.is_empty());
}

#[test]
fn an_old_task_stops_when_its_successor_is_available() {
    let mut fresh = task(9, 0, NEW);
    fresh.healthy_since = Some(NOW - 4999);
    let tasks = [task(1, 0, OLD), task(2, 1, OLD), fresh.clone()];
    let early = plan(&updated(), &spec(2), &tasks);
    assert!(early.kills.is_empty() && early.starts.is_empty());
    assert_eq!(early.wake_at, Some(NOW + 1));
    assert!(status_of_plan(&early).3.contains("to stay healthy for 5s"));
    fresh.healthy_since = Some(NOW - 5000);
    let tasks = [task(1, 0, OLD), task(2, 1, OLD), fresh];
    let proved = plan(&updated(), &spec(2), &tasks);
    assert_eq!(proved.kills, [(1, KillReason::Replaced)]);
    assert_eq!(slots(&proved), [1]);
}

#[test]
fn without_a_surge_a_task_stops_before_its_successor_starts() {
    let mut spec = spec(3);
    spec.update.leeway.surge = 0;
    spec.update.leeway.away = 1;
    let tasks = [task(1, 0, OLD), task(2, 1, OLD), task(3, 2, OLD)];
    let begun = plan(&updated(), &spec, &tasks);
    assert_eq!(begun.kills, [(1, KillReason::Replaced)]);
    assert!(begun.starts.is_empty(), "not before it has ended");
    let on_its_way = [starting(9, 0, NEW), task(2, 1, OLD), task(3, 2, OLD)];
    assert!(plan(&updated(), &spec, &on_its_way).is_idle());
    let broken = [failed(9, 0, NEW, 3, 0), task(2, 1, OLD), task(3, 2, OLD)];
    assert!(
        plan(&updated(), &spec, &broken).is_idle(),
        "a broken version takes one slot, not all"
    );
}

#[test]
fn without_a_surge_an_old_version_that_never_got_ready_can_be_replaced() {
    let mut spec = spec(3);
    spec.update.leeway.surge = 0;
    spec.update.leeway.away = 1;
    let unready = |id, slot| Task {
        is_ready: false,
        ..task(id, slot, OLD)
    };
    let tasks = [unready(1, 0), unready(2, 1), unready(3, 2)];
    let plan = plan(&updated(), &spec, &tasks);
    assert_eq!(plan.kills, [(1, KillReason::Replaced)]);
}

#[test]
fn a_failing_surge_holds_its_place() {
    let tasks = [task(1, 0, OLD), task(2, 1, OLD), failed(9, 0, NEW, 2, 0)];
    let plan = plan(&updated(), &spec(2), &tasks);
    assert!(plan.is_idle(), "slot 1 is not tried: {:?}", plan.starts);
    assert_eq!(plan.wake_at, Some(NOW + 1150));
}

#[test]
fn starting_tasks_are_superseded_by_a_newer_version() {
    let tasks = [starting(1, 0, OLD), failed(2, 1, OLD, 7, 0)];
    let plan = plan(&updated(), &spec(2), &tasks);
    assert_eq!(plan.kills, [(1, KillReason::Replaced)]);
    assert_eq!(
        slots(&plan),
        [0, 1],
        "an older version's failures do not count"
    );
}

#[test]
fn a_task_of_an_older_generation_with_the_same_template_is_kept() {
    let older = Task {
        generation: 1,
        ..task(1, 0, NEW)
    };
    let plan = plan(&updated(), &spec(1), &[older]);
    assert!(plan.is_good && plan.kills.is_empty() && plan.starts.is_empty());
}

#[test]
fn a_version_without_progress_rolls_back_at_its_deadline() {
    let mut row = updated();
    let tasks = [task(1, 0, OLD), failed(9, 0, NEW, 5, 0)];
    row.generation_since = NOW - 599_999;
    let early = plan(&row, &spec(1), &tasks);
    assert!(!early.should_roll_back);
    assert_eq!(early.wake_at, Some(NOW + 1));
    row.generation_since = NOW - 600_000;
    assert!(plan(&row, &spec(1), &tasks).should_roll_back);
}

#[test]
fn the_deadline_restarts_with_each_task_that_becomes_healthy() {
    let mut row = updated();
    row.generation_since = NOW - 900_000;
    let tasks = [task(1, 1, OLD), task(8, 0, NEW), starting(9, 1, NEW)];
    let going = plan(&row, &spec(2), &tasks);
    assert!(!going.should_roll_back);
    assert_eq!(going.wake_at, Some(NOW - 8000 + 600_000));
}

#[test]
fn a_quarantined_generation_rolls_back_to_the_good_one() {
    let row = Workload {
        quarantined_generation: Some(2),
        ..updated()
    };
    assert_eq!(
        TargetVersion::for_workload(&row),
        TargetVersion {
            generation: 1,
            template_id: OLD,
            is_rollback: true
        }
    );
    let tasks = [task(1, 0, OLD), starting(9, 0, NEW), task(10, 1, NEW)];
    let plan = plan(&row, &spec(2), &tasks);
    assert_eq!(plan.kills, [(9, KillReason::Replaced)]);
    assert_eq!(slots(&plan), [1], "the good version comes back by a surge");
    assert!(!plan.is_good);
    assert_eq!(
        status_of_plan(&plan),
        (
            Health::Degraded,
            Rollout::RolledBack,
            "RolledBack",
            "generation 2 did not become healthy in time and was rolled back; generation 1 runs: 1 of 2 healthy"
        )
    );
}

#[test]
fn a_failing_first_version_keeps_being_retried() {
    let mut row = first();
    row.generation_since = NOW - 900_000;
    let plan = plan(&row, &spec(1), &[failed(9, 0, NEW, 2, 2000)]);
    assert!(!plan.should_roll_back);
    assert_eq!(slots(&plan), [0]);
    assert_eq!(
        (status_of_plan(&plan).0, status_of_plan(&plan).2),
        (Health::Degraded, "ProgressDeadline")
    );
}

#[test]
fn a_scale_up_without_capacity_is_not_rolled_back() {
    let mut row = updated();
    row.good_template_id = Some(NEW);
    row.generation_since = NOW - 900_000;
    let older = Task {
        healthy_since: Some(NOW - 890_000),
        ..task(1, 0, NEW)
    };
    let plan = plan(&row, &spec(2), &[older]);
    assert!(!plan.should_roll_back);
    assert_eq!(status_of_plan(&plan).0, Health::Progressing);
    assert_eq!(plan.wake_at, None, "time alone changes nothing");
}

#[test]
fn a_version_waiting_for_capacity_is_not_rolled_back() {
    let mut row = updated();
    row.generation_since = NOW - 990_000;
    let tasks = [task(1, 0, OLD)];
    let waiting = plan(&row, &spec(1), &tasks);
    assert!(!waiting.should_roll_back);
    assert_eq!(slots(&waiting), [0]);
    assert_eq!(status_of_plan(&waiting).0, Health::Progressing);
    assert_eq!(waiting.counted_from, Some(NOW), "once something is tried");
}

#[test]
fn the_deadline_pauses_while_a_failed_slot_waits_for_capacity() {
    let mut row = updated();
    row.generation_since = NOW - 700_000;
    // Tried once, 400 s ago. Its backoff ended 399 s ago, and there has been no capacity since.
    let tasks = [task(1, 0, OLD), failed(9, 0, NEW, 1, 400_000)];
    let waiting = plan(&row, &spec(1), &tasks);
    assert!(!waiting.should_roll_back);
    assert_eq!(waiting.counted_from, Some(NOW - 700_000 + 399_000));
    let tried_on = [task(1, 0, OLD), failed(9, 0, NEW, 1, 500)];
    assert!(plan(&row, &spec(1), &tried_on).should_roll_back);
}

#[test]
fn pausing_keeps_serving_tasks_and_stops_retrying() {
    let mut row = updated();
    row.generation_since = NOW - 900_000;
    let mut spec = spec(2);
    spec.update.on_failure = OnFailure::Pause;
    let tasks = [task(1, 0, OLD), task(2, 1, OLD), failed(9, 0, NEW, 2, 9000)];
    let plan = plan(&row, &spec, &tasks);
    assert!(plan.is_idle());
    assert_eq!(
        (status_of_plan(&plan).0, status_of_plan(&plan).1),
        (Health::Degraded, Rollout::Paused)
    );
}

#[test]
fn terminated_tasks_are_forgotten_except_the_newest_and_the_last_failure() {
    let killed = Task {
        state: TaskState::Killed,
        is_stop_asked: true,
        ..failed(3, 0, OLD, 1, 9000)
    };
    let tasks = [
        failed(1, 0, OLD, 1, 9000),
        failed(2, 0, OLD, 2, 9000),
        killed,
        task(4, 0, NEW),
    ];
    let plan = plan(&settled(), &spec(1), &tasks);
    assert_eq!(plan.forgets, [1, 3]);
}

#[test]
fn missing_offers_are_reported_after_a_delay() {
    let waiting = |ago: u64| {
        let mut row = first();
        row.generation_since = NOW - ago;
        let mut plan = plan(&row, &spec(2), &[]);
        let unmet = plan.starts.clone();
        plan.report_missing_offers(&unmet, "0.5 cpus and 256Mi", NOW);
        plan
    };
    assert_eq!(waiting(1000).wake_at, Some(NOW + 1000));
    let text = "0 of 2 healthy; no offers for 2 tasks of 0.5 cpus and 256Mi";
    assert_eq!(status_of_plan(&waiting(2000)).3, text);
}
