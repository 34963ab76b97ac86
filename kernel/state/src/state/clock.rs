//! Wall time, as a state has it: cluster time, counted from the wall time at which that was 0.
//!
//! No entry tells that time passes. One does (`command/cluster/set_clock.rs`) where a clock was
//! set, or where cluster time stood still because nobody led. So the wall time of a moment follows
//! from the state and the cluster time of that moment, for whoever asks: a turn, the same turn once
//! more under another leader, or a preview. Unlike cluster time it may go back.

use kelson_model::time::{ClusterTime, WallTime};

use super::{Records, State};
use crate::record::Seat;

impl Records {
    /// The wall time at a cluster time.
    pub fn wall_at(&self, now: ClusterTime) -> WallTime {
        WallTime(self.epoch.0.saturating_add(now.0))
    }

    /// When a seat wants its next turn at the latest, as clocks are now: a wish for a wall time is
    /// due sooner or later when they are set.
    pub fn wakes_at(&self, seat: &Seat) -> Option<ClusterTime> {
        let by_wall = seat.wake_at_wall;
        let by_wall = by_wall.map(|at| ClusterTime(at.0.saturating_sub(self.epoch.0)));
        seat.wake_at.into_iter().chain(by_wall).min()
    }
}

impl State {
    /// Sets wall time. Seats that wait for a wall time wait for another moment from now on.
    pub(crate) fn set_epoch(&mut self, epoch: WallTime) {
        self.records.epoch = epoch;
        let seats = self.records.seats.values();
        for seat in seats.filter(|seat| seat.wake_at_wall.is_some()) {
            self.journal.touch_seat(self.records.index, &seat.id);
        }
    }
}
