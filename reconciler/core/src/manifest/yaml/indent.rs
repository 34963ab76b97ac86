//! Diagnoses under-indented lines and builds the fixes that reindent them.

use kelson_model::code::Code;

use super::lines::Lines;
use super::tree::{Position, Range};
use crate::manifest::diagnostics::error::{Rewrite, SpanError};

/// The top-level fields, which are never nested.
const TOP_LEVEL_FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "spec"];

/// Indents an inclusive range of lines. Blank lines are unchanged.
pub(crate) fn indented(
    lines: &Lines<'_>,
    first: usize,
    last: usize,
    spaces: usize,
) -> (Range, String) {
    let blank = " ".repeat(spaces);
    let text: Vec<String> = (first..=last)
        .map(|number| match lines.get(number) {
            line if line.trim().is_empty() => line.to_owned(),
            line => format!("{blank}{line}"),
        })
        .collect();
    let range = Range {
        start: Position::new(first, 1),
        end: Position::new(last, lines.get(last).chars().count() + 1),
    };
    (range, text.join("\n"))
}

/// A line's indentation and its key, if any. `None` for blank lines and comments.
fn indent_and_key(line: &str) -> Option<(usize, Option<&str>)> {
    let text = line.trim_start_matches(' ');
    if text.trim().is_empty() || text.starts_with('#') {
        return None;
    }
    let is_word = |word: &str| {
        !word.is_empty()
            && word
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'))
    };
    let word = text
        .split_once(':')
        .filter(|(word, value)| is_word(word) && (value.is_empty() || value.starts_with(' ')))
        .map(|(word, _)| word);
    Some((line.len() - text.len(), word))
}

fn is_item(line: &str) -> bool {
    line.trim_start_matches(' ').starts_with("- ")
}

/// Whether a field's value starts on the next line.
fn opens_block(line: &str) -> bool {
    line.trim_end().ends_with(':')
}

/// Whether the field at line `first` has its value before line `number`, so that this line is not
/// part of it.
fn is_complete(lines: &Lines<'_>, first: usize, number: usize) -> bool {
    let mut between = first + 1..number;
    !opens_block(lines.get(first))
        || between.any(|number| indent_and_key(lines.get(number)).is_some())
}

/// Whether the field at line `first` is complete and has no sibling at `level` from line `number`
/// on.
fn is_first(lines: &Lines<'_>, level: usize, first: usize, number: usize) -> bool {
    if !is_complete(lines, first, number) {
        return false;
    }
    let following = (number..=lines.count()).filter_map(|number| indent_and_key(lines.get(number)));
    following
        .map(|(at, _)| at)
        .find(|at| *at <= level)
        .is_none_or(|at| at < level)
}

/// Reports a field above the parser's position that is indented less than the fields before and
/// after it.
///
/// An unindented field that is not a top-level one must be meant to be nested, so it gets a fix. At
/// deeper levels either field may be wrong.
pub(crate) fn dedented(lines: &Lines<'_>, document: usize, stopped: Position) -> Option<SpanError> {
    let number = usize::try_from(stopped.line).ok()?;
    let (column, following) = indent_and_key(lines.get(number))?;
    let following = following?;
    let mut above = number;
    // The line, indentation and key of the topmost under-indented field.
    let mut left: Option<(usize, usize, &str)> = None;
    let mut is_top_level = false;
    let before = loop {
        above = above.checked_sub(1).filter(|line| *line >= document)?;
        let Some((at, word)) = indent_and_key(lines.get(above)) else {
            continue;
        };
        match left {
            _ if at > column => {}
            // A list item that is under-indented along with its field.
            None if at == column && word.is_none() && is_item(lines.get(above)) => {}
            None if at == column => return None,
            Some(_) if at == column => break Some(word?),
            // This is the parent, so the under-indented field is its first child.
            Some((first, level, _))
                if at < level
                    && (!opens_block(lines.get(first)) || (level - at) % 2 == 1)
                    && is_first(lines, level, first, number) =>
            {
                break None;
            }
            Some((first, 0, _))
                if at == 0
                    && word == Some("spec")
                    && opens_block(lines.get(above))
                    && is_complete(lines, first, number) =>
            {
                break None;
            }
            Some((_, level, _)) if level != at => return None,
            None | Some(_) => {
                let word = word?;
                is_top_level |= at == 0 && TOP_LEVEL_FIELDS.contains(&word);
                left = Some((above, at, word));
            }
        }
    };
    let (first, level, word) = left.filter(|_| !is_top_level)?;
    let start = Position::new(first, level + 1);
    let range = Range {
        start,
        end: Position::new(first, level + 1 + word.chars().count()),
    };
    let following_at = Position::new(number, column + 1);
    if level > 0 {
        return Some(
            SpanError::at_range(
                Code::Syntax,
                range,
                format!("`{word}:` is indented less than `{following}:` below it"),
                format!(
                    "indent `{word}:` and `{following}:` equally, or nest `{following}:` and its \
                     content under another field"
                ),
            )
            .with_related(following_at, format!("{following} is here")),
        );
    }
    let last = (first..number)
        .rev()
        .find(|number| indent_and_key(lines.get(*number)).is_some())?;
    let (range_of_all, text) = indented(lines, first, last, column);
    let (others, alike) = match before {
        Some(before) => (
            format!("`{before}:` before it and `{following}:` after it"),
            "those",
        ),
        None => (format!("`{following}:` after it"), "that"),
    };
    Some(
        SpanError::at_range(
            Code::Syntax,
            range,
            format!("`{word}:` is indented less than {others}"),
            format!("indent it by {column} spaces, like {alike}"),
        )
        .with_related(following_at, format!("{following} is here"))
        .with_rewrite(Some(Rewrite::certain(range_of_all, text))),
    )
}

