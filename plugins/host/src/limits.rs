//! Defines the sandbox's fixed limits, and the `limits` import that reports them along with those
//! that a Framework sets.

use std::time::Duration;

use kelson_scheduler_api as api;
use kelson_scheduler_api::demand::{MAX_CHOICES, MAX_DEMAND_ROWS, MAX_GANG_SIZE};
use kelson_scheduler_api::turn_size::TURN_BYTES;

use crate::bindings;
use crate::sandbox::Sandbox;

/// Base fuel of one call, before the per-row allowance: about 50 ms of compiled code.
///
/// A unit is about one instruction. A current core runs two billion per second in memory-bound
/// code, and seven billion in the tightest loop (`cargo xtask bench boundary` measures it).
pub const TURN_FUEL: u64 = 150_000_000;
/// Fuel for the first calls of an instance: initialization, `restore` and `describe`.
pub(crate) const RESTORE_FUEL: u64 = 2_000_000_000;
/// Fuel that each input row adds to a call's budget: a few microseconds.
pub(crate) const FUEL_PER_ROW: u64 = 10_000;
/// CPU time that each input row adds to a call's limit.
pub(crate) const CPU_TIME_PER_ROW: Duration = Duration::from_micros(20);
/// Additional bytes of memory for each workload and task of an instance's seat.
pub(crate) const MEMORY_PER_ROW: usize = 512;
/// The CPU time limit of a turn: an order of magnitude above its fuel.
pub(crate) const TURN_CPU_LIMIT: Duration = Duration::from_secs(1);
/// The CPU time limit of `restore`.
pub(crate) const RESTORE_CPU_LIMIT: Duration = Duration::from_secs(5);
/// The interval of the epoch ticker.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// Maximum number of warm instances per fork. A preview rarely needs more than a few.
pub(crate) const FORK_INSTANCES: usize = 64;
/// Maximum number of warm instances. The least recently used is evicted first.
pub(crate) const WARM_INSTANCES: usize = 4_096;
/// Maximum number of pooled validation instances per component. More parallel validations create
/// temporary ones.
pub(crate) const VALIDATOR_POOL_SIZE: usize = 16;

/// Rows of one page of a table.
pub(crate) const PAGE_ROWS: usize = 4_096;
/// Maximum number of resource names reported.
pub(crate) const RESOURCES: usize = 1_024;
/// Maximum number of log lines per turn, including its restore.
pub(crate) const LOG_LINES: usize = 100;
/// Log lines retained per seat.
pub(crate) const RETAINED_LOG_LINES: usize = 300;
/// Total size of the retained logs. The seat that logged least recently is evicted first.
pub(crate) const RETAINED_LOG_BYTES: usize = 16 << 20;
/// Maximum number of seats with usage statistics.
pub(crate) const USAGE_SEATS: usize = 65_536;
/// Bytes of one line, message, note or error.
pub(crate) const MESSAGE_BYTES: usize = kelson_model::text::MESSAGE_BYTES;
/// Bytes of a reason, which is one word.
pub(crate) const REASON_BYTES: usize = 64;
/// Bytes of a key of the seat's state.
pub(crate) const KEY_BYTES: usize = api::MAX_KEY_BYTES;
/// Keys of one page of `state.list`.
pub(crate) const KEYS_LISTED: usize = 1_024;
/// Bytes of a component; the largest guests known (CPython) have 20 MB.
pub(crate) const COMPONENT_BYTES: usize = 128 << 20;
/// Bytes of an answer of `ask`.
pub(crate) const ANSWER_BYTES: usize = 1 << 20;
/// Bytes of an answer to `describe`.
pub(crate) const DESCRIPTION_BYTES: usize = 128 << 10;
/// Maximum number of problems reported from `validate`.
pub(crate) const PROBLEMS: usize = 100;
/// Bytes that the guest may pass in one host call.
pub(crate) const HOST_CALL_BYTES: usize = 32 << 20;
/// Elements of all tables of functions of one instance.
pub(crate) const TABLE_ELEMENTS: usize = 1_000_000;
/// Core instances, tables and memories of one instance, each.
pub(crate) const CORE_ITEMS: usize = 64;
/// Files of compiled components kept in the cache.
pub(crate) const CACHED_COMPONENTS: usize = 256;
/// Files of compiled functions kept in the cache.
pub(crate) const CACHED_FUNCTIONS: usize = 8;
/// Bytes of one function cache. Functions beyond it are compiled each time.
pub(crate) const FUNCTIONS_BYTES: usize = 128 << 20;
/// Bytes of one compiled component.
pub(crate) const COMPILED_BYTES: u64 = 1 << 30;
/// Address space of the process that compiles a component.
pub(crate) const COMPILE_MEMORY: u64 = 4 << 30;
/// Processor time of the process that compiles a component: a large guest (20 MB) takes a tenth
/// of it.
pub(crate) const COMPILE_CPU_SECONDS: u64 = 600;
/// How long compiling a component may take.
pub(crate) const COMPILE_WALL: Duration = Duration::from_millis(api::COMPILE_TIMEOUT.0);

/// The largest integer that all guest languages can represent.
pub(crate) const MAX_SAFE_INTEGER: u64 = (1 << 53) - 1;

impl bindings::limits::Host for Sandbox {
    fn all(&mut self) -> wasmtime::Result<Vec<(String, u64)>> {
        let number = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
        let memory = number(self.memory.allowed());
        let limits = &self.limits;
        let all = [
            ("memory", memory),
            ("fuel", self.meter.budget()),
            ("operations", limits.operations.into()),
            ("turn-bytes", TURN_BYTES),
            ("state-writes", limits.state_writes.0),
            ("state", limits.state.0),
            ("key-bytes", number(KEY_BYTES)),
            ("keys", number(KEYS_LISTED)),
            ("page-rows", number(PAGE_ROWS)),
            ("resources", number(RESOURCES)),
            ("generations", number(api::RETAINED_GENERATIONS)),
            ("ended-tasks", number(api::RETAINED_TERMINATED_PER_SLOT)),
            ("refusals", number(api::MAX_REFUSALS)),
            ("calls", number(api::MAX_CALLS)),
            ("call-bytes", number(api::MAX_CALL_BYTES)),
            ("messages", number(api::MAX_MESSAGES)),
            ("message-bytes", number(api::MAX_MESSAGE_BYTES)),
            ("waiting-bytes", api::MAX_WAITING_BYTES),
            ("slot", api::MAX_SLOT.into()),
            ("variables", number(api::MAX_VARIABLES)),
            ("variable-bytes", number(api::MAX_VARIABLE_BYTES)),
            ("demand-rows", number(MAX_DEMAND_ROWS)),
            ("demand-choices", MAX_CHOICES.into()),
            ("demand-together", MAX_GANG_SIZE.into()),
            ("answer-bytes", number(ANSWER_BYTES)),
            ("description-bytes", number(DESCRIPTION_BYTES)),
            ("problems", number(PROBLEMS)),
            ("text-bytes", number(MESSAGE_BYTES)),
            ("reason-bytes", number(REASON_BYTES)),
            ("log-lines", number(LOG_LINES)),
        ];
        self.meter.charge(all.len() * 100)?;
        let reported = all.map(|(name, limit)| (name.to_owned(), limit.min(MAX_SAFE_INTEGER)));
        Ok(reported.into())
    }
}
