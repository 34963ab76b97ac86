//! Explains YAML syntax errors in terms of the common mistakes that cause them.

use kelson_model::code::Code;

use super::indent;
use super::lines::Lines;
use super::parse::MAX_DEPTH;
use super::parser_messages::ParserErrorKind;
use super::tree::{Node, Position, Range, truncate};
use crate::manifest::diagnostics::error::{Rewrite, SpanError};

/// Maximum number of lines above the parser's position that are searched for the cause.
const MAX_LINES_ABOVE: usize = 4;
/// Maximum number of bytes before a document that are searched for an anchor.
const MAX_SEARCHED: usize = 64 << 10;
/// Maximum number of merge conflicts reported per document.
const MAX_CONFLICTS: usize = 20;

/// A bracket that is still open at the parser's position.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bracket {
    position: Position,
    opens: char,
    closes: char,
}

impl Bracket {
    pub(crate) fn sequence(position: Position) -> Self {
        Self {
            position,
            opens: '[',
            closes: ']',
        }
    }

    pub(crate) fn mapping(position: Position) -> Self {
        Self {
            position,
            opens: '{',
            closes: '}',
        }
    }
}

/// A parser error and its context.
pub(crate) struct ParserError<'a> {
    pub(crate) lines: &'a Lines<'a>,
    /// The line in which the document begins.
    pub(crate) document: usize,
    pub(crate) position: Position,
    pub(crate) info: &'a str,
    pub(crate) bracket: Option<Bracket>,
}

/// Diagnoses the likely cause of a parser error.
pub(crate) fn explain(stopped: &ParserError<'_>) -> SpanError {
    let ParserError { lines, info, .. } = *stopped;
    let end = lines.end();
    let position = if stopped.position.line > end.line {
        end
    } else {
        stopped.position
    };
    if let Some(error) = tab(lines, position, info) {
        return error;
    }
    if let Some(error) = stray_mark(stopped, position) {
        return error;
    }
    if let Some(error) = missing_space(stopped, position) {
        return error;
    }
    if ParserErrorKind::Quoted.matches(info)
        && let Some(error) = unclosed_quote(stopped, position)
    {
        return error;
    }
    if let Some(error) = dedented(stopped, position) {
        return error;
    }
    if let Some(bracket) = stopped.bracket.or_else(|| bracket_above(stopped, position)) {
        return unclosed(lines, bracket, position);
    }
    let hint = if ParserErrorKind::Value.matches(info) {
        "quote a string that contains `: `, or check the indentation of the previous line"
    } else if ParserErrorKind::Anchor.matches(info) {
        "quote a string that begins with & or *"
    } else if ParserErrorKind::UnexpectedCharacter.matches(info) {
        "quote a string that begins with @, `, % or another special character"
    } else {
        "check the indentation, and look for unclosed quotes and brackets here and in the \
         previous lines"
    };
    let message = format!("this is not YAML: {}", truncate_info(info));
    SpanError::new(Code::Syntax, position, message, hint)
}

fn truncate_info(info: &str) -> String {
    info.chars().take(200).collect()
}

/// The error for nesting beyond the limit.
pub(crate) fn too_deep(position: Position) -> SpanError {
    SpanError::new(
        Code::TooBig,
        position,
        format!("values are nested more than {MAX_DEPTH} levels deep"),
        "look for an extra bracket or excess indentation",
    )
}

/// The error for a quoted string that continues to the left of its field.
pub(crate) fn runaway_string(stopped: &ParserError<'_>) -> SpanError {
    let info = "invalid indentation in quoted scalar";
    explain(&ParserError { info, ..*stopped })
}

/// The error for a value that YAML 1.1 and 1.2 read differently.
pub(crate) fn disagreement(position: Position) -> SpanError {
    SpanError::new(
        Code::ParserMismatch,
        position,
        "YAML parsers disagree about this value",
        "simplify it: quote strings, and write one field per line",
    )
}

/// The error for U+FEFF after the start of a file.
pub(crate) fn byte_order_mark(position: Position) -> SpanError {
    SpanError::new(
        Code::Syntax,
        position,
        "this is not YAML: a byte order mark must not appear inside a document",
        "remove the invisible character U+FEFF, which is often left by joining files",
    )
}

