//! Checks the variables of files with `source` and `template: true` before a task does.

use kelson_model::code::Code;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{BlobNeed, Loaded, LoadedObject, fault_at};
use serde_json::json;

use super::validator::Validator;
use crate::source::ManifestSource;

/// Most files that are checked: each takes a call of a scheduler.
const MAX_FILES: usize = 256;
/// Largest `content`, in bytes.
const MAX_CONTENT: usize = 128 << 10;

/// One warning for each file that cannot be expanded.
pub(crate) fn template_warnings(
    loaded: &Loaded,
    source: &dyn ManifestSource,
    validator: &dyn Validator,
) -> Vec<Fault> {
    let needs = loaded
        .objects
        .iter()
        .flat_map(|it| it.needs.iter().map(move |need| (it, need)));
    let templates = needs.filter(|(object, need)| {
        let flag = |item| object.desired.spec.pointer(&format!("{item}/template"));
        need.file_item().and_then(flag) == Some(json!(true))
    });
    templates
        .take(MAX_FILES)
        .filter_map(|(object, need)| check(object, need, source, validator))
        .collect()
}

/// Validates the object with the file inlined, since only its framework knows all variables.
fn check(
    object: &LoadedObject,
    need: &BlobNeed,
    source: &dyn ManifestSource,
    validator: &dyn Validator,
) -> Option<Fault> {
    let (path, file) = need
        .paths
        .iter()
        .find_map(|it| Some((it, source.read_at(it).ok()?)))?;
    let content = String::from_utf8_lossy(&file.bytes);
    if content.len() > MAX_CONTENT || !content.contains('$') {
        return None;
    }
    let (at, mut spec) = (need.file_item()?, object.desired.spec.value());
    let item = spec.pointer_mut(at)?;
    *item = json!({"path": item.get("path"), "content": content, "template": true});
    let problems = validator.validate(&object.desired.key, &spec.into());
    let problem = problems.iter().find(|it| it.pointer.starts_with(at))?;
    let message = format!(
        "the template {path} cannot be expanded: {}",
        problem.message
    );
    let hint = "tasks fail to start until the file is corrected".to_owned();
    Some(fault_at(
        object,
        &need.pointer,
        Code::Unlikely,
        message,
        hint,
    ))
}
