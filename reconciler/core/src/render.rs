//! Renders plans and diagnostics as plain text lines. The caller adds color.

use std::collections::BTreeMap;

use kelson_model::declared::ENVIRONMENT;
use kelson_model::object::Origin;
use kelson_model::source::Fault;
use serde_json::Value;
use similar::{ChangeTag, TextDiff};

use crate::plan::{FieldChange, Plan, Step, StepKind};

/// Maximum length of a displayed value, in characters.
const MAX_VALUE: usize = 48;
/// Characters of context before the first difference of two long values.
const LEADING_CONTEXT: usize = 12;
/// Maximum number of lines for a line-by-line diff.
const MAX_COMPARED: usize = 5_000;
/// Maximum number of lines shown per diff.
const MAX_SHOWN: usize = 40;
/// Maximum length of a diff line, in characters.
const MAX_LINE: usize = 160;
/// Appended to a line that differs only in its final newline.
const NO_NEWLINE_NOTE: &str = " (no line break at the end)";
/// The fields in which a fleet records the release of an instance. No manifest has them.
const RELEASE_FIELDS: [&str; 3] = [
    "/spec/instance/content",
    "/spec/instance/revision",
    "/spec/instance/rollback",
];

/// The known file contents by digest (`sha256:…`), so that a plan can show a diff instead of two
/// digests.
pub type FileContents = BTreeMap<String, String>;

/// The category of a line, which a terminal may use for color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// `+`: an object that will be created.
    Added,
    /// `~`: an object or field that will change.
    Changed,
    /// `-`: an object that will be removed.
    Removed,
    /// `=`: an object that is skipped, with the reason.
    Kept,
    /// `!`: a hold that needs user action.
    Held,
}

impl Mark {
    /// The sign at the beginning of the line.
    pub fn sign(self) -> char {
        match self {
            Self::Added => '+',
            Self::Changed => '~',
            Self::Removed => '-',
            Self::Kept => '=',
            Self::Held => '!',
        }
    }
}

/// One line of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The category, which matches the leading sign.
    pub mark: Mark,
    /// The whole line, its sign included.
    pub text: String,
}

/// Renders a plan: the steps in order, the deferred steps by wave, the skipped objects, and the
/// holds.
pub fn plan_lines(plan: &Plan, texts: &FileContents) -> Vec<Line> {
    let mut lines = Vec::new();
    for step in &plan.steps {
        step_lines(step, texts, &mut lines);
    }
    for wave in plan.later.chunk_by(|one, next| one.wave == next.wave) {
        lines.push(line(Mark::Kept, "then, in order:"));
        for step in wave {
            step_lines(step, texts, &mut lines);
        }
    }
    for kept in &plan.report {
        lines.push(line(
            Mark::Kept,
            &format!("{}  {}", kept.object, kept.message),
        ));
    }
    // A hold names only the first effects.
    let is_named = |text: &str| plan.holds.iter().any(|it| it.message.contains(text));
    for effect in plan.effects.iter().filter(|it| !is_named(&it.message)) {
        lines.push(line(Mark::Held, &effect.message));
    }
    for held in &plan.holds {
        lines.push(line(Mark::Held, &format!("held: {}", held.message)));
        if let Some(confirm) = &held.confirm {
            lines.push(line(Mark::Held, &format!("  {confirm}")));
        }
    }
    lines
}

/// One sentence about a plan: `1 to create, 2 to update, 3 unchanged`.
pub fn summary(plan: &Plan) -> String {
    let count = |kind| plan.all_steps().filter(|step| step.kind == kind).count();
    let runs = plan.all_steps().filter(|step| step.is_run()).count();
    let left = (plan.report.iter()).filter(|line| !line.why.is_deferred());
    let moved = count(StepKind::Move);
    let held = plan.steps.iter().filter(|step| step.held.is_some()).count();
    let parts: Vec<String> = [
        (count(StepKind::Create), "to create"),
        (count(StepKind::Update) - runs, "to update"),
        (runs, "to run"),
        (count(StepKind::Delete) - held, "to delete"),
        (count(StepKind::Transfer), "to transfer to another source"),
        (held, "to delete once confirmed"),
        (plan.later.len(), "of these deferred"),
        (left.count(), "skipped"),
        (plan.unchanged.saturating_sub(moved), "unchanged"),
        (moved, "with only their origin updated"),
    ]
    .into_iter()
    .filter(|(count, _)| *count > 0)
    .map(|(count, what)| format!("{count} {what}"))
    .collect();
    if parts.is_empty() {
        "no manifests and no objects".to_owned()
    } else {
        parts.join(", ")
    }
}

