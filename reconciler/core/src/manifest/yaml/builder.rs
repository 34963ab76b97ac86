//! Builds spanned trees from the parser's events, within budgets.

use std::collections::BTreeMap;

use kelson_model::code::Code;

use super::ambiguous_scalars;
use super::events::{Event, EventKind, Failure, Mark, Parser, Style};
use super::extent::extent;
use super::lines::Lines;
use super::parse::{Dialect, MAX_DEPTH, MAX_ERRORS};
use super::parser_messages::ParserErrorKind;
use super::separators;
use super::strictness;
use super::syntax_errors::{self, Bracket};
use super::tree::{Content, Entry, Node, Position, Range, Scalar, ScalarType, truncate};
use crate::manifest::diagnostics::error::SpanError;

/// The anchor and the tag of a node.
#[derive(Debug)]
struct Properties {
    anchor: Option<String>,
    tag: Option<String>,
}

/// A collection that is not closed yet.
#[derive(Debug)]
struct OpenCollection {
    range: Range,
    properties: Properties,
    /// Whether it is written in brackets.
    is_flow: bool,
    /// Whether it or a collection around it is.
    is_in_flow: bool,
    /// The indentation that the further lines of a quoted string in it need.
    min_indent: usize,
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
    dialect: Dialect,
    /// The node of each anchor, or `None` while it is open.
    anchors: BTreeMap<String, Option<Node>>,
    nodes: usize,
    /// The number of nodes that the file's aliases have expanded to so far.
    pub(crate) expanded: usize,
    /// The number of nodes that are stored a second time for anchors.
    anchored: usize,
    /// The line in which the current document begins, while one is open.
    document: Option<usize>,
    /// The number of documents before the current one.
    before: usize,
    pub(crate) documents: Vec<Node>,
    pub(crate) errors: Vec<SpanError>,
}

