//! Renders diagnostics with their location and source line, and command errors.

use kelson_model::source::Fault;
use kelson_reconciler_core::render::{location_prefix, replacement_line, source_snippet};

use super::escape::sanitize;
use super::style::{Palette, Tint};
use crate::exit::{Exit, as_failure, find_failure};

/// Renders a diagnostic as newline-terminated lines.
pub(crate) fn render_diagnostic(fault: &Fault, palette: Palette) -> String {
    let place = location_prefix(&fault.file, fault.line, fault.column);
    let head = palette.paint(Tint::Bad, &sanitize(fault.code.id()));
    let message = palette.paint(Tint::Strong, &sanitize(&fault.message));
    let mut text = format!("{}{head} {message}\n", sanitize(&place));
    if !fault.source_line.trim().is_empty() && fault.line > 0 {
        let number = fault.line.to_string();
        let blank = " ".repeat(number.len());
        let bar = palette.paint(Tint::Dim, "|");
        let shown = source_snippet(fault);
        let (line, before) = (
            shown.line.replace('\t', " "),
            shown.before.replace('\t', " "),
        );
        let number = palette.paint(Tint::Dim, &number);
        text.push_str(&format!("  {number} {bar} {}\n", sanitize(&line)));
        if fault.column > 0 {
            let mark = palette.paint(Tint::Bad, &shown.mark);
            // Escaped characters are wider than the originals.
            let before: String = line.chars().take(before.chars().count()).collect();
            let before = " ".repeat(sanitize(&before).chars().count());
            text.push_str(&format!("  {blank} {bar} {before}{mark}\n"));
        }
    }
    let mut push_note = |label: &str, content: &str| {
        let label = palette.paint(Tint::Dim, label);
        text.push_str(&format!("  {label} {}\n", sanitize(content)));
    };
    if !fault.hint.is_empty() {
        push_note("hint:", &fault.hint);
    }
    if let Some(line) = replacement_line(fault) {
        push_note("fix:", &line);
    }
    for related in &fault.related {
        let place = location_prefix(&related.file, related.line, related.column);
        push_note("see:", &format!("{place}{}", related.message));
    }
    text
}

/// Renders a command's error and its hint as newline-terminated lines.
pub(crate) fn render_error(error: &anyhow::Error, palette: Palette) -> String {
    let mut content = Vec::new();
    for cause in error.chain() {
        content.push(sanitize(&cause.to_string()));
        if as_failure(cause).is_some() {
            break;
        }
    }
    let failure = find_failure(error);
    let label = match failure.as_ref().map(|failure| failure.exit) {
        Some(Exit::TimedOut) => "timed out:",
        Some(Exit::Refused) => "refused:",
        Some(
            Exit::Success
            | Exit::CheckFailed
            | Exit::Usage
            | Exit::RemoteStatus(_)
            | Exit::CannotConnect
            | Exit::Interrupted,
        )
        | None => "error:",
    };
    let mut text = format!(
        "{} {}\n",
        palette.paint(Tint::Bad, label),
        content.join(": ")
    );
    if let Some(hint) = failure.and_then(|failure| failure.hint) {
        text.push_str(&format!(
            "{} {}\n",
            palette.paint(Tint::Dim, "hint:"),
            sanitize(&hint)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Failure;
    use kelson_model::code::Code;
    use kelson_model::source::Related;

    #[test]
    fn a_diagnostic_shows_its_location_its_line_and_a_caret() {
        let shown = render_diagnostic(
            &Fault {
                line: 9,
                column: 3,
                source_line: "  instnaces: 3".into(),
                end_line: 9,
                end_column: 12,
                related: vec![Related {
                    file: "kelson/web.yaml".into(),
                    line: 4,
                    column: 1,
                    message: "spec stands here".into(),
                }],
                ..Fault::for_file(
                    Code::UnknownField,
                    "kelson/web.yaml",
                    "there is no field `instnaces` here",
                    "did you mean `instances`?",
                )
            },
            Palette::plain(),
        );
        assert_eq!(
            shown,
            "kelson/web.yaml:9:3: K0102 there is no field `instnaces` here\n  \
             9 |   instnaces: 3\n    \
             |   ^^^^^^^^^\n  \
             hint: did you mean `instances`?\n  \
             see: kelson/web.yaml:4:1: spec stands here\n"
        );
    }

    #[test]
    fn a_diagnostic_without_a_location_is_one_line() {
        let shown = render_diagnostic(
            &Fault::for_file(Code::TooManyErrors, "", "there are 7 more errors", ""),
            Palette::plain(),
        );
        assert_eq!(shown, "K0126 there are 7 more errors\n");
    }

    #[test]
    fn a_failure_shows_its_context_and_its_hint() {
        let error = anyhow::Error::from(
            Failure::new(Exit::Refused, "there is no Service shop/x")
                .with_code(Code::NoSuchObject)
                .with_hint("look at `kelson status -A`"),
        )
        .context("cannot set a field");
        assert_eq!(
            super::render_error(&error, Palette::plain()),
            "refused: cannot set a field: K0302: there is no Service shop/x\nhint: look at `kelson status -A`\n"
        );
    }
}
