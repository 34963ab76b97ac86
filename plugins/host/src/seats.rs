//! An LRU cache of warm instances, one per seat.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::Digest;
use kelson_scheduler_api::{SeatId, StandbyInstance};
use parking_lot::{Mutex, MutexGuard};

use crate::instance::WarmInstance;

/// All seats with a warm instance or a call in progress.
pub(crate) struct Seats {
    capacity: usize,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    by_seat: BTreeMap<SeatId, Slot>,
    /// A counter of uses, for LRU eviction.
    uses: u64,
}

enum Slot {
    /// No call is in progress.
    Idle { warm: Box<WarmInstance>, used: u64 },
    /// A call is in progress. `is_dropped` is set if its instance was dropped meanwhile.
    Busy { is_dropped: bool },
}

impl Seats {
    /// Keeps at most `capacity` warm instances.
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            slots: Mutex::default(),
        }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }

    /// Starts a call on a seat. If one is already in progress, the lease has no instance and stores
    /// none.
    pub(crate) fn lease(&self, seat: &SeatId) -> Lease<'_> {
        let busy = Slot::Busy { is_dropped: false };
        let mut slots = self.slots();
        let (warm, is_sole) = match slots.by_seat.insert(seat.clone(), busy) {
            None => (None, true),
            Some(Slot::Idle { warm, .. }) => (Some(warm), true),
            Some(busy @ Slot::Busy { .. }) => {
                slots.by_seat.insert(seat.clone(), busy);
                (None, false)
            }
        };
        Lease {
            seats: self,
            seat: seat.clone(),
            warm,
            is_sole,
        }
    }

    /// Drops the instance of a seat. A busy one is dropped when its call ends.
    pub(crate) fn drop_instance(&self, seat: &SeatId) {
        let mut slots = self.slots();
        let dropped = match slots.by_seat.get_mut(seat) {
            Some(Slot::Busy { is_dropped }) => {
                *is_dropped = true;
                None
            }
            Some(Slot::Idle { .. }) => slots.by_seat.remove(seat),
            None => None,
        };
        // Unmapping a guest's memory is slow, so release the lock first.
        drop(slots);
        drop(dropped);
    }

    /// Drops the idle instances of a component.
    pub(crate) fn drop_component(&self, component: &Digest) {
        let is_of_it =
            |slot: &Slot| matches!(slot, Slot::Idle { warm, .. } if warm.is_of(component));
        let mut slots = self.slots();
        let all = std::mem::take(&mut slots.by_seat).into_iter();
        let (dropped, left): (BTreeMap<_, _>, _) = all.partition(|(_, slot)| is_of_it(slot));
        slots.by_seat = left;
        drop(slots);
        drop(dropped);
    }

    fn release(&self, seat: &SeatId, warm: Option<Box<WarmInstance>>) {
        let mut slots = self.slots();
        let mut out = Vec::new();
        let slot = slots.by_seat.remove(seat);
        match (slot, warm) {
            (Some(Slot::Busy { is_dropped: false }), Some(warm)) => {
                slots.uses += 1;
                let used = slots.uses;
                slots
                    .by_seat
                    .insert(seat.clone(), Slot::Idle { warm, used });
                out.extend(slots.evict(self.capacity));
            }
            (slot, warm) => {
                out.extend(slot);
                out.extend(warm.map(|warm| Slot::Idle { warm, used: 0 }));
            }
        }
        drop(slots);
        drop(out);
    }
}

impl Slots {
    /// Removes the least recently used instance if there are more than `capacity`.
    fn evict(&mut self, capacity: usize) -> Option<Slot> {
        if self.by_seat.len() <= capacity {
            return None;
        }
        let oldest = self
            .by_seat
            .iter()
            .filter_map(|(seat, slot)| match slot {
                Slot::Idle { used, .. } => Some((*used, seat.clone())),
                Slot::Busy { .. } => None,
            })
            .min()?;
        self.by_seat.remove(&oldest.1)
    }
}

/// An instance that is not yet in the cache.
pub(crate) struct Standby {
    pub(crate) seats: Arc<Seats>,
    pub(crate) seat: SeatId,
    pub(crate) warm: WarmInstance,
}

impl StandbyInstance for Standby {
    fn activate(self: Box<Self>) {
        self.seats.lease(&self.seat).keep(self.warm);
    }
}

/// A call on a seat; the seat is free again when it is dropped.
pub(crate) struct Lease<'a> {
    seats: &'a Seats,
    seat: SeatId,
    warm: Option<Box<WarmInstance>>,
    is_sole: bool,
}

impl Lease<'_> {
    /// Takes the instance, which is then gone unless it is kept.
    pub(crate) fn take(&mut self) -> Option<Box<WarmInstance>> {
        self.warm.take()
    }

    /// Keeps an instance for the seat's next turn.
    pub(crate) fn keep(&mut self, warm: WarmInstance) {
        self.warm = Some(Box::new(warm));
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        if self.is_sole {
            self.seats.release(&self.seat, self.warm.take());
        }
    }
}
