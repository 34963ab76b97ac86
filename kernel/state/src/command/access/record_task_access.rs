//! RecordTaskAccess: audits an exec or a port-forward before it starts, and changes nothing else.

use kelson_model::access::Role;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::state::State;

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

form!(RecordTaskAccess {
    task,
    object,
    tool,
    target
});
numbers!(TaskTool, "task tool" { 0 = Exec, 1 = PortForward });

impl ClientCommand for RecordTaskAccess {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!(
            "{} of {}: {:?}",
            self.task, self.object, self.target
        ))
    }
}
