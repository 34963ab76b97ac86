//! GET /v1/overview: problems, rollouts and capacity.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State as Shared;
use kelson_model::object::{Health, Namespace, RolloutState, Sync};
use kelson_model::report::{ObjectStatus, StatusReport, TaskCounts};
use kelson_model::resources::Resources;
use kelson_model::summary::{AgentSummary, Overview, Problem};
use kelson_model::task::{StopReason, TaskState};
use kelson_state::TaskRef;
use kelson_state::access::Who;
use kelson_state::object::Object;
use kelson_state::{State, report};

use crate::api::http::{Answered, Asked, offload, reply};
use crate::api::lists::agents::Availability;
use crate::api::lists::objects::{health_rank, read_status};
use crate::api::lists::tasks::is_unhealthy;
use crate::api::{reads, views};
use crate::kernel::Kernel;

/// The length of each list in the response.
const MAX_ROWS: usize = 20;
/// The reasons of a progressing workload that is not making progress.
const STALLED: [&str; 5] = [
    "CrashLoop",
    "MachineUnfit",
    "NoOffers",
    "PortsTaken",
    "Unplaceable",
];

pub(crate) async fn get(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let (state, status) = read_status(&kernel, &who, &asked).await?;
    let (namespace, reads_all) = (asked.namespace()?, reads::reads_all(&kernel, &who));
    offload(move || {
        let cluster = reads_all.then(|| agent_summary(&state));
        reply(overview(&state, namespace.as_ref(), status, cluster))
    })
    .await
}

fn overview(
    state: &State,
    namespace: Option<&Namespace>,
    status: StatusReport,
    cluster: Option<AgentSummary>,
) -> Overview {
    let (mut workloads, mut kinds) = (BTreeMap::new(), BTreeMap::new());
    let (mut tasks, mut out_of_sync) = (TaskCounts::default(), 0);
    let (mut problems, mut rollouts) = (Vec::new(), Vec::new());
    let objects = state.objects.values().map(|it| &**it);
    for object in objects.filter(|it| namespace.is_none_or(|wanted| it.key.namespace == *wanted)) {
        let row = report::object_status(state, object);
        if object.workload.is_some() {
            *workloads.entry(row.health.to_string()).or_default() += 1;
            tasks.desired = tasks.desired.saturating_add(row.tasks.desired);
            tasks.running += row.tasks.running;
            tasks.healthy += row.tasks.healthy;
            tasks.finished += row.tasks.finished;
        }
        out_of_sync += usize::from(row.sync == Sync::OutOfSync);
        let rollout = row.rollout.map(|it| it.state);
        if is_problem(&row) {
            problems.push((health_rank(row.health), object));
        } else if matches!(
            rollout,
            Some(RolloutState::Progressing | RolloutState::Paused)
        ) {
            rollouts.push(object);
        }
        *kinds.entry(row.kind).or_default() += 1;
    }
    problems.sort_by_key(|(rank, object)| (*rank, Reverse(object.changed_at)));
    rollouts.sort_by_key(|object| Reverse(object.changed_at));
    let first_problems = problems.iter().take(MAX_ROWS).map(|(_, object)| Problem {
        object: report::object_status(state, object),
        task: failing_task(state, object).map(|it| report::task_row(state, it)),
    });
    let first_rollouts = rollouts.iter().take(MAX_ROWS);
    Overview {
        status,
        workloads,
        kinds,
        tasks,
        out_of_sync,
        open_drift: report::drift_report(state, namespace).summary.open,
        problems: first_problems.collect(),
        problem_count: problems.len(),
        rollouts: first_rollouts
            .map(|it| report::object_status(state, it))
            .collect(),
        rollout_count: rollouts.len(),
        requested: match namespace {
            Some(namespace) => state.held_in(namespace.as_str()),
            None => state
                .agents
                .values()
                .fold(Resources::default(), |sum, it| sum.plus(&it.used)),
        },
        cluster,
    }
}

fn is_problem(row: &ObjectStatus) -> bool {
    let is_rolled_back = row.rollout.map(|it| it.state) == Some(RolloutState::RolledBack);
    let is_stalled = STALLED.contains(&row.reason.as_deref().unwrap_or_default());
    match row.health {
        Health::Degraded | Health::Missing | Health::Unknown => true,
        Health::Progressing | Health::Healthy => is_rolled_back || is_stalled,
        Health::Suspended => false,
    }
}

/// The task whose log most likely explains a problem.
fn failing_task<'a>(state: &'a State, object: &Object) -> Option<TaskRef<'a>> {
    let failing = state.tasks_of(object.workload?).filter(|task| {
        task.state() == TaskState::Failed
            || is_unhealthy(*task)
            || task
                .stop()
                .is_some_and(|it| it.reason == StopReason::Unhealthy)
    });
    failing.max_by_key(|it| it.id())
}

fn agent_summary(state: &State) -> AgentSummary {
    let with = |wanted| {
        state
            .agents
            .values()
            .filter(move |it| Availability::of(it) == wanted)
    };
    let notable = with(Availability::Unreachable).chain(with(Availability::Draining));
    AgentSummary {
        capacity: state.capacity(),
        ready: with(Availability::Ready).count(),
        unreachable: with(Availability::Unreachable).count(),
        cordoned: with(Availability::Cordoned).count(),
        draining: with(Availability::Draining).count(),
        agents: notable
            .take(MAX_ROWS)
            .map(|it| views::agent_view(state, it))
            .collect(),
    }
}
