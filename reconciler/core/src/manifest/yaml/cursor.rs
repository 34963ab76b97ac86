//! Follows serde_yaml through a text, to recover the position and spelling of what it has read.
//!
//! It does not parse. Each method checks that the text continues with an ordinary spelling of the
//! expected token, and returns `None` otherwise. Ranges are those that saphyr-parser reports.

use super::tree::{Position, Range};

/// A place in a text that has only LF line breaks and no tabs.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    rest: &'a str,
    line: usize,
    /// In characters, from 0.
    pub(super) column: usize,
    /// Whether a `#` here would begin a comment.
    is_after_blank: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            rest: text,
            line: 1,
            column: 0,
            is_after_blank: true,
        }
    }

    pub(super) fn position(&self) -> Position {
        Position::new(self.line, self.column + 1)
    }

    pub(super) fn peek(&self) -> Option<u8> {
        self.rest.bytes().next()
    }

    /// Consumes bytes of the current line.
    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(bytes)?;
        self.column += taken.chars().count();
        self.is_after_blank = taken
            .bytes()
            .last()
            .map_or(self.is_after_blank, |it| it == b' ');
        Some(taken)
    }

    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> Option<&'a str> {
        self.take(self.rest.bytes().take_while(|it| accepts(*it)).count())
    }

    fn line_break(&mut self) -> Option<()> {
        self.rest = self.rest.strip_prefix('\n')?;
        (self.line, self.column, self.is_after_blank) = (self.line + 1, 0, true);
        Some(())
    }

    /// Skips spaces and a comment, up to the end of the line.
    pub(super) fn skip_line_rest(&mut self) -> Option<()> {
        self.take_while(|it| it == b' ')?;
        if self.peek() == Some(b'#') {
            self.is_after_blank.then_some(())?;
            self.take_while(|it| it != b'\n')?;
        }
        Some(())
    }

    /// Moves to the next token.
    pub(super) fn skip_blanks(&mut self) -> Option<()> {
        self.skip_line_rest()?;
        while self.line_break().is_some() {
            self.skip_line_rest()?;
        }
        Some(())
    }

    /// Consumes a bracket or a comma.
    pub(super) fn punctuation(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.take(1))?.map(drop)
    }

    /// Consumes `-` or `:`, which a blank must follow.
    pub(super) fn indicator(&mut self, byte: u8) -> Option<()> {
        self.punctuation(byte)?;
        matches!(self.peek()?, b' ' | b'\n').then_some(())
    }

    /// The position of what follows the `-` that is here, on the same line.
    pub(super) fn after_dash(&self) -> Option<Position> {
        let mut ahead = self.clone();
        ahead.indicator(b'-')?;
        ahead.skip_line_rest()?;
        Some(ahead.position())
    }

    pub(super) fn is_at_document_marker(&self) -> bool {
        let after = self.rest.strip_prefix("---");
        self.column == 0 && after.is_some_and(|it| it.starts_with([' ', '\n']))
    }

    /// Consumes a line that holds only `---`.
    pub(super) fn document_marker(&mut self) -> Option<()> {
        self.is_at_document_marker().then(|| self.take(3))??;
        self.skip_line_rest()?;
        self.line_break()
    }

    /// Consumes an unquoted number, boolean or null.
    pub(super) fn word(&mut self) -> Option<&'a str> {
        let word = self.take_while(|it| it.is_ascii_alphanumeric() || b"+-._~".contains(&it))?;
        (!word.is_empty()).then_some(word)
    }

    /// Consumes an unquoted string on one line.
    pub(super) fn plain(&mut self, text: &str, is_in_flow: bool) -> Option<()> {
        // The parsers differ on some strings that begin or end with an indicator.
        let is_ordinary = match text.as_bytes() {
            [b'-', next, ..] => next.is_ascii_alphanumeric() || *next == b'-',
            [first, ..] => !b"-?:,[]{}#&*!|>'\"%@`".contains(first),
            [] => false,
        };
        let is_ordinary = is_ordinary && !(is_in_flow && text.ends_with(['-', ':']));
        (is_ordinary && self.rest.starts_with(text) && !text.contains('\n'))
            .then(|| self.take(text.len()))?
            .map(drop)
    }

    /// Consumes a quoted string on one line, and the blanks after it on that line.
    pub(super) fn quoted(&mut self) -> Option<()> {
        let (bytes, mut at) = (self.rest.as_bytes(), 1);
        let quote = self.peek()?;
        loop {
            at += match (quote, bytes.get(at..at + 2)?) {
                (_, [b'\n', _]) => return None,
                (b'\'', b"''") | (b'"', [b'\\', b'"' | b'\\' | b'n' | b't']) => 2,
                (b'"', [b'\\', _]) => return None,
                (_, [byte, _]) if *byte == quote => break,
                _ => 1,
            };
        }
        self.take(at + 1)?;
        self.skip_line_rest()
    }

    /// Consumes a block scalar whose first line has content, at a column of at least `min_column`.
    /// Its range is from that content to the indentation of the next token or comment.
    pub(super) fn block_scalar(&mut self, min_column: usize) -> Option<Range> {
        self.take(1)?;
        let _is_stripped = self.punctuation(b'-');
        self.skip_line_rest()?;
        self.line_break()?;
        let indent = self.take_while(|it| it == b' ')?.len();
        (indent >= min_column.max(1) && self.peek()? != b'\n').then_some(())?;
        let start = self.position();
        while self.peek() == Some(b'\n') || self.column == indent && self.peek().is_some() {
            self.take_while(|it| it != b'\n')?;
            self.line_break()?;
            self.take(
                self.rest
                    .bytes()
                    .take(indent)
                    .take_while(|it| *it == b' ')
                    .count(),
            )?;
        }
        let end = self.position();
        Some(Range { start, end })
    }
}
