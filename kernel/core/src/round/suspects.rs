//! Calls that were shown to a turn that was void: which of them is the cause?
//!
//! *Flow:* the next turn is told nothing. Then each is shown alone. Those that void a turn alone
//! are shown together ever later, and to no other turn. *Guarantees:* a call over which a scheduler
//! trips keeps no other call and no message from it.

use std::collections::BTreeSet;

use kelson_model::id::{Digest, Index};
use kelson_model::time::ClusterTime;

use super::PlannedTurn;
use super::memory::Pause;
use crate::port::TurnFault;
use crate::record::Seat;

/// Those of one seat.
#[derive(Debug, Clone, Default)]
pub(super) struct Suspects {
    untried: BTreeSet<Index>,
    guilty: BTreeSet<Index>,
    /// Why and until when the guilty are not shown.
    pub(super) pause: Option<Pause>,
    /// The next turn is told nothing.
    is_hushed: bool,
}

/// What a turn is told of what is said to its seat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Told {
    /// These calls and no message.
    Only(BTreeSet<Index>),
    /// All but these calls.
    AllBut(BTreeSet<Index>),
}

impl Told {
    pub(super) const NOTHING: Self = Self::Only(BTreeSet::new());

    pub(super) fn has(&self, call: Index) -> bool {
        match self {
            Self::Only(calls) => calls.contains(&call),
            Self::AllBut(calls) => !calls.contains(&call),
        }
    }
}

impl Suspects {
    pub(super) fn turn_was_void(
        &mut self,
        turn: &PlannedTurn,
        fault: &TurnFault,
        now: ClusterTime,
    ) {
        let (calls, messages) = (&turn.request.calls, &turn.request.messages);
        let Some(first) = calls.first() else {
            return;
        };
        self.is_hushed = messages.is_empty();
        if self.guilty.contains(&first.id) || (calls.len() == 1 && messages.is_empty()) {
            self.untried.remove(&first.id);
            self.guilty.insert(first.id);
            self.pause = Some(Pause::of_hearing(self.pause.take(), turn, fault, now));
        } else {
            self.untried.extend(calls.iter().map(|call| call.id));
        }
    }

    pub(super) fn turn_counted(&mut self, turn: &PlannedTurn) {
        for call in &turn.request.calls {
            self.untried.remove(&call.id);
            self.guilty.remove(&call.id);
        }
        self.pause.take_if(|_| self.guilty.is_empty());
    }

    /// Whether something but the guilty was said to the seat that it has not heard.
    pub(super) fn has_news(&self, seat: &Seat) -> bool {
        let mut calls = seat.calls.range(Index(seat.heard.0 + 1)..);
        seat.is_called()
            && (!seat.messages.is_empty() || calls.any(|(at, _)| !self.guilty.contains(at)))
    }

    /// When the seat is to be told something.
    pub(super) fn due_at(
        &self,
        seat: &Seat,
        component: &Digest,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        match &self.pause {
            _ if !self.untried.is_empty() || self.has_news(seat) => Some(now),
            Some(pause) if pause.component != *component => Some(now),
            pause => pause.as_ref().map(|it| it.until),
        }
    }

    /// What the turn is told that is being planned.
    pub(super) fn tell(&mut self, seat: &Seat, component: &Digest, now: ClusterTime) -> Told {
        let waits = |at: &Index| seat.calls.get(at).is_some_and(|call| call.waits(now));
        self.untried.retain(waits);
        self.guilty.retain(waits);
        let is_over = |it: &mut Pause| self.guilty.is_empty() || it.component != *component;
        if self.pause.take_if(is_over).is_some() {
            self.untried.append(&mut self.guilty);
        }
        if std::mem::take(&mut self.is_hushed) {
            Told::NOTHING
        } else if let Some(first) = self.untried.first() {
            Told::Only([*first].into())
        } else if self.pause.as_ref().is_some_and(|it| it.until <= now) {
            Told::Only(self.guilty.clone())
        } else {
            Told::AllBut(self.guilty.clone())
        }
    }
}
