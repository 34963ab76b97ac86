//! Reads YAML and JSON with the reader of manifests, into nodes that record their use.

use std::cell::RefCell;
use std::rc::Rc;

use kelson_reconciler_core::manifest::{YamlContent, YamlNode, read_foreign};

use crate::tree::{Node, Value};

/// The tag of a scalar without quotes or a tag, whose type follows from its text.
pub(crate) const PLAIN: &str = "?";

/// A line and a message.
pub(crate) type Error = (usize, String);

/// Decodes JSON's escaped surrogate pairs, which YAML lacks.
fn join_surrogates(json: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix('u')?.get(..4)?, 16).ok();
    let pair = |text: &str| {
        let units = [unit(text)?, unit(text.get(5..)?.strip_prefix('\\')?)?];
        let letter = char::decode_utf16(units).next()?.ok()?;
        (letter.len_utf16() == 2).then_some(letter)
    };
    let (mut out, mut rest) = (String::new(), json);
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        if let Some(letter) = pair(after) {
            out.push(letter);
            rest = after.get(11..).unwrap_or_default();
        } else {
            let mut letters = after.chars();
            out.push('\\');
            out.extend(letters.next());
            rest = letters.as_str();
        }
    }
    out + rest
}

pub(crate) fn documents(file: &str, text: &str) -> Result<Vec<Node>, Error> {
    // JSON may be indented with tabs, and has none inside its strings.
    let read = match text.trim_start().starts_with(['{', '[']) {
        true => read_foreign(&join_surrogates(text).replace('\t', " ")),
        false => read_foreign(text),
    };
    let documents = read.map_err(|(at, message)| (at.line as usize, message))?;
    let file = file.into();
    Ok(Vec::from_iter(
        documents
            .iter()
            .map(|it| convert(&file, it, it.position.line)),
    ))
}

fn convert(file: &Rc<str>, node: &YamlNode, line: u32) -> Node {
    let value = match &node.content {
        YamlContent::Scalar(scalar) if scalar.is_null() => Value::Null,
        YamlContent::Scalar(scalar) => Value::Scalar(RefCell::new(scalar.text.clone())),
        YamlContent::Sequence(items) => Value::List(Vec::from_iter(
            items.iter().map(|it| convert(file, it, it.position.line)),
        )),
        YamlContent::Mapping(entries) => Value::Map(Vec::from_iter(entries.iter().map(|entry| {
            // A value takes the line of its key, or that of its anchor if it is an alias.
            let line = entry.position().line.min(entry.value.position.line);
            (entry.key.clone(), convert(file, &entry.value, line))
        }))),
    };
    let tag = match (&node.tag, &node.content) {
        (Some(tag), _) => tag.trim_start_matches('!'),
        (None, YamlContent::Scalar(scalar)) if scalar.is_plain => PLAIN,
        (None, _) => "",
    };
    Node::new(file, line as usize, tag, value)
}
