//! A plan in the forms that forges show: a comment, SARIF, the commands of a GitHub workflow.

use kelson_model::report::{API_VERSION, Validation};
use kelson_reconciler_core::render::summary;
use kelson_reconciler_core::review::{Remark, Review, markdown, remarks};
use serde_json::{Value, json};

use super::annotations::{data, github, locations, message, property, region, sarif};
use super::format::Output;
use super::text::json_shown;

/// A plan in such a form; `None`: another one is asked for.
pub(crate) fn reviewed(output: Output, review: Review<'_>) -> Option<String> {
    match output {
        Output::Markdown => Some(markdown(review)),
        Output::Sarif => Some(json_shown(format!("{:#}\n", log(review)))),
        Output::Github => Some(commands(review)),
        Output::Table | Output::Json | Output::Yaml | Output::Wide => None,
    }
}

/// The faults, which are shown as `validate` shows them.
fn faults(review: Review<'_>) -> Validation {
    Validation {
        api_version: API_VERSION.to_owned(),
        kind: "Validation".to_owned(),
        valid: review.errors.is_empty(),
        files: 0,
        objects: 0,
        errors: review.errors.to_vec(),
        warnings: review.warnings.to_vec(),
    }
}

fn log(review: Review<'_>) -> Value {
    let mut log = sarif(&faults(review));
    if let Some(name) = log.pointer_mut("/runs/0/tool/driver/name") {
        *name = json!("kelson plan");
    }
    if let Some(Value::Array(results)) = log.pointer_mut("/runs/0/results") {
        results.extend(remarks(review).iter().map(result));
    }
    log
}

fn result(remark: &Remark<'_>) -> Value {
    let origin = remark.origin.or(remark.former_origin);
    let (file, line) = origin.map_or(("", 0), |it| (it.file.as_str(), it.line));
    json!({
        "ruleId": remark.title,
        "level": if remark.is_warning { "warning" } else { "note" },
        "message": message(&remark.message),
        "locations": locations(file, region(line, 0, 0, 0)),
    })
}

fn commands(review: Review<'_>) -> String {
    let (verdict, summary) = (property(&review.verdict()), summary(review.plan));
    let mut text = format!("::notice title={verdict}::{summary}\n");
    text.push_str(&github(&faults(review)));
    for remark in remarks(review) {
        let level = if remark.is_warning {
            "warning"
        } else {
            "notice"
        };
        let place = remark.origin.map_or_else(String::new, |origin| {
            format!("file={},line={},", property(&origin.file), origin.line)
        });
        let (title, message) = (remark.title, data(&remark.message));
        text.push_str(&format!("::{level} {place}title={title}::{message}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use super::*;
    use kelson_reconciler_core::plan::Plan;
    use kelson_reconciler_core::render::Texts;

    fn shown(kind: &str, output: Output) -> String {
        let step = json!({"wave": 0, "kind": kind,
            "object": {"kind": "Service", "namespace": "shop", "name": "web"},
            "fields": [{"path": "/spec/a", "at": "spec.a", "after": "1%"}],
            "origin": {"file": "a,b.yaml", "line": 3}});
        let plan = Plan {
            steps: vec![serde_json::from_value(step).unwrap()],
            ..Plan::default()
        };
        let review = Review {
            source: "dev",
            revision: None,
            errors: &[],
            warnings: &[],
            plan: &plan,
            preview: None,
            texts: &Texts::new(),
        };
        reviewed(output, review).unwrap()
    }

    #[test]
    fn a_change_stands_at_its_manifest_in_both_forms() {
        assert_eq!(
            shown("create", Output::Github),
            "::notice title=Would change::1 to create\n\
             ::notice file=a%2Cb.yaml,line=3,title=Created::\
             + Service shop/web  (a,b.yaml:3)%0A+   spec.a 1%25\n"
        );
        let log: Value = serde_json::from_str(&shown("create", Output::Sarif)).unwrap();
        let result = &log["runs"][0]["results"][0];
        assert_eq!(result["level"], "note");
        let place = &result["locations"][0]["physicalLocation"];
        assert_eq!(place["region"]["startLine"], 3);
    }

    #[test]
    fn a_removal_is_located_at_its_former_manifest() {
        let log: Value = serde_json::from_str(&shown("delete", Output::Sarif)).unwrap();
        let place = &log["runs"][0]["results"][0]["locations"][0]["physicalLocation"];
        assert_eq!(place["artifactLocation"]["uri"], "a%2Cb.yaml");
    }
}
