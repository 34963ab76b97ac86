//! Builds spanned trees from the events of saphyr-parser, within budgets.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput};

use super::ambiguous_scalars;
use super::lines::Lines;
use super::parse::{BYTES_PER_NODE, MAX_DEPTH, MAX_ERRORS, MAX_NODES};
use super::syntax_errors::{self, Bracket};
use super::tree::{Content, Entry, Node, Position, Range, Scalar, ScalarType, truncate};
use crate::manifest::diagnostics::error::SpanError;

/// A collection that is not closed yet.
#[derive(Debug)]
struct OpenCollection {
    range: Range,
    anchor: usize,
    /// Whether it uses flow style.
    is_flow: bool,
    size: usize,
    content: OpenContent,
}

#[derive(Debug)]
enum OpenContent {
    Sequence(Vec<Node>),
    Mapping {
        entries: Vec<Entry>,
        seen: BTreeMap<String, Range>,
        key: Option<(String, Range)>,
    },
}

/// A completely parsed document.
#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) root: Node,
    /// The line in which it begins.
    pub(crate) line: usize,
    /// Whether it has an error that serde_yaml may not survive.
    pub(crate) has_errors: bool,
}

/// The error that stopped parsing.
#[derive(Debug)]
pub(crate) struct ParseAbort {
    pub(crate) span_error: SpanError,
    /// The first line of the unparsable document.
    pub(crate) document: usize,
    /// The line at which the parser stopped.
    pub(crate) line: usize,
}

/// Builds the documents of one part of a file.
#[derive(Debug)]
pub(crate) struct Builder<'a> {
    lines: &'a Lines<'a>,
    /// The number of file lines before this part.
    skipped: usize,
    open: Vec<OpenCollection>,
    anchors: BTreeMap<usize, Node>,
    /// The position of every anchor in this part, including those of earlier documents.
    anchor_positions: BTreeMap<usize, Position>,
    nodes: usize,
    /// The number of nodes that the file's aliases have expanded to so far.
    pub(crate) expanded: usize,
    /// The number of nodes that are stored a second time for anchors.
    anchored: usize,
    /// The line in which the current document begins, while one is open.
    document: Option<usize>,
    /// The number of documents before the current one.
    before: usize,
    has_errors: bool,
    pub(crate) documents: Vec<Document>,
    pub(crate) errors: Vec<SpanError>,
}

