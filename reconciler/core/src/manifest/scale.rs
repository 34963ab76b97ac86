//! Edits that change a count in a manifest and leave its comments and layout alone.

use super::loading::commit::LoadedObject;
use super::overlay::amended_text;
use super::yaml::editor::{Editor, Placement};
use super::yaml::tree::{Content, Position};

/// Candidates, smallest edit first, for the file of `object` or of its overlay, with `count` at the
/// JSON pointer. An anchor or a patch can be shared, so the caller must load a candidate and check
/// that no other value has changed. Without `may_add_patch`, an overlay gets no new patch.
pub fn scaled(
    object: &LoadedObject,
    text: &str,
    pointer: &str,
    count: u32,
    may_add_patch: bool,
) -> Vec<String> {
    let (editor, value) = (Editor::new(text), count.to_string());
    let candidates = match object.overlay() {
        None => {
            let document = editor.document_at(object.desired.origin.line);
            vec![document.and_then(|it| editor.set(it, pointer, &value, Placement::First))]
        }
        Some(overlay) => {
            let origin = object.origin_of(pointer);
            let is_patched = origin.file == overlay && object.spans.is_explicit(pointer);
            let in_place = editor
                .document_at(origin.line)
                .and_then(|it| editor.documents.get(it))
                .filter(|_| is_patched)
                .and_then(|document| {
                    let position = Position {
                        line: origin.line,
                        column: origin.column?,
                    };
                    editor.replace(document.at(&document.pointer_to(position)?)?, &value)
                });
            // The count may come from any variable that has its value.
            let current = object.document().pointer(pointer).map(ToString::to_string);
            let variables = editor
                .documents
                .iter()
                .filter_map(|it| it.at("/spec/vars")?.as_mapping());
            let variables = variables.flatten().filter(|it| match &it.value.content {
                Content::Scalar(scalar) => current.as_ref() == Some(&scalar.text),
                Content::Sequence(_) | Content::Mapping(_) => false,
            });
            let edits = variables.map(|it| editor.replace(&it.value, &value));
            let patch = may_add_patch.then(|| add_patch(object, text, pointer, count));
            edits.chain([in_place]).chain(patch).collect()
        }
    };
    candidates.into_iter().flatten().collect()
}

fn add_patch(object: &LoadedObject, text: &str, pointer: &str, count: u32) -> Option<String> {
    let mut document = object.document();
    let (parent, key) = pointer.rsplit_once('/')?;
    document
        .pointer_mut(parent)?
        .as_object_mut()?
        .insert(key.to_owned(), count.into());
    amended_text(object, text, document.get_mut("spec")?.take(), &[pointer])
}