/// When a step of a plan's preview happens. Each but the first assumes the outcome of the others.
pub fn timing(plan: &Plan, is_first: bool) -> String {
    match plan.fleet_step {
        _ if !is_first => "after new tasks are healthy and stopped tasks have exited".to_owned(),
        _ if !plan.later.is_empty() => "ignoring the order of waves".to_owned(),
        Some(number) => format!("when step {number} of the fleet reaches it"),
        None => "immediately".to_owned(),
    }
}

/// A line prefix such as `web.yaml:9:3: `. Empty if there is no file.
pub fn location_prefix(file: &str, line: u32, column: u32) -> String {
    match (file.is_empty(), line) {
        (true, _) => String::new(),
        (false, 0) => format!("{file}: "),
        (false, line) => format!("{file}:{line}:{column}: "),
    }
}

/// The source line of a diagnostic and its underline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceSnippet {
    /// The line, prefixed with … if it is truncated on the left.
    pub line: String,
    /// Padding before the underline. Tabs are preserved, so that it aligns at any tab width.
    pub before: String,
    /// Carets under the whole span, or only under its start if it covers several lines.
    pub mark: String,
}

/// Builds the underlined source line of a diagnostic.
pub fn source_snippet(fault: &Fault) -> SourceSnippet {
    let cut = if fault.source_column > 1 { "… " } else { "" };
    let first = fault.source_column.max(1);
    let count = |n: u32| usize::try_from(n).unwrap_or(0);
    let skipped = count(fault.column.saturating_sub(first));
    let length = fault.source_line.chars().count();
    let wide = if fault.end_line == fault.line {
        count(fault.end_column.saturating_sub(fault.column)).min(length.saturating_sub(skipped))
    } else {
        1
    };
    let before: String = fault
        .source_line
        .chars()
        .take(skipped)
        .map(|c| if c == '\t' { '\t' } else { ' ' })
        .collect();
    SourceSnippet {
        line: format!("{cut}{}", fault.source_line),
        before: format!("{}{before}", " ".repeat(cut.chars().count())),
        mark: "^".repeat(wide.max(1)),
    }
}

/// Describes the suggested replacement, and whether `--fix` applies it.
pub fn replacement_line(fault: &Fault) -> Option<String> {
    let verb = if fault.replacement.as_ref()?.certain {
        "`kelson validate --fix` writes"
    } else {
        "perhaps"
    };
    Some(format!("{verb} {}", replacement(fault)?))
}

/// The suggested replacement, truncated to fit within a line.
pub fn replacement(fault: &Fault) -> Option<String> {
    let text = fault.replacement.as_ref()?.text.as_str();
    if text.trim().is_empty() {
        let what = if text.contains('\n') {
            "a line"
        } else {
            "a space"
        };
        return Some(what.to_owned());
    }
    let text = text.trim();
    let short: String = text.chars().take(MAX_VALUE).collect();
    let more = if short.len() < text.len() { "…" } else { "" };
    Some(format!("{}{more}", short.replace('\n', "⏎")))
}

fn line(mark: Mark, text: &str) -> Line {
    Line {
        mark,
        text: format!("{} {text}", mark.sign()),
    }
}

