//! Parses YAML files. Only this module, `single_pass.rs`, `builder.rs` and `agreement.rs` use a
//! YAML library.
//!
//! *Flow*: the bytes are checked and decoded, and an ordinary file is parsed once, by serde_yaml.
//! Any other is parsed by saphyr-parser for positions, spelling and budgets, and again by
//! serde_yaml for values. The two results are then compared. After an unparsable document, both
//! resume at the next `---`.
//!
//! *Guarantees*: time and memory are bounded by the limits below for any input. A document on which
//! the parsers disagree is rejected.
//!
//! *Caveats*: only the first syntax error of a document is reported.

use std::borrow::Cow;

use kelson_model::code::Code;
use kelson_model::report::API_VERSION;
use serde::Deserialize;
use serde_yaml::Value as Yaml;

use super::agreement;
use super::ambiguous_scalars;
use super::builder::{Builder, Document};
use super::encoding::Utf16;
use super::lines::Lines;
use super::merge_keys;
use super::single_pass;
use super::spans::Spans;
use super::syntax_errors;
use super::tree::{Content, Node, Position, ScalarType, truncate};
use crate::manifest::diagnostics::error::SpanError;

/// Maximum file size, in bytes.
pub const MAX_FILE_BYTES: usize = 1 << 20;
/// Maximum nesting depth of a document.
pub const MAX_DEPTH: usize = 64;
/// Maximum number of values in a document after alias expansion, and from all aliases of a file.
pub const MAX_NODES: usize = 50_000;
/// A copied string counts as one additional value per this many bytes.
pub(crate) const BYTES_PER_NODE: usize = 256;
/// Maximum number of errors collected per file.
pub(crate) const MAX_ERRORS: usize = 1000;

/// The result of parsing one file.
#[derive(Debug, Default)]
pub(crate) struct ParsedYaml {
    /// The parsable documents, excluding empty ones.
    pub(crate) documents: Vec<Node>,
    pub(crate) errors: Vec<SpanError>,
}

/// Decodes a manifest as far as possible, for searching a file that may be invalid.
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode(bytes)
        .unwrap_or_else(|_| String::from_utf8_lossy(bytes))
        .into_owned()
}

/// Checks a file's size and decodes it, without the byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, SpanError> {
    let start = Position { line: 1, column: 1 };
    if bytes.len() > MAX_FILE_BYTES {
        return Err(SpanError::new(
            Code::TooBig,
            start,
            format!(
                "the file has {} bytes; at most {MAX_FILE_BYTES} are read",
                bytes.len()
            ),
            "split it, or move large content to a separate file and refer to it with `source:`",
        ));
    }
    let invalid = |good: &str, encoding: &str| {
        let message = format!("the file is not {encoding} from here on");
        SpanError::new(Code::NotUtf8, end_of(good, 0), message, "save it as UTF-8")
    };
    if let Some(utf16) = Utf16::detect(bytes) {
        let text = utf16.decode(bytes).map(Cow::Owned);
        return text.map_err(|good| invalid(&good, "UTF-16"));
    }
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let good = bytes.get(..error.valid_up_to()).unwrap_or_default();
        invalid(&String::from_utf8_lossy(good), "UTF-8")
    })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text).into())
}

/// Whether a file has a document that is recognizably a manifest, valid or not.
pub fn has_manifest(bytes: &[u8]) -> bool {
    let is_manifest = |document: &Node| {
        let version = document.at("/apiVersion").and_then(Node::as_text);
        version == Some(API_VERSION) && document.get("spec").is_some()
    };
    let text = decode(bytes).unwrap_or_default();
    text.contains(API_VERSION) && read(&text).documents.iter().any(is_manifest)
}

/// The end position of `text`, which follows `skipped` lines.
fn end_of(text: &str, skipped: usize) -> Position {
    let lines = Lines::new(text);
    let line = lines.count();
    Position::new(line + skipped, lines.get(line).chars().count() + 1)
}

/// Parses all documents of a file.
pub(crate) fn read(text: &str) -> ParsedYaml {
    // The parsers disagree on a block scalar that ends without a line break, so add one.
    let terminated;
    let text = if text.is_empty() || text.ends_with(['\n', '\r']) {
        text
    } else {
        terminated = format!("{text}\n");
        &terminated
    };
    let mut read = match single_pass::read(text) {
        Some(documents) => ParsedYaml {
            documents,
            errors: Vec::new(),
        },
        None => read_with_both(text),
    };
    read.documents.retain(|document| !is_empty(document));
    let mut walk = Vec::new();
    for document in &mut read.documents {
        find_ambiguous_scalars(document, &mut walk);
        merge_keys::resolve(document, &mut walk);
    }
    read.errors.append(&mut walk);
    read.errors.truncate(MAX_ERRORS);
    read
}

