//! Limits the total size of an instance's linear memories and tables. The memory limit grows with
//! the number of tasks.

use std::sync::Arc;

use kelson_scheduler_api::SeatView;
use wasmtime::ResourceLimiter;

use crate::limits;

/// Tracks an instance's memory and denies growth beyond the limit.
pub(crate) struct MemoryLimit {
    bytes: usize,
    /// The view whose rows raise the limit during a call.
    view: Option<Arc<dyn SeatView>>,
    /// The per-row allowance, computed when first needed.
    for_rows: Option<usize>,
    used: usize,
    elements: usize,
    is_denied: bool,
}

impl MemoryLimit {
    /// Allows `bytes` of linear memory.
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
            view: None,
            for_rows: None,
            used: 0,
            elements: 0,
            is_denied: false,
        }
    }

    /// Whether any growth was denied since [`Self::begin_call`].
    pub(crate) fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// The bytes in use.
    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// Sets the view whose rows count for later calls.
    pub(crate) fn set_view(&mut self, view: Option<Arc<dyn SeatView>>) {
        self.view = view;
    }

    /// Begins a new call.
    pub(crate) fn begin_call(&mut self) {
        self.is_denied = false;
        self.for_rows = None;
    }

    /// Whether `bytes` are within the limit. It counts the seat's rows only if necessary.
    pub(crate) fn allows(&mut self, bytes: usize) -> bool {
        bytes <= self.bytes || bytes <= self.allowed()
    }

    /// The current limit, in bytes.
    pub(crate) fn allowed(&mut self) -> usize {
        let rows = || self.view.as_ref().map_or(0, |view| view.row_count());
        let for_rows = self
            .for_rows
            .get_or_insert_with(|| rows().saturating_mul(limits::MEMORY_PER_ROW));
        self.bytes.saturating_add(*for_rows)
    }
}

/// The total after growing from `current` to `desired`, if it is within `limit`.
fn grown(used: usize, current: usize, desired: usize, limit: usize) -> Option<usize> {
    let used = used.checked_add(desired.saturating_sub(current))?;
    (used <= limit).then_some(used)
}

impl ResourceLimiter for MemoryLimit {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // Count the rows only if the base limit is exceeded.
        let used = grown(self.used, current, desired, self.bytes)
            .or_else(|| grown(self.used, current, desired, self.allowed()));
        self.is_denied |= used.is_none();
        self.used = used.unwrap_or(self.used);
        Ok(used.is_some())
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let elements = grown(self.elements, current, desired, limits::TABLE_ELEMENTS);
        self.is_denied |= elements.is_none();
        self.elements = elements.unwrap_or(self.elements);
        Ok(elements.is_some())
    }

    fn instances(&self) -> usize {
        limits::CORE_ITEMS
    }

    fn tables(&self) -> usize {
        limits::CORE_ITEMS
    }

    fn memories(&self) -> usize {
        limits::CORE_ITEMS
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn memories_count_together() {
        let mut limit = MemoryLimit::new(100);
        assert!(limit.memory_growing(0, 60, None).unwrap());
        assert!(limit.memory_growing(0, 40, None).unwrap());
        assert!(!limit.is_denied());
        assert!(!limit.memory_growing(60, 61, None).unwrap());
        assert!(limit.is_denied());
        limit.begin_call();
        assert!(!limit.is_denied());
    }
}
