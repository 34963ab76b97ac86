//! A kernel handle whose proposals are fenced by one leader term.

use std::ops::Deref;

use kelson_state::Reply;
use kelson_state::command::Command;

use crate::handle::kernel::Kernel;
use crate::handle::proposals::SubmitError;

/// A term in which this member is the leader, starting at its read barrier.
///
/// *Guarantees*: a command proposed through it is appended in this term or not at all.
#[derive(Clone)]
pub struct LeaderTerm {
    kernel: Kernel,
    term: u64,
}

impl LeaderTerm {
    pub(crate) fn new(kernel: Kernel, term: u64) -> Self {
        Self { kernel, term }
    }

    /// The leader's kernel.
    pub fn kernel(&self) -> &Kernel {
        &self.kernel
    }

    /// The term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Proposes a leader-only command and waits until it is applied.
    ///
    /// # Errors
    /// See [`SubmitError`]; `TermOver` if the leader has changed.
    pub async fn propose(&self, command: Command) -> Result<Reply, SubmitError> {
        self.kernel.propose_in_term(self.term, command).await
    }
}

impl Deref for LeaderTerm {
    type Target = Kernel;

    fn deref(&self) -> &Kernel {
        &self.kernel
    }
}

/// The result of a loop that exits by itself. An error is fatal and prevents a restart.
pub type LeaderLoopResult = Result<(), String>;
