//! Reads YAML files, both manifests and those that `kelson import` converts.
//!
//! *Flow*: the bytes are checked and decoded. `builder.rs` turns the parser's events into trees and
//! enforces the budgets. After an unparsable document, parsing resumes at the next `---`.
//!
//! *Guarantees*: time and memory are bounded by the limits below for any input.
//!
//! *Caveats*: only the first syntax error of a document is reported.

use std::borrow::Cow;

use kelson_model::code::Code;
use kelson_model::report::API_VERSION;

use super::ambiguous_scalars;
use super::builder::Builder;
use super::encoding::{DecodeCause, DecodeError, decode_text};
use super::lines::Lines;
use super::merge_keys;
use super::separators;
use super::spans::Spans;
use super::syntax_errors;
use super::tree::{Content, Node, Position};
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
/// Parsing does not resume once the unparsable documents of a file have this many brackets. libyaml
/// looks ahead over a thousand nested ones, in quadratic time, before the depth can be checked.
const MAX_FAILED_BRACKETS: usize = 20_000;

/// The rules that a file is read by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Manifest,
    /// A file of another tool. It may have tags, ambiguous scalars, several merge keys in a
    /// mapping, and strings that continue at any indentation. Its budget is larger, but covers all
    /// its documents.
    Foreign,
}

impl Dialect {
    pub(super) fn max_nodes(self) -> usize {
        match self {
            Self::Manifest => MAX_NODES,
            Self::Foreign => 500_000,
        }
    }

    pub(super) fn bytes_per_node(self) -> usize {
        match self {
            Self::Manifest => BYTES_PER_NODE,
            Self::Foreign => 64,
        }
    }
}

/// The result of parsing one file.
#[derive(Debug, Default)]
pub(crate) struct ParsedYaml {
    /// The parsable documents, excluding empty ones.
    pub(crate) documents: Vec<Node>,
    pub(crate) errors: Vec<SpanError>,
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
    decode_text(bytes).map_err(|DecodeError { cause, position }| {
        let message = match cause {
            DecodeCause::Utf8 | DecodeCause::Utf16 => format!("{cause} from here on"),
            DecodeCause::Nul => cause.to_string(),
        };
        SpanError::new(Code::NotUtf8, position, message, "save it as UTF-8")
    })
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

/// Parses all documents of a manifest file.
pub(crate) fn read(text: &str) -> ParsedYaml {
    read_as(text, Dialect::Manifest)
}

/// Parses all documents of another tool's YAML or JSON file, with aliases and merge keys expanded.
/// The caller limits its size.
///
/// # Errors
/// The position of the first error, and a message with a hint.
pub fn read_foreign(text: &str) -> Result<Vec<Node>, (Position, String)> {
    let read = read_as(text, Dialect::Foreign);
    match read.errors.into_iter().next() {
        Some(error) => Err(describe(error)),
        None => Ok(read.documents),
    }
}

fn describe(error: SpanError) -> (Position, String) {
    match error.hint.as_str() {
        "" => (error.position, error.message),
        hint => (error.position, format!("{}; {hint}", error.message)),
    }
}

fn read_as(text: &str, dialect: Dialect) -> ParsedYaml {
    // A block scalar at the end of a file has the same value with or without a last line break.
    let terminated;
    let text = if text.is_empty() || text.ends_with(['\n', '\r']) {
        text
    } else {
        terminated = format!("{text}\n");
        &terminated
    };
    let mut read = build(text, dialect);
    read.documents.retain(|document| !is_empty(document));
    let mut walk = Vec::new();
    for document in &mut read.documents {
        if dialect == Dialect::Manifest {
            find_ambiguous_scalars(document, &mut walk);
        }
        merge_keys::resolve(document, &mut walk);
    }
    read.errors.append(&mut walk);
    read.errors.truncate(MAX_ERRORS);
    read
}

/// Builds the trees of all parsable documents.
fn build(text: &str, dialect: Dialect) -> ParsedYaml {
    let (lines, masked) = (Lines::new(text), separators::masked(text));
    let mut read = ParsedYaml::default();
    let mut first = 1;
    let mut expanded = 0;
    let mut failed_brackets = 0;
    while read.errors.len() < MAX_ERRORS && failed_brackets < MAX_FAILED_BRACKETS {
        let mut builder = Builder::new(&lines, dialect, first - 1, expanded);
        let start = lines.start(first);
        let part = text.get(start..).unwrap_or_default();
        let outcome = match masked.as_ref().and_then(|it| it.get(start..)) {
            Some(masked) => builder.run(masked, Some(part)),
            None => builder.run(part, None),
        };
        expanded = builder.expanded;
        read.errors.append(&mut builder.errors);
        read.documents.append(&mut builder.documents);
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
            Some(next) if dialect == Dialect::Manifest => first = next,
            Some(_) | None => break,
        }
        let failed = text.get(lines.start(stop.document)..lines.start(first));
        failed_brackets += failed.unwrap_or_default().matches(['[', '{']).count();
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

fn is_empty(document: &Node) -> bool {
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

#[cfg(test)]
#[path = "parse_tests.rs"]
mod tests;
