//! How much a scheduler may say and is told: the numbers of the treaty that the kernel itself goes
//! by, where no Framework sets them.

/// Most bytes of the arguments of a call, and of its answer.
pub const MOST_CALL_BYTES: usize = 64 << 10;
/// Most calls of a seat that wait for an answer, and most answers that are kept.
pub const MOST_CALLS: usize = 64;
/// Most bytes of a message between a task and its scheduler.
pub const MOST_MESSAGE_BYTES: usize = 4 << 10;
/// Most messages of one task that wait, and most for one.
pub const MOST_MESSAGES: usize = 64;
/// Most bytes of what waits of all tasks of a seat, and of what waits for them.
pub const MOST_WAITING_BYTES: u64 = 1 << 20;
/// Most refusals of one turn that are told; of more, the last row says how many.
pub const MOST_REFUSALS: usize = 1000;
/// Most bytes of a key of a seat's pairs.
pub const MOST_KEY_BYTES: usize = 256;
/// Highest slot of a workload.
pub const MAX_SLOT: u32 = 1_000_000;
/// Most variables that a launch gives to its task.
pub const MOST_VARIABLES: usize = 32;
/// Most bytes of their names and values together.
pub const MOST_VARIABLE_BYTES: usize = 4096;

/// How many generations of a workload the kernel keeps, beside the good one.
pub const KEPT_GENERATIONS: usize = 10;

/// How many ended tasks of a slot are kept, at most: the youngest, whether their scheduler has done
/// with them or not.
pub const KEPT_ENDED_OF_SLOT: usize = 4;

/// Most tasks that one seat is offered in one round, but for those that start together.
pub const MAX_TASKS_PER_SEAT: u32 = 2000;