/// Searches for a byte order mark at the error and in the lines above it.
fn stray_mark(stopped: &ParserError<'_>, position: Position) -> Option<SpanError> {
    let (lines, number) = (stopped.lines, usize::try_from(position.line).ok()?);
    let first = number
        .saturating_sub(MAX_LINES_ABOVE)
        .max(stopped.document.min(number.saturating_sub(1)));
    let start = lines.start(first.max(1));
    let at = lines
        .text()
        .get(start..lines.start(number + 1))?
        .find('\u{feff}')?;
    Some(byte_order_mark(lines.position(start + at)))
}

/// The error for a control character or a noncharacter.
pub(crate) fn forbidden_character(position: Position) -> SpanError {
    SpanError::new(
        Code::Syntax,
        position,
        "this is not YAML: control characters are not allowed",
        "remove the invisible character, or write it as an escape in double quotes",
    )
}

/// The error for an alias whose anchor is not in its document.
pub(crate) fn unknown_anchor(stopped: &ParserError<'_>) -> SpanError {
    let position = stopped.position;
    let lines = stopped.lines;
    let ends_name = |c: char| c.is_whitespace() || matches!(c, ',' | '[' | ']' | '{' | '}');
    let name = lines
        .byte(position)
        .and_then(|at| lines.text().get(at..))
        .and_then(|rest| rest.strip_prefix('*'))
        .and_then(|rest| rest.split(ends_name).next())
        .unwrap_or_default();
    let end = Position {
        column: position
            .column
            .saturating_add(u32::try_from(name.chars().count() + 1).unwrap_or(1)),
        ..position
    };
    let range = Range {
        start: position,
        end,
    };
    let before = lines
        .text()
        .get(..lines.start(stopped.document))
        .unwrap_or_default();
    let wanted = format!("&{name}");
    let mut from = before.len().saturating_sub(MAX_SEARCHED);
    while !before.is_char_boundary(from) {
        from += 1;
    }
    let near = before.get(from..).unwrap_or_default();
    let found = near.rfind(&wanted).map(|at| at + from).filter(|at| {
        let after = before.get(at + wanted.len()..).unwrap_or_default();
        !name.is_empty() && after.chars().next().is_none_or(ends_name)
    });
    match found {
        Some(at) => SpanError::at_range(
            Code::Syntax,
            range,
            "the alias names an anchor of an earlier document",
            "anchors do not cross documents: repeat the value, or define the anchor here too",
        )
        .with_related(lines.position(at), "the anchor is defined here"),
        None => SpanError::at_range(
            Code::Syntax,
            range,
            format!("no anchor of this document has the name {}", truncate(name)),
            "quote a string that begins with *; an anchor, &name, must come before its aliases",
        ),
    }
}

fn tab(lines: &Lines<'_>, position: Position, info: &str) -> Option<SpanError> {
    let line = lines.at(position);
    let blank = line.chars().take_while(|c| c.is_whitespace());
    let rest = lines.byte(position).and_then(|at| lines.text().get(at..));
    let is_at_tab = rest.is_some_and(|it| it.starts_with('\t'));
    if !ParserErrorKind::Tab.matches(info) && !is_at_tab && !blank.clone().any(|c| c == '\t') {
        return None;
    }
    let column = line
        .chars()
        .position(|c| c == '\t')
        .and_then(|at| u32::try_from(at + 1).ok())
        .unwrap_or(position.column);
    let end = u32::try_from(line.chars().take_while(|c| c.is_whitespace()).count() + 1);
    let start = Position { column, ..position };
    let range = Range {
        start,
        end: Position {
            column: end.unwrap_or(0).max(column + 1),
            ..position
        },
    };
    Some(SpanError::at_range(
        Code::Tab,
        range,
        "YAML does not allow a tab here",
        "indent with spaces",
    ))
}

/// Splits a string such as `instances:3`, which lacks the space after its colon, into key and
/// value.
pub(crate) fn split_unspaced_key(text: &str) -> Option<(&str, &str)> {
    let (word, value) = text.split_once(':')?;
    let is_word = word.starts_with(|c: char| c.is_ascii_alphabetic())
        && word
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-');
    // `http://…` and `C:\…` are values.
    let is_unspaced =
        !value.is_empty() && !value.starts_with([' ', '\t', ':', '/', '\\']) && word.len() > 1;
    (is_word && is_unspaced).then_some((word, value))
}

