//! Describes the rejected operations of a turn, with numeric codes that do not depend on message
//! wording.

use crate::outcome::Op;
use crate::request::RefusalRow;

/// The details of a refusal, numbered as in the scheduler API's `refusal-detail-columns`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RefusalDetails {
    /// The kind of operation.
    pub kind: RefusedOp,
    /// The cause.
    pub code: RefusalCode,
    /// The slot of a launch; 0 for other operations.
    pub slot: u32,
}

/// The kind of a rejected operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(
    missing_docs,
    reason = "each is named as the function of the scheduler API"
)]
pub enum RefusedOp {
    /// Several operations, which the reason counts.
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

/// Why an operation was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RefusalCode {
    /// Only the message gives the cause.
    #[default]
    Other = 0,
    /// The launch does not match its offer, or the offer is used up.
    NotOffered = 1,
    /// Its target does not belong to the seat or is no longer retained.
    Unknown = 2,
    /// The workload was removed, the task has terminated, or the call is no longer pending.
    Over = 3,
    /// The generation is quarantined.
    Quarantined = 4,
    /// The agent cannot take the task now.
    NoPlace = 5,
    /// It would exceed a namespace's quota.
    NamespaceLimit = 6,
    /// It exceeds a limit or is malformed.
    Beyond = 7,
}

/// The code and message with which an operation is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpRejection {
    code: RefusalCode,
    reason: String,
}

impl RefusalCode {
    /// Adds a message for users.
    pub fn because(self, reason: impl Into<String>) -> OpRejection {
        OpRejection {
            code: self,
            reason: reason.into(),
        }
    }
}

impl OpRejection {
    /// Refuses an operation.
    pub fn refuse(self, group: u32, op: &Op) -> RefusalRow {
        let (kind, subject) = match op {
            Op::Launch { workload, .. } => (RefusedOp::Launch, workload.0),
            Op::Kill { task, .. } => (RefusedOp::Kill, task.0),
            Op::Forget { task } => (RefusedOp::Forget, task.0),
            Op::SetStatus { workload, .. } => (RefusedOp::SetStatus, workload.0),
            Op::SetGoodGeneration { workload, .. } => (RefusedOp::SetGoodGeneration, workload.0),
            Op::Quarantine { workload, .. } => (RefusedOp::Quarantine, workload.0),
            Op::Note { workload, .. } => (RefusedOp::Note, workload.0),
            Op::Reply { call, .. } => (RefusedOp::Reply, call.0),
            Op::Send { task, .. } => (RefusedOp::Send, task.0),
        };
        let mut row = self.row(group, kind);
        row.subject = subject;
        if let Op::Launch { slot, .. } = op {
            row.details.slot = *slot;
        }
        row
    }

    /// Builds a refusal row without a workload or task.
    pub fn row(self, group: u32, kind: RefusedOp) -> RefusalRow {
        RefusalRow {
            group,
            subject: 0,
            reason: self.reason,
            details: RefusalDetails {
                kind,
                code: self.code,
                slot: 0,
            },
        }
    }
}
