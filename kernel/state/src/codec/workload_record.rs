//! Encodings of workload records and rollbacks.

use kelson_model::release::CommitRef;
use kelson_model::rollback::RollbackStatus;
use kelson_model::workload_record::{FailureCause, GenerationCause, GenerationInfo, TaskFailure};

use crate::object::Rollback;
use crate::record::{EventClass, EventLogId, WorkloadRecord};

numbers!(GenerationCause, "cause of a generation" { 0 = Commit, 1 = Edit, 2 = Restart, 3 = Rollback });
numbers!(FailureCause, "cause of a failure" {
    0 = Exited, 1 = OutOfMemory, 2 = FailedCheck, 3 = StartFailed, 4 = NodeLost,
});
numbers!(EventClass, "class of events" {
    0 = Routine, 1 = Change, 2 = Failure, 3 = Node, 4 = Scaling,
});

form!(GenerationInfo {
    revision,
    by,
    at,
    cause,
    was_good,
    restores,
    previous since 5,
    commits since 5
});
form!(CommitRef { revision, author as Name });
form!(TaskFailure {
    index, at, task, slot, agent, agent_name as Name, generation, cause, code, signal,
    message as UnhashedName, started_at, restarts,
});
form!(WorkloadRecord {
    total_restarts,
    failures
});
form!(EventLogId { workload, class });
form!(Rollback { rejected, status });
form!(RollbackStatus {
    restores,
    by,
    at,
    reason
});
