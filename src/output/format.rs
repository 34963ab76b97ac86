//! Output formats, and serialization to JSON and YAML.

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use serde::Serialize;

use super::emit::emit;
use super::escape::{has_hidden, masked, sanitize_json, unmasked};

/// The output formats that every command supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Format {
    /// Human-readable table.
    #[default]
    Table,
    /// JSON, one line per item when streaming.
    Json,
    /// YAML.
    Yaml,
    /// Table with extra columns.
    Wide,
}

/// The values of `-o`: the common formats, and those of single commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table.
    #[default]
    #[value(alias = "text")]
    Table,
    /// JSON, one line per item when streaming.
    Json,
    /// YAML.
    Yaml,
    /// Table with extra columns.
    Wide,
    /// SARIF for code scanning tools (`validate` and `plan`).
    #[value(hide = true)]
    Sarif,
    /// GitHub Actions annotations (`validate` and `plan`).
    #[value(hide = true)]
    Github,
    /// Markdown for a merge request comment (`plan` only).
    #[value(hide = true)]
    Markdown,
}

impl Output {
    /// The general format; `None` for those that only `validate` or `plan` supports.
    pub(crate) fn format(self) -> Option<Format> {
        match self {
            Self::Table => Some(Format::Table),
            Self::Json => Some(Format::Json),
            Self::Yaml => Some(Format::Yaml),
            Self::Wide => Some(Format::Wide),
            Self::Sarif | Self::Github | Self::Markdown => None,
        }
    }
}

/// Prints a result to stdout as JSON, as YAML, or as rendered by `table`.
///
/// # Errors
/// Serializing or writing fails.
pub(crate) fn print(
    format: Format,
    answer: &impl Serialize,
    table: impl FnOnce(bool) -> String,
) -> Result<()> {
    match format {
        Format::Table => emit(&table(false)),
        Format::Wide => emit(&table(true)),
        Format::Json => {
            let text = serde_json::to_string_pretty(answer).context("cannot show this as JSON")?;
            emit(&sanitize_json(text + "\n"))
        }
        Format::Yaml => emit(&to_yaml(answer)?),
    }
}

/// A value as one newline-terminated line of JSON.
///
/// # Errors
/// It has non-string keys.
pub(crate) fn json_line(value: &impl Serialize) -> Result<String> {
    let text = serde_json::to_string(value).context("cannot show this as JSON")?;
    Ok(sanitize_json(text + "\n"))
}

/// A value as newline-terminated YAML, with invisible characters escaped.
///
/// # Errors
/// It has non-string keys.
pub(crate) fn to_yaml(value: &impl Serialize) -> Result<String> {
    const CANNOT: &str = "cannot show this as YAML";
    let text = serde_yaml::to_string(value).context(CANNOT)?;
    if !has_hidden(&text) {
        return Ok(text);
    }
    let mut tree = serde_yaml::to_value(value).context(CANNOT)?;
    mask(&mut tree);
    Ok(unmasked(&serde_yaml::to_string(&tree).context(CANNOT)?))
}

fn mask(value: &mut serde_yaml::Value) {
    use serde_yaml::Value;
    match value {
        Value::String(text) => *text = masked(text),
        Value::Sequence(items) => items.iter_mut().for_each(mask),
        Value::Mapping(fields) => {
            let all = std::mem::take(fields);
            for (mut name, mut value) in all {
                mask(&mut name);
                mask(&mut value);
                fields.insert(name, value);
            }
        }
        Value::Tagged(tagged) => mask(&mut tagged.value),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Parses a command-line value as YAML; `None` if it is invalid.
pub(crate) fn from_yaml(text: &str) -> Option<serde_json::Value> {
    serde_yaml::from_str(text).ok()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn yaml_escapes_invisible_characters_and_round_trips() {
        let value = json!({"a": "x\u{202e}y", "b\u{200b}": ["1\n2\u{e0041}\t3", "plain"], "c": 7});
        let shown = to_yaml(&value).unwrap();
        assert!(!has_hidden(&shown), "{shown}");
        assert_eq!(from_yaml(&shown), Some(value));
    }
}
