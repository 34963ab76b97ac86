//! Changes values of the user's overlay, and leaves its comments and layout alone.
//!
//! *Guarantees*: the new text is read again, and returned only if nothing else has changed.

use std::collections::BTreeSet;

use kelson_reconciler_core::manifest::{Position, Spans, pointer_join, read_document};
use serde_json::Value;

use crate::document::yaml;
use crate::error::{Cause, Error};
use crate::instance::{Instance, read_overlay};
use crate::package::bases_of;
use crate::repository::Repository;

/// The text of an instance's overlay, with the base and the options of `new`.
pub(crate) fn edit_overlay(
    repository: &Repository,
    old: &Instance,
    new: &Instance,
) -> Result<String, Error> {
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
    Ok(text)
}

/// Sets or, with `None`, removes the field or list item `key` of the value at the pointer `parent`.
fn edited(text: &str, parent: &str, key: &str, value: Option<&Value>) -> Option<String> {
    let (mut wanted, spans) = read_document(text).ok()?;
    let pointer = pointer_join(parent, key);
    if wanted.pointer(&pointer) == value {
        return Some(text.to_owned());
    }
    let fields = wanted.pointer(parent)?.as_object().into_iter().flatten();
    let mut siblings = Vec::from_iter(fields.map(|(key, _)| pointer_join(parent, key)));
    siblings.sort_by_key(|it| spans.key(it));
    let file = File {
        text,
        spans: &spans,
    };
    let is_flow = text
        .get(file.byte(spans.value(parent))?..)?
        .starts_with('{');
    let (range, new) = match (wanted.pointer_mut(&pointer), value) {
        (Some(old), Some(value)) => {
            value.clone_into(old);
            (
                file.byte(spans.value(&pointer))?..file.end(&pointer)?,
                yaml(value),
            )
        }
        (_, Some(value)) => {
            let fields = wanted.pointer_mut(parent)?.as_object_mut()?;
            fields.insert(key.to_owned(), value.clone());
            file.append(
                siblings.last()?,
                &format!("{key}: {}", yaml(value)),
                is_flow,
            )?
        }
        (_, None) => {
            wanted.pointer_mut(parent)?.as_object_mut()?.remove(key);
            (file.field(&pointer, &siblings, is_flow)?, String::new())
        }
    };
    let after = [text.get(..range.start)?, &new, text.get(range.end..)?].concat();
    (read_document(&after).ok()?.0 == wanted).then_some(after)
}

type Range = std::ops::Range<usize>;

struct File<'a> {
    text: &'a str,
    spans: &'a Spans,
}

impl File<'_> {
    fn byte(&self, at: Position) -> Option<usize> {
        let lines = self.text.split_inclusive('\n');
        let start: usize = lines
            .take(at.line.checked_sub(1)? as usize)
            .map(str::len)
            .sum();
        let before = self
            .text
            .get(start..)?
            .chars()
            .take(at.column.checked_sub(1)? as usize);
        Some(start + before.map(char::len_utf8).sum::<usize>())
    }

    /// The end of a value. That of a block scalar is reported behind the white space after it.
    fn end(&self, pointer: &str) -> Option<usize> {
        let end = self.byte(self.spans.end(pointer))?;
        Some(self.text.get(..end)?.trim_end().len())
    }

    /// Where the line break after a byte is.
    fn line_end(&self, from: usize) -> Option<usize> {
        let rest = self.text.get(from..)?;
        Some(from + rest.find(['\r', '\n']).unwrap_or(rest.len()))
    }

    fn append(&self, last: &str, field: &str, is_flow: bool) -> Option<(Range, String)> {
        let end = self.end(last)?;
        if is_flow {
            return Some((end..end, format!(", {field}")));
        }
        let (end, indent) = (
            self.line_end(end)?,
            self.spans.key(last).column as usize - 1,
        );
        let newline = if self.text.contains("\r\n") {
            "\r\n"
        } else {
            "\n"
        };
        Some((end..end, format!("{newline}{:indent$}{field}", "")))
    }

    /// A field with its separator: a comma, or the line break before it.
    fn field(&self, pointer: &str, siblings: &[String], is_flow: bool) -> Option<Range> {
        let (start, end) = (self.byte(self.spans.key(pointer))?, self.end(pointer)?);
        if !is_flow {
            let before = self
                .text
                .get(..start)?
                .trim_end_matches(' ')
                .strip_suffix('\n')?;
            return Some(before.trim_end_matches('\r').len()..self.line_end(end)?);
        }
        let index = siblings.iter().position(|it| it == pointer)?;
        match index.checked_sub(1) {
            Some(before) => Some(self.end(siblings.get(before)?)?..end),
            None => Some(start..self.byte(self.spans.key(siblings.get(1)?))?),
        }
    }
}
