//! Renders a plan for a forge: as a Markdown comment, SARIF or GitHub Actions annotations.

use kelson_model::report::{API_VERSION, Validation};
use kelson_reconciler_core::render::summary;
use kelson_reconciler_core::review::{PlanAnnotation, Review, markdown, plan_annotations};
use serde_json::{Value, json};

use super::annotations::{escape_data, escape_property, github, locations, message, region, sarif};
use super::escape::sanitize_json;
use super::format::Output;

/// Renders the plans of one commit in one of these formats; `None` for any other.
pub(crate) fn render_review(output: Output, reviews: &[Review<'_>]) -> Option<String> {
    match output {
        Output::Markdown => Some(markdown(reviews)),
        Output::Sarif => Some(sanitize_json(format!("{:#}\n", log(reviews)))),
        Output::Github => Some(commands(reviews)),
        Output::Table | Output::Json | Output::Yaml | Output::Wide => None,
    }
}

/// The diagnostics of the plans, in the shape that `validate` reports.
fn diagnostics(reviews: &[Review<'_>]) -> Validation {
    Validation {
        api_version: API_VERSION.to_owned(),
        kind: "Validation".to_owned(),
        valid: reviews.iter().all(|it| it.errors.is_empty()),
        files: 0,
        objects: 0,
        errors: reviews.iter().flat_map(|it| it.errors).cloned().collect(),
        warnings: reviews.iter().flat_map(|it| it.warnings).cloned().collect(),
    }
}

fn log(reviews: &[Review<'_>]) -> Value {
    let mut log = sarif(&diagnostics(reviews));
    if let Some(name) = log.pointer_mut("/runs/0/tool/driver/name") {
        *name = json!("kelson plan");
    }
    if let Some(Value::Array(results)) = log.pointer_mut("/runs/0/results") {
        let annotations = reviews.iter().copied().flat_map(plan_annotations);
        results.extend(annotations.map(|it| result(&it)));
    }
    log
}

fn result(remark: &PlanAnnotation<'_>) -> Value {
    let origin = remark.origin.or(remark.former_origin);
    let (file, line) = origin.map_or(("", 0), |it| (it.file.as_str(), it.line));
    json!({
        "ruleId": remark.title,
        "level": if remark.is_warning { "warning" } else { "note" },
        "message": message(&remark.message),
        "locations": locations(file, region(line, 0, 0, 0)),
    })
}

fn commands(reviews: &[Review<'_>]) -> String {
    let verdict = escape_property(&Review::verdict(reviews));
    let summaries = reviews.iter().map(|it| match reviews {
        [_] => summary(it.plan),
        _ => format!("{}: {}", it.source, summary(it.plan)),
    });
    let summary = escape_data(&Vec::from_iter(summaries).join("\n"));
    let mut text = format!("::notice title={verdict}::{summary}\n");
    text.push_str(&github(&diagnostics(reviews)));
    for remark in reviews.iter().copied().flat_map(plan_annotations) {
        let level = if remark.is_warning {
            "warning"
        } else {
            "notice"
        };
        let place = remark.origin.map_or_else(String::new, |origin| {
            format!(
                "file={},line={},",
                escape_property(&origin.file),
                origin.line
            )
        });
        let (title, message) = (remark.title, escape_data(&remark.message));
        text.push_str(&format!("::{level} {place}title={title}::{message}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use super::*;
    use kelson_reconciler_core::plan::Plan;
    use kelson_reconciler_core::render::FileContents;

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
            texts: &FileContents::new(),
        };
        render_review(output, &[review]).unwrap()
    }

    #[test]
    fn a_change_is_located_at_its_manifest_in_both_formats() {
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
