//! Finds errors in the constant parts of a rule, which would otherwise surface only when an object
//! first reaches them. Only manifests are checked, never a policy that is already active.

use super::legacy_evaluator::constant_error;
use super::legacy_parser::{ExprKind, Rule};
use super::tokens::{Token, tokens};
use super::value::Value;
use crate::manifest::yaml::tree::truncate;

/// The first string literal that its conversion function cannot parse.
pub(super) fn invalid_literal(rule: &str) -> Option<String> {
    tokens(rule).ok()?.windows(4).find_map(|call| {
        let [
            (_, Token::Name(function)),
            (_, Token::Symbol("(")),
            (_, Token::Literal(Value::Text(text))),
            (_, Token::Symbol(")")),
        ] = call
        else {
            return None;
        };
        let expected = match function.as_str() {
            "quantity" if Value::quantity(text).is_none() => "a quantity such as '500m' or '4Gi'",
            "duration" if Value::duration(text).is_none() => "a duration such as '90s' or '2h'",
            "int" if text.parse::<i64>().is_err() => "an integer",
            _ => return None,
        };
        Some(format!("'{}' is not {expected}", truncate(text)))
    })
}

/// The error of the first subexpression that fails for every object.
pub(super) fn certain_error(rule: &Rule) -> Option<String> {
    if is_constant(rule) {
        return constant_error(rule);
    }
    if let ExprKind::Binary("/" | "%", _, divisor) = &*rule.kind
        && matches!(&*divisor.kind, ExprKind::Literal(value) if value.millionths() == Some(0))
    {
        return Some("it divides by zero".to_owned());
    }
    rule.kind.operands().into_iter().find_map(certain_error)
}

fn is_constant(rule: &Rule) -> bool {
    !matches!(*rule.kind, ExprKind::Variable(_))
        && rule.kind.operands().into_iter().all(is_constant)
}
