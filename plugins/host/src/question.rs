//! Encodes the questions that `ask` sends to a scheduler outside its turns, and parses the answers.
//! `description.rs` parses the answer to `describe`.

use std::collections::BTreeSet;

use kelson_scheduler_api::Problem;
use serde::Deserialize;
use serde_json::Value;

use crate::limits;
use crate::text;

/// The error with which a scheduler declines an unsupported question.
pub(crate) const UNKNOWN: &str = "unknown question";

/// The purpose of an `ask` call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Question {
    /// Describe the framework.
    Describe,
    /// Validate a specification.
    Validate,
    /// List the variables that the tasks of a template receive.
    Variables,
    /// Run a read-only command.
    Query,
}

impl Question {
    /// The name in the scheduler API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Describe => "describe",
            Self::Validate => "validate",
            Self::Variables => "variables",
            Self::Query => "query",
        }
    }
}

/// The arguments of `validate`; `spec` and `before` are JSON.
pub(crate) fn validate_arguments(kind: &str, spec: &str, before: Option<&str>) -> String {
    let kind = Value::from(kind);
    match before {
        Some(before) => format!(r#"{{"kind":{kind},"spec":{spec},"before":{before}}}"#),
        None => format!(r#"{{"kind":{kind},"spec":{spec}}}"#),
    }
}

/// The arguments of `variables`; `spec` is JSON, and `template` a pointer into it.
pub(crate) fn variables_arguments(kind: &str, spec: &str, template: &str) -> String {
    let (kind, template) = (Value::from(kind), Value::from(template));
    format!(r#"{{"kind":{kind},"spec":{spec},"template":{template}}}"#)
}

/// Parses the answer to `variables`.
pub(crate) fn variables(answer: &str) -> Result<BTreeSet<String>, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct VariablesAnswer {
        variables: BTreeSet<String>,
    }
    let given: VariablesAnswer = serde_json::from_str(answer).map_err(|error| error.to_string())?;
    Ok(given.variables)
}

/// The arguments of `query`; `arguments` is JSON.
pub(crate) fn query_arguments(verb: &str, arguments: &str) -> String {
    let verb = Value::from(verb);
    format!(r#"{{"verb":{verb},"arguments":{arguments}}}"#)
}

/// The answer to `validate`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ValidateAnswer {
    problems: Vec<ReportedProblem>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportedProblem {
    pointer: String,
    message: String,
}

/// Parses the answer to `validate`, truncated to the reporting limits.
pub(crate) fn problems(answer: &str) -> Result<Vec<Problem>, String> {
    let ValidateAnswer { problems } =
        serde_json::from_str(answer).map_err(|error| error.to_string())?;
    let cut = |text: &str| text::message(text, limits::MESSAGE_BYTES);
    let reported = problems.iter().take(limits::PROBLEMS);
    let reported = reported.map(|problem| Problem {
        pointer: cut(&problem.pointer),
        message: cut(&problem.message),
    });
    Ok(reported.collect())
}

#[cfg(test)]
pub(crate) mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// Whether a question and its answer match the published schema.
    pub(crate) fn is_published(question: Question, arguments: &str, answer: &str) -> bool {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit/schemas");
        let schema = std::fs::read_to_string(format!("{folder}/{}.json", question.name()));
        let schema: Value = serde_json::from_str(&schema.unwrap()).unwrap();
        let exchange = format!(r#"{{"arguments":{arguments},"answer":{answer}}}"#);
        let exchange = serde_json::from_str::<Value>(&exchange);
        exchange.is_ok_and(|it| jsonschema::validator_for(&schema).unwrap().is_valid(&it))
    }

    #[test]
    fn a_query_matches_the_schema_for_any_command_name() {
        let asked = query_arguments("say \"hi\"\n", "[1]");
        assert!(is_published(Question::Query, &asked, "null"), "{asked}");
    }

    #[test]
    fn an_answer_about_variables_is_read_as_published() {
        let asked = variables_arguments("Batch", "{}", "/parts/0");
        for (answer, is_good) in [(r#"{"variables":["RANK"]}"#, true), ("{}", false)] {
            assert_eq!(variables(answer).is_ok(), is_good);
            assert_eq!(is_published(Question::Variables, &asked, answer), is_good);
        }
    }

    #[test]
    fn a_validate_answer_matches_the_schema_and_its_problems_are_truncated() {
        let asked = validate_arguments("Batch", "{}", Some("{}"));
        let problem = r#"{"pointer":"/run","message":"no"}"#;
        let many = [problem; 200].join(",");
        let many = format!(r#"{{"problems":[{many}]}}"#);
        assert_eq!(problems(&many).unwrap().len(), limits::PROBLEMS);
        for (answer, is_good) in [
            (many.as_str(), true),
            (r#"{"problems":[]}"#, true),
            (r#"{"problems":[{"pointer":"/run"}]}"#, false),
            (r#"{"problems":[],"hints":[]}"#, false),
            ("{}", false),
            ("[]", false),
            ("{", false),
        ] {
            assert_eq!(problems(answer).is_ok(), is_good, "{answer}");
            let is_published = is_published(Question::Validate, &asked, answer);
            assert_eq!(is_published, is_good, "{answer}");
        }
    }
}
