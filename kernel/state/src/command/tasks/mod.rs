//! Commands for task status, task messages, eviction and preemption.

pub(super) mod enforce_quota;
pub(super) mod move_tasks;
pub(super) mod preempt;
pub(super) mod record_statuses;
pub(super) mod record_task_messages;
pub(super) mod restart_workload;
pub(super) mod scale;
pub(super) mod stop_task;
pub(super) mod undo_rollout;

pub use self::enforce_quota::EnforceQuota;
pub use self::preempt::Preempt;
pub use self::record_statuses::RecordStatuses;
pub use self::record_task_messages::RecordTaskMessages;
pub use self::scale::{Scale, ScaleChange};
