//! Moves the marks of an event to where a diagnostic should point.

use super::events::{Event, EventKind, Mark, Style};

/// The start and the end of a scalar, or of the token that opens or closes a collection. An anchor
/// and a tag belong to their value.
pub(super) fn extent(text: &str, event: &Event) -> (Mark, Mark) {
    let (start, end) = (event.start, event.end);
    let written = text.get(start.byte..end.byte).unwrap_or_default();
    let follows_colon = || text.get(..start.byte).is_some_and(|it| it.ends_with(':'));
    match event.kind {
        // A block scalar excludes its header and the blank lines after it.
        EventKind::Scalar(_, Style::Block) => {
            let written = written.trim_end_matches(is_blank);
            let header = written
                .find(['\r', '\n'])
                .filter(|_| written.starts_with(['|', '>']));
            let content = header.and_then(|at| written.get(at..)).unwrap_or(written);
            let skipped = written.strip_suffix(content.trim_start_matches(is_blank));
            (
                advance(start, skipped.unwrap_or_default()),
                advance(start, written),
            )
        }
        // The missing value of a field is at its colon.
        EventKind::Scalar(..) if written.is_empty() && follows_colon() => {
            let colon = Mark {
                byte: start.byte - 1,
                column: start.column.saturating_sub(1),
                ..start
            };
            (colon, colon)
        }
        // A list at the indentation of its key starts at its first item.
        EventKind::SequenceStart if written == "-" => {
            let rest = text.get(end.byte..).unwrap_or_default();
            let spaces = rest.strip_suffix(rest.trim_start_matches(' '));
            let item = advance(end, spaces.unwrap_or_default());
            (item, item)
        }
        _ => (start, end),
    }
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n')
}

/// The mark after `text`, which starts at `mark`.
fn advance(mut mark: Mark, text: &str) -> Mark {
    mark.byte += text.len();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\r' if characters.peek() == Some(&'\n') => {}
            '\r' | '\n' => (mark.line, mark.column) = (mark.line + 1, 0),
            _ => mark.column += 1,
        }
    }
    mark
}
