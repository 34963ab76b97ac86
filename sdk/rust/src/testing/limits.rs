//! The kernel's default limits, which the stage enforces.

/// The byte limit of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TurnBytes(pub u64);

impl Default for TurnBytes {
    fn default() -> Self {
        Self(252 * 1024)
    }
}

/// The size of each type of row, in the order of the scheduler API.
pub(super) const PRICES: [u32; 9] = [48, 20, 20, 36, 32, 32, 24, 56, 16];
/// How many operations one turn may ask for.
pub(super) const OPERATIONS: u32 = 10_000;
/// The byte limit of the state.
pub(super) const STATE: u64 = 64 << 20;

/// All limits by their names.
pub(super) fn all(turn_bytes: TurnBytes) -> Vec<(String, u64)> {
    let all = [
        ("memory", 64 << 20),
        ("fuel", 150_000_000),
        ("operations", OPERATIONS.into()),
        ("turn-bytes", turn_bytes.0),
        ("state-writes", 1 << 20),
        ("state", STATE),
        ("key-bytes", 256),
        ("keys", 1024),
        ("page-rows", 4096),
        ("resources", 1024),
        ("generations", 10),
        ("ended-tasks", 4),
        ("refusals", 1000),
        ("calls", 64),
        ("call-bytes", 64 << 10),
        ("messages", 64),
        ("message-bytes", 4096),
        ("waiting-bytes", 1 << 20),
        ("slot", 1_000_000),
        ("variables", 32),
        ("variable-bytes", 4096),
        ("demand-rows", 100_000),
        ("demand-choices", 64),
        ("demand-together", 2000),
        ("answer-bytes", 1 << 20),
        ("description-bytes", 128 << 10),
        ("problems", 100),
        ("text-bytes", 1000),
        ("reason-bytes", 64),
        ("log-lines", 100),
    ];
    all.map(|(name, limit)| (name.to_owned(), limit)).into()
}
