//! Edits one field of an object manually. The edit is drift until git matches it.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::drift::ManualField;
use kelson_model::feature::Feature;
use kelson_model::history::{Happening, Operation, Outcome};
use kelson_model::image_pins::{TagUse, unpin_changed};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::request::{Refusal, SetField};
use kelson_model::spec::{Spec, array_index, normalize_numbers};
use kelson_model::workload_record::GenerationCause;
use serde_json::Value;

use super::roles;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::{changed_fields, grow_volumes, reconcile_reservations};
use crate::object::Object;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(SetField {
    object,
    path,
    value
});

impl ClientCommand for SetField {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        roles::for_edit(state, self)
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} {}", self.object, self.path))
    }

    fn changed_objects<'a>(&'a self, _: &'a State) -> Vec<&'a ObjectKey> {
        vec![&self.object]
    }
}

/// Normalises a client's value like values from git. This happens before the entry is created, so
/// that the entry gives the same state whenever it is applied.
pub(crate) fn normalize(mut request: SetField) -> SetField {
    normalize_numbers(&mut request.value);
    request
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SetField,
) -> Result<Reply, Refusal> {
    let Some(object) = state
        .objects
        .get(&command.object)
        .filter(|object| !object.is_removed)
    else {
        return Err(refusal(
            Code::NoSuchObject,
            format!("there is no {}", command.object),
            "see `kelson status`",
        ));
    };
    let mut object = Object::clone(object);
    if command.is_revert() {
        return revert(state, context, object);
    }
    let pointer = command
        .path
        .strip_prefix("/spec")
        .filter(|rest| rest.starts_with('/'))
        .ok_or_else(|| {
            refusal(
                Code::UnsettableField,
                format!("'{}' is not a field of the specification", command.path),
                "name a field below /spec, such as /spec/instances",
            )
        })?;
    let before = object.spec.value();
    let mut spec = before.clone();
    set_at(&mut spec, pointer, &command.value).ok_or_else(|| {
        refusal(
            Code::UnsettableField,
            format!("{} has no field '{}'", command.object, command.path),
            "see `kelson get OBJECT -o yaml`",
        )
    })?;
    let reader = state.template_reader(&command.object);
    let programs = match state.has(Feature::ImageUnpinning) {
        true => reader.programs(&spec),
        false => Vec::new(),
    };
    unpin_changed(&before, &mut spec, pointer, &programs);
    for (place, template) in reader.read(&spec).into_iter().enumerate() {
        let template = template.map_err(|(_, error)| {
            refusal(
                Code::UnsettableField,
                format!(
                    "{} would no longer be a valid task: {error}",
                    command.object
                ),
                "nothing was changed",
            )
        })?;
        state.check_priority(&object, place, template.priority)?;
        state.check_security(&object, place, &template)?;
    }
    check_pinned(&before, &spec, &programs)?;
    let spec = Spec::from(spec);
    let size = spec.text().len();
    if size > DesiredObject::MAX_BYTES {
        return Err(refusal(
            Code::UnsettableField,
            format!(
                "{} would have {size} bytes; the limit for an object is {}",
                command.object,
                DesiredObject::MAX_BYTES
            ),
            "nothing was changed",
        ));
    }
    let depth = spec.depth();
    if depth > Spec::MAX_DEPTH {
        return Err(refusal(
            Code::UnsettableField,
            format!(
                "{} would be nested {depth} deep; the limit is {}",
                command.object,
                Spec::MAX_DEPTH
            ),
            "nothing was changed",
        ));
    }
    state.check_scale_edit(&object, &spec)?;
    state.check_blobs(&command.object, &spec)?;
    state.check_declared(&command.object, &spec)?;
    let (accepted, changed) = (object.spec.clone(), changed_path(&before, command));
    let is_owner = object
        .lifecycle
        .is_owned_by(changed, &context.principal.actor);
    let quarantine = object.quarantine.clone();
    if object.put_spec(&spec, reader, context.now, &context.principal, context.wall) {
        let field = ManualField {
            path: changed.to_owned(),
            by: context.principal.clone(),
            at: context.wall,
        };
        object.record_manual_edit(&accepted, field);
        object.extend_quarantine(quarantine, state.cluster_version);
        object.record_origin(state.cluster_version, context, GenerationCause::Edit);
        let message = format!(
            "{} set {} of {} to {}",
            context.principal,
            command.path,
            command.object,
            truncated(&command.value)
        );
        state.push_event(context.event("ChangedByHand", Some(&command.object), message));
        // An owner may be a controller, whose rows would evict those that rollback relies on.
        if !is_owner {
            let change = object.change(Operation::Changed, changed_fields(&accepted, &spec));
            let message = format!("{} was changed manually", command.object);
            state.push_edit(context, &command.object, Some(change), &message);
        }
    }
    if is_owner {
        let mut accepted = object.accepted_spec().value();
        if set_at(&mut accepted, pointer, &command.value).is_some() {
            unpin_changed(
                &object.accepted_spec().value(),
                &mut accepted,
                pointer,
                &programs,
            );
            object.accept_ignored_field(accepted.into(), changed);
        }
    }
    if let Some(source) = object.source.as_ref().filter(|_| object.by_hand.is_some()) {
        // A manual repair proves nothing about the versions that are soaking.
        state.update_soak(source, |soak| soak.pause(context.soak_clock()));
    }
    let generation = object.generation;
    state.put_object(object);
    state.check_edited_route(&command.object)?;
    state.touch_shared_volume(&command.object);
    grow_volumes(state, context, &command.object);
    reconcile_reservations(state, context, &command.object);
    Ok(context.done(Some(generation)))
}

