//! The fixed limits of the scheduler API, which the kernel enforces and a Framework cannot set.

/// Maximum size of a call's arguments, and of its answer.
pub const MAX_CALL_BYTES: usize = 64 << 10;
/// Maximum number of pending calls per seat, and of retained answers.
pub const MAX_CALLS: usize = 64;
/// Maximum size of a message between a task and its scheduler.
pub const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// Maximum number of queued messages per task, in each direction.
pub const MAX_MESSAGES: usize = 64;
/// Maximum size of the queued messages per seat, in each direction.
pub const MAX_WAITING_BYTES: u64 = 1 << 20;
/// Maximum number of refusals reported per turn. A final row counts the rest.
pub const MAX_REFUSALS: usize = 1000;
/// Maximum length of a key in a seat's state.
pub const MAX_KEY_BYTES: usize = 256;
/// Highest slot of a workload.
pub const MAX_SLOT: u32 = 1_000_000;
/// Maximum number of environment variables that a launch sets.
pub const MAX_VARIABLES: usize = 32;
/// Maximum total size of their names and values.
pub const MAX_VARIABLE_BYTES: usize = 4096;

/// How many generations of a workload are retained in addition to the last good one.
pub const RETAINED_GENERATIONS: usize = 10;

/// How many of a slot's newest terminated tasks are retained, forgotten or not.
pub const RETAINED_TERMINATED_PER_SLOT: usize = 4;

/// Maximum number of tasks offered to one seat in a round, except for gangs.
pub const MAX_TASKS_PER_SEAT: u32 = 2000;
