//! The result of an import, as text and as JSON.

use std::fmt::Write as _;
use std::path::Path;

use kelson_importer::{Finding, Level};
use kelson_model::source::Fault;
use kelson_model::text::pluralize;
use serde::Serialize;

use super::changes::Layout;
use crate::output::{Palette, render_diagnostic, sanitize};

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    pub(crate) api_version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) valid: bool,
    pub(crate) files: Vec<String>,
    /// Files of an earlier import that were deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) removed: Vec<String>,
    /// The objects that are not deployed until the user accepts them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) pending: Vec<String>,
    pub(crate) findings: Vec<Finding>,
    /// What the validator found in the converted manifests.
    pub(crate) errors: Vec<Fault>,
    pub(crate) warnings: Vec<Fault>,
    pub(crate) missing_secrets: Vec<MissingSecret>,
    /// The existing files that the output needs.
    #[serde(skip)]
    pub(crate) kept: Vec<String>,
    /// Whether a value in the input was not encrypted for lack of a key.
    #[serde(skip)]
    pub(crate) needs_recipients: bool,
}

#[derive(Serialize)]
pub(crate) struct MissingSecret {
    pub(crate) command: String,
    pub(crate) origin: String,
}

impl Report {
    pub(super) fn has_failed(&self) -> bool {
        self.findings.iter().any(|it| it.level == Level::Error)
    }

    pub(crate) fn add(&mut self, level: Level, file: &str, message: String) {
        self.findings.push(Finding {
            level,
            file: file.to_owned(),
            line: 0,
            field: String::new(),
            message,
        });
    }
}

pub(crate) fn render(report: &Report, layout: &Layout, palette: Palette) -> String {
    let mut text = String::new();
    let headings = [
        (Level::Note, "Inferred or changed"),
        (Level::Unconverted, "Not converted"),
        (Level::Action, "Before you deploy"),
        (Level::Error, "Errors"),
    ];
    for (level, heading) in headings {
        let lines = report
            .findings
            .iter()
            .filter(|it| it.level == level)
            .map(|it| {
                let place = if it.line == 0 {
                    it.file.clone()
                } else {
                    format!("{}:{}", it.file, it.line)
                };
                let parts = [&place, &it.field, &it.message].map(String::as_str);
                sanitize(&Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(": "))
            });
        let lines = Vec::from_iter(lines);
        if !lines.is_empty() {
            let _ = writeln!(text, "{heading}:\n  {}\n", lines.join("\n  "));
        }
    }
    if !report.missing_secrets.is_empty() {
        let home = layout
            .top
            .join(layout.secrets.parent().unwrap_or(Path::new("")));
        let _ = writeln!(
            text,
            "Secrets without a value; their tasks cannot start until you run, in {}:",
            home.display()
        );
        for it in &report.missing_secrets {
            let _ = writeln!(text, "  {}  # see {}", it.command, sanitize(&it.origin));
        }
        if report.needs_recipients {
            text.push_str("Or, for the values that the input contains, run `kelson secret keys --public >> secrets/recipients` there and import again.\n");
        }
        text.push('\n');
    }
    for it in report.errors.iter().chain(&report.warnings) {
        let _ = writeln!(text, "{}", render_diagnostic(it, palette));
    }
    for it in &report.removed {
        let _ = writeln!(text, "deleted {}", sanitize(it));
    }
    if !report.pending.is_empty() {
        let names = report.pending.join(", ");
        let _ = writeln!(
            text,
            "not deployed until you import again with --accept NAME: {names}"
        );
    }
    if report.valid {
        let files = pluralize(report.files.len() as u64, "file");
        let _ = writeln!(text, "valid: wrote {files} in {}", layout.top.display());
    } else if !report.files.is_empty() {
        text.push_str("the base was updated; correct the overlay before you commit\n");
    } else {
        text.push_str("nothing was written; correct the input and import again\n");
    }
    text
}