impl<'a> Builder<'a> {
    /// A builder for the part after the first `skipped` lines, whose aliases have expanded to
    /// `expanded` nodes.
    pub(crate) fn new(lines: &'a Lines<'a>, skipped: usize, expanded: usize) -> Self {
        Self {
            lines,
            skipped,
            open: Vec::new(),
            anchors: BTreeMap::new(),
            anchor_positions: BTreeMap::new(),
            nodes: 0,
            expanded,
            anchored: 0,
            document: None,
            before: 0,
            has_errors: false,
            documents: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Parses the part, collecting its documents and errors in `self`.
    pub(crate) fn run(&mut self, part: &str) -> Result<(), Box<ParseAbort>> {
        let mut parser: Parser<'_, StrInput<'_>> = Parser::new_from_str(part);
        while let Some(event) = parser.next_event() {
            let outcome = match event {
                Ok((event, span)) => self.handle_event(event, span),
                Err(error) => {
                    let at = error.marker();
                    let position = self.position(at.line(), at.col());
                    let stopped = syntax_errors::ParserError {
                        lines: self.lines,
                        document: self.document.unwrap_or(self.skipped + 1),
                        position,
                        info: error.info(),
                        bracket: self.innermost_bracket(),
                    };
                    let line = usize::try_from(position.line).unwrap_or(usize::MAX);
                    return Err(self.stop(syntax_errors::explain(&stopped), line));
                }
            };
            if let Err(span_error) = outcome {
                let line = usize::try_from(span_error.position.line).unwrap_or(usize::MAX);
                return Err(self.stop(span_error, line));
            }
            if self.errors.len() >= MAX_ERRORS {
                break;
            }
        }
        Ok(())
    }

    /// Discards the partly parsed document.
    fn stop(&mut self, span_error: SpanError, line: usize) -> Box<ParseAbort> {
        let document = match self.document {
            Some(line) => {
                self.documents.truncate(self.before);
                line
            }
            // Between two documents.
            None => line.max(self.skipped + 1),
        };
        Box::new(ParseAbort {
            span_error,
            document,
            line,
        })
    }

    fn position(&self, line: usize, column: usize) -> Position {
        Position::new(line.saturating_add(self.skipped), column + 1)
    }

    fn innermost_bracket(&self) -> Option<Bracket> {
        let open = self.open.last().filter(|open| open.is_flow)?;
        Some(match open.content {
            OpenContent::Sequence(_) => Bracket::sequence(open.range.start),
            OpenContent::Mapping { .. } => Bracket::mapping(open.range.start),
        })
    }

    fn handle_event(&mut self, event: Event<'_>, span: Span) -> Result<(), SpanError> {
        let range = Range {
            start: self.position(span.start.line(), span.start.col()),
            end: self.position(span.end.line(), span.end.col()),
        };
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd => Ok(()),
            Event::DocumentStart(_) => {
                self.document = usize::try_from(range.start.line).ok();
                self.before = self.documents.len();
                self.has_errors = false;
                self.anchors.clear();
                self.nodes = 0;
                self.anchored = 0;
                Ok(())
            }
            Event::DocumentEnd => {
                self.document = None;
                Ok(())
            }
            Event::Alias(anchor) => self.expand_alias(anchor, range),
            Event::Scalar(value, style, anchor, tag) => {
                self.count(range.start)?;
                if tag.is_some() {
                    self.reject_tag(range);
                }
                let is_plain = style == ScalarStyle::Plain;
                // serde_yaml fails on such an integer. It is reported later as an ambiguous scalar.
                self.has_errors |= is_plain && ambiguous_scalars::exceeds_64_bits(&value);
                let node = Node {
                    position: range.start,
                    end: range.end,
                    alias_range: None,
                    size: 1 + value.len() / BYTES_PER_NODE,
                    content: Content::Scalar(Scalar {
                        scalar_type: if is_plain {
                            infer_type(&value)
                        } else {
                            ScalarType::Text
                        },
                        text: value.into_owned(),
                        is_plain,
                    }),
                };
                self.define_anchor(anchor, &node)?;
                self.add(node, range)
            }
            Event::SequenceStart(anchor, tag) => {
                let content = OpenContent::Sequence(Vec::new());
                self.start(range, anchor, tag.is_some(), content)
            }
            Event::MappingStart(anchor, tag) => {
                let content = OpenContent::Mapping {
                    entries: Vec::new(),
                    seen: BTreeMap::new(),
                    key: None,
                };
                self.start(range, anchor, tag.is_some(), content)
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(range),
        }
    }

    /// Replaces an alias with a copy of its anchor's node.
    fn expand_alias(&mut self, anchor: usize, range: Range) -> Result<(), SpanError> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(match self.anchor_positions.get(&anchor) {
                Some(place) => syntax_errors::earlier_anchor(range, Some(*place)),
                None => SpanError::at_range(
                    Code::Expansion,
                    range,
                    "the alias refers to a value that contains it",
                    "write the value out",
                ),
            });
        };
        // Check the budget before copying, so that an alias bomb cannot exceed it.
        let size = node.size;
        let (nodes, expanded) = (
            self.nodes.saturating_add(size),
            self.expanded.saturating_add(size),
        );
        if nodes > MAX_NODES || expanded > MAX_NODES {
            let what = if nodes > MAX_NODES {
                "document"
            } else {
                "file"
            };
            return Err(SpanError::at_range(
                Code::Expansion,
                range,
                format!("the aliases of this {what} expand to more than {MAX_NODES} values"),
                "write the values out, or make several smaller documents and files",
            ));
        }
        self.nodes = nodes;
        self.expanded = expanded;
        let mut node = node.clone();
        node.mark_aliased(range);
        self.add(node, range)
    }

    fn count(&mut self, position: Position) -> Result<(), SpanError> {
        self.nodes += 1;
        if self.nodes > MAX_NODES {
            return Err(SpanError::new(
                Code::TooBig,
                position,
                format!("the document has more than {MAX_NODES} values"),
                "split it into several documents",
            ));
        }
        Ok(())
    }

    fn report(&mut self, span_error: SpanError) {
        self.has_errors = true;
        self.errors.push(span_error);
    }

    fn reject_tag(&mut self, range: Range) {
        self.report(SpanError::new(
            Code::Unsupported,
            range.start,
            "the value has a tag (a word that begins with !)",
            "remove the tag; the kind's schema sets the type, and quotes make a string",
        ));
    }

