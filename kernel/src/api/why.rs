//! The HTTP handler of `kelson why`.

use axum::Extension;
use axum::extract::State as Shared;
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::object::Namespace;
use kelson_model::report::{LoopReport, LoopState};
use kelson_model::view::{Explanation, WhyReport};
use kelson_scheduling::explain::{Glance, explain_absent, explain_glanced, explain_unwell};
use kelson_state::access::Who;
use kelson_state::endpoints::explain_endpoints;

use crate::api::http::{Answered, Asked, Failure, reply};
use crate::api::reads;
use crate::kernel::Kernel;

/// What keeps the kernel from doing anything about any object.
fn blocked(kernel: &Kernel) -> impl Iterator<Item = Explanation> {
    let late = kernel.hearts().late().into_iter();
    let is_blocked = |one: &LoopReport| one.state == LoopState::Blocked;
    late.filter(is_blocked).map(|one| Explanation {
        reason: "KernelBlocked".to_owned(),
        message: one.to_string(),
    })
}

pub(super) async fn why(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let state = asked.state(&kernel).await?;
    let namespace = asked
        .namespace()?
        .unwrap_or_else(Namespace::default_namespace);
    let state = reads::as_seen_by(&kernel, &who, state, Some(&namespace));
    let found = asked.object(&state).map(|object| object.key.clone());
    let missing = match found {
        Ok(object) => {
            let (key, now) = (object.clone(), kernel.now());
            // Rounds wait for this, and not for the look at all agents and tasks.
            let glance = Glance::of(&state, &kernel.memory(), &key, now);
            let limit = (!reads::reads_all(&kernel, &who)).then_some(namespace);
            let explain = move || {
                let mut lines = explain_glanced(&state, &glance, &key, now).unwrap_or_default();
                lines.extend(explain_unwell(&state, &key, limit.as_ref()));
                let object = state.objects.get(&key);
                lines.extend(
                    object
                        .into_iter()
                        .flat_map(|it| explain_endpoints(&state, it)),
                );
                lines
            };
            let lines = blocking(explain).await;
            let lines = lines.map_err(|error| Failure::unavailable(error.to_string()))?;
            return reply(WhyReport {
                object,
                lines: blocked(&kernel).chain(lines).collect(),
            });
        }
        Err(missing) => missing,
    };
    // What was never accepted may still be known to its source; its kind need not be named then.
    let Some(name) = &asked.name else {
        return Err(missing);
    };
    match explain_absent(&state, asked.kind.as_deref(), &namespace, name) {
        Some(absent) => reply(WhyReport {
            object: absent.key,
            lines: blocked(&kernel).chain(absent.lines).collect(),
        }),
        None => Err(missing),
    }
}
