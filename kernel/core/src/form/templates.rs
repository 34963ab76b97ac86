//! Templates: which of their fields members of an older version do not know.
//!
//! A specification is text, which no form guards. Such a member passes over the field, or cannot
//! read the template at all, and would have another state from then on.

use kelson_model::code::Code;
use kelson_model::declared::declares;
use kelson_model::framework::Description;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, SetField};
use kelson_model::secret::SECRET_REF;
use kelson_model::template::{TaskTemplate, list_of};
use serde_json::Value;

use crate::command::{Command, RecordDeed, set_at};
use crate::reply::refusal;
use crate::state::State;

/// Since which version of a cluster all members know `placement`, `volumes`, `priority`, resources
/// beside [`ALWAYS`], lists of templates, and secrets.
const SINCE: u32 = 2;
const ALWAYS: [&str; 3] = ["cpus", "memory", "disk"];

/// Why a framework has to wait: a member that does not know lists would find no template at all in
/// the workloads of such a kind.
pub fn waits_for_lists(state: &State, description: &Description) -> Option<String> {
    let mut pointers = description.kinds.iter().flat_map(|kind| &kind.templates);
    let waits = state.cluster_version < SINCE && pointers.any(|it| list_of(it).is_some());
    waits.then(|| {
        format!("it has lists of templates, which are known since cluster version {SINCE}")
    })
}

/// Refuses a command that sets such a field, where not every member knows it.
pub(super) fn allow_templates(command: &Command, state: &State) -> Result<(), Refusal> {
    if state.cluster_version >= SINCE {
        return Ok(());
    }
    if let Command::Stage(stage) = command {
        let mut objects = stage.objects.iter();
        return objects.try_for_each(|it| check(state, &it.key, &it.spec.value()));
    }
    if let Command::RecordDeed(
        deed @ (RecordDeed::ShowSecret(_) | RecordDeed::MakeKey(_) | RecordDeed::DropKey(_)),
    ) = command
    {
        return Err(not_yet(state, deed.name()));
    }
    if matches!(command, Command::SetField(set) if set.is_revert()) {
        return Err(not_yet(state, "'drift revert'"));
    }
    if let Command::SetField(set) = command
        && let Some(spec) = spec_after(state, set)
    {
        return check(state, &set.object, &spec);
    }
    Ok(())
}

/// What the specification of an object comes to; nothing where the command will be refused.
fn spec_after(state: &State, set: &SetField) -> Option<Value> {
    let mut spec = state.objects.get(&set.object)?.spec.value();
    set_at(&mut spec, set.path.strip_prefix("/spec")?, &set.value)?;
    Some(spec)
}

fn check(state: &State, key: &ObjectKey, spec: &Value) -> Result<(), Refusal> {
    let pointers = state.template_pointers(key);
    // Such a member would let a declared source touch everything.
    let kind = declares(&key.kind).then(|| "kind".to_owned());
    let field = || pointers.iter().find_map(|pointer| new_field(spec, pointer));
    match kind.or_else(field) {
        Some(field) => Err(not_yet(state, &format!("'{field}' of {key}"))),
        None => Ok(()),
    }
}

fn not_yet(state: &State, what: &str) -> Refusal {
    let version = state.cluster_version;
    let message = format!(
        "{what} is known since cluster version {SINCE}, and the cluster has version {version}"
    );
    let hint = "bring every member to the newer version, then ask again";
    refusal(Code::NotKnownYet, message, hint)
}

/// The first field of a template that is new, and says something.
fn new_field(spec: &Value, pointer: &str) -> Option<String> {
    let template = TaskTemplate::from_spec(spec, pointer).ok()?;
    if !template.placement.is_default() {
        return Some("placement".to_owned());
    }
    if !template.volumes.is_empty() {
        return Some("volumes".to_owned());
    }
    if template.run.secrets().next().is_some() {
        return Some(SECRET_REF.to_owned());
    }
    if !template.priority.is_default() {
        return Some("priority".to_owned());
    }
    let resources = spec.pointer(pointer)?.get("resources")?.as_object()?;
    let mut names = resources.keys();
    names.find(|name| !ALWAYS.contains(&name.as_str())).cloned()
}
