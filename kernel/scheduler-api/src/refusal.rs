//! Refusals: what was refused of a turn and why, in numbers that stay the same whatever is said to
//! people.

use crate::outcome::Op;
use crate::request::RefusalRow;

/// What a refusal is about; see `refusal-detail-columns` of the treaty, whose numbers these are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RefusalDetails {
    /// What was refused.
    pub wish: RefusedWish,
    /// Why.
    pub code: RefusalCode,
    /// Which slot a launch was for; 0 of anything else.
    pub slot: u32,
}

/// The kind of a wish that was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "each is named as the function of the treaty")]
pub enum RefusedWish {
    /// Several, of which the reason tells the number.
    #[default]
    Several = 0,
    Launch = 1,
    Kill = 2,
    Forget = 3,
    SetStatus = 4,
    SetGoodGeneration = 5,
    Quarantine = 6,
    Note = 7,
    Demand = 8,
    /// A write of the seat's own pairs.
    Write = 9,
    Reply = 10,
    Send = 11,
}

/// Why a wish was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RefusalCode {
    /// The reason alone tells.
    #[default]
    Other = 0,
    /// The launch is not what its offer is for, or the offer is used up.
    NotOffered = 1,
    /// It names nothing that the seat has, or what is not kept any more.
    Unknown = 2,
    /// The workload was removed, the task has ended, or the call waits no more.
    Over = 3,
    /// The generation is quarantined.
    Quarantined = 4,
    /// The agent cannot take the task now.
    NoPlace = 5,
    /// A namespace would hold more than its limit.
    NamespaceLimit = 6,
    /// It is more than may be, or has no right form.
    Beyond = 7,
}

/// Why something is not done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objection {
    code: RefusalCode,
    reason: String,
}

impl RefusalCode {
    /// Says the reason for people.
    pub fn because(self, reason: impl Into<String>) -> Objection {
        Objection {
            code: self,
            reason: reason.into(),
        }
    }
}

impl Objection {
    /// Refuses an operation.
    pub fn refuse(self, group: u32, op: &Op) -> RefusalRow {
        let (wish, subject) = match op {
            Op::Launch { workload, .. } => (RefusedWish::Launch, workload.0),
            Op::Kill { task, .. } => (RefusedWish::Kill, task.0),
            Op::Forget { task } => (RefusedWish::Forget, task.0),
            Op::SetStatus { workload, .. } => (RefusedWish::SetStatus, workload.0),
            Op::SetGoodGeneration { workload, .. } => (RefusedWish::SetGoodGeneration, workload.0),
            Op::Quarantine { workload, .. } => (RefusedWish::Quarantine, workload.0),
            Op::Note { workload, .. } => (RefusedWish::Note, workload.0),
            Op::Reply { call, .. } => (RefusedWish::Reply, call.0),
            Op::Send { task, .. } => (RefusedWish::Send, task.0),
        };
        let mut row = self.row(group, wish);
        row.subject = subject;
        if let Op::Launch { slot, .. } = op {
            row.details.slot = *slot;
        }
        row
    }

    /// Refuses what names neither a workload nor a task.
    pub fn row(self, group: u32, wish: RefusedWish) -> RefusalRow {
        RefusalRow {
            group,
            subject: 0,
            reason: self.reason,
            details: RefusalDetails {
                wish,
                code: self.code,
                slot: 0,
            },
        }
    }
}
