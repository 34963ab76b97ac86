//! The command health check.

use crate::driver::{Exec, TaskAccess};

/// Runs a program inside the task, and passes on exit status 0. Dropping the future, as the timeout
/// does, kills the program and its descendants.
pub(super) async fn run(
    task: &TaskAccess,
    program: &str,
    arguments: &[String],
) -> Result<(), String> {
    let exec = Exec {
        command: [&[program.to_owned()], arguments].concat(),
        ..Exec::default()
    };
    match task.exec(exec).await?.code {
        Some(0) => Ok(()),
        Some(code) => Err(format!("'{program}' exited with status {code}")),
        None => Err(format!("'{program}' was killed")),
    }
}
