//! The HTTP handler of `kelson why`.

use axum::Extension;
use axum::extract::State as Shared;
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::object::Namespace;
use kelson_model::report::{LoopReport, LoopState};
use kelson_model::view::{Explanation, WhyReport};
use kelson_scheduling::explain::connection::{Destination, explain_connection};
use kelson_scheduling::explain::{
    METRICS_MISSING, SeatSnapshot, explain_absent, explain_autoscale, explain_from_snapshot,
    explain_unhealthy,
};
use kelson_state::authz::Requester;
use kelson_state::endpoints::explain_endpoints;
use kelson_state::object::Object;
use kelson_state::report::{explain_symptom, object_status};

use crate::api::http::{HttpError, HttpResult, QueryParams, reply};
use crate::api::read_consistency;
use crate::handle::kernel::Kernel;

/// Reports blocked kernel loops, which affect every object.
fn blocked(kernel: &Kernel) -> impl Iterator<Item = Explanation> {
    let late = kernel.watchdog().unhealthy().into_iter();
    let is_blocked = |one: &LoopReport| one.state == LoopState::Blocked;
    late.filter(is_blocked).map(|one| Explanation {
        reason: "KernelBlocked".to_owned(),
        message: one.to_string(),
    })
}

pub(crate) async fn why(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
) -> HttpResult {
    let state = params.state(&kernel).await?;
    let namespace = params
        .namespace()?
        .unwrap_or_else(Namespace::default_namespace);
    let state = read_consistency::as_seen_by(&kernel, &who, state, Some(&namespace));
    if let Some(to) = &params.to {
        let to: Destination = to.parse().map_err(HttpError::bad_request)?;
        let object = Object::clone(params.object(&state)?);
        let report = blocking(move || {
            let (is_reachable, lines) = explain_connection(&state, &object, &to);
            WhyReport {
                object: object.key,
                lines,
                is_reachable: Some(is_reachable),
                autoscale: None,
                scale_inputs: Vec::new(),
            }
        });
        return reply(
            report
                .await
                .map_err(|error| HttpError::unavailable(error.to_string()))?,
        );
    }
    let found = params.object(&state).map(|object| object.key.clone());
    let missing = match found {
        Ok(object) => {
            let (key, now, wall) = (object.clone(), kernel.now(), kernel.wall());
            // Hold the round lock only for this copy, not for the scan of agents and tasks.
            let round_view = SeatSnapshot::capture(&state, &kernel.memory(), &key, now);
            let limit = (!read_consistency::reads_all(&kernel, &who)).then_some(namespace);
            let workload = state.objects.get(&key).and_then(|it| it.workload);
            let latest =
                workload.and_then(|it| kernel.metrics().autoscaler().latest().get(&it).cloned());
            let explain = move || {
                let mut lines =
                    explain_from_snapshot(&state, &round_view, &key, now).unwrap_or_default();
                lines.extend(explain_unhealthy(&state, &key, limit.as_ref()));
                let object = state.objects.get(&key);
                if let Some(symptom) = object.and_then(|it| explain_symptom(&state, it, wall)) {
                    lines.retain(|it| it.reason != "AsItShouldBe");
                    lines.push(symptom);
                }
                lines.extend(
                    object
                        .into_iter()
                        .flat_map(|it| explain_endpoints(&state, it)),
                );
                let scaled = object.filter(|it| it.scale.is_some());
                (
                    lines,
                    scaled.and_then(|it| object_status(&state, it).autoscale),
                )
            };
            let explained = blocking(explain).await;
            let (mut lines, autoscale) =
                explained.map_err(|error| HttpError::unavailable(error.to_string()))?;
            if let Some(status) = &autoscale {
                lines.extend(explain_autoscale(status, latest.as_ref()));
                if lines.iter().any(|it| it.reason == METRICS_MISSING) {
                    lines.retain(|it| it.reason != "AsItShouldBe");
                }
            }
            return reply(WhyReport {
                object,
                is_reachable: None,
                lines: blocked(&kernel).chain(lines).collect(),
                autoscale,
                scale_inputs: latest.map(|it| it.inputs).unwrap_or_default(),
            });
        }
        Err(missing) => missing,
    };
    // A source may know of an object that was never accepted. The kind is optional in that case.
    let Some(name) = &params.name else {
        return Err(missing);
    };
    match explain_absent(&state, params.kind.as_deref(), &namespace, name) {
        Some(absent) => reply(WhyReport {
            object: absent.key,
            autoscale: None,
            scale_inputs: Vec::new(),
            is_reachable: None,
            lines: blocked(&kernel).chain(absent.lines).collect(),
        }),
        None => Err(missing),
    }
}
