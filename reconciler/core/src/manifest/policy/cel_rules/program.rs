//! Compiles a rule and evaluates it, each on a stack that is large enough.

use std::sync::Arc;

use cel::common::types::CelBool;
use cel::{ExecutionError, IdedExpr, ParseErrors, Value};
use serde::Deserialize;

use super::instrument::{Instrumenter, MAX_DEPTH, too_deep};
use super::library::environment;
use super::meter::Meter;
use super::patterns::Patterns;
use super::values::Object;
use crate::manifest::yaml::tree::truncate;

/// Stack sizes in bytes, for unoptimized builds. Only the pages in use are allocated.
const PARSER_STACK: usize = 64 << 20;
const BASE_STACK: usize = 512 << 10;
const STACK_PER_LEVEL: usize = 192 << 10;

/// Maximum length of a rule, in characters.
pub(crate) const MAX_LENGTH: usize = 2048;

/// `spec.language` of a Policy. Every rule is evaluated as CEL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
pub(crate) enum Language {
    /// The rule may have been written for another dialect, so it must not be ambiguous.
    #[default]
    #[serde(rename = "legacy")]
    Undeclared,
    #[serde(rename = "cel")]
    Cel,
}

/// A compile error in a rule.
#[derive(Debug)]
pub(crate) struct RuleError {
    /// The offset in characters.
    pub(crate) at: usize,
    pub(crate) message: String,
}

/// A compiled rule.
#[derive(Debug)]
pub(crate) struct Program {
    source: String,
    root: IdedExpr,
    patterns: Arc<Patterns>,
    stack: usize,
    /// The first amount that is ordered as a string, and the function that converts it.
    pub(crate) ordered_amount: Option<(String, &'static str)>,
}

impl Program {
    pub(crate) fn compile(source: &str, language: Language) -> Result<Self, RuleError> {
        if source.chars().count() > MAX_LENGTH {
            let message = format!("a rule has at most {MAX_LENGTH} characters");
            return Err(RuleError { at: 0, message });
        }
        let env = environment().map_err(|message| RuleError { at: 0, message })?;
        stacker::grow(PARSER_STACK, || {
            let parser = env.parser().max_recursion_depth(MAX_DEPTH);
            let parsed = parser.parse_with_source_info(source);
            let (mut root, info) = parsed.map_err(|errors| syntax_error(source, &errors))?;
            let mut instrumenter = Instrumenter::new(env, language);
            instrumenter
                .metered(&mut root, 0)
                .map_err(|(node, message)| {
                    let byte = info.offset_for(node).map_or(0, |(start, _)| start as usize);
                    let at = source
                        .char_indices()
                        .take_while(|(at, _)| *at < byte)
                        .count();
                    RuleError { at, message }
                })?;
            Ok(Self {
                source: source.to_owned(),
                root,
                ordered_amount: instrumenter.ordered_amount,
                patterns: Arc::new(instrumenter.patterns),
                stack: BASE_STACK + STACK_PER_LEVEL * usize::from(instrumenter.deepest),
            })
        })
    }

    /// Evaluates the rule within a number of steps.
    pub(crate) fn holds(&self, object: &Object, steps: usize) -> Result<bool, String> {
        let meter = Meter::new(
            steps,
            Arc::clone(environment()?),
            Arc::clone(&self.patterns),
        );
        let mut context = meter.context().map_err(|error| error.to_string())?;
        context.set_variable_resolver(object);
        let result = stacker::maybe_grow(self.stack, self.stack, || {
            let value = Value::resolve_val(&self.root, &context).map_err(|it| self.explain(&it))?;
            let verdict = value.downcast_ref::<CelBool>().map(|it| *it.inner());
            verdict.ok_or_else(|| format!("it returns {}, not bool", value.get_type().name()))
        });
        match meter.is_exhausted() {
            true => Err(format!("it takes more than {steps} steps")),
            false => result,
        }
    }

    /// Describes an error without its values, which can come from a task's environment.
    fn explain(&self, error: &ExecutionError) -> String {
        use ExecutionError as E;
        match error {
            E::NoSuchKey(key) if self.source.contains(key.as_str()) => {
                format!("there is no field `{}`; test it with has(…)", truncate(key))
            }
            E::NoSuchKey(_) => "a map lacks a key; test it with `in`".to_owned(),
            E::NoSuchOverload(overload) => overload.to_string(),
            E::UnexpectedType { got, want } => format!("expected {want}, found {got}"),
            E::FunctionError { function, .. } => format!("invalid argument for `{function}`"),
            E::UnsupportedBinaryOperator(name, ..) => {
                format!("`{name}` does not support the types of its operands")
            }
            E::DivisionByZero(_) | E::RemainderByZero(_) => "it divides by zero".to_owned(),
            E::Overflow(name, ..) => format!("`{name}` overflows"),
            E::IndexOutOfBounds(_) => "an index is out of range".to_owned(),
            E::DuplicateKey(_) => "a map has a duplicate key".to_owned(),
            _ => "an operand has an unsupported type".to_owned(),
        }
    }
}

fn syntax_error(source: &str, errors: &ParseErrors) -> RuleError {
    let first = errors.errors.first();
    let ((line, column), message) = first.map_or(((1, 1), ""), |it| (it.pos, it.msg.as_str()));
    let index = |number: isize| usize::try_from(number - 1).unwrap_or(0);
    let above = source.split_inclusive('\n').take(index(line));
    let at = above.flat_map(str::chars).count() + index(column);
    let message = match message.to_lowercase().contains("recursion") {
        true => too_deep(),
        // The parser lists every token that could follow.
        false => message.split(" expecting {").take(1).collect(),
    };
    RuleError {
        at: at.min(source.chars().count()),
        message,
    }
}
