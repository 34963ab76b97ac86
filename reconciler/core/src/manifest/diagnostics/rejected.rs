//! Reports specifications that match their schema but that their framework rejects.

use kelson_model::code::Code;
use kelson_model::source::Fault;

use crate::manifest::loading::commit::{LoadedObject, diagnostic_at};
use crate::manifest::pointer;

/// Builds the diagnostic for a framework's `message`, prefixed with the field's name. `pointer` is
/// relative to the specification (`/health/tcp/port`).
pub fn rejected(object: &LoadedObject, pointer: &str, message: &str) -> Fault {
    let pointer = format!("/spec{pointer}");
    let name = pointer::dotted(&pointer);
    let kind = &object.desired.key.kind;
    diagnostic_at(
        object,
        &pointer,
        Code::Rejected,
        format!("{name}: {message}"),
        format!(
            "the {kind} scheduler rejects this value: change {name} or the field it conflicts with"
        ),
    )
}
