//! Simulates the API of a newer release, to test upgrades and compatibility with current agents and
//! clients.
//!
//! The matching log changes are behind the state crate's `next` feature.

use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::routing::post;
use axum::{Extension, Router};
use kelson_model::principal::Principal;
use kelson_state::authz::Requester;
use kelson_state::command::{Command, Note};
use serde_json::Value;

use super::handlers::tokens::require_success;
use super::http::{HttpResult, reply};
use crate::handle::kernel::Kernel;

/// Adds a route that only the newer release has.
pub(super) fn with_notes(routes: Router<Kernel>) -> Router<Kernel> {
    routes.route("/v1/notes", post(note))
}

/// Stores the request body as a note.
async fn note(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let text = String::from_utf8_lossy(&body).into_owned();
    let principal = Principal::new("somebody", "api");
    let note = Command::Note(Note { text });
    require_success(kernel.propose_for(&who, principal, note).await)?;
    reply("kept")
}

/// Adds an unknown field to a report and to each row of a list.
pub(super) fn with_extra_fields(answer: &impl serde::Serialize) -> Value {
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