    fn start(
        &mut self,
        range: Range,
        anchor: usize,
        has_tag: bool,
        content: OpenContent,
    ) -> Result<(), SpanError> {
        self.count(range.start)?;
        if self.open.len() >= MAX_DEPTH {
            return Err(syntax_errors::too_deep(range.start));
        }
        if has_tag {
            self.reject_tag(range);
        }
        self.open.push(OpenCollection {
            range,
            anchor,
            // The start event of a flow collection spans its bracket; that of a block collection is
            // empty.
            is_flow: range.end > range.start,
            size: 1,
            content,
        });
        Ok(())
    }

    fn close(&mut self, range: Range) -> Result<(), SpanError> {
        let Some(open) = self.open.pop() else {
            return Err(SpanError::new(
                Code::Syntax,
                range.start,
                "unexpected end of a list or mapping",
                "",
            ));
        };
        let (content, last) = match open.content {
            OpenContent::Sequence(items) => {
                let last = items.last().map(Node::last);
                (Content::Sequence(items), last)
            }
            OpenContent::Mapping { entries, .. } => {
                let last = entries.last().map(|entry| {
                    let value = entry.value.last();
                    value.max(entry.key_range.end)
                });
                (Content::Mapping(entries), last)
            }
        };
        let last = last.unwrap_or(open.range.end);
        let node = Node {
            position: open.range.start,
            end: if open.is_flow {
                last.max(range.end)
            } else {
                last
            },
            alias_range: None,
            size: open.size,
            content,
        };
        self.define_anchor(open.anchor, &node)?;
        self.add(node, open.range)
    }

    fn define_anchor(&mut self, anchor: usize, node: &Node) -> Result<(), SpanError> {
        if anchor > 0 {
            self.anchored = self.anchored.saturating_add(node.size);
            if self.anchored > MAX_NODES {
                return Err(SpanError::new(
                    Code::Expansion,
                    node.position,
                    format!("the anchors of this document name more than {MAX_NODES} values"),
                    "write the values out, or make several smaller documents",
                ));
            }
            self.anchor_positions.insert(anchor, node.position);
            self.anchors.insert(anchor, node.clone());
        }
        Ok(())
    }

    /// Adds a finished node to its parent. `range` is the position of the node or of its alias.
    fn add(&mut self, node: Node, range: Range) -> Result<(), SpanError> {
        let Some(open) = self.open.last_mut() else {
            self.documents.push(Document {
                root: node,
                line: self.document.unwrap_or(self.skipped + 1),
                has_errors: self.has_errors,
            });
            return Ok(());
        };
        open.size += node.size;
        let mut duplicate = None;
        match &mut open.content {
            OpenContent::Sequence(items) => items.push(node),
            OpenContent::Mapping { entries, seen, key } => match key.take() {
                Some((key, key_range)) => entries.push(Entry {
                    key,
                    key_range,
                    value: node,
                }),
                None => {
                    let Content::Scalar(scalar) = node.content else {
                        return Err(SpanError::new(
                            Code::Unsupported,
                            range.start,
                            "the key of a field is a list or a mapping",
                            "keys must be strings; if you meant \"${NAME}\", quote the value \
                             that begins with {",
                        ));
                    };
                    if let Some(first) = seen.get(&scalar.text) {
                        duplicate = Some(
                            SpanError::at_range(
                                Code::DuplicateKey,
                                range,
                                format!(
                                    "duplicate key \"{}\"; first defined at line {}, column {}",
                                    truncate(&scalar.text),
                                    first.start.line,
                                    first.start.column
                                ),
                                "keep one of the two",
                            )
                            .with_related(first.start, "it is first defined here"),
                        );
                    } else {
                        seen.insert(scalar.text.clone(), range);
                    }
                    *key = Some((scalar.text, range));
                }
            },
        }
        if let Some(span_error) = duplicate {
            self.report(span_error);
        }
        Ok(())
    }
}

/// Infers the type of a plain scalar, for documents that cannot be passed to serde_yaml. For all
/// others, serde_yaml decides.
fn infer_type(text: &str) -> ScalarType {
    match text {
        "" | "null" | "Null" | "NULL" | "~" => ScalarType::Null,
        "true" | "True" | "TRUE" => ScalarType::Bool(true),
        "false" | "False" | "FALSE" => ScalarType::Bool(false),
        text if serde_json::from_str::<serde_json::Number>(text).is_ok() => ScalarType::Number,
        _ => ScalarType::Text,
    }
}
