//! Builds the holds for a source that has no usable revision, although no manifest is invalid.
//! Holds on a revision itself are part of its plan.

use std::path::Path;

use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::reason::HoldReason;
use kelson_model::source::{Fault, Held};

use crate::remote::RemoteError;

pub(crate) fn held(reason: HoldReason, message: String) -> Held {
    Held {
        reason,
        message,
        ..Held::default()
    }
}

/// The branch has no commit yet.
pub(crate) fn unborn(branch: &str) -> Held {
    held(
        HoldReason::Unborn,
        format!("the branch {branch} has no commit yet; the first one is applied"),
    )
}

/// The branch no longer exists.
pub(crate) fn branch_missing(branch: &str) -> Held {
    held(
        HoldReason::BranchMissing,
        format!("the branch {branch} does not exist; the applied revision stays until it returns"),
    )
}

/// The repository no longer exists.
pub(crate) fn repository_missing(path: &Path) -> Held {
    held(
        HoldReason::RepositoryMissing,
        format!(
            "the repository {} does not exist; the applied revision stays until it returns",
            path.display()
        ),
    )
}

/// The revision lacks the `--path` directory. That is not treated as an empty desired state.
pub(crate) fn no_directory(message: String) -> Held {
    held(HoldReason::EmptyTree, message)
}

/// The selected commit cannot be fetched from the remote repository.
pub(crate) fn fetch_failed(error: &RemoteError) -> Held {
    held(
        error.reason(),
        format!("{error}; the applied revision is kept; {}", error.hint()),
    )
}

/// The warning that replaces the hold under `forcePush: warn`.
pub(crate) fn rewritten(revision: &Revision) -> Fault {
    let message = format!("{} has rewritten history", revision.short());
    let hint =
        "`kelson history` shows what was applied before; the next commit clears this warning";
    Fault::for_file(Code::SuspiciousValue, "", message, hint)
}