/// The error for a scalar such as `instances:3` that was intended as a field.
pub(crate) fn unspaced_key_error(word: &str, node: &Node) -> SpanError {
    match node.alias_range {
        Some(alias) => unspaced_key_error_at(word, alias.start)
            .with_rewrite(None)
            .with_related(node.position, "the value is written here"),
        None => unspaced_key_error_at(word, node.position),
    }
}

/// The error for `instances:3`, with `position` at the start of the key.
pub(crate) fn unspaced_key_error_at(word: &str, position: Position) -> SpanError {
    let length = u32::try_from(word.chars().count()).unwrap_or(0);
    let at = |more: u32| Position {
        column: position.column.saturating_add(length + more),
        ..position
    };
    SpanError::at_range(
        Code::Syntax,
        Range {
            start: position,
            end: at(1),
        },
        format!("missing space after `{word}:`, so it is not read as a field"),
        format!("write `{word}: ` with a space after the colon"),
    )
    .with_rewrite(Some(Rewrite::certain(Range::empty(at(1)), " ")))
}

/// Searches for `instances:3` at the error and in the lines above it.
fn missing_space(stopped: &ParserError<'_>, position: Position) -> Option<SpanError> {
    let number = usize::try_from(position.line).ok()?;
    let first = number.saturating_sub(MAX_LINES_ABOVE).max(stopped.document);
    (first..=number).rev().find_map(|number| {
        let line = stopped.lines.get(number);
        let text = line.trim_start_matches([' ', '-']);
        let (word, _) = split_unspaced_key(text).or_else(|| split_unspaced_path(line))?;
        let column = line.chars().count() - text.chars().count() + 1;
        Some(unspaced_key_error_at(word, Position::new(number, column)))
    })
}

/// Splits a line such as `path:/health`, unless it is a list item or a URL.
fn split_unspaced_path(line: &str) -> Option<(&str, &str)> {
    let (word, value) = line.trim_start_matches(' ').split_once(':')?;
    let is_word = !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphabetic());
    (is_word && value.starts_with('/') && !value.starts_with("//")).then_some((word, value))
}

/// Searches for an under-indented field at or above the error.
fn dedented(stopped: &ParserError<'_>, position: Position) -> Option<SpanError> {
    let is = |kind: ParserErrorKind| kind.matches(stopped.info);
    let mut before = stopped
        .lines
        .at(position)
        .chars()
        .take((position.column as usize).saturating_sub(1));
    let starts_line = before.all(|it| it == ' ');
    let applies = stopped.bracket.is_none()
        && (is(ParserErrorKind::Value)
            || starts_line && (is(ParserErrorKind::Key) || is(ParserErrorKind::Item)));
    if !applies {
        return None;
    }
    let (lines, document) = (stopped.lines, stopped.document);
    indent::dedented(lines, document, position)
        .or_else(|| indent::uneven(lines, document, position))
}

/// Searches for an unclosed quote. The parser may report a position far after it.
pub(crate) fn unclosed_quote(stopped: &ParserError<'_>, position: Position) -> Option<SpanError> {
    let number = usize::try_from(position.line).ok()?;
    let (line, column, quote) = (stopped.document..=number).rev().find_map(|number| {
        let (column, quote) = open_quote(stopped.lines.get(number))?;
        Some((number, column, quote))
    })?;
    let start = Position::new(line, column);
    let end = Position::new(line, column + 1);
    let error = SpanError::at_range(
        Code::Syntax,
        Range { start, end },
        format!("the quote {quote} is opened here and not closed"),
        format!("close it with another {quote} at the end of the string"),
    );
    Some(if position > end {
        error.with_related(position, "the parser stopped here")
    } else {
        error
    })
}

/// The column of a quote that a line opens and does not close.
fn open_quote(line: &str) -> Option<(usize, char)> {
    let mut open = None;
    let mut before = ' ';
    let mut escaped = false;
    for (at, c) in line.chars().enumerate() {
        match open {
            Some((_, '"')) if escaped => escaped = false,
            Some((_, '"')) if c == '\\' => escaped = true,
            Some((_, quote)) if c == quote => open = None,
            Some(_) => {}
            None if c == '#' && before == ' ' => break,
            None if matches!(c, '"' | '\'') && matches!(before, ' ' | '[' | '{' | ',' | ':') => {
                open = Some((at + 1, c));
            }
            None => {}
        }
        before = c;
    }
    open
}

