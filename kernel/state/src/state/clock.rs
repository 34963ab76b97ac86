//! Derives wall time from cluster time and an epoch, the wall time at which cluster time was 0.
//!
//! The passing of time needs no entry. One (`command/cluster/set_clock.rs`) is written only if a
//! clock was set, or cluster time stopped without a leader. Wall time is thus a function of the
//! state and cluster time, and is the same for a turn, its retry under another leader, and a
//! preview. Unlike cluster time, it may go backwards.

use kelson_model::time::{ClusterTime, WallTime};

use super::{Records, State};
use crate::record::Seat;

impl Records {
    /// The wall time at a cluster time.
    pub fn wall_at(&self, now: ClusterTime) -> WallTime {
        WallTime(self.epoch.0.saturating_add(now.0))
    }

    /// The latest time for a seat's next turn under the current epoch. A wall-time wake-up shifts
    /// when the clock is set.
    pub fn wakes_at(&self, seat: &Seat) -> Option<ClusterTime> {
        let by_wall = seat.wake_at_wall;
        let by_wall = by_wall.map(|at| ClusterTime(at.0.saturating_sub(self.epoch.0)));
        seat.wake_at.into_iter().chain(by_wall).min()
    }
}

impl State {
    /// Sets the epoch, which shifts the wake-ups requested in wall time.
    pub(crate) fn set_epoch(&mut self, epoch: WallTime) {
        self.records.epoch = epoch;
        let seats = self.records.seats.values();
        for seat in seats.filter(|seat| seat.wake_at_wall.is_some()) {
            self.journal.touch_seat(self.records.index, &seat.id);
        }
    }
}