impl<'a> Builder<'a> {
    /// A builder for the part after the first `skipped` lines, whose aliases have expanded to
    /// `expanded` nodes.
    pub(crate) fn new(
        lines: &'a Lines<'a>,
        dialect: Dialect,
        skipped: usize,
        expanded: usize,
    ) -> Self {
        Self {
            lines,
            skipped,
            open: Vec::new(),
            anchors: BTreeMap::new(),
            dialect,
            nodes: 0,
            expanded,
            anchored: 0,
            document: None,
            before: 0,
            documents: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Parses the part, collecting its documents and errors in `self`. If the file has Unicode line
    /// separators, they are masked in `part`, and `unmasked` is the part as written.
    pub(crate) fn run(
        &mut self,
        part: &str,
        unmasked: Option<&str>,
    ) -> Result<(), Box<ParseAbort>> {
        let (mut parser, mut unmasked) = (Parser::new(part), unmasked.map(Parser::new));
        while self.errors.len() < MAX_ERRORS {
            let mut event = parser.next_event().map_err(|it| self.fail(part, it))?;
            let (start, end) = extent(part, &event);
            let range = Range {
                start: self.position(start),
                end: self.position(end),
            };
            let is_last = event.kind == EventKind::StreamEnd;
            let outcome = match &mut unmasked {
                Some(parser) => self.unmask(&mut event, parser, range),
                None => Ok(()),
            };
            if let Err(error) = outcome.and_then(|()| self.handle_event(part, event, range)) {
                let line = error.position.line.max(range.start.line) as usize;
                return Err(self.stop(error, line));
            }
            if is_last {
                break;
            }
        }
        Ok(())
    }

    /// Restores the separators in an event, unless they change its meaning.
    fn unmask(
        &self,
        event: &mut Event,
        unmasked: &mut Parser<'_>,
        range: Range,
    ) -> Result<(), SpanError> {
        match unmasked.next_event() {
            Ok(original) if separators::agree(&event.kind, &original.kind) => {
                event.kind = original.kind;
                Ok(())
            }
            Ok(_) | Err(_) => {
                let is_scalar = matches!(event.kind, EventKind::Scalar(..));
                let parent = self.open.last().filter(|_| !is_scalar);
                let start = parent.map_or(range.start, |it| it.range.start);
                Err(syntax_errors::disagreement(start.min(self.lines.end())))
            }
        }
    }

    /// Explains why the parser stopped.
    fn fail(&mut self, part: &str, failure: Failure) -> Box<ParseAbort> {
        let (error, position) = match failure {
            Failure::Character(byte) => {
                let position = self
                    .lines
                    .position(self.lines.start(self.skipped + 1) + byte);
                (syntax_errors::forbidden_character(position), position)
            }
            Failure::Syntax {
                message,
                at,
                context,
            } => {
                let (at, start) = (self.position(at), self.position(context));
                let position = if ParserErrorKind::is_in_token(&message) {
                    start
                } else {
                    at
                };
                let token = part.get(context.byte..).unwrap_or_default();
                // A string in place of a key has run on to a later quote.
                if ParserErrorKind::NoColon.matches(&message)
                    && token.starts_with(['"', '\''])
                    && start.line < at.line
                    && let Some(error) =
                        syntax_errors::unclosed_quote(&self.parser_error(start, ""), start)
                {
                    (error, start)
                } else {
                    (
                        syntax_errors::explain(&self.parser_error(position, &message)),
                        position,
                    )
                }
            }
        };
        self.stop(error, position.line as usize)
    }

    fn parser_error<'e>(
        &'e self,
        position: Position,
        info: &'e str,
    ) -> syntax_errors::ParserError<'e> {
        syntax_errors::ParserError {
            lines: self.lines,
            document: self.document.unwrap_or(self.skipped + 1),
            position,
            info,
            bracket: self.innermost_bracket(),
        }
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

    fn position(&self, mark: Mark) -> Position {
        Position::new(mark.line + 1 + self.skipped, mark.column + 1)
    }

    fn innermost_bracket(&self) -> Option<Bracket> {
        let open = self.open.iter().rfind(|open| open.is_flow)?;
        Some(match open.content {
            OpenContent::Sequence(_) => Bracket::sequence(open.range.start),
            OpenContent::Mapping { .. } => Bracket::mapping(open.range.start),
        })
    }

    fn handle_event(&mut self, part: &str, event: Event, range: Range) -> Result<(), SpanError> {
        if self.dialect == Dialect::Manifest {
            let min_indent = self.open.last().map_or(0, |it| it.min_indent);
            strictness::check(part, &event, min_indent, || {
                self.parser_error(range.start, "")
            })?;
        }
        let token = part
            .get(event.start.byte..event.end.byte)
            .unwrap_or_default();
        let properties = Properties {
            anchor: event.anchor,
            tag: event.tag,
        };
        match event.kind {
            EventKind::StreamStart | EventKind::StreamEnd => Ok(()),
            EventKind::DocumentStart => {
                self.document = usize::try_from(range.start.line).ok();
                self.before = self.documents.len();
                self.anchors.clear();
                self.anchored = 0;
                if self.dialect == Dialect::Manifest {
                    self.nodes = 0;
                }
                Ok(())
            }
            EventKind::DocumentEnd => {
                self.document = None;
                Ok(())
            }
            EventKind::Alias(anchor) => self.expand_alias(&anchor, range),
            EventKind::Scalar(text, style) => {
                self.scalar(text, style == Style::Plain, range, properties)
            }
            EventKind::SequenceStart => {
                let content = OpenContent::Sequence(Vec::new());
                // Only the event of a list at the indentation of its key includes the dash.
                let column = event.end.column.saturating_sub(token.ends_with('-').into());
                self.start(
                    range,
                    properties,
                    (!token.ends_with('[')).then_some(column),
                    content,
                )
            }
            EventKind::MappingStart => {
                let content = OpenContent::Mapping {
                    entries: Vec::new(),
                    seen: BTreeMap::new(),
                    key: None,
                };
                let is_flow = token.ends_with('{');
                self.start(
                    range,
                    properties,
                    (!is_flow).then_some(event.end.column + 1),
                    content,
                )
            }
            EventKind::CollectionEnd => self.close(range),
        }
    }

    fn scalar(
        &mut self,
        text: String,
        is_plain: bool,
        range: Range,
        properties: Properties,
    ) -> Result<(), SpanError> {
        self.begin_node(range.start, &properties)?;
        let node = Node {
            position: range.start,
            end: range.end,
            alias_range: None,
            tag: None,
            size: 1 + text.len() / self.dialect.bytes_per_node(),
            content: Content::Scalar(Scalar {
                scalar_type: if is_plain {
                    plain_type(&text)
                } else {
                    ScalarType::Text
                },
                text,
                is_plain,
            }),
        };
        self.finish_node(node, range, properties)
    }

    /// Replaces an alias with a copy of its anchor's node.
    fn expand_alias(&mut self, anchor: &str, range: Range) -> Result<(), SpanError> {
        let Some(node) = self.anchors.get(anchor) else {
            let stopped = self.parser_error(range.start, "");
            return Err(syntax_errors::unknown_anchor(&stopped));
        };
        let Some(node) = node else {
            return Err(SpanError::at_range(
                Code::Expansion,
                range,
                "the alias refers to a value that contains it",
                "write the value out",
            ));
        };
        let max_nodes = self.dialect.max_nodes();
        // Check the budget before copying, so that an alias bomb cannot exceed it.
        let size = node.size;
        let (nodes, expanded) = (
            self.nodes.saturating_add(size),
            self.expanded.saturating_add(size),
        );
        if nodes > max_nodes || expanded > max_nodes {
            let what = if nodes > max_nodes {
                "document"
            } else {
                "file"
            };
            return Err(SpanError::at_range(
                Code::Expansion,
                range,
                format!("the aliases of this {what} expand to more than {max_nodes} values"),
                "write the values out, or make several smaller documents and files",
            ));
        }
        if self.dialect == Dialect::Foreign && self.open.len() + node.depth() > MAX_DEPTH {
            return Err(syntax_errors::too_deep(range.start));
        }
        self.nodes = nodes;
        self.expanded = expanded;
        let mut node = node.clone();
        node.mark_aliased(range);
        self.add(node, range)
    }

    /// Counts a node, and checks its tag.
    fn begin_node(&mut self, position: Position, properties: &Properties) -> Result<(), SpanError> {
        // A `%TAG` directive can give each tag a long prefix.
        let tag_bytes = properties.tag.as_ref().map_or(0, String::len);
        self.nodes += 1 + tag_bytes / self.dialect.bytes_per_node();
        let max_nodes = self.dialect.max_nodes();
        if self.nodes > max_nodes {
            let (what, hint) = match self.dialect {
                Dialect::Manifest => ("document", "split it into several documents"),
                Dialect::Foreign => ("file", "split it"),
            };
            let message = format!("the {what} has more than {max_nodes} values");
            return Err(SpanError::new(Code::TooBig, position, message, hint));
        }
        if properties.tag.is_some() && self.dialect == Dialect::Manifest {
            self.errors.push(SpanError::new(
                Code::Unsupported,
                position,
                "the value has a tag (a word that begins with !)",
                "remove the tag; the kind's schema sets the type, and quotes make a string",
            ));
        }
        if let Some(anchor) = &properties.anchor {
            self.anchors.insert(anchor.clone(), None);
        }
        Ok(())
    }

    /// Opens a collection. `min_indent` is `None` if it is written in brackets.
    fn start(
        &mut self,
        range: Range,
        properties: Properties,
        min_indent: Option<usize>,
        content: OpenContent,
    ) -> Result<(), SpanError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(syntax_errors::too_deep(range.start));
        }
        self.begin_node(range.start, &properties)?;
        // Brackets, and a mapping of one pair within them, may continue at their key's column.
        let parent = self.open.last();
        let inherited = match parent {
            Some(it) if it.is_in_flow => it.min_indent,
            Some(it) => it.min_indent.saturating_sub(1),
            None => 0,
        };
        let is_in_flow = min_indent.is_none() || parent.is_some_and(|it| it.is_in_flow);
        self.open.push(OpenCollection {
            range,
            properties,
            is_flow: min_indent.is_none(),
            is_in_flow,
            min_indent: min_indent.filter(|_| !is_in_flow).unwrap_or(inherited),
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
            tag: None,
            size: open.size,
            content,
        };
        self.finish_node(node, open.range, open.properties)
    }

