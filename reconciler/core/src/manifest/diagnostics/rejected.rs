//! Reports specifications that match their schema but that their framework rejects.

use kelson_model::code::Code;
use kelson_model::source::Fault;

use crate::manifest::loading::commit::{LoadedObject, diagnostic_at};
use crate::manifest::pointer;

/// Builds the diagnostic for a framework's `message`, prefixed with the field's name. `pointer` is
/// relative to the specification (`/health/tcp/port`).
pub fn rejected(object: &LoadedObject, pointer: &str, message: &str) -> Fault {
    // Also the case if the framework's component has failed.
    let has_no_field = pointer.is_empty();
    let pointer = format!("/spec{pointer}");
    let name = pointer::dotted(&pointer);
    let kind = &object.desired.key.kind;
    let hint = match has_no_field {
        true => format!("the cause is in the specification as a whole, or in the {kind} scheduler"),
        false => format!(
            "the {kind} scheduler rejects this value: change {name} or the field it conflicts with"
        ),
    };
    let message = format!("{name}: {message}");
    diagnostic_at(object, &pointer, Code::Rejected, message, hint)
}
