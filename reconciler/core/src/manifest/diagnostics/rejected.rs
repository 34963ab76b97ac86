//! What a framework says of a specification whose form is right.

use kelson_model::code::Code;
use kelson_model::source::Fault;

use crate::manifest::loading::commit::{LoadedObject, fault_at};
use crate::manifest::pointer;

/// The fault of an object that its framework does not take. `pointer` begins at the specification
/// (`/health/tcp/port`), and `message` is the framework's; the fault names the field.
pub fn rejected(object: &LoadedObject, pointer: &str, message: &str) -> Fault {
    let pointer = format!("/spec{pointer}");
    let name = pointer::dotted(&pointer);
    let kind = &object.desired.key.kind;
    fault_at(
        object,
        &pointer,
        Code::Rejected,
        format!("{name}: {message}"),
        format!(
            "the {kind} scheduler rejects this value: change {name} or the field it conflicts with"
        ),
    )
}
