//! The kind: keeps driver and workers running, and carries messages between them and the plan.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::{
    Amount, Framework, Health, KillReason, Message, Problem, field, Rolling, Rollout, Slots, Span, Spec,
    Status, Task, TaskState, Turn, Work,
};
use serde::Deserialize;

use crate::plan::{Block, Plan, Said};

/// The slot of the driver; workers have those behind it.
const DRIVER: u32 = 0;
/// The longest message, as the scheduler API defines it.
const MESSAGE_BYTES: usize = 4096;
/// Bytes that are kept of the words of a failure.
const FAILURE_BYTES: usize = 500;
/// Operations of a turn that orders leave for the status.
const SPARE_OPERATIONS: u32 = 4;

/// A program that runs once, with workers that compute its datasets.
#[derive(Deserialize, schemars::JsonSchema)]
struct Spark {
    /// How many workers it has. It goes on with fewer.
    #[schemars(range(min = 1, max = 64))]
    workers: u32,
}

impl Spec for Spark {
    const KEPT_BYTES: u64 = 64 << 10;

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        match whole.get("ports").and_then(Value::as_array).map(Vec::len) {
            Some(1) => Vec::new(),
            _ => vec![Problem::new(field!(ports), "must have one port, for blocks")],
        }
    }

    /// A task waits for an answer before it says more, so its last message is all there is.
    fn hear(workload: u64, turn: &mut Turn<'_>, said: &[Message]) {
        if let Some(last) = said.last()
            && let Ok(mut said) = Said::deserialize(&last.body)
        {
            if let Said::Failed(why) = &mut said {
                why.truncate(why.floor_char_boundary(FAILURE_BYTES));
            }
            turn.keep(workload, &inbox(last.task), &(last.number, said));
        }
    }

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let (workload, tasks) = (work.row.id, work.tasks.clone());
        // A group of its own, since `Slots` forgets these tasks whatever becomes of the rest.
        work.turn.together(|turn| {
            let ended = tasks.iter().filter(|task| task.state.is_terminal());
            ended.for_each(|task| turn.discard(workload, &inbox(task.id)));
        });
        let mut plan: Plan = work.kept("plan")?.unwrap_or_default();
        let driver = tasks.iter().rfind(|task| task.slot == DRIVER);
        if let Some(driver) = driver.filter(|task| is_end(task, work)) {
            merge_terminated(driver, &plan, work);
            return Ok(());
        }
        // Two versions of a program cannot work together, so all tasks are replaced at once.
        let at_once = Rolling {
            max_unavailable: Amount::Count(self.workers + 1),
            max_surge: Amount::Count(0),
            min_healthy_time: Span(5000),
        };
        Slots::count(self.workers + 1).rolling(at_once).keep(work);

        let is_ours = |task: &&Task| task.is_live() && task.template_id == work.row.template_id;
        let live: Vec<&Task> = tasks.iter().copied().filter(is_ours).collect();
        learn(&mut plan, &live, work)?;
        for task in &plan.given_up {
            work.kill(*task, KillReason::Unhealthy);
        }
        give_orders(&mut plan, &live, work);
        work.keep("plan", &plan);

        let is_worker = |task: &Task| task.slot != DRIVER && !plan.given_up.contains(&task.id);
        let workers = live.iter().filter(|it| is_worker(it) && it.is_working());
        let doing = match (plan.driver, plan.jobs, plan.progress()) {
            (None, ..) => "no driver".to_owned(),
            (_, 0, _) => "no job yet".to_owned(),
            (_, job, (there, all)) => format!("job {job}: {there} of {all} blocks"),
        };
        let message = format!("{doing}, {} of {} workers", workers.count(), self.workers);
        say(work, None, message);
        Ok(())
    }
}

/// Under which name the last message of a task is kept.
fn inbox(task: u64) -> String {
    format!("said/{task}")
}

/// Whether a driver has ended the program. One that was lost, or ended by others, begins again.
fn is_end(driver: &Task, work: &Work<'_, '_>) -> bool {
    driver.template_id == work.row.template_id
        && matches!(driver.state, TaskState::Finished | TaskState::Failed)
        && !driver.is_agent_lost
        && !driver.is_refused()
}