pub(crate) fn step_lines(step: &Step, texts: &FileContents, lines: &mut Vec<Line>) {
    let object = &step.object;
    let place = origin_suffix(step.origin.as_ref());
    let is_shown = |it: &&FieldChange| {
        object.kind != ENVIRONMENT || !RELEASE_FIELDS.contains(&it.path.as_str())
    };
    let fields = Vec::from_iter(step.fields.iter().filter(is_shown));
    match step.kind {
        StepKind::Create => {
            lines.push(line(Mark::Added, &format!("{object}{place}")));
            for field in fields {
                let value = field.after.as_ref().map_or_else(String::new, display_value);
                lines.push(line(Mark::Added, &format!("  {} {value}", field.at)));
            }
        }
        StepKind::Delete => {
            let waits = step
                .held
                .as_ref()
                .map_or_else(String::new, |reason| format!("  waits: {reason}"));
            lines.push(line(Mark::Removed, &format!("{object}{place}{waits}")));
        }
        StepKind::Transfer => {
            let text = format!(
                "{}  is transferred to another source, and keeps running",
                step.object
            );
            lines.push(line(Mark::Changed, &text));
        }
        StepKind::Move => {}
        StepKind::Update if step.is_run() => {
            let text = format!("{object}{place}  runs: it is a hook");
            lines.push(line(Mark::Changed, &text));
        }
        StepKind::Update if fields.is_empty() => {
            let text = format!("{object}{place}  gets this revision");
            lines.push(line(Mark::Changed, &text));
        }
        StepKind::Update => {
            let undone = if step.is_drift {
                "  reverts a manual change"
            } else {
                ""
            };
            if let [field] = fields.as_slice()
                && text_change(field, texts).is_none()
            {
                lines.push(line(
                    Mark::Changed,
                    &format!("{object}  {}{undone}", change(field)),
                ));
                return;
            }
            lines.push(line(Mark::Changed, &format!("{object}{place}{undone}")));
            for field in fields {
                field_lines(field, texts, lines);
            }
        }
    }
}

fn field_lines(field: &FieldChange, texts: &FileContents, lines: &mut Vec<Line>) {
    let Some((before, after)) = text_change(field, texts) else {
        lines.push(line(Mark::Changed, &format!("  {}", change(field))));
        return;
    };
    let place = origin_suffix(field.origin.as_ref());
    lines.push(line(Mark::Changed, &format!("  {}{place}", field.at)));
    let diff = TextDiff::from_lines(before, after);
    let mut count = 0_usize;
    for (at, group) in diff.grouped_ops(2).iter().enumerate() {
        if at > 0 && count < MAX_SHOWN {
            lines.push(text_line(Mark::Kept, ' ', "…"));
        }
        for op in group {
            let changes: Vec<(ChangeTag, &str)> = diff
                .iter_changes(op)
                .map(|change| (change.tag(), change.value()))
                .collect();
            let remaining = MAX_SHOWN.saturating_sub(count);
            count += changes.len();
            lines.extend(changed_lines(&changes).into_iter().take(remaining));
        }
    }
    if count > MAX_SHOWN {
        let more = format!("… {} more lines", count - MAX_SHOWN);
        lines.push(text_line(Mark::Kept, ' ', &more));
    }
}

/// Renders one diff hunk. A removed line and its replacement are truncated around their first
/// difference.
fn changed_lines(changes: &[(ChangeTag, &str)]) -> Vec<Line> {
    let of = |wanted: ChangeTag| -> Vec<&str> {
        let changes = changes.iter().filter(|(tag, _)| *tag == wanted);
        changes.map(|(_, text)| *text).collect()
    };
    let (removed, added) = (of(ChangeTag::Delete), of(ChangeTag::Insert));
    let pairs = removed.iter().zip(&added);
    let (cut_removed, cut_added): (Vec<String>, Vec<String>) = pairs
        .map(|(removed, added)| {
            let (before, after) = (strip_newline(removed), strip_newline(added));
            let end = |text: &str| {
                let is_all = before == after && !text.ends_with('\n');
                if is_all { NO_NEWLINE_NOTE } else { "" }
            };
            let (cut_before, cut_after) = truncate_at_difference(before, after, MAX_LINE);
            (cut_before + end(removed), cut_after + end(added))
        })
        .unzip();
    let line = |mark: Mark, sign: char, text: &str, cut: Option<&String>| match cut {
        Some(cut) => Line {
            mark,
            text: format!("    {sign} {cut}"),
        },
        None => text_line(mark, sign, strip_newline(text)),
    };
    let (mut cut_removed, mut cut_added) = (cut_removed.iter(), cut_added.iter());
    changes
        .iter()
        .map(|(tag, text)| match tag {
            ChangeTag::Equal => line(Mark::Kept, ' ', text, None),
            ChangeTag::Delete => line(Mark::Removed, '-', text, cut_removed.next()),
            ChangeTag::Insert => line(Mark::Added, '+', text, cut_added.next()),
        })
        .collect()
}

