//! Rejects scalars of a manifest that libyaml accepts, but that are probably mistakes and that a
//! YAML 1.2 parser rejects or reads differently.

use super::events::{Event, EventKind, Style};
use super::syntax_errors::{self, ParserError};
use crate::manifest::diagnostics::error::SpanError;

/// Checks an event of `text`. The lines of a quoted string need an indentation of `min_indent`.
/// `context` describes the event's position.
pub(super) fn check<'a>(
    text: &str,
    event: &Event,
    min_indent: usize,
    context: impl FnOnce() -> ParserError<'a>,
) -> Result<(), SpanError> {
    let EventKind::Scalar(_, style) = event.kind else {
        return Ok(());
    };
    let before = text.get(..event.start.byte).unwrap_or_default();
    let after = text.get(event.end.byte..).unwrap_or_default();
    let written = text
        .get(event.start.byte..event.end.byte)
        .unwrap_or_default();
    let has_lines = event.start.line < event.end.line;
    if style == Style::Quoted && has_lines && is_outdented(written, min_indent) {
        // A missing quote would swallow the following fields.
        return Err(syntax_errors::runaway_string(&context()));
    }
    if style != Style::Quoted
        && !written.is_ascii()
        && let Some(at) = written.find('\u{feff}')
    {
        let ParserError {
            lines, position, ..
        } = context();
        let at = lines
            .byte(position)
            .map_or(position, |start| lines.position(start + at));
        return Err(syntax_errors::byte_order_mark(at));
    }
    // In brackets, libyaml reads `?name` as a key.
    if before.ends_with('?') && (!written.is_empty() || after.starts_with(':')) {
        return Err(syntax_errors::disagreement(context().position));
    }
    Ok(())
}

/// Whether a string continues with too little indentation, other than after an escaped line break.
fn is_outdented(written: &str, min_indent: usize) -> bool {
    let lines = || {
        written
            .split(['\r', '\n'])
            .filter(|it| !it.trim().is_empty())
    };
    lines().zip(lines().skip(1)).any(|(previous, line)| {
        let indent = line.len() - line.trim_start_matches([' ', '\t']).len();
        indent < min_indent && !previous.ends_with('\\')
    })
}
