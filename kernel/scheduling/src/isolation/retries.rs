//! Decides when an isolated workload is released.
//!
//! A changed or removed workload is released immediately. Any other is retried on a throw-away
//! instance, so a retry that fails aborts no turn of the other workloads.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::WorkloadId;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{SchedulerHost, TurnRequest};
use kelson_state::State;
use kelson_state::command::IsolateWorkload;
use kelson_state::record::{Framework, Isolation, Seat, WorkloadFailure};

use super::budgets::{Overuse, with_ample_state};
use super::error_of;
use crate::round::plan_query;
use crate::view::{StateView, objects_of};

/// The first and the longest delay of a retry; it doubles in between.
const INITIAL_DELAY: Millis = Millis(10_000);
const MAX_DELAY: Millis = Millis(300_000);

/// Releases the workloads that have changed or gone since they were isolated.
pub fn outdated(state: &State) -> Vec<IsolateWorkload> {
    isolated(state)
        .filter(|(seat, id, it)| state.failed_object(&seat.id, *id, &it.failure).is_none())
        .map(|(seat, workload, _)| IsolateWorkload {
            seat: seat.id.clone(),
            workload,
            failure: None,
        })
        .collect()
}

fn isolated(state: &State) -> impl Iterator<Item = (&Seat, WorkloadId, &Isolation)> {
    let seats = state.seats.values().filter(|it| !it.isolated.is_empty());
    seats.flat_map(|seat| {
        seat.isolated
            .iter()
            .map(move |(id, it)| (&**seat, *id, &**it))
    })
}

/// The leader's schedule of retries.
#[derive(Default)]
pub struct Retries {
    backoffs: BTreeMap<WorkloadId, Backoff>,
}

struct Backoff {
    due: ClusterTime,
    delay: Millis,
    /// As of the last retry. A new component, configuration or limit is tried immediately.
    framework: Arc<Framework>,
}

impl Retries {
    /// Returns the retries that are due, and schedules their successors.
    pub fn take_due(&mut self, state: &State, now: ClusterTime) -> Vec<Retry> {
        let mut due = Vec::new();
        // A back-off outlasts a release, in case the workload fails again soon.
        self.backoffs.retain(|_, it| now.since(it.due) <= MAX_DELAY);
        for (seat, workload, isolation) in isolated(state) {
            // The first turn after an upgrade must match its dry run, which hid the workload.
            let framework = state.frameworks.get(&seat.id.framework);
            let Some(framework) = framework.filter(|_| state.untried(seat).is_none()) else {
                continue;
            };
            // A skipped workload stays hidden, so its retry would prove nothing.
            let object = state.object_of(workload);
            if object.is_some_and(|it| state.is_skipped(&seat.id, it)) {
                continue;
            }
            let failure = &isolation.failure;
            if !failure.is_retried && framework.component.as_ref() == Some(&failure.component) {
                continue;
            }
            let after = |delay| Backoff {
                due: now.after(delay),
                delay,
                framework: Arc::clone(framework),
            };
            let backoff = self
                .backoffs
                .entry(workload)
                .or_insert_with(|| after(INITIAL_DELAY));
            if backoff.due <= now || backoff.framework != *framework {
                *backoff = after(Millis(backoff.delay.0 * 2).min(MAX_DELAY));
                due.extend(Retry::plan(state, seat, workload, isolation, now));
            }
        }
        due
    }
}

/// A probe that shows an isolated workload to its scheduler.
pub struct Retry {
    /// The turn to run.
    pub request: TurnRequest,
    /// The same with all other workloads hidden. A busy one could postpone the failure.
    alone: TurnRequest,
    state: State,
    /// The seat as after the release.
    released: Seat,
    workload: WorkloadId,
    failure: WorkloadFailure,
}

impl Retry {
    fn plan(
        state: &State,
        seat: &Seat,
        workload: WorkloadId,
        isolation: &Isolation,
        now: ClusterTime,
    ) -> Option<Self> {
        let mut request = plan_query(state, &seat.id, now)?;
        let mut view = StateView::new(state, &seat.id);
        view.hidden.remove(&workload);
        // It gets as many messages as the first turn after a release would.
        let mut released = seat.clone();
        released.isolated.remove(&workload);
        released.messages.clear();
        released.requeue(isolation);
        let last = released.delivery_cutoff().unwrap_or(state.index);
        for (at, message) in &isolation.messages {
            if *at <= last {
                request.messages.push(message.clone());
            } else {
                view.undelivered.insert(message.task);
            }
        }
        view.fill_state(&mut request);
        request.view = Arc::new(view.clone());
        let all = objects_of(state, &seat.id).filter_map(|(_, it)| it.workload);
        view.hidden.extend(all.filter(|it| *it != workload));
        let mut alone = request.clone();
        view.fill_state(&mut alone);
        alone.view = Arc::new(view);
        Some(Self {
            state: state.clone(),
            released,
            alone,
            request,
            workload,
            failure: isolation.failure.clone(),
        })
    }

    /// Returns the command that releases the workload, or records a new component's error. Blocks.
    ///
    /// # Errors
    /// The error of the same component, which still fails.
    pub fn run(self, host: &dyn SchedulerHost) -> Result<IsolateWorkload, String> {
        let Self {
            state,
            released,
            alone,
            request,
            workload,
            failure,
        } = self;
        let error = |request: &TurnRequest| {
            let result = host.turn(&with_ample_state(request));
            error_of(request, &result, workload).or_else(|| {
                let outcome = result.as_ref().ok()?;
                Overuse::after_release(&state, &released, outcome, workload).map(Overuse::error)
            })
        };
        let failure = match error(&alone).or_else(|| error(&request)) {
            Some(error) if request.component == failure.component => return Err(error),
            Some(error) => Some(WorkloadFailure {
                component: request.component,
                error,
                ..failure
            }),
            None => None,
        };
        Ok(IsolateWorkload {
            seat: request.seat,
            workload,
            failure,
        })
    }
}
