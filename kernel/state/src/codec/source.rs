//! Encodings of sources and their history.

use kelson_model::alert::{Alert, AlertSeverity};
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::outlook::{Outlook, RollbackCause, RolledBack, WaitingRevision};
use kelson_model::overrides::{Automatic, Order, Override};
use kelson_model::request::{Refusal, Unfinished};
use kelson_model::soak::{ChangeSet, ObjectChange, ObjectContent, Soak, SoakClock, Version};
use kelson_model::source::{
    Baselines, Fault, Held, HeldDeletion, Kept, Pruned, Related, Release, Replacement,
    RevisionHealth, SourceRecord,
};

use crate::encoding::{CodecError, Form, Reader, Writer};

form!(Unfinished { revisions, widened });
form!(Refusal { code, message as Unhashed, hint as Unhashed });

form!(Fault {
    code, file as Name, line, column, message, hint, source_line, source_column, end_line,
    end_column, related, replacement,
});
form!(Related { file as Name, line, column, message });
form!(Replacement {
    line,
    column,
    end_line,
    end_column,
    text,
    certain
});
form!(Held {
    reason,
    confirm,
    message,
    objects,
    more,
    digest
});
form!(Release { reason, digest });
form!(Pruned { at, objects });
form!(Kept {
    object,
    reason,
    message
});
form!(SourceRecord {
    name as Name, branch as Name, observed, applied, sync, held, holds, errors,
    confirmed as Omitted, released, pruned, prune_window, kept, waiting_more, observed_by as Name,
    applied_by as Name, overrides since 2, fate since 2, asked since 2, consent since 2,
    held_deletion since 4, selection since 4, unfinished since 5, soak since 5,
    rolled_back since 5, outlook since 5, baselines since 5, ownership since 5,
});
form!(Baselines { history, changes });
form!(Soak {
    versions,
    clock,
    is_stale,
    pending,
    crashing
});
form!(SoakClock { wall, cluster });
form!(Version {
    revision,
    soaked,
    changes
});
form!(ChangeSet {
    changes,
    is_truncated
});
form!(ObjectChange {
    object,
    index,
    before,
    is_release
});
form!(ObjectContent { all, release });
form!(RolledBack {
    object,
    release,
    revision,
    from,
    until,
    cause,
    is_under_pin
});
numbers!(RollbackCause, "cause of a rollback" { 0 = Workload, 1 = Pin, 2 = Replaced });
form!(Outlook {
    waiting,
    committed,
    unchanged,
    selection,
    earlier_clusters,
    preflight
});
form!(WaitingRevision { revision, by as Name, restores });
form!(HeldDeletion { hold, applied });
form!(RevisionHealth {
    health,
    since,
    settled
});
form!(Override { order, by, reason, at, lasts, by_team since 4 });
numbers!(Automatic, "automatic promotion" { 0 = Version, 1 = Revision });
form!(Alert { object, severity, reason as Name, since, source as Name });
numbers!(AlertSeverity, "severity of an alert" { 0 = Warning, 1 = Critical });
form!(Happening {
    number, index, at, by, source as Name, revision, outcome, message as Unhashed, changes, more,
    plan, alert since 4,
});
form!(Change {
    object,
    operation,
    generation,
    fields,
    release since 5,
    commit since 5
});

numbers!(Outcome, "outcome" {
    0 = Applied, 1 = Refused, 2 = Held, 3 = Confirmed, 4 = Healthy, 5 = Degraded, 6 = Overridden,
    7 = Lifted, 8 = Removed, 9 = Restored, 10 = Edited, 11 = Firing, 12 = Resolved,
});
numbers!(Operation, "operation" {
    0 = Created, 1 = Changed, 2 = Removed, 3 = Transferred, 4 = Renamed, 5 = Formerly,
});

impl Form for Order {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Suspend(object) => (0_u8, object.clone()).put(to),
            Self::Pin(revision) => (1_u8, revision.clone()).put(to),
            Self::Promote(revision) => (2_u8, revision.clone()).put(to),
            Self::Approve(plan) => (3_u8, plan.clone()).put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.number()? {
            0 => Form::take(from).map(Self::Suspend),
            1 => Form::take(from).map(Self::Pin),
            2 => Form::take(from).map(Self::Promote),
            3 => Form::take(from).map(Self::Approve),
            number => Err(CodecError::Unknown {
                what: "override",
                number,
            }),
        }
    }
}
