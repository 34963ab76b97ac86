//! RecordTaskAccess: audits an exec or a port-forward before it starts, and changes nothing else.

use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;

/// Records that a user enters a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordTaskAccess {
    /// The task.
    pub task: TaskId,
    /// Its object, which identifies it after the task is forgotten.
    pub object: ObjectKey,
    /// How it is entered.
    pub tool: TaskTool,
    /// The program or the port. Arguments are left out, since they may contain secrets.
    pub target: String,
}

/// A way into a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskTool {
    /// Running a command.
    Exec,
    /// Connecting to a port.
    PortForward,
}

impl TaskTool {
    /// Its name in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::PortForward => "portForward",
        }
    }
}
