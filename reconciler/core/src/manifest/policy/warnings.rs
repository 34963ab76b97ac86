//! Warns of policies that are valid but probably mistaken.

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::constants::{certain_error, invalid_literal};
use super::language::Language;
use super::legacy_parser;
use super::schema::PolicySpec;
use super::tokens::{Token, tokens};
use super::value::Value;
use crate::manifest::loading::commit::{LoadedObject, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::yaml::tree::truncate;

/// The warnings about a Policy. An unknown kind that resembles no known one is not reported,
/// because another source may provide it.
pub(crate) fn policy_warnings(policy: &LoadedObject, kinds: &Kinds) -> Vec<Fault> {
    let spec: PolicySpec = serde_json::from_str(policy.desired.spec.text()).unwrap_or_default();
    let mut found = Vec::new();
    for (index, kind) in spec.about.kinds.iter().enumerate() {
        if let (None, Some(suggestion)) = (kinds.get(kind), kinds.nearest(kind)) {
            let at = format!("/spec/match/kinds/{index}");
            let message = format!("unknown kind {kind}, which matches nothing");
            let hint = format!("did you mean {}?", suggestion.word);
            found.push(diagnostic_at(
                policy,
                &at,
                Code::SuspiciousValue,
                message,
                hint,
            ));
        }
    }
    if spec.language == Language::Legacy
        && let Ok(rule) = legacy_parser::parse(&spec.rule)
        && let Some(why) = invalid_literal(&spec.rule).or_else(|| certain_error(&rule))
    {
        let message = format!("part of this rule always fails: {why}");
        let hint = "correct it, or objects that reach it trigger the policy's action".to_owned();
        found.push(diagnostic_at(
            policy,
            "/spec/rule",
            Code::SuspiciousValue,
            message,
            hint,
        ));
    }
    let rule_tokens = tokens(&spec.rule).unwrap_or_default();
    if let Some((text, function)) = rule_tokens.windows(2).find_map(ordered_amount) {
        let message = format!("'{text}' is a string, and is compared character by character");
        let hint = format!("write {function}(…) on both sides: {function}('{text}')");
        let at = "/spec/rule";
        found.push(diagnostic_at(
            policy,
            at,
            Code::SuspiciousValue,
            message,
            hint,
        ));
    }
    found
}

/// Finds a quoted amount next to an ordering operator, and the function that converts it to a
/// number.
fn ordered_amount(pair: &[(usize, Token)]) -> Option<(String, &'static str)> {
    let is_order = |token: &Token| matches!(token, Token::Symbol("<" | "<=" | ">" | ">="));
    let text = match pair {
        [(_, Token::Literal(Value::Text(text))), (_, sign)] if is_order(sign) => text,
        [(_, sign), (_, Token::Literal(Value::Text(text)))] if is_order(sign) => text,
        _ => return None,
    };
    // `10m` is both a duration and a quantity. Minutes are more likely.
    let function = match (Value::number(text), Value::duration(text)) {
        (None, Some(_)) => "duration",
        _ => Value::quantity(text).map(|_| "quantity")?,
    };
    Some((truncate(text), function))
}
