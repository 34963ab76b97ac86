//! Builds validation errors from positions and converts them to diagnostics of a file.

use kelson_model::code::Code;
use kelson_model::source::{Fault, Related, Replacement};

use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::tree::{Entry, Node, Position, Range};

/// Maximum number of diagnostics per commit. If there are more, the last one gives their count.
pub const MAX_DIAGNOSTICS: usize = 1000;

/// A validation error at a position, not yet associated with a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SpanError {
    pub(crate) code: Code,
    /// Where the error is reported.
    pub(crate) position: Position,
    /// The exclusive end of the span, if known.
    pub(crate) end: Option<Position>,
    pub(crate) message: String,
    pub(crate) hint: String,
    /// Related positions, each with a message.
    pub(crate) related: Vec<(Position, String)>,
    pub(crate) replacement: Option<Box<Rewrite>>,
    /// Where the value is defined, if `position` is an alias.
    defined_at: Option<Position>,
}

/// A suggested replacement for a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rewrite {
    pub(crate) range: Range,
    pub(crate) text: String,
    pub(crate) is_certain: bool,
}

impl SpanError {
    /// An error at a position, with no known end.
    pub(crate) fn new(
        code: Code,
        position: Position,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self {
            code,
            position,
            end: None,
            message: message.into(),
            hint: hint.into(),
            related: Vec::new(),
            replacement: None,
            defined_at: None,
        }
    }

    /// An error that spans a range.
    pub(crate) fn at_range(
        code: Code,
        range: Range,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self {
            end: (range.end > range.start).then_some(range.end),
            ..Self::new(code, range.start, message, hint)
        }
    }

    /// An error at a value. An aliased value is reported at the alias, with its definition as a
    /// related position.
    pub(crate) fn at_value(
        code: Code,
        node: &Node,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self::at_range(code, node.range(), message, hint)
            .via_alias(node, "the value is written here")
    }

    /// An error at a mapping key.
    pub(crate) fn at_key(
        code: Code,
        parent: &Node,
        entry: &Entry,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self::at_range(code, entry.key_range, message, hint)
            .via_alias(parent, "the field is written here")
    }

    /// Moves the error to the alias through which `node` was reached, if any.
    fn via_alias(mut self, node: &Node, what: &str) -> Self {
        if let Some(alias) = node.alias_range {
            self.related.push((self.position, what.to_owned()));
            self.defined_at = Some(self.position);
            self.position = alias.start;
            self.end = Some(alias.end);
        }
        self
    }

    pub(crate) fn with_related(mut self, position: Position, what: impl Into<String>) -> Self {
        self.related.push((position, what.into()));
        self
    }

    /// Attaches a replacement, unless the value is aliased and so shared with other uses.
    pub(crate) fn with_rewrite(mut self, rewrite: Option<Rewrite>) -> Self {
        let fits = |rewrite: &Rewrite| rewrite.text.len() <= Replacement::MAX_TEXT;
        if self.defined_at.is_none() {
            self.replacement = rewrite.filter(fits).map(Box::new);
        }
        self
    }

    /// Where the offending value is defined.
    pub(crate) fn defined_at(&self) -> Position {
        self.defined_at.unwrap_or(self.position)
    }

    /// Converts to a diagnostic in `file`, with an excerpt from `lines`.
    pub(crate) fn in_file(self, file: &str, lines: &Lines<'_>) -> Fault {
        let excerpt = lines.excerpt(self.position);
        let end = self.end.unwrap_or_default();
        let related = self.related.into_iter().take(Fault::MAX_RELATED);
        Fault {
            code: self.code.into(),
            file: file.to_owned(),
            line: self.position.line,
            column: self.position.column,
            message: self.message,
            hint: self.hint,
            source_line: excerpt.text,
            source_column: excerpt.column,
            end_line: end.line,
            end_column: end.column,
            related: related
                .map(|(position, message)| Related {
                    file: file.to_owned(),
                    line: position.line,
                    column: position.column,
                    message,
                })
                .collect(),
            replacement: self.replacement.map(|rewrite| Replacement {
                line: rewrite.range.start.line,
                column: rewrite.range.start.column,
                end_line: rewrite.range.end.line,
                end_column: rewrite.range.end.column,
                text: rewrite.text,
                certain: rewrite.is_certain,
            }),
        }
    }
}

impl Rewrite {
    pub(crate) fn certain(range: Range, text: impl Into<String>) -> Self {
        Self {
            range,
            text: text.into(),
            is_certain: true,
        }
    }

    pub(crate) fn likely(range: Range, text: impl Into<String>) -> Self {
        Self {
            is_certain: false,
            ..Self::certain(range, text)
        }
    }
}

/// Sorts diagnostics by file and position, removes duplicates, and truncates to [`MAX_DIAGNOSTICS`]
/// with a count of the omitted ones.
pub fn sort_and_truncate(mut faults: Vec<Fault>) -> Vec<Fault> {
    faults.sort_by(|a, b| {
        let place = |fault: &Fault| (fault.line, fault.column);
        a.file
            .cmp(&b.file)
            .then_with(|| place(a).cmp(&place(b)))
            .then_with(|| a.cmp(b))
    });
    faults.dedup();
    if faults.len() > MAX_DIAGNOSTICS {
        let more = faults.len() - (MAX_DIAGNOSTICS - 1);
        faults.truncate(MAX_DIAGNOSTICS - 1);
        faults.push(Fault::for_file(
            Code::TooManyErrors,
            "",
            format!("there are {more} more errors"),
            "fix the errors above to see the others",
        ));
    }
    faults
}