/// Parses a text with both parsers, which locates its errors.
pub(super) fn read_with_both(text: &str) -> ParsedYaml {
    let lines = Lines::new(text);
    let mut read = ParsedYaml::default();
    let mut first = 1;
    let mut expanded = 0;
    while read.errors.len() < MAX_ERRORS {
        let mut builder = Builder::new(&lines, first - 1, expanded);
        let part = lines.start(first);
        let outcome = builder.run(text.get(part..).unwrap_or_default());
        expanded = builder.expanded;
        read.errors.append(&mut builder.errors);
        let end = match &outcome {
            Ok(()) => text.len(),
            Err(stop) => lines.start(stop.document),
        };
        let good = text.get(..end).unwrap_or_default();
        compare_valid(good, &lines, first, builder.documents, &mut read);
        let Err(stop) = outcome else { break };
        let conflicts =
            syntax_errors::conflicts(&lines, stop.document, next_document(&lines, stop.line));
        let mut from = stop.line.max(first.max(stop.document) + 1);
        if conflicts.is_empty() {
            read.errors.push(stop.span_error);
        }
        for conflict in conflicts {
            from = from.max(conflict.last_line);
            read.errors.push(conflict.error);
        }
        match next_document(&lines, from) {
            Some(next) => first = next,
            None => break,
        }
    }
    read
}

/// The first line from `from` on that begins a document with `---`.
fn next_document(lines: &Lines<'_>, from: usize) -> Option<usize> {
    (from.max(1)..=lines.count()).find(|line| {
        lines
            .get(*line)
            .strip_prefix("---")
            .is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t']))
    })
}

/// Parses a single value as in a manifest, such as an argument of `kelson set`. Empty input is
/// null, and ambiguous scalars are not rejected.
///
/// # Errors
/// A message with a hint.
pub fn read_value(text: &str) -> Result<serde_json::Value, String> {
    let read = read_document(text).map_err(|(_, message)| message);
    read.map(|(value, _)| value)
}

/// Parses a single document that is not a manifest in the same way, and also returns its positions.
///
/// # Errors
/// The position of the error, and a message with a hint.
pub fn read_document(text: &str) -> Result<(serde_json::Value, Spans), (Position, String)> {
    let describe = |span_error: SpanError| match span_error.hint.as_str() {
        "" => (span_error.position, span_error.message),
        hint => (
            span_error.position,
            format!("{}; {hint}", span_error.message),
        ),
    };
    let read = read(&decode(text.as_bytes()).map_err(describe)?);
    if let Some(span_error) = read
        .errors
        .into_iter()
        .find(|span_error| span_error.code != Code::AmbiguousScalar)
    {
        return Err(describe(span_error));
    }
    match read.documents.as_slice() {
        [] => Ok((serde_json::Value::Null, Spans::default())),
        [node] => {
            let value = crate::manifest::schema::normalize::to_value(node);
            Ok((value, Spans::from_node(node)))
        }
        [_, second, ..] => Err((second.position, "there is more than one value".to_owned())),
    }
}

pub(super) fn is_empty(document: &Node) -> bool {
    matches!(&document.content, Content::Scalar(scalar) if scalar.is_plain && scalar.text.is_empty())
}

fn find_ambiguous_scalars(node: &Node, errors: &mut Vec<SpanError>) {
    // An aliased value is reported at its definition.
    if node.alias_range.is_some() || errors.len() >= MAX_ERRORS {
        return;
    }
    match &node.content {
        Content::Scalar(scalar) if scalar.is_plain => {
            if let Some(found) = ambiguous_scalars::detect(&scalar.text) {
                let range = node.range();
                errors.push(SpanError::at_range(
                    Code::AmbiguousScalar,
                    range,
                    found.message,
                    found.hint,
                ));
            }
        }
        Content::Scalar(_) => {}
        Content::Sequence(items) => items
            .iter()
            .for_each(|item| find_ambiguous_scalars(item, errors)),
        Content::Mapping(entries) => entries
            .iter()
            .for_each(|entry| find_ambiguous_scalars(&entry.value, errors)),
    }
}

