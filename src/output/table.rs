//! Renders tables whose columns fit their content.

use super::escape::sanitize;
use super::style::{Palette, Tint};

/// A cell's text and style.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cell {
    text: String,
    tint: Tint,
}

impl Cell {
    /// Creates a cell. Empty text is shown as a dash.
    pub(crate) fn new(text: impl AsRef<str>, tint: Tint) -> Self {
        let text = sanitize(text.as_ref());
        Self {
            text: if text.is_empty() {
                "-".to_owned()
            } else {
                text
            },
            tint,
        }
    }

    /// Creates an unstyled cell.
    pub(crate) fn plain(text: impl AsRef<str>) -> Self {
        Self::new(text, Tint::Plain)
    }

    /// Creates a cell for an optional value.
    pub(crate) fn optional(text: Option<impl AsRef<str>>) -> Self {
        text.map_or_else(|| Self::plain(""), Self::plain)
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::plain(text)
    }
}

/// A table with column headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    headers: Vec<String>,
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// Creates an empty table.
    pub(crate) fn new<'a>(headers: impl IntoIterator<Item = &'a str>) -> Self {
        Self {
            headers: headers.into_iter().map(str::to_owned).collect(),
            rows: Vec::new(),
        }
    }

    /// Adds a row.
    pub(crate) fn push(&mut self, row: impl IntoIterator<Item = Cell>) {
        self.rows.push(row.into_iter().collect());
    }

    /// Whether there is no row.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Renders newline-terminated lines, or nothing if there are no rows.
    pub(crate) fn render(&self, palette: Palette) -> String {
        if self.is_empty() {
            return String::new();
        }
        let headers: Vec<Cell> = self
            .headers
            .iter()
            .map(|header| Cell::new(header, Tint::Dim))
            .collect();
        let mut widths = vec![0_usize; self.headers.len()];
        for row in std::iter::once(&headers).chain(&self.rows) {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.text.chars().count());
            }
        }
        let mut text = String::new();
        for row in std::iter::once(&headers).chain(&self.rows) {
            let mut line = String::new();
            let last = row.len().saturating_sub(1);
            for (at, (cell, width)) in row.iter().zip(&widths).enumerate() {
                line.push_str(&palette.paint(cell.tint, &cell.text));
                if at < last {
                    let gap = width.saturating_sub(cell.text.chars().count()) + 2;
                    line.extend(std::iter::repeat_n(' ', gap));
                }
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_missing_values_are_dashes() {
        let mut table = Table::new(["NAME", "HEALTH", "MESSAGE"]);
        table.push([
            "web".into(),
            Cell::new("Healthy", Tint::Good),
            Cell::optional(None::<&str>),
        ]);
        table.push(["visitor-book".into(), "Größe".into(), "1 of 3".into()]);
        assert_eq!(
            table.render(Palette::plain()),
            "NAME          HEALTH   MESSAGE\nweb           Healthy  -\nvisitor-book  Größe    1 of 3\n"
        );
    }

    #[test]
    fn a_table_without_rows_renders_nothing() {
        assert_eq!(Table::new(["NAME"]).render(Palette::plain()), "");
    }
}
