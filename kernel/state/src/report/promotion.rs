//! Explains what the next promotion to an environment is waiting for.

use kelson_model::code::Code;
use kelson_model::overrides::Order;
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::source::SourceRecord;
use kelson_model::view::Explanation;

use super::wording::line;
use crate::state::State;

/// The revision that is next to be promoted to a source, and when.
pub fn explain_promotion(state: &State, source: &str) -> Option<Explanation> {
    let spec = state.declaration(source)?;
    let before = state.sources.get(&spec.preceding_environment(source)?)?;
    let next = before.applied.as_ref()?;
    let record = state.sources.get(source)?;
    let mut overrides = record.overrides.iter();
    if overrides.any(|it| matches!(&it.order, Order::Promote(it) if it == next)) {
        return None;
    }
    // Only git knows which of two commits is older.
    let mut errors = record.errors.iter();
    if let Some(older) = errors.find(|it| it.code == Code::OlderNotPromoted) {
        return Some(line(HoldReason::Promotion.word(), older.message.clone()));
    }
    let (short, name) = (next.short(), &before.name);
    let message = match before.soaked(spec.soak.unwrap_or(Millis(0))) {
        Some((_, due)) => format!(
            "{short} is promoted at {due} if it stays healthy in {name}; `kelson promote` does not wait"
        ),
        None if before.deviates_from_branch() => {
            format!(
                "{short} is not promoted while {name} {}",
                SourceRecord::deviation_reason(&before.overrides)
            )
        }
        None => format!(
            "{short} is not promoted while it is {} in {name}",
            before.health()
        ),
    };
    Some(line(HoldReason::Promotion.word(), message))
}