/// Ends the workers. The driver's row stays, so that what it has printed can be read, and the
/// program is over until the template is another.
fn merge_terminated(driver: &Task, plan: &Plan, work: &mut Work<'_, '_>) {
    for task in work.tasks.clone().iter().filter(|it| it.id != driver.id) {
        if task.state.is_terminal() {
            work.forget(task.id);
        } else if task.is_live() {
            work.kill(task.id, KillReason::ScaledDown);
        }
    }
    let is_success = driver.state == TaskState::Finished;
    let message = if is_success {
        let (jobs, computed, lost) = (plan.jobs, plan.computed, plan.lost);
        format!("jobs: {jobs}, blocks computed: {computed}, lost: {lost}")
    } else {
        let how = work.turn.read.end_of(driver.id).unwrap_or_default();
        format!("the driver has failed: {how}")
    };
    say(work, Some(is_success), message);
}

/// Tells the plan what tasks have said, and which are left.
fn learn(plan: &mut Plan, live: &[&Task], work: &mut Work<'_, '_>) -> Result<(), String> {
    plan.follow(live.iter().find(|it| it.slot == DRIVER).map(|it| it.id));
    for task in live {
        if let Some((number, said)) = work.kept(&inbox(task.id))? {
            plan.hear(task.id, number, said);
        }
        // To compute its blocks again is quicker than to wait until it counts as lost.
        if task.slot != DRIVER && !work.cluster.is_reachable(task.agent) {
            plan.given_up.insert(task.id);
        }
    }
    plan.retain(&live.iter().map(|task| task.id).collect());
    Ok(())
}

/// Sends idle tasks their next orders, as many as the turn has room for.
fn give_orders(plan: &mut Plan, live: &[&Task], work: &mut Work<'_, '_>) {
    let working = live.iter().filter(|task| task.is_working());
    let orders = plan.assign(working.map(|task| task.id));
    if !orders.is_empty() {
        let ids: Vec<u64> = live.iter().map(|task| task.id).collect();
        let endpoints = work.turn.read.endpoints(&ids).into_iter();
        let peers = endpoints.map(|it| (it.task, json!([it.address, it.port, it.task])));
        let peers: BTreeMap<u64, Value> = peers.collect();
        for (task, block) in orders {
            let order = order(plan, block, &peers);
            if order.to_string().len() > MESSAGE_BYTES {
                plan.fail("an order is too long: take fewer workers or partitions".to_owned());
                break;
            }
            if !send(task, &order, work) {
                break;
            }
            plan.orders.insert(task, block);
        }
    }
    if let Some((driver, why)) = plan.driver.zip(plan.failure.as_ref())
        && send(driver, &json!({"failed": why}), work)
    {
        plan.failure = None;
    }
}

/// What a task is told: a block, whom to ask for the code, and who has each block that it reads.
fn order(plan: &Plan, (stage, partition): Block, peers: &BTreeMap<u64, Value>) -> Value {
    let inputs = plan.inputs(stage);
    let holders: BTreeSet<u64> = inputs.iter().flat_map(|(_, it)| it).copied().collect();
    let holders = Vec::from_iter(holders);
    let place = |task: &u64| holders.partition_point(|other| other < task);
    let places = |(id, all): &(u32, Vec<u64>)| (*id, all.iter().map(place).collect::<Vec<_>>());
    json!({
        "job": plan.jobs,
        "stage": stage,
        "partition": partition,
        "driver": plan.driver.and_then(|task| peers.get(&task)),
        "peers": holders.iter().map(|task| peers.get(task)).collect::<Vec<_>>(),
        "inputs": inputs.iter().map(places).collect::<Vec<_>>(),
    })
}

/// Returns whether the turn had room for the message; where not, another follows at once.
fn send(task: u64, message: &Value, work: &mut Work<'_, '_>) -> bool {
    let has_room = work.turn.operations_left() > SPARE_OPERATIONS
        && work.turn.bytes_left() > Spark::KEPT_BYTES + 2 * MESSAGE_BYTES as u64;
    match has_room {
        true => work.turn.send(task, message),
        false => work.wake_at(work.turn.now),
    }
    has_room
}

/// Says the status in place of that of `Slots`: what is to end is not healthy until it has.
fn say(work: &mut Work<'_, '_>, is_success: Option<bool>, message: String) {
    let (health, rollout, reason) = match is_success {
        None => (Health::Progressing, Rollout::Progressing, "Running"),
        Some(true) => (Health::Healthy, Rollout::Complete, "Complete"),
        Some(false) => (Health::Degraded, Rollout::Paused, "Failed"),
    };
    work.say(Status {
        generation: work.row.generation,
        health,
        rollout,
        reason: reason.to_owned(),
        message,
    });
}

kelson_sdk::export_framework!(Whole = Framework::new("spark-mini", "0.1.0").kind::<Spark>());
