//! Formats diagnostics as SARIF 2.1.0 and as GitHub Actions annotations.

use kelson_model::code::{Area, Code};
use kelson_model::report::Validation;
use kelson_model::source::{Fault, Related};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::escape::sanitize_lines;
use crate::error_codes::Explanation;

/// The manual's page of error codes.
const ERROR_DOCS: &str = "docs/reference/errors.md";
const SCHEMA: &str = "https://json.schemastore.org/sarif-2.1.0.json";

/// All diagnostics as one SARIF 2.1.0 log.
pub(crate) fn sarif(validation: &Validation) -> Value {
    let rules: Vec<Value> = Code::in_area(Area::Manifests)
        .map(|code| {
            json!({
                "id": code.id(),
                "shortDescription": {"text": code.title()},
                "help": help(code),
            })
        })
        .collect();
    let errors = validation.errors.iter().map(|fault| result(fault, "error"));
    let warnings = validation.warnings.iter();
    let warnings = warnings.map(|fault| result(fault, "warning"));
    let results: Vec<Value> = errors.chain(warnings).collect();
    json!({
        "$schema": SCHEMA,
        "version": "2.1.0",
        "runs": [{
            "tool": {"driver": {
                "name": "kelson validate",
                "version": env!("CARGO_PKG_VERSION"),
                "rules": rules,
            }},
            "columnKind": "unicodeCodePoints",
            "results": results,
        }],
    })
}

fn help(code: Code) -> Value {
    let Explanation { cause, fix, .. } = Explanation::of(code);
    let anchor = code.id().to_ascii_lowercase();
    let text = format!("{cause}\n\nFix: {fix}\n\nSee {ERROR_DOCS}#{anchor}.");
    message(&text)
}

fn result(fault: &Fault, level: &str) -> Value {
    let place = region(fault.line, fault.column, fault.end_line, fault.end_column);
    let mut result = json!({
        "ruleId": fault.code,
        "level": level,
        "message": message(&message_with_hint(fault)),
        "locations": locations(&fault.file, place),
    });
    let Value::Object(map) = &mut result else {
        return result;
    };
    if let Some(index) = Code::in_area(Area::Manifests).position(|code| fault.code == code) {
        map.insert("ruleIndex".to_owned(), json!(index));
    }
    if fault.file.is_empty() {
        return result;
    }
    if !fault.related.is_empty() {
        let related: Vec<Value> = fault.related.iter().map(related).collect();
        map.insert("relatedLocations".to_owned(), json!(related));
    }
    if let Some(replacement) = &fault.replacement {
        let deleted = region(
            replacement.line,
            replacement.column,
            replacement.end_line,
            replacement.end_column,
        );
        let what = if replacement.certain {
            "Suggested fix"
        } else {
            "Possible fix"
        };
        let fix = json!({
            "description": {"text": what},
            "artifactChanges": [{
                "artifactLocation": artifact(&fault.file),
                "replacements": [{
                    "deletedRegion": deleted,
                    "insertedContent": {"text": replacement.text},
                }],
            }],
        });
        map.insert("fixes".to_owned(), json!([fix]));
    }
    result
}

fn related(related: &Related) -> Value {
    json!({
        "physicalLocation": {
            "artifactLocation": artifact(&related.file),
            "region": region(related.line, related.column, 0, 0),
        },
        "message": message(&related.message),
    })
}

/// The location of a result, or the repository's root if it has no file: GitHub rejects a whole log
/// for one result without a location.
pub(super) fn locations(file: &str, region: Value) -> Value {
    let file = if file.is_empty() { "." } else { file };
    json!([{"physicalLocation": {"artifactLocation": artifact(file), "region": region}}])
}

/// A SARIF message without placeholders (section 3.11.5) or embedded links (3.11.6).
pub(super) fn message(text: &str) -> Value {
    let mut text = sanitize_lines(text).replace('{', "{{").replace('}', "}}");
    // Some viewers show the backslashes, so `args[0]` alone is not escaped.
    if text.contains("](") {
        text = text
            .replace('\\', r"\\")
            .replace('[', r"\[")
            .replace(']', r"\]");
    }
    json!({"text": text})
}

/// A path as a URI reference.
fn artifact(file: &str) -> Value {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~')
        .remove(b'/');
    let uri = utf8_percent_encode(file, ESCAPED).to_string();
    json!({"uri": uri, "uriBaseId": "%SRCROOT%"})
}

/// A region, without unknown positions. Its end is exclusive, in SARIF as in Kelson.
pub(super) fn region(line: u32, column: u32, end_line: u32, end_column: u32) -> Value {
    let mut region = serde_json::Map::new();
    region.insert("startLine".to_owned(), json!(line.max(1)));
    if column > 0 {
        region.insert("startColumn".to_owned(), json!(column));
        if end_line > 0 {
            region.insert("endLine".to_owned(), json!(end_line));
            region.insert("endColumn".to_owned(), json!(end_column));
        }
    }
    Value::Object(region)
}

/// The message, followed by the hint.
fn message_with_hint(fault: &Fault) -> String {
    if fault.hint.is_empty() {
        fault.message.clone()
    } else {
        format!("{}; {}", fault.message, fault.hint)
    }
}

