//! The numbers: what one call may use, beyond the limits that a Framework can set; and the import
//! `limits`, which tells both.

use std::time::Duration;

use kelson_scheduler_api as api;
use kelson_scheduler_api::demand::{MOST_CHOICES, MOST_DEMANDS, MOST_TOGETHER};
use kelson_scheduler_api::turn_size::TURN_BYTES;

use crate::bindings;
use crate::sandbox::Sandbox;

/// Fuel of one call, before what the rows that it is shown add: about 50 ms of compiled code.
///
/// A unit is about one instruction. A core of today gets through two thousand million of them a
/// second where memory is the limit, and seven in the tightest loop (`cargo xtask bench boundary`
/// measures it).
pub const TURN_FUEL: u64 = 150_000_000;
/// Fuel of a call that begins the life of an instance: `restore`, `describe`, and what runs before
/// either.
pub(crate) const RESTORE_FUEL: u64 = 2_000_000_000;
/// Fuel that each row shown adds to a call's budget: a few microseconds.
pub(crate) const FUEL_PER_ROW: u64 = 10_000;
/// Time of a processor that each row shown adds to the guard on a call.
pub(crate) const GUARD_PER_ROW: Duration = Duration::from_micros(20);
/// Bytes that an instance may hold beside its limit for each workload and each task of its seat.
pub(crate) const MEMORY_PER_ROW: usize = 512;
/// Guard on the time of a processor that a turn takes: an order of magnitude above its fuel.
pub(crate) const TURN_GUARD: Duration = Duration::from_secs(1);
/// Guard on the time of a processor that `restore` takes.
pub(crate) const RESTORE_GUARD: Duration = Duration::from_secs(5);
/// How often the guard's clock ticks.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// Warm instances of one fork kept; a preview has seldom more than a few.
pub(crate) const FORK_INSTANCES: usize = 64;
/// Warm instances kept; the one unused for longest goes first.
pub(crate) const WARM_INSTANCES: usize = 4_096;
/// Instances of one component that are kept for judging specifications; as many are judged side by
/// side without a new one.
pub(crate) const JUDGES: usize = 16;

/// Rows of one page of a table.
pub(crate) const PAGE_ROWS: usize = 4_096;
/// Names of resources that are told.
pub(crate) const RESOURCES: usize = 1_024;
/// Lines of log in one turn, its restore included.
pub(crate) const LOG_LINES: usize = 100;
/// Lines of one seat that are kept for its author.
pub(crate) const KEPT_LINES: usize = 300;
/// Bytes of the kept lines of all seats; those of the seat that wrote longest ago go first.
pub(crate) const KEPT_LINE_BYTES: usize = 16 << 20;
/// Seats of which it is kept what their turns have used.
pub(crate) const ACCOUNTS: usize = 65_536;
/// Bytes of one line, message, note or error.
pub(crate) const MESSAGE_BYTES: usize = kelson_model::text::MESSAGE_BYTES;
/// Bytes of a reason, which is one word.
pub(crate) const REASON_BYTES: usize = 64;
/// Bytes of a key of the seat's state.
pub(crate) const KEY_BYTES: usize = api::MOST_KEY_BYTES;
/// Keys of one page of `state.list`.
pub(crate) const KEYS_LISTED: usize = 1_024;
/// Bytes of a component; the largest guests known (CPython) have 20 MB.
pub(crate) const COMPONENT_BYTES: usize = 128 << 20;
/// Bytes of an answer of `ask`.
pub(crate) const ANSWER_BYTES: usize = 1 << 20;
/// Bytes of the one to `describe`.
pub(crate) const DESCRIPTION_BYTES: usize = 128 << 10;
/// Problems that are told of one to `validate`.
pub(crate) const PROBLEMS: usize = 100;
/// Bytes that one call of the guest into the host may hand over.
pub(crate) const HANDED_OVER_BYTES: usize = 32 << 20;
/// Elements of all tables of functions of one instance.
pub(crate) const TABLE_ELEMENTS: usize = 1_000_000;
/// Core instances, tables and memories of one instance, each.
pub(crate) const PARTS: usize = 64;
/// Files of compiled components kept in the cache.
pub(crate) const CACHED_COMPONENTS: usize = 256;
/// Files of compiled functions kept in the cache.
pub(crate) const CACHED_FUNCTIONS: usize = 8;
/// Bytes of one of them: the functions beyond are compiled each time.
pub(crate) const FUNCTIONS_BYTES: usize = 128 << 20;
/// Bytes of one compiled component.
pub(crate) const COMPILED_BYTES: u64 = 1 << 30;
/// Address space of the process that compiles a component.
pub(crate) const COMPILE_MEMORY: u64 = 4 << 30;
/// Processor time of the process that compiles a component: a large guest (20 MB) takes a tenth
/// of it.
pub(crate) const COMPILE_CPU_SECONDS: u64 = 600;
/// How long compiling a component may take.
pub(crate) const COMPILE_WALL: Duration = Duration::from_millis(api::COMPILATION.0);

/// Guests hold no larger numbers.
const LARGEST: u64 = (1 << 53) - 1;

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
            ("generations", number(api::KEPT_GENERATIONS)),
            ("ended-tasks", number(api::KEPT_ENDED_OF_SLOT)),
            ("refusals", number(api::MOST_REFUSALS)),
            ("calls", number(api::MOST_CALLS)),
            ("call-bytes", number(api::MOST_CALL_BYTES)),
            ("messages", number(api::MOST_MESSAGES)),
            ("message-bytes", number(api::MOST_MESSAGE_BYTES)),
            ("waiting-bytes", api::MOST_WAITING_BYTES),
            ("slot", api::MAX_SLOT.into()),
            ("variables", number(api::MOST_VARIABLES)),
            ("variable-bytes", number(api::MOST_VARIABLE_BYTES)),
            ("demand-rows", number(MOST_DEMANDS)),
            ("demand-choices", MOST_CHOICES.into()),
            ("demand-together", MOST_TOGETHER.into()),
            ("answer-bytes", number(ANSWER_BYTES)),
            ("description-bytes", number(DESCRIPTION_BYTES)),
            ("problems", number(PROBLEMS)),
            ("text-bytes", number(MESSAGE_BYTES)),
            ("reason-bytes", number(REASON_BYTES)),
            ("log-lines", number(LOG_LINES)),
        ];
        self.meter.charge(all.len() * 100)?;
        let told = all.map(|(name, limit)| (name.to_owned(), limit.min(LARGEST)));
        Ok(told.into())
    }
}
