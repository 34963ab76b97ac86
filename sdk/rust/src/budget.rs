//! The kernel's limits for a turn, and how much of them the buffered operations use.

use std::cell::OnceCell;

use crate::scheduler_api::SchedulerApi;

/// The types of rows that have a size, in the order of the scheduler API.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Row {
    Launch,
    Kill,
    Forget,
    SetStatus,
    SetGoodGeneration,
    Quarantine,
    Note,
    Demand,
    Write,
}

/// The remaining budget of one turn. The limits are read once, at the first operation.
pub(crate) struct Budget<'a> {
    api: &'a dyn SchedulerApi,
    limits: OnceCell<Limits>,
    bytes: u64,
    operations: u32,
}

struct Limits {
    bytes: u64,
    operations: u32,
    prices: Vec<u32>,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(api: &'a dyn SchedulerApi) -> Self {
        Self {
            api,
            limits: OnceCell::new(),
            bytes: 0,
            operations: 0,
        }
    }

    #[inline]
    fn limits(&self) -> &Limits {
        self.limits.get_or_init(|| Limits {
            bytes: self.api.bytes_left(),
            operations: self.api.operations_left(),
            prices: self.api.prices(),
        })
    }

    /// The size of a row with this many bytes of strings. A type that the kernel does not know
    /// counts as the largest.
    #[inline]
    pub(crate) fn price(&self, row: Row, texts: usize) -> u64 {
        let prices = &self.limits().prices;
        let known = prices.get(row as usize).or_else(|| prices.iter().max());
        u64::from(known.copied().unwrap_or(0))
            .saturating_add(u64::try_from(texts).unwrap_or(u64::MAX))
    }

    /// Counts an operation.
    #[inline]
    pub(crate) fn operation(&mut self, row: Row, texts: usize) {
        self.row(row, texts);
        self.operations = self.operations.saturating_add(1);
    }

    /// Counts a row that is no operation.
    #[inline]
    pub(crate) fn row(&mut self, row: Row, texts: usize) {
        self.bytes = self.bytes.saturating_add(self.price(row, texts));
    }

    pub(crate) fn bytes_left(&self) -> u64 {
        self.limits().bytes.saturating_sub(self.bytes)
    }

    pub(crate) fn operations_left(&self) -> u32 {
        self.limits().operations.saturating_sub(self.operations)
    }
}
