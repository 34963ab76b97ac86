//! Changes values of the user's overlay, and leaves its comments and layout alone.

use std::collections::BTreeSet;

use kelson_reconciler_core::manifest::{Editor, Placement, encode_like, pointer_join, read_value};
use serde_json::Value;

use crate::document::yaml;
use crate::error::{Cause, Error};
use crate::instance::{Instance, read_overlay};
use crate::package::bases_of;
use crate::repository::Repository;

/// An instance's overlay in its own encoding, with the base and the options of `new`.
pub(crate) fn edit_overlay(
    repository: &Repository,
    old: &Instance,
    new: &Instance,
) -> Result<Vec<u8>, Error> {
    let document = read_overlay(repository, &old.folder)?;
    let by_hand = |what: String| {
        let message = format!("cannot edit {} safely", document.path);
        Error::new(
            Cause::Conflict,
            message,
            format!("{what} in it yourself, commit it, and run this again"),
        )
    };
    if document.value.is_null() {
        let message = format!("{} is missing or empty", document.path);
        let hint = format!(
            "restore it from git, or run `kelson package uninstall {}`",
            old.name
        );
        return Err(Error::new(Cause::Conflict, message, hint));
    }
    let prefix = format!("{}/", old.name);
    let own =
        bases_of(&document.value).find(|(_, it)| it.trim_start_matches("./").starts_with(&prefix));
    let base = Value::from(new.base());
    let text = own.and_then(|(index, _)| {
        edited(
            &document.text,
            "/spec/bases",
            &index.to_string(),
            Some(&base),
        )
    });
    let mut text = text.ok_or_else(|| by_hand(format!("set the base {base}")))?;
    for key in BTreeSet::from_iter(old.set.keys().chain(new.set.keys())) {
        let value = new.set.get(key);
        text = edited(&text, "/spec/vars", key, value).ok_or_else(|| match value {
            Some(value) => by_hand(format!("set the variable `{key}: {}`", yaml(value))),
            None => by_hand(format!("remove the variable {key}")),
        })?;
    }
    let original = repository.read(&document.path)?.unwrap_or_default();
    Ok(encode_like(&original, &text))
}

/// Sets or, with `None`, removes the field or list item `key` of the value at the pointer `parent`.
fn edited(text: &str, parent: &str, key: &str, value: Option<&Value>) -> Option<String> {
    let pointer = pointer_join(parent, key);
    if read_value(text).ok()?.pointer(&pointer) == value {
        return Some(text.to_owned());
    }
    let editor = Editor::new(text);
    match value {
        Some(value) => editor.set(0, &pointer, &yaml(value), Placement::Last),
        None => editor.remove(0, &pointer),
    }
}
