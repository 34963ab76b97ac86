//! The leader's loop over Routes.
//!
//! *Flow*: each pass derives the status of every Route, starts the certificate jobs that are due,
//! and proposes the statuses that differ. *Guarantees*: a pass never waits for a CA or a secret.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_model::feature::Feature;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::route::{ROUTE, RouteSpec};
use kelson_state::State;
use kelson_state::command::{Command, RecordRouteStatuses};
use kelson_state::object::Status;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::certificates::Certificates;
use super::condition::{Condition, status};
use super::jobs::Jobs;
use super::reachability::Ingresses;
use super::{backends, passwords};
use crate::handle::leader_term::LeaderTerm;

/// Coalesces state changes.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// Notices finished jobs and renewals without a state change.
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps a command within the size of a log entry.
const STATUSES_PER_ENTRY: usize = 50;
const FORWARDED: &str = "its Environment has moved, and its traffic goes on to that cluster";

/// Runs while this member leads; returns when the log has stopped.
pub(crate) async fn run_routes(kernel: LeaderTerm) {
    let (mut states, mut jobs) = (kernel.watch(), Jobs::new(kernel.clone()));
    loop {
        let state = states.borrow_and_update().clone();
        let changed = pass(&kernel, &state, &mut jobs);
        drop(state);
        for statuses in changed.chunks(STATUSES_PER_ENTRY).map(<[_]>::to_vec) {
            match kernel
                .propose(Command::RecordRouteStatuses(RecordRouteStatuses {
                    statuses,
                }))
                .await
            {
                Ok(_) => {}
                Err(error) if error.has_stopped() => return,
                Err(error) => warn!(%error, "cannot record the health of Routes; will retry"),
            }
        }
        sleep(MIN_INTERVAL).await;
        if let Ok(Err(_)) = timeout(MAX_INTERVAL, states.changed()).await {
            return;
        }
    }
}

fn pass(kernel: &LeaderTerm, state: &State, jobs: &mut Jobs) -> Vec<(ObjectKey, Status)> {
    let mut changed = Vec::new();
    if !state.has(Feature::Routes) {
        return changed;
    }
    let mut by_pool = BTreeMap::new();
    let mut certificates = Certificates::new(state, kernel.wall(), jobs);
    for (key, route) in state
        .objects_of_kind(ROUTE)
        .filter(|(key, _)| state.is_route(key))
    {
        let conditions = match RouteSpec::from_spec(&route.spec) {
            Err(why) => vec![Condition(Health::Degraded, "Invalid", why)],
            // Its challenges go to the other cluster too, so a renewal could only fail.
            Ok(_) if state.forwarding(route).is_some() => {
                vec![Condition(
                    Health::Healthy,
                    "Forwarded",
                    FORWARDED.to_owned(),
                )]
            }
            Ok(spec) => {
                let checked = (
                    certificates.check(key, &spec),
                    passwords::check(certificates.jobs, key, &spec),
                );
                // The previous leader's status stays until the secrets are read.
                let (Ok(certificate), Ok(password_file)) = checked else {
                    continue;
                };
                let ingresses = by_pool
                    .entry(spec.ingress_pool.clone())
                    .or_insert_with(|| Ingresses::new(state, spec.ingress_pool.as_deref()));
                let targets = spec.backends().map(|it| it.1).filter(|it| it.weight > 0);
                let unready = targets.filter_map(|it| {
                    backends::check(state, kernel.now(), route, &it)
                        .or_else(|| ingresses.check_backend(&key.namespace, &it))
                });
                unready
                    .chain(ingresses.check_tls(&key.namespace, &spec))
                    .chain(backends::check_tls(&spec))
                    .chain(backends::check_subsets(state, route, &spec))
                    .chain(certificate)
                    .chain(password_file)
                    .chain(ingresses.check_route(&spec))
                    .chain(ingresses.check_nodes())
                    .collect()
            }
        };
        let status = status(route.generation, conditions.into_iter());
        if status != route.status {
            changed.push((key.clone(), status));
        }
    }
    certificates.maintain(kernel.secret_keys().pop().map(|it| it.key));
    jobs.cancel_unwanted();
    changed
}
