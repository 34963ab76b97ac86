//! Selects the evaluator of a rule by `spec.language`.

use std::cell::OnceCell;

use serde::Deserialize;
use serde_json::Value as Json;

use super::cel_rules::{Object, Program};
use super::legacy_evaluator::holds;
use super::legacy_parser::{self, Rule};
use super::tokens::RuleError;
use super::value::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Language {
    #[default]
    Legacy,
    Cel,
}

#[derive(Debug)]
pub(super) enum Compiled {
    Legacy(Rule),
    Cel(Program),
}

/// A manifest, converted at most once for each language.
pub(super) struct Subject {
    document: Json,
    legacy: OnceCell<Value>,
    cel: OnceCell<Object>,
}

impl Subject {
    pub(super) fn new(document: Json) -> Self {
        Self {
            document,
            legacy: OnceCell::new(),
            cel: OnceCell::new(),
        }
    }
}

impl Language {
    pub(super) fn compile(self, source: &str) -> Result<Compiled, RuleError> {
        match self {
            Self::Legacy => legacy_parser::parse(source).map(Compiled::Legacy),
            Self::Cel => Program::compile(source).map(Compiled::Cel),
        }
    }
}

impl Compiled {
    /// Evaluates the rule within a number of steps.
    pub(super) fn holds(&self, subject: &Subject, steps: usize) -> Result<bool, String> {
        let Subject {
            document,
            legacy,
            cel,
        } = subject;
        match self {
            Self::Legacy(rule) => holds(
                rule,
                legacy.get_or_init(|| Value::from_json(document)),
                steps,
            ),
            Self::Cel(program) => program.holds(cel.get_or_init(|| Object::new(document)), steps),
        }
    }
}