/// All diagnostics as GitHub workflow commands, one per line: `::error file=…`.
pub(crate) fn github(validation: &Validation) -> String {
    let mut text = String::new();
    let errors = validation.errors.iter().map(|fault| ("error", fault));
    let warnings = validation.warnings.iter().map(|fault| ("warning", fault));
    for (level, fault) in errors.chain(warnings) {
        let mut properties = Vec::new();
        if !fault.file.is_empty() {
            properties.push(format!("file={}", escape_property(&fault.file)));
            if fault.line > 0 {
                properties.push(format!("line={}", fault.line));
                properties.push(format!("col={}", fault.column.max(1)));
            }
            if fault.end_line > 0 {
                properties.push(format!("endLine={}", fault.end_line));
                // GitHub's end column is inclusive.
                if fault.end_line == fault.line {
                    let last = fault.end_column.saturating_sub(1).max(fault.column);
                    properties.push(format!("endColumn={last}"));
                }
            }
        }
        let title = fault.code.known().map_or("", Code::title);
        properties.push(format!(
            "title={}",
            escape_property(&format!("{}: {title}", fault.code))
        ));
        text.push_str(&format!(
            "::{level} {}::{}\n",
            properties.join(","),
            escape_data(&message_with_hint(fault))
        ));
    }
    text
}

/// Escapes a message, so that it cannot end its command or begin another.
pub(super) fn escape_data(text: &str) -> String {
    sanitize_lines(text)
        .replace('%', "%25")
        .replace('\n', "%0A")
}

/// Escapes a property value, which a comma or colon would also end.
pub(super) fn escape_property(text: &str) -> String {
    escape_data(text).replace(':', "%3A").replace(',', "%2C")
}

#[cfg(test)]
mod tests {
    #![expect(clippy::indexing_slicing, reason = "tests")]
    use super::*;
    use kelson_model::source::Replacement;

    fn validation() -> Validation {
        let fault = Fault {
            line: 5,
            column: 3,
            end_line: 5,
            end_column: 12,
            related: vec![Related {
                file: "kelson/b.yaml".to_owned(),
                line: 2,
                column: 1,
                message: "here".to_owned(),
            }],
            replacement: Some(Replacement {
                line: 5,
                column: 3,
                end_line: 5,
                end_column: 12,
                text: "instances".to_owned(),
                certain: true,
            }),
            ..Fault::for_file(
                Code::UnknownField,
                "kelson/a b,c.yaml",
                "spec has no field `instnaces`\n::error::x",
                "did you mean `instances`?",
            )
        };
        Validation {
            api_version: "kelson/v1".to_owned(),
            kind: "Validation".to_owned(),
            valid: false,
            files: 1,
            objects: 0,
            errors: vec![
                fault,
                Fault::for_file(Code::TooManyErrors, "", "7 more", ""),
            ],
            warnings: vec![Fault::for_file(
                Code::SuspiciousValue,
                "a.yaml",
                "a line",
                "",
            )],
        }
    }

    #[test]
    fn sarif_has_locations_related_locations_and_fixes() {
        let log = sarif(&validation());
        assert_eq!(log["version"], "2.1.0");
        let run = &log["runs"][0];
        let results = run["results"].as_array().map_or(0, Vec::len);
        assert_eq!(results, 3);
        assert_eq!(run["results"][0]["level"], "error");
        assert_eq!(run["results"][2]["level"], "warning");
        let first = &run["results"][0];
        let place = &first["locations"][0]["physicalLocation"];
        assert_eq!(place["artifactLocation"]["uri"], "kelson/a%20b%2Cc.yaml");
        let region = json!({"startLine": 5, "startColumn": 3, "endLine": 5, "endColumn": 12});
        assert_eq!(place["region"], region);
        let index = first["ruleIndex"].as_u64().unwrap_or_default() as usize;
        assert_eq!(
            run["tool"]["driver"]["rules"][index]["id"],
            Code::UnknownField.id()
        );
        let help = run["tool"]["driver"]["rules"][index]["help"]["text"].to_string();
        assert!(help.contains("docs/reference/errors.md#k0102"), "{help}");
        assert_eq!(first["relatedLocations"][0]["message"]["text"], "here");
        let change = &first["fixes"][0]["artifactChanges"][0]["replacements"][0];
        assert_eq!(change["deletedRegion"], region);
        assert_eq!(change["insertedContent"]["text"], "instances");
        let root = &run["results"][1]["locations"][0]["physicalLocation"];
        assert_eq!(root["artifactLocation"]["uri"], ".");
    }

    #[test]
    fn a_github_annotation_is_one_line_for_any_file_name() {
        assert_eq!(
            github(&validation()),
            "::error file=kelson/a b%2Cc.yaml,line=5,col=3,endLine=5,endColumn=11,\
             title=K0102%3A Unknown field::spec has no field `instnaces`%0A::error::x; \
             did you mean `instances`?\n\
             ::error title=K0126%3A Too many errors::7 more\n\
             ::warning file=a.yaml,title=K0129%3A Suspicious value::a line\n"
        );
    }

    #[test]
    fn user_text_becomes_no_placeholder_link_or_control_sequence() {
        assert_eq!(message("args[0] is {0}")["text"], "args[0] is {{0}}");
        assert_eq!(message(r"\[a](b)")["text"], r"\\\[a\](b)");
        assert_eq!(
            escape_data("\u{1b}[2J\r\u{202e}"),
            r"\u{1b}[2J\u{d}\u{202e}"
        );
    }
}
