//! One finding about a Route.

use kelson_model::object::{Health, RolloutState};
use kelson_state::object::Status;

/// Bounds the text of a CA in the replicated state.
const MAX_MESSAGE_CHARS: usize = 600;

/// A health, a reason and a message.
pub(super) struct Condition(
    pub(super) Health,
    pub(super) &'static str,
    pub(super) String,
);

/// The status that the worst of the conditions gives a generation.
pub(super) fn status(generation: u64, conditions: impl Iterator<Item = Condition>) -> Status {
    let worst = conditions.max_by_key(|it| it.0.severity());
    let Condition(health, reason, message) =
        worst.unwrap_or(Condition(Health::Healthy, "", String::new()));
    let printable = message.chars().filter(|it| !it.is_control());
    Status {
        generation,
        health,
        rollout: RolloutState::Complete,
        reason: reason.to_owned(),
        message: printable.take(MAX_MESSAGE_CHARS).collect(),
    }
}
