//! All exit codes of the binary, and the errors that map to them.

use std::fmt;
use std::process::ExitCode;

use kelson_api_client::{ClientError, ErrorKind};
use kelson_model::code::ToldCode;

/// A command's exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Success,
    /// A negative result: invalid manifests, drift or changes with `--exit-code`, or a failed wait.
    CheckFailed,
    /// A usage or local setup error.
    Usage,
    /// Nothing is listening at the address.
    CannotConnect,
    /// It took too long.
    TimedOut,
    /// The kernel refused: conflict, held, not found.
    Refused,
    /// A signal interrupted it.
    Interrupted,
    /// The status of the command that `exec` ran.
    RemoteStatus(u8),
}

impl Exit {
    /// The number that the process exits with.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::CheckFailed => 1,
            Self::Usage => 2,
            Self::CannotConnect => 3,
            Self::TimedOut => 4,
            Self::Refused => 5,
            Self::Interrupted => 130,
            Self::RemoteStatus(status) => status,
        }
    }
}

impl From<ErrorKind> for Exit {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Invalid => Self::Usage,
            ErrorKind::Unavailable => Self::CannotConnect,
            ErrorKind::TimedOut => Self::TimedOut,
            ErrorKind::Refused => Self::Refused,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// A user-facing command error with its exit code.
///
/// Any other error exits with [`Exit::Usage`], since a failure that does not involve the kernel is
/// a usage or local setup error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// The error code, if the error has a reference page.
    pub(crate) code: Option<ToldCode>,
    /// What is wrong.
    pub(crate) message: String,
    /// What to do about it.
    pub(crate) hint: Option<String>,
}

impl Failure {
    /// Creates a failure without a code or hint.
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            code: None,
            message: message.into(),
            hint: None,
        }
    }

    /// Creates a usage or local setup failure.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Adds an error code.
    pub(crate) fn with_code(mut self, code: impl Into<ToldCode>) -> Self {
        self.code = Some(code.into());
        self
    }

    /// Adds a hint, unless it is empty.
    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into()).filter(|hint| !hint.is_empty());
        self
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self {
            exit: error.kind.into(),
            code: error.code,
            message: error.message,
            hint: error.hint,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.code {
            Some(code) => write!(f, "{code}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for Failure {}

/// The exit code of an error: that of the [`Failure`] in it, else [`Exit::Usage`].
pub(crate) fn exit_for_error(error: &anyhow::Error) -> Exit {
    if let Some(failure) = find_failure(error) {
        return failure.exit;
    }
    let is_closed_pipe = error.chain().any(|cause| {
        cause
            .downcast_ref::<std::io::Error>()
            .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
    });
    // The reader closed the pipe because it needs no more output.
    if is_closed_pipe {
        Exit::Success
    } else {
        Exit::Usage
    }
}

/// Finds the [`Failure`] in an error's chain of causes.
pub(crate) fn find_failure(error: &anyhow::Error) -> Option<Failure> {
    error.chain().find_map(as_failure)
}

/// One cause as a [`Failure`], if it determines an exit code.
pub(crate) fn as_failure(cause: &(dyn std::error::Error + 'static)) -> Option<Failure> {
    match cause.downcast_ref::<ClientError>() {
        Some(error) => Some(error.clone().into()),
        None => cause.downcast_ref().cloned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context as _;

    #[test]
    fn the_exit_codes_are_the_documented_ones() {
        let numbers = [
            Exit::Success,
            Exit::CheckFailed,
            Exit::Usage,
            Exit::CannotConnect,
            Exit::TimedOut,
            Exit::Refused,
            Exit::Interrupted,
        ]
        .map(Exit::code);
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 130]);
    }

    #[test]
    fn not_found_and_conflict_are_refusals_and_a_bad_request_is_usage() {
        assert_eq!(Exit::from(ErrorKind::from_status(404)), Exit::Refused);
        assert_eq!(Exit::from(ErrorKind::from_status(409)), Exit::Refused);
        assert_eq!(Exit::from(ErrorKind::from_status(400)), Exit::Usage);
        assert_eq!(Exit::from(ErrorKind::from_status(504)), Exit::TimedOut);
    }

    #[test]
    fn a_failure_keeps_its_exit_code_under_added_context() {
        let error = Err::<(), _>(Failure::new(Exit::TimedOut, "too late"))
            .context("while waiting")
            .err();
        assert_eq!(error.as_ref().map(exit_for_error), Some(Exit::TimedOut));
    }

    #[test]
    fn an_io_error_is_a_setup_error_and_a_closed_pipe_is_success() {
        let denied =
            anyhow::Error::from(std::io::Error::from(std::io::ErrorKind::PermissionDenied));
        assert_eq!(exit_for_error(&denied), Exit::Usage);
        let closed = anyhow::Error::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert_eq!(exit_for_error(&closed), Exit::Success);
    }
}
