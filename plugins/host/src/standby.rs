//! Brings a standby instance to rest.
//!
//! A restored scheduler visits a large seat over several turns, and stores its position between
//! them. A follower cannot commit those writes, so they go to a copy of the seat's state.

use kelson_scheduler_api::{TurnError, TurnOutcome, TurnRequest};

/// The SDKs visit a million tasks in about a hundred turns.
const MAX_TURNS: usize = 1000;

/// Repeats the turn while it only writes state and asks to run again at once. Returns the last
/// outcome, which has writes only if the turns together have changed the state.
pub(crate) fn settle(
    request: &TurnRequest,
    mut turn: impl FnMut(&TurnRequest) -> Result<TurnOutcome, TurnError>,
) -> Result<TurnOutcome, TurnError> {
    let (mut next, mut writes, demand) = (request.clone(), Vec::new(), request.view.demand());
    let mut outcome = TurnOutcome::default();
    for _ in 0..MAX_TURNS {
        outcome = turn(&next)?;
        for write in &outcome.writes {
            match &write.value {
                Some(value) => next
                    .pairs
                    .insert(write.key.clone(), value.as_slice().into()),
                None => next.pairs.remove(&write.key),
            };
        }
        writes.append(&mut outcome.writes);
        let continues = outcome.wake_at.is_some_and(|at| at <= request.now)
            && outcome.operations.is_empty()
            && outcome.demand_changes.is_empty()
            && outcome.demand.as_ref().is_none_or(|it| *it == *demand);
        if !continues {
            break;
        }
    }
    if next.pairs != request.pairs {
        outcome.writes = writes;
    }
    Ok(outcome)
}
