//! The size limit of a diff or plan, which a browser must be able to display.

use serde::Serialize;

const MAX_ITEMS: usize = 1_000;
const MAX_BYTES: usize = 4 << 20;
/// The largest file whose content is included.
pub(super) const MAX_TEXT_BYTES: usize = 256 << 10;

/// Admits the items of one response until it is full, and counts the rest.
#[derive(Default)]
pub(super) struct Budget {
    items: usize,
    bytes: usize,
    pub(super) omitted: usize,
}

impl Budget {
    /// Builds an item unless the response is full.
    pub(super) fn admit<T: Serialize>(&mut self, build: impl FnOnce() -> T) -> Option<T> {
        if self.items >= MAX_ITEMS || self.bytes >= MAX_BYTES {
            self.omitted += 1;
            return None;
        }
        let item = build();
        self.items += 1;
        self.bytes += serde_json::to_vec(&item).map_or(0, |json| json.len());
        Some(item)
    }
}