/// Reports a field that is indented less than its preceding siblings but more than their parent.
pub(crate) fn uneven(lines: &Lines<'_>, document: usize, stopped: Position) -> Option<SpanError> {
    let number = usize::try_from(stopped.line).ok()?;
    let (column, word) = indent_and_key(lines.get(number))?;
    let word = word?;
    let mut inner: Option<(usize, usize, &str)> = None;
    for above in (document..number).rev() {
        let Some((at, before)) = indent_and_key(lines.get(above)) else {
            continue;
        };
        if at == column {
            return None;
        }
        if at < column {
            break;
        }
        // Track the least indented of the preceding fields.
        if let Some(before) = before
            && inner.is_none_or(|(_, least, _)| at <= least)
        {
            inner = Some((above, at, before));
        }
    }
    let (line, at, before) = inner?;
    let start = Position::new(number, column + 1);
    let range = Range {
        start,
        end: Position::new(number, column + 1 + word.chars().count()),
    };
    Some(
        SpanError::at_range(
            Code::Syntax,
            range,
            format!("`{word}:` is indented less than `{before}:` before it"),
            format!(
                "indent it by {at} spaces, like `{before}:`, or indent `{before}:` and its \
                 content by {column}"
            ),
        )
        .with_related(Position::new(line, at + 1), format!("{before} is here")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str, line: usize) -> Option<(u32, bool)> {
        let column = text
            .lines()
            .nth(line - 1)
            .map_or(0, |line| line.len() - line.trim_start().len());
        let error = dedented(&Lines::new(text), 1, Position::new(line, column + 1))?;
        Some((error.position.line, error.replacement.is_some()))
    }

    #[test]
    fn the_error_is_at_the_misindented_field_not_where_the_parser_stopped() {
        assert_eq!(found("spec:\n  a: 1\nb: 2\n  c: 3", 4), Some((3, true)));
        assert_eq!(
            found("spec:\n  a:\n    x: 1\nb:\n    y: 2\n\n  # no\n  c: 3", 8),
            Some((4, true))
        );
        assert_eq!(
            found("spec:\n  a: 1\nb: 2\nd: 4\n  c: 3", 5),
            Some((3, true))
        );
    }

    #[test]
    fn ambiguous_indentation_gets_no_fix() {
        let text = "spec:\n  run:\n    a: 1\n  b: 2\n    c: 3";
        assert_eq!(found(text, 5), Some((4, false)));
        // The content of `spec` is over-indented.
        let text = "metadata:\n  name: web\nspec:\n    a: 1\n  b: 2";
        assert_eq!(found(text, 5), None);
        assert_eq!(found("spec:\n  a: 1\n b: 2", 3), None);
        assert_eq!(found("spec:\n  - a: 1\n  b: 2", 3), None);
    }
}
