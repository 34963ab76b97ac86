//! Glance: what only the leader knows of the seat of an object. Rounds wait while it is taken, and
//! go on while the agents and tasks are gone through.

use kelson_model::object::ObjectKey;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, RefusalRow};
use kelson_state::State;

use crate::allocator::Declines;
use crate::round::{Pause, RoundMemory, Standing};

/// What an explanation needs of the memory of rounds, as of one moment.
#[derive(Default)]
pub struct Glance {
    pub(super) pause: Option<Pause>,
    pub(super) deafness: Option<Pause>,
    pub(super) standing: Option<Standing>,
    /// A launch of the object that was refused within the last minute.
    pub(super) refused: Option<RefusalRow>,
    /// The demand for which room is held back, and until when at the latest.
    pub(super) held_back: Option<(Demand, ClusterTime)>,
    pub(super) declined: Option<Box<dyn Declines + Send>>,
}

impl Glance {
    /// Takes what concerns an object; nothing does where it has no seat.
    pub fn of(state: &State, memory: &RoundMemory, key: &ObjectKey, now: ClusterTime) -> Self {
        let Some(seat) = state.seat_of(key) else {
            return Self::default();
        };
        let workload = state.objects.get(key).and_then(|object| object.workload);
        let refused = workload.and_then(|it| memory.refused_launch(&seat, it, now));
        let held_back = memory.held_back_for();
        Self {
            pause: memory.pauses().get(&seat).cloned(),
            deafness: memory.deafness(state, &seat).cloned(),
            standing: Some(memory.standing(state, &seat, now)),
            refused: refused.cloned(),
            held_back: held_back.map(|(demand, until)| (demand.clone(), until)),
            declined: memory.left_by(state, &seat),
        }
    }
}