    /// Tags a node, stores it under its anchor, and adds it to its parent.
    fn finish_node(
        &mut self,
        mut node: Node,
        range: Range,
        properties: Properties,
    ) -> Result<(), SpanError> {
        node.tag = properties.tag.map(|it| truncate(&it).into());
        if let Some(anchor) = properties.anchor {
            let max_nodes = self.dialect.max_nodes();
            self.anchored = self.anchored.saturating_add(node.size);
            if self.anchored > max_nodes {
                return Err(SpanError::new(
                    Code::Expansion,
                    node.position,
                    format!("the anchors of this document name more than {max_nodes} values"),
                    "write the values out, or make several smaller documents",
                ));
            }
            // A later anchor of the same name, inside the node, takes precedence.
            let stored = self.anchors.entry(anchor).or_default();
            stored.get_or_insert_with(|| node.clone());
        }
        self.add(node, range)
    }

    /// Adds a finished node to its parent. `range` is the position of the node or of its alias.
    fn add(&mut self, node: Node, range: Range) -> Result<(), SpanError> {
        let Some(open) = self.open.last_mut() else {
            self.documents.push(node);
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
                    let may_repeat = self.dialect == Dialect::Foreign && scalar.text == "<<";
                    if let Some(first) = seen.get(&scalar.text).filter(|_| !may_repeat) {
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
        self.errors.extend(duplicate);
        Ok(())
    }
}

/// The type of a plain scalar, as serde_yaml resolves it.
fn plain_type(text: &str) -> ScalarType {
    let is_number = || {
        text.starts_with(|it: char| it.is_ascii_digit() || matches!(it, '+' | '-' | '.'))
            && (text.parse::<serde_yaml::Number>().is_ok()
                || ambiguous_scalars::exceeds_64_bits(text))
    };
    match text {
        "" | "null" | "Null" | "NULL" | "~" => ScalarType::Null,
        "true" | "True" | "TRUE" => ScalarType::Bool(true),
        "false" | "False" | "FALSE" => ScalarType::Bool(false),
        _ if is_number() => ScalarType::Number,
        _ => ScalarType::Text,
    }
}