/// Searches the preceding lines for an unclosed bracket for which the parser has not emitted an
/// event.
fn bracket_above(stopped: &ParserError<'_>, position: Position) -> Option<Bracket> {
    if !ParserErrorKind::Bracket.matches(stopped.info)
        && !ParserErrorKind::NoValue.matches(stopped.info)
    {
        return None;
    }
    let number = usize::try_from(position.line).ok()?;
    let first = number.saturating_sub(MAX_LINES_ABOVE).max(stopped.document);
    let mut open: Vec<Bracket> = Vec::new();
    for number in first..=number {
        let mut quote = None;
        let mut before = ' ';
        for (at, c) in stopped.lines.get(number).chars().enumerate() {
            let here = Position::new(number, at + 1);
            if here > position {
                break;
            }
            match (quote, c) {
                (Some(open), c) if c == open => quote = None,
                (Some(_), _) => {}
                (None, '#') if before == ' ' => break,
                (None, '"' | '\'') if matches!(before, ' ' | '[' | '{' | ',' | ':') => {
                    quote = Some(c);
                }
                (None, '[') => open.push(Bracket::sequence(here)),
                (None, '{') => open.push(Bracket::mapping(here)),
                (None, ']' | '}') => {
                    open.pop();
                }
                (None, _) => {}
            }
            before = c;
        }
    }
    open.pop()
}

/// A bracket that is not closed, or a comma that is missing within it.
fn unclosed(lines: &Lines<'_>, bracket: Bracket, position: Position) -> SpanError {
    let Bracket {
        position: start,
        opens,
        closes,
    } = bracket;
    let rest: String = lines
        .at(position)
        .chars()
        .skip(
            usize::try_from(position.column)
                .unwrap_or(1)
                .saturating_sub(1),
        )
        .collect();
    let is_closed = position.line == start.line && rest.contains(closes);
    if is_closed {
        return SpanError::new(
            Code::Syntax,
            position,
            format!("a comma or {closes} is missing before this"),
            format!("between {opens} and {closes}, separate values with commas"),
        )
        .with_related(start, format!("{opens} is opened here"));
    }
    let end = Position {
        column: start.column.saturating_add(1),
        ..start
    };
    let error = SpanError::at_range(
        Code::Syntax,
        Range { start, end },
        format!("{opens} is opened here and not closed"),
        format!("put {closes} where it ends; quote a string that begins with {opens}"),
    );
    if position == start {
        error
    } else {
        error.with_related(position, "the parser stopped here")
    }
}

/// A merge conflict, with the line in which it ends.
#[derive(Debug)]
pub(crate) struct Conflict {
    pub(crate) error: SpanError,
    pub(crate) last_line: usize,
}

/// The merge conflicts that start in the lines from `from` up to, but excluding, `until`.
pub(crate) fn conflicts(lines: &Lines<'_>, from: usize, until: Option<usize>) -> Vec<Conflict> {
    let mut found = Vec::new();
    let mut number = from;
    let until = until.unwrap_or(lines.count() + 1);
    while number < until && found.len() < MAX_CONFLICTS {
        let line = lines.get(number);
        if !line.starts_with("<<<<<<< ") {
            number += 1;
            continue;
        }
        let first = number;
        let mut middle = None;
        let mut last = None;
        while last.is_none() && number < lines.count() {
            number += 1;
            let line = lines.get(number);
            if line.starts_with("<<<<<<< ") {
                break;
            }
            if line.trim_end() == "=======" {
                middle = middle.or(Some(number));
            } else if line.starts_with(">>>>>>> ") {
                last = Some(number);
            }
        }
        if last.is_none() {
            number = number.max(first + 1);
        }
        let end = line.chars().count() + 1;
        let mut error = SpanError::at_range(
            Code::Syntax,
            Range {
                start: Position::new(first, 1),
                end: Position::new(first, end),
            },
            "unresolved git merge conflict",
            "resolve the conflict and remove the conflict markers",
        );
        if let Some(middle) = middle {
            error = error.with_related(Position::new(middle, 1), "the other side begins here");
        }
        if let Some(last) = last {
            error = error.with_related(Position::new(last, 1), "the conflict ends here");
        }
        found.push(Conflict {
            error,
            last_line: last.unwrap_or(first),
        });
    }
    found
}