fn strip_newline(text: &str) -> &str {
    text.strip_suffix('\n').unwrap_or(text)
}

/// A diff line, indented below its field.
fn text_line(mark: Mark, sign: char, text: &str) -> Line {
    Line {
        mark,
        text: format!("    {sign} {}", truncate(text, MAX_LINE)),
    }
}

/// The old and new content of a multi-line field or a referenced file. Returns `None` if the values
/// are better shown on one line.
fn text_change<'a>(field: &'a FieldChange, texts: &'a FileContents) -> Option<(&'a str, &'a str)> {
    let known = |value: &'a Option<Value>| {
        let text = value.as_ref()?.as_str()?;
        let of_file = texts.get(text);
        Some((of_file.map_or(text, String::as_str), of_file.is_some()))
    };
    let ((before, is_file), (after, _)) = (known(&field.before)?, known(&field.after)?);
    let is_short = |text: &str| text.lines().count() <= MAX_COMPARED;
    let is_text = is_file || before.contains('\n') || after.contains('\n');
    (is_text && is_short(before) && is_short(after)).then_some((before, after))
}

fn change(field: &FieldChange) -> String {
    let is_list = |value: &Option<Value>| value.as_ref().and_then(Value::as_array).cloned();
    let values = match (&field.before, &field.after) {
        (Some(before), Some(after)) if field.path.ends_with("/run/imageDigest") => {
            format!("{} → {}", display_value(before), display_value(after))
        }
        (Some(before), Some(after)) => {
            let sorted = |value| {
                is_list(value).map(|items| {
                    let mut texts: Vec<String> = items.iter().map(Value::to_string).collect();
                    texts.sort();
                    texts
                })
            };
            let is_reordered =
                is_list(&field.before).is_some() && sorted(&field.before) == sorted(&field.after);
            if is_reordered {
                "reordered".to_owned()
            } else {
                let (before, after) =
                    truncate_at_difference(&one_line(before), &one_line(after), MAX_VALUE);
                format!("{before} → {after}")
            }
        }
        (before, after) => {
            let value = |value: &Option<Value>| {
                value
                    .as_ref()
                    .map_or_else(|| "(none)".to_owned(), display_value)
            };
            format!("{} → {}", value(before), value(after))
        }
    };
    format!(
        "{} {values}{}",
        field.at,
        origin_suffix(field.origin.as_ref())
    )
}

fn origin_suffix(origin: Option<&Origin>) -> String {
    origin.map_or_else(String::new, |origin| match origin.line {
        0 => format!("  ({})", origin.file),
        line => format!("  ({}:{line})", origin.file),
    })
}

fn display_value(value: &Value) -> String {
    let text = one_line(value);
    // Only a whole digest can be copied into a manifest.
    match text.parse::<kelson_model::id::Digest>() {
        Ok(_) => text,
        Err(_) => truncate(&text, MAX_VALUE),
    }
}

fn one_line(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), |text| text.replace('\n', "⏎"))
}

