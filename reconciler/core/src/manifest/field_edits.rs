//! Sets string fields of several objects in one file, and keeps its comments and layout.

use serde_json::json;

use super::loading::commit::LoadedObject;
use super::overlay::amended_text;
use super::yaml::editor::{Editor, Placement};

/// The edits to a manifest or an overlay.
#[derive(Debug)]
pub struct FieldEdits {
    original: String,
    edited: String,
}

impl FieldEdits {
    /// Starts from the content from which the objects were loaded.
    pub fn new(original: String) -> Self {
        let edited = original.clone();
        Self { original, edited }
    }

    /// Sets all values of one object at their JSON pointers. Returns false and changes nothing if
    /// that would affect another field, for example through a YAML anchor.
    pub fn set(&mut self, object: &LoadedObject, values: &[(String, String)]) -> bool {
        let edited = match object.overlay() {
            Some(_) => self.in_overlay(object, values),
            None => self.in_manifest(object, values),
        };
        let Some(edited) = edited else { return false };
        self.edited = edited;
        true
    }

    /// The content with all edits.
    pub fn text(&self) -> &str {
        &self.edited
    }

    fn in_overlay(&self, object: &LoadedObject, values: &[(String, String)]) -> Option<String> {
        let mut document = object.document();
        for (pointer, value) in values {
            *document.pointer_mut(pointer)? = json!(value);
        }
        let pointers = Vec::from_iter(values.iter().map(|it| it.0.as_str()));
        amended_text(
            object,
            &self.edited,
            document.get_mut("spec")?.take(),
            &pointers,
        )
    }

    fn in_manifest(&self, object: &LoadedObject, values: &[(String, String)]) -> Option<String> {
        let index = Editor::new(&self.original).document_at(object.desired.origin.line)?;
        values
            .iter()
            .try_fold(self.edited.clone(), |text, (pointer, value)| {
                set_field(&text, index, pointer, value)
            })
    }
}

/// Sets a field of one document, adding it and its parent if needed.
fn set_field(text: &str, index: usize, pointer: &str, value: &str) -> Option<String> {
    let editor = Editor::new(text);
    let (parent, key) = pointer.rsplit_once('/')?;
    // The file may be JSON.
    let is_json = editor.is_flow(editor.at(index, "")?);
    let spell = |word: &str| match is_json {
        true => json!(word).to_string(),
        false => word.to_owned(),
    };
    let (pointer, value) = match editor.at(index, parent) {
        Some(_) => (pointer, spell(value)),
        None => (parent, format!("{{{}: {}}}", spell(key), spell(value))),
    };
    editor.set(index, pointer, &value, Placement::First)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_replaced_or_added_unless_an_anchor_shares_it() {
        for (before, after) in [
            (
                "s:\n  r: {m: 1Gi} # why\n",
                Some("s:\n  r: {m: 32Mi} # why\n"),
            ),
            (
                "s:\n  r:\n    c: 1\n",
                Some("s:\n  r:\n    m: 32Mi\n    c: 1\n"),
            ),
            (
                "s:\r\n  x: 1\r\n",
                Some("s:\r\n  r: {m: 32Mi}\r\n  x: 1\r\n"),
            ),
            ("s: {r: {}}", Some("s: {r: {m: 32Mi}}")),
            (
                r#"{"s": {"x": 1}}"#,
                Some(r#"{"s": {"r": {"m": "32Mi"}, "x": 1}}"#),
            ),
            ("s:\n  r: &shared {m: 1Gi}\n  other: *shared\n", None),
        ] {
            assert_eq!(set_field(before, 0, "/s/r/m", "32Mi").as_deref(), after);
        }
    }
}