/// Rejects a change that leaves a tag without a digest, which each agent would resolve by itself.
fn check_pinned(before: &Value, after: &Value, programs: &[String]) -> Result<(), Refusal> {
    let unpinned = |spec| {
        let tags = TagUse::all(spec, programs).into_iter();
        tags.filter(|it| it.digest.is_none())
            .map(|it| it.query.image)
    };
    match unpinned(after).find(|image| !unpinned(before).any(|it| it == *image)) {
        Some(image) => Err(refusal(
            Code::UnsettableField,
            format!("image {} would have no digest", truncated(&image.into())),
            "set `image` to NAME:TAG@sha256:DIGEST; `kelson set` adds the digest to a new tag",
        )),
        None => Ok(()),
    }
}

/// Reverts all manual edits in one generation, because reverting a single field may be
/// inconsistent.
fn revert(state: &mut State, context: &Context, mut object: Object) -> Result<Reply, Refusal> {
    let key = object.key.clone();
    let Some(edits) = object.by_hand.take() else {
        let message = format!("no field of {key} differs from git");
        let hint = "see `kelson drift`";
        return Err(refusal(Code::UnsettableField, message, hint));
    };
    let spec = &edits.accepted;
    state.check_blobs(&key, spec)?;
    state.check_declared(&key, spec)?;
    let fields = changed_fields(&object.spec, spec);
    let (reader, by) = (state.template_reader(&key), &context.principal);
    object.put_spec(spec, reader, context.now, by, context.wall);
    object.record_origin(state.cluster_version, context, GenerationCause::Edit);
    let generation = object.generation;
    let message = format!("{key} was reverted to its state in git: generation {generation}");
    if let Some(source) = &object.source {
        let revision = object.revision.as_ref();
        state.push_history(Happening {
            changes: vec![object.change(Operation::Changed, fields)],
            ..context.history_row(source, revision, Outcome::Restored, &message)
        });
    }
    state.push_event(context.event("ObjectChanged", Some(&key), message));
    state.put_object(object);
    state.touch_shared_volume(&key);
    grow_volumes(state, context, &key);
    reconcile_reservations(state, context, &key);
    Ok(context.done(Some(generation)))
}

/// Formats a value for an event, truncating a long one.
fn truncated(value: &Value) -> String {
    const MAX_CHARS: usize = 200;
    let text = value.to_string();
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text,
    }
}

/// The changed path: the field, or the whole list if an item was removed, because later items
/// shift.
fn changed_path<'a>(before: &Value, command: &'a SetField) -> &'a str {
    let path = command.path.as_str();
    let parent = path.rsplit_once('/').map_or(path, |(parent, _)| parent);
    let own = parent.strip_prefix("/spec").unwrap_or(parent);
    let is_item = before.pointer(own).is_some_and(Value::is_array);
    if is_item && command.value.is_null() {
        parent
    } else {
        path
    }
}

/// Sets or (null) removes the value at a pointer whose parent exists.
pub(crate) fn set_at(spec: &mut Value, pointer: &str, value: &Value) -> Option<()> {
    let (parent, name) = pointer.rsplit_once('/')?;
    let name = name.replace("~1", "/").replace("~0", "~");
    match spec.pointer_mut(parent)? {
        Value::Object(fields) => {
            if value.is_null() {
                fields.remove(&name);
            } else {
                fields.insert(name, value.clone());
            }
            Some(())
        }
        Value::Array(items) => {
            let place = array_index(&name)?;
            let item = items.get_mut(place)?;
            if value.is_null() {
                items.remove(place);
            } else {
                *item = value.clone();
            }
            Some(())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}
