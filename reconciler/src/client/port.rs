//! The interface to the kernel, and its row and error types.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use kelson_model::id::{Digest, Index};
use kelson_model::request::{Answer, Request};
use kelson_model::time::WallTime;

/// A request in flight.
pub type PortFuture<'a, T> = BoxFuture<'a, Result<T, PortError>>;

/// An endless stream of row batches that reconnects after failures.
pub type BatchStream = BoxStream<'static, Batch>;

/// Why the kernel did not answer. A refusal is an answer, not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// The kernel is unreachable or timed out. The request may or may not have been applied.
    #[error("the kernel at {address} does not respond: {detail}")]
    Unreachable {
        /// The kernel's address.
        address: String,
        /// The connection error.
        detail: String,
    },
    /// The response is invalid, or the kernel could not understand the request.
    #[error("protocol error with the kernel at {address}: {detail}")]
    Protocol {
        /// The kernel's address.
        address: String,
        /// The error message.
        detail: String,
    },
}

/// The type of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowKind {
    /// A workload or framework, with its accepted specification and its status.
    Object,
    /// A task.
    Task,
    /// An agent.
    Agent,
    /// A source of manifests.
    Source,
    /// The whole drift ledger.
    Drift,
    /// A framework that is, or should be, active.
    Framework,
    /// An event.
    Event,
}

impl RowKind {
    /// All row types.
    pub const ALL: [RowKind; 7] = [
        Self::Object,
        Self::Task,
        Self::Agent,
        Self::Source,
        Self::Drift,
        Self::Framework,
        Self::Event,
    ];

    /// The name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Task => "task",
            Self::Agent => "agent",
            Self::Source => "source",
            Self::Drift => "drift",
            Self::Framework => "framework",
            Self::Event => "event",
        }
    }

    /// Parses a wire name. Returns `None` for a type that only a newer kernel has.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// One row of the kernel's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The row's type.
    pub kind: RowKind,
    /// Its key, unique within the type.
    pub key: String,
    /// The row as JSON, or `None` if it was deleted.
    pub json: Option<String>,
}

/// Rows that have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The log index that they reflect.
    pub index: Index,
    /// Whether everything that was known must be dropped first.
    pub is_restart: bool,
    /// Whether with this batch the whole state as of `index` is known.
    pub is_current: bool,
    /// The rows, each at most once.
    pub rows: Vec<Row>,
}

/// The kernel operations that a client uses.
///
/// *Guarantees*: a request passed to [`submit`](Self::submit) is applied at most once, however
/// often the connection breaks, and requests are applied in the order in which they are answered. A
/// watch misses no row: if it cannot resume, it starts over with `is_restart`.
pub trait KernelPort: Send + Sync + 'static {
    /// Submits a change. Refusals are returned as answers.
    fn submit(&self, request: Request) -> PortFuture<'_, Answer>;

    /// Submits a change that is attributed to the author of a commit.
    fn submit_by(&self, _author: &str, request: Request) -> PortFuture<'_, Answer> {
        self.submit(request)
    }

    /// Watches rows of these types, starting with a full snapshot. An object is sent again if more
    /// than its tasks and status messages has changed, and a task if its state has.
    fn watch(&self, kinds: &[RowKind]) -> BatchStream;

    /// Returns the digests that the kernel lacks, in the given order.
    fn missing_blobs(&self, digests: Vec<Digest>) -> PortFuture<'_, Vec<Digest>>;

    /// Stores a blob, and returns once it is durable.
    fn put_blob(&self, content: Bytes) -> PortFuture<'_, Digest>;

    /// The time to compare with the times in rows. A simulated kernel has its own.
    fn now(&self) -> WallTime {
        system_time()
    }
}

/// The wall-clock time of this host.
pub(crate) fn system_time() -> WallTime {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
