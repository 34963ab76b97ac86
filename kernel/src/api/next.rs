//! What a kernel says and takes that is one version newer than this one, for tests: under them a
//! cluster goes from one version to the other, and agents and clients of this one go on.
//!
//! What is new in the log is the core's, see its feature `next`.

use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::routing::post;
use axum::{Extension, Router};
use kelson_model::id::MemberId;
use kelson_model::principal::Principal;
use kelson_state::State;
use kelson_state::access::Who;
use kelson_state::command::{Command, Note};
use kelson_state::version::CLUSTER_VERSION;
use serde_json::Value;

use super::http::{Answered, reply};
use super::tokens::done;
use crate::kernel::Kernel;

/// Where somebody asks, for entries that can say it.
pub(crate) fn asked_at(kernel: &Kernel, state: &State) -> MemberId {
    match state.cluster_version < CLUSTER_VERSION {
        true => MemberId::default(),
        false => MemberId(kernel.member().id()),
    }
}

/// One more route.
pub(super) fn with_notes(routes: Router<Kernel>) -> Router<Kernel> {
    routes.route("/v1/notes", post(note))
}

/// Keeps what is posted.
async fn note(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    body: Bytes,
) -> Answered {
    let text = String::from_utf8_lossy(&body).into_owned();
    let said = Principal::new("somebody", "api");
    let note = Command::Note(Note { text });
    done(kernel.propose_for(&who, said, note).await)?;
    reply("kept")
}

/// An answer with one more field in each report, and in each row of a list.
pub(super) fn with_more(answer: &impl serde::Serialize) -> Value {
    let mut answer = serde_json::to_value(answer).unwrap_or_default();
    if answer.get("apiVersion").is_some() {
        let rows = answer.get_mut("items").and_then(Value::as_array_mut);
        rows.into_iter().flatten().for_each(add);
        add(&mut answer);
    }
    answer
}

fn add(to: &mut Value) {
    if let Some(fields) = to.as_object_mut() {
        fields.insert("next".to_owned(), Value::Bool(true));
    }
}
