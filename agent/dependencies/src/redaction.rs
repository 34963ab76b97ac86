//! Makes a client's output fit for a task's status, which every reader of the namespace sees.

use serde_json::Value;

/// Variables whose names contain one of these may hold credentials.
const SENSITIVE: [&str; 6] = ["TOKEN", "PASS", "SECRET", "KEY", "AUTH", "CREDENTIAL"];
/// Shorter values are flags, such as `true`.
const MIN_SECRET_BYTES: usize = 6;
const MAX_SUMMARY_BYTES: usize = 700;

/// The lines that explain a failure, as one line.
pub(crate) fn summary(output: &str) -> String {
    let message = message_in_json(output);
    let output = message.as_deref().unwrap_or(output);
    let lines = Vec::from_iter(output.lines().map(clean).filter(|it| !it.is_empty()));
    let is_error = |line: &String| {
        let line = line.to_ascii_lowercase();
        let prefixes = ["[error]", "error", "e: ", "critical"];
        prefixes.iter().any(|it| line.starts_with(it)) || line.ends_with(": checksum mismatch")
    };
    let first = lines.iter().position(is_error);
    let lines = lines
        .iter()
        .skip(first.unwrap_or(lines.len().saturating_sub(3)));
    // Maven's advice about its own flags follows.
    let lines = lines.take_while(|it| *it != "[ERROR]").map(String::as_str);
    let mut summary = Vec::from_iter(lines).join(" ");
    summary.truncate(summary.floor_char_boundary(MAX_SUMMARY_BYTES));
    summary
}

/// The error that conda or mamba reports with `--json`.
fn message_in_json(output: &str) -> Option<String> {
    let report: Value = serde_json::from_str(output).ok()?;
    let log = report.get("log_history").and_then(Value::as_array);
    let is_error = |it: &&Value| {
        it.get("level")
            .is_some_and(|it| it == "error" || it == "critical")
    };
    let entry = log.into_iter().flatten().find(is_error).unwrap_or(&report);
    Some(entry.get("message")?.as_str()?.replace('\n', " "))
}

/// One line without credentials, terminal escapes and repeated spaces.
pub(crate) fn clean(line: &str) -> String {
    let mut parts = line.split('\x1b');
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|it| {
        it.split_once(|c: char| c.is_ascii_alphabetic())
            .unwrap_or_default()
            .1
    });
    let mut line: String = std::iter::once(first).chain(rest).collect();
    for (name, value) in std::env::vars_os() {
        let (name, value) = (
            name.to_string_lossy().to_uppercase(),
            value.to_string_lossy(),
        );
        if value.len() >= MIN_SECRET_BYTES && SENSITIVE.iter().any(|it| name.contains(it)) {
            line = line.replace(&*value, "***");
        }
    }
    let words = line.split(|c: char| c.is_whitespace() || c.is_control());
    Vec::from_iter(words.filter(|it| !it.is_empty()).map(without_credentials)).join(" ")
}

/// Reduces a URL to its host and the name of a file. Tokens also occur in paths and queries, and
/// pip prints those without the host.
fn without_credentials(word: &str) -> String {
    let (scheme, rest) = match word.split_once("://") {
        Some((scheme, rest)) => (format!("{scheme}://"), rest),
        None if word.starts_with('/') => (String::new(), word),
        None => return word.to_owned(),
    };
    let rest = rest.rsplit('@').next().unwrap_or_default();
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let Some((host, path)) = rest.split_once('/') else {
        return format!("{scheme}{rest}");
    };
    let file = path.rsplit('/').next().filter(|it| it.contains('.'));
    format!("{scheme}{host}/…/{}", file.unwrap_or_default())
}
