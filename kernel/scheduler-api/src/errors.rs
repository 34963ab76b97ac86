//! The errors of calling a scheduler and of loading a component.

use kelson_model::feature::Feature;

/// A function that a component imports, and that some members of the cluster may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "it imports {function}, which requires cluster version {}; it is activated once all members \
     are upgraded",
    feature.since()
)]
pub struct UnsupportedImport {
    /// Its interface and name, such as `tables.slot-plan`.
    pub function: &'static str,
    /// The feature from which every member has it.
    pub feature: Feature,
}

/// Why a call was aborted. It has had no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TurnError {
    /// It used up its fuel.
    #[error("out of fuel: the {call} call did not end within its limit")]
    OutOfFuel {
        /// `turn`, `restore`, …
        call: &'static str,
    },
    /// It exceeded the CPU time guard, which is far above what its fuel allows.
    #[error("the {call} call used more processor time than its guard allows")]
    TimedOut {
        /// `turn`, `restore`, …
        call: &'static str,
    },
    /// It failed after exceeding its memory limit.
    #[error("out of memory: the limit is {}", limit.humanize())]
    OutOfMemory {
        /// The limit.
        limit: kelson_model::quantity::Bytes,
    },
    /// It trapped.
    #[error("trapped in {call}: {message}")]
    Trapped {
        /// `turn`, `restore`, …
        call: &'static str,
        /// The sandbox's message.
        message: String,
    },
    /// It returned an error.
    #[error("{call} returned an error: {message}")]
    Failed {
        /// `turn`, `restore`, …
        call: &'static str,
        /// Its message, truncated to 1,000 bytes.
        message: String,
    },
    /// Its outcome violated the scheduler API, for example with columns of unequal length, an offer
    /// from another turn, or one item larger than a turn.
    #[error("violated the scheduler API: {message}")]
    Malformed {
        /// The violation.
        message: String,
    },
    /// It was full, and the part that was committed changed nothing.
    #[error("the turn is full, and none of its operations could be applied")]
    NoProgress,
    /// It is the first turn of a new component, and stops more tasks than its dry run did.
    #[error("its first turn stops {ends} of its tasks, but its dry run predicted {foretold}")]
    ExceedsDryRun {
        /// How many running tasks it stops.
        ends: u32,
        /// How many the dry run stopped.
        foretold: u32,
    },
}

/// Why a component cannot be used at all.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ComponentLoadError {
    /// It is not a WebAssembly component.
    #[error("is not a WebAssembly component: {0}")]
    NotAComponent(String),
    /// Compiling it exceeds the limits.
    #[error("is too expensive to compile: {0}")]
    TooCostly(String),
    /// Compilation failed on this node; a retry may succeed.
    #[error("could not be compiled: {0}")]
    NotCompiled(String),
    /// It imports something that the sandbox does not provide, such as clocks, randomness or files.
    #[error("imports {0}, which the sandbox does not provide")]
    ForbiddenImport(String),
    /// It does not export `kelson:scheduler/scheduler@0.1`, or with other types.
    #[error("does not export the scheduler interface: {0}")]
    MissingExport(String),
    /// `describe` trapped, failed or returned an invalid description.
    #[error("describe failed: {0}")]
    BadDescription(String),
}
