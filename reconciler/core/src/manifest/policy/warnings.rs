//! Warns of policies that are valid but probably mistaken.

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::cel_rules::Program;
use super::schema::PolicySpec;
use crate::manifest::loading::commit::{LoadedObject, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;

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
    let program = Program::compile(&spec.rule, spec.language).ok();
    if let Some((text, function)) = program.and_then(|it| it.ordered_amount) {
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
