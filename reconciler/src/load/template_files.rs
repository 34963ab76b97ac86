//! Checks the variables of files with `source` and `template: true` before a task does.

use kelson_model::code::Code;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{FileReference, LoadedCommit, LoadedObject, diagnostic_at};
use serde_json::json;

use super::validator::Validator;
use crate::source::ManifestSource;

/// Maximum number of files checked, since each takes a scheduler call.
const MAX_FILES: usize = 256;
/// Maximum size of `content`, in bytes.
const MAX_CONTENT: usize = 128 << 10;

/// One warning for each file that cannot be expanded.
pub(crate) fn template_warnings(
    loaded: &LoadedCommit,
    source: &dyn ManifestSource,
    validator: &dyn Validator,
) -> Vec<Fault> {
    let file_refs = loaded
        .objects
        .iter()
        .flat_map(|it| it.file_refs.iter().map(move |file_ref| (it, file_ref)));
    let templates = file_refs.filter(|(object, file_ref)| {
        let flag = |item| object.desired.spec.pointer(&format!("{item}/template"));
        file_ref.file_item().and_then(flag) == Some(json!(true))
    });
    templates
        .take(MAX_FILES)
        .filter_map(|(object, file_ref)| check(object, file_ref, source, validator))
        .collect()
}

/// Validates the object with the file inlined, since only its framework knows all variables.
fn check(
    object: &LoadedObject,
    file_ref: &FileReference,
    source: &dyn ManifestSource,
    validator: &dyn Validator,
) -> Option<Fault> {
    let (path, file) = file_ref
        .paths
        .iter()
        .find_map(|it| Some((it, source.read_at(it).ok()?)))?;
    let content = String::from_utf8_lossy(&file.bytes);
    if content.len() > MAX_CONTENT || !content.contains('$') {
        return None;
    }
    let (at, mut spec) = (file_ref.file_item()?, object.desired.spec.value());
    let item = spec.pointer_mut(at)?;
    *item = json!({"path": item.get("path"), "content": content, "template": true});
    let problems = validator.validate(&object.desired.key, &spec.into());
    let problem = problems.iter().find(|it| it.pointer.starts_with(at))?;
    let message = format!(
        "the template {path} cannot be expanded: {}",
        problem.message
    );
    let hint = "tasks fail to start until the file is corrected".to_owned();
    Some(diagnostic_at(
        object,
        &file_ref.pointer,
        Code::SuspiciousValue,
        message,
        hint,
    ))
}