/// Compares the documents from line `first` on with serde_yaml's result. Documents with errors are
/// skipped, because after failing within one, serde_yaml panics on the rest.
fn compare_valid(
    text: &str,
    lines: &Lines<'_>,
    mut first: usize,
    documents: Vec<Document>,
    read: &mut ParsedYaml,
) {
    let from = |line: usize, end: usize| text.get(lines.start(line)..end).unwrap_or_default();
    let mut trees = Vec::new();
    let mut documents = documents.into_iter().peekable();
    while let Some(document) = documents.next() {
        if !document.has_errors {
            trees.push(document.root);
            continue;
        }
        if !trees.is_empty() {
            let before = from(first, lines.start(document.line));
            compare(before, first - 1, std::mem::take(&mut trees), read);
        }
        read.documents.push(document.root);
        let Some(next) = documents.peek() else { return };
        first = next.line;
    }
    compare(from(first, text.len()), first - 1, trees, read);
}

/// Compares the trees with serde_yaml's values and sets the type of each scalar. `text` follows
/// `skipped` lines of the file.
fn compare(text: &str, skipped: usize, mut trees: Vec<Node>, read: &mut ParsedYaml) {
    if agreement::confirm(text, &mut trees) {
        read.documents.append(&mut trees);
        return;
    }
    let mut trees = trees.into_iter();
    let mut count = 0;
    for value in serde_yaml::Deserializer::from_str(text).map(Yaml::deserialize) {
        let tree = trees.next();
        count += 1;
        match (tree, value) {
            // Empty input is one empty document to serde_yaml and no document to saphyr-parser.
            (None, Ok(Yaml::Null)) if count == 1 => return,
            (Some(mut tree), Ok(value)) => match assign_types(&mut tree, &value) {
                Ok(()) => read.documents.push(tree),
                Err(position) => {
                    read.errors.push(disagreement(position));
                    return;
                }
            },
            (tree, Err(error)) => {
                // Use the byte offset, because serde_yaml also counts U+0085 and U+2028 as line
                // breaks.
                let before = error.location().and_then(|at| text.get(..at.index()));
                let position = end_of(before.unwrap_or_default(), skipped);
                read.errors.push(SpanError::new(
                    Code::Syntax,
                    position,
                    format!("this is not YAML: {}", truncate(&error.to_string())),
                    "check the indentation and quotes, and look for invisible characters",
                ));
                read.documents.extend(tree.into_iter().chain(trees));
                return;
            }
            (None, Ok(_)) => {
                read.errors
                    .push(disagreement(Position::new(skipped + 1, 1)));
                return;
            }
        }
    }
    if let Some(tree) = trees.next() {
        read.errors.push(disagreement(tree.position));
    }
}

fn disagreement(position: Position) -> SpanError {
    SpanError::new(
        Code::ParserMismatch,
        position,
        "YAML parsers disagree about this value",
        "simplify it: quote strings, and write one field per line",
    )
}

fn assign_types(node: &mut Node, value: &Yaml) -> Result<(), Position> {
    let position = node.position;
    let agrees = match (&mut node.content, value) {
        (Content::Scalar(scalar), value) => {
            let meaning = match value {
                Yaml::Null if scalar.is_plain => ScalarType::Null,
                Yaml::Bool(yes) if scalar.is_plain => ScalarType::Bool(*yes),
                Yaml::Number(_) if scalar.is_plain => ScalarType::Number,
                Yaml::String(text) if *text == scalar.text => ScalarType::Text,
                Yaml::Null
                | Yaml::Bool(_)
                | Yaml::Number(_)
                | Yaml::String(_)
                | Yaml::Sequence(_)
                | Yaml::Mapping(_)
                | Yaml::Tagged(_) => return Err(position),
            };
            scalar.scalar_type = meaning;
            true
        }
        (Content::Sequence(items), Yaml::Sequence(values)) => {
            let same = items.len() == values.len();
            for (item, value) in items.iter_mut().zip(values) {
                assign_types(item, value)?;
            }
            same
        }
        (Content::Mapping(entries), Yaml::Mapping(values)) => {
            let same = entries.len() == values.len();
            for (entry, (key, value)) in entries.iter_mut().zip(values) {
                if !is_key(key, &entry.key) {
                    return Err(entry.key_range.start);
                }
                assign_types(&mut entry.value, value)?;
            }
            same
        }
        (Content::Sequence(_) | Content::Mapping(_), _) => false,
    };
    if agrees { Ok(()) } else { Err(position) }
}

/// Whether both parsers found the same key. Keys are taken as written, including `8080` and `true`.
fn is_key(key: &Yaml, text: &str) -> bool {
    match key {
        Yaml::String(key) => key == text,
        // serde_yaml would have rejected two spellings of the same number as duplicate keys.
        Yaml::Null | Yaml::Bool(_) | Yaml::Number(_) => true,
        Yaml::Sequence(_) | Yaml::Mapping(_) | Yaml::Tagged(_) => false,
    }
}
