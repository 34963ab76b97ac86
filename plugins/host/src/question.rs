//! The questions that a scheduler is asked beside its turns: the words in which they go, and what
//! comes back. What `describe` returns is read in `description.rs`.

use std::collections::BTreeSet;

use kelson_scheduler_api::Problem;
use serde::Deserialize;
use serde_json::Value;

use crate::limits;
use crate::text;

/// The error that says that a scheduler does not know a question.
pub(crate) const UNKNOWN: &str = "unknown question";

/// What `ask` is called for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Question {
    /// What the framework is.
    Describe,
    /// What is wrong with a specification.
    Validate,
    /// Which variables the tasks of a template are given.
    Variables,
    /// A verb that only reads.
    Query,
}

impl Question {
    /// The name in the treaty.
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
pub(crate) fn about_spec(kind: &str, spec: &str, before: Option<&str>) -> String {
    let kind = Value::from(kind);
    match before {
        Some(before) => format!(r#"{{"kind":{kind},"spec":{spec},"before":{before}}}"#),
        None => format!(r#"{{"kind":{kind},"spec":{spec}}}"#),
    }
}

/// The arguments of `variables`; `spec` is JSON, and `template` a pointer into it.
pub(crate) fn about_template(kind: &str, spec: &str, template: &str) -> String {
    let (kind, template) = (Value::from(kind), Value::from(template));
    format!(r#"{{"kind":{kind},"spec":{spec},"template":{template}}}"#)
}

/// Reads what `variables` returns; the error says what is wrong with it.
pub(crate) fn variables(answer: &str) -> Result<BTreeSet<String>, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Given {
        variables: BTreeSet<String>,
    }
    let given: Given = serde_json::from_str(answer).map_err(|error| error.to_string())?;
    Ok(given.variables)
}

/// The arguments of `query`; those of the verb are JSON.
pub(crate) fn about_verb(verb: &str, arguments: &str) -> String {
    let verb = Value::from(verb);
    format!(r#"{{"verb":{verb},"arguments":{arguments}}}"#)
}

/// What `validate` returns.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Verdict {
    problems: Vec<Told>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Told {
    pointer: String,
    message: String,
}

/// Reads what `validate` returns, cut to what is told; the error says what is wrong with it.
pub(crate) fn problems(answer: &str) -> Result<Vec<Problem>, String> {
    let Verdict { problems } = serde_json::from_str(answer).map_err(|error| error.to_string())?;
    let cut = |text: &str| text::message(text, limits::MESSAGE_BYTES);
    let told = problems.iter().take(limits::PROBLEMS);
    let told = told.map(|problem| Problem {
        pointer: cut(&problem.pointer),
        message: cut(&problem.message),
    });
    Ok(told.collect())
}

#[cfg(test)]
pub(crate) mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// Whether a question and its answer are what the schema beside the treaty says.
    pub(crate) fn is_published(question: Question, arguments: &str, answer: &str) -> bool {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit/schemas");
        let schema = std::fs::read_to_string(format!("{folder}/{}.json", question.name()));
        let schema: Value = serde_json::from_str(&schema.unwrap()).unwrap();
        let exchange = format!(r#"{{"arguments":{arguments},"answer":{answer}}}"#);
        let exchange = serde_json::from_str::<Value>(&exchange);
        exchange.is_ok_and(|it| jsonschema::validator_for(&schema).unwrap().is_valid(&it))
    }

    #[test]
    fn whatever_a_verb_is_called_its_question_is_as_published() {
        let asked = about_verb("say \"hi\"\n", "[1]");
        assert!(is_published(Question::Query, &asked, "null"), "{asked}");
    }

    #[test]
    fn an_answer_about_variables_is_read_as_published() {
        let asked = about_template("Batch", "{}", "/parts/0");
        for (answer, is_good) in [(r#"{"variables":["RANK"]}"#, true), ("{}", false)] {
            assert_eq!(variables(answer).is_ok(), is_good);
            assert_eq!(is_published(Question::Variables, &asked, answer), is_good);
        }
    }

    #[test]
    fn an_answer_about_a_specification_is_read_as_published_and_its_first_problems_are_told() {
        let asked = about_spec("Batch", "{}", Some("{}"));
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
