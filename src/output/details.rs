//! A titled list of labelled values, for `describe`.

use super::escape::sanitize;
use super::style::{Palette, Tint};

/// Aligns the values, and omits those that are absent or empty.
pub(crate) fn details(title: &str, rows: &[(&str, Option<String>)], palette: Palette) -> String {
    let width = rows.iter().map(|it| it.0.len() + 2).max().unwrap_or(0);
    let mut text = format!("{}\n", palette.paint(Tint::Strong, &sanitize(title)));
    for (label, value) in rows {
        if let Some(value) = value.as_deref().filter(|it| !it.is_empty()) {
            text.push_str(&format!(
                "  {:width$}{}\n",
                format!("{label}:"),
                sanitize(value)
            ));
        }
    }
    text
}

/// A heading and its body, or nothing if the body is empty.
pub(crate) fn section(title: &str, body: &str, palette: Palette) -> String {
    match body {
        "" => String::new(),
        body => format!("\n{}\n{body}", palette.paint(Tint::Strong, title)),
    }
}