fn truncate(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

/// Truncates two values around their first difference.
fn truncate_at_difference(before: &str, after: &str, max_chars: usize) -> (String, String) {
    let fits = |text: &str| text.chars().nth(max_chars).is_none();
    if fits(before) && fits(after) {
        return (before.to_owned(), after.to_owned());
    }
    let same = before
        .chars()
        .zip(after.chars())
        .take_while(|(one, other)| one == other)
        .count();
    let start = same.saturating_sub(LEADING_CONTEXT);
    let window = |text: &str| {
        let rest: String = text.chars().skip(start).collect();
        let lead = if start > 0 { "…" } else { "" };
        format!("{lead}{}", truncate(&rest, max_chars))
    };
    (window(before), window(after))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// The diff lines shown for a changed file.
    fn changed(before: &str, after: &str) -> Vec<String> {
        let field = FieldChange {
            path: "/spec/run/files/0/digest".to_owned(),
            at: "spec.run.files[a.txt].digest".to_owned(),
            before: Some("sha256:1".into()),
            after: Some("sha256:2".into()),
            origin: None,
        };
        let texts = FileContents::from([
            ("sha256:1".to_owned(), before.to_owned()),
            ("sha256:2".to_owned(), after.to_owned()),
        ]);
        let mut lines = Vec::new();
        field_lines(&field, &texts, &mut lines);
        assert_eq!(lines.remove(0).text, "~   spec.run.files[a.txt].digest");
        lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn the_bookkeeping_of_an_instance_is_not_shown() {
        let origin = |line| Origin {
            file: "shops/a.yaml".to_owned(),
            line,
            column: None,
        };
        let shown = |paths: &[&str]| {
            let fields = paths.iter().map(|path| FieldChange {
                path: format!("/{}", path.replace('.', "/")),
                at: (*path).to_owned(),
                before: Some("old".into()),
                after: Some("new".into()),
                origin: Some(origin(0)),
            });
            let namespace = "default".parse().unwrap();
            let step = Step {
                wave: 1,
                kind: StepKind::Update,
                object: kelson_model::object::ObjectKey::new("Environment", namespace, "shops-a"),
                fields: fields.collect(),
                origin: Some(origin(1)),
                is_drift: false,
                held: None,
            };
            let mut lines = Vec::new();
            step_lines(&step, &FileContents::new(), &mut lines);
            Vec::from_iter(lines.into_iter().map(|it| it.text))
        };
        assert_eq!(
            shown(&["spec.instance.content", "spec.instance.revision"]),
            ["~ Environment default/shops-a  (shops/a.yaml:1)  gets this revision"]
        );
        assert_eq!(
            shown(&["spec.instance.content", "spec.namespace"]),
            ["~ Environment default/shops-a  spec.namespace old → new  (shops/a.yaml)"]
        );
    }

    #[test]
    fn a_single_line_file_is_shown_as_text_not_as_a_digest() {
        assert_eq!(changed("one", "two"), ["    - one", "    + two"]);
        assert_eq!(changed("", "two"), ["    + two"]);
        assert_eq!(
            changed("one", "one\n"),
            ["    - one (no line break at the end)", "    + one"]
        );
    }

    #[test]
    fn a_long_line_is_truncated_around_the_change() {
        let text = |end: &str| format!("{}{end}{}", "x".repeat(1000), "y".repeat(1000));
        let lines = changed(&text("one"), &text("two"));
        assert_eq!(lines.len(), 2);
        let display_value = [("-", "one"), ("+", "two")];
        for (line, (sign, word)) in lines.iter().zip(display_value) {
            assert!(line.starts_with(&format!("    {sign} …xxx")), "{line}");
            assert!(line.contains(word) && line.ends_with('…'), "{line}");
            assert!(line.chars().count() <= MAX_LINE + 8, "{line}");
        }
    }

    #[test]
    fn a_large_diff_is_truncated_with_a_count_of_omitted_lines() {
        let text = |word: &str| format!("{word}\n").repeat(MAX_SHOWN);
        let lines = changed(&text("one"), &text("two"));
        assert_eq!(lines.len(), MAX_SHOWN + 1);
        let more = format!("      … {MAX_SHOWN} more lines");
        assert_eq!(lines.last().unwrap(), &more);
    }
}
