//! Buffers state writes until they are known to apply, since the scheduler API cannot undo one.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::scheduler_api::SchedulerApi;

/// The page size of a listing of keys.
const LISTED: usize = 1024;

/// Values by key; `None` is a deletion.
type Writes = BTreeMap<String, Option<Vec<u8>>>;

/// Buffers the writes of a turn while it is open. Reads see them.
#[derive(Debug, Default)]
pub(crate) struct Draft(RefCell<Option<Writes>>);

impl Draft {
    pub(crate) fn open(&self) {
        self.0.replace(Some(Writes::new()));
    }

    pub(crate) fn close(&self) -> Writes {
        self.0.take().unwrap_or_default()
    }

    /// Buffers a write if the draft is open, and returns whether it is.
    pub(crate) fn takes(&self, key: &str, value: Option<&[u8]>) -> bool {
        let mut writes = self.0.borrow_mut();
        if let Some(writes) = writes.as_mut() {
            writes.insert(key.to_owned(), value.map(<[u8]>::to_vec));
        }
        writes.is_some()
    }

    /// The buffered value of a key, if it was written.
    pub(crate) fn get(&self, key: &str) -> Option<Option<Vec<u8>>> {
        self.0.borrow().as_ref()?.get(key).cloned()
    }

    /// Lists keys as the kernel would after these writes.
    pub(crate) fn list(&self, api: &dyn SchedulerApi, prefix: &str, after: &str) -> Vec<String> {
        let mut page = api.list(prefix, after);
        let Some(writes) = &*self.0.borrow() else {
            return page;
        };
        let mut keys = Vec::new();
        while let Some(last) = page.last().filter(|_| keys.len() < LISTED) {
            let next = api.list(prefix, last);
            keys.extend(page.into_iter().filter(|key| !writes.contains_key(key)));
            page = next;
        }
        let own = writes
            .iter()
            .filter_map(|(key, it)| it.as_ref().and(Some(key)));
        for key in own.filter(|key| key.starts_with(prefix) && key.as_str() > after) {
            keys.insert(keys.partition_point(|other| other < key), key.clone());
        }
        keys.truncate(LISTED);
        keys
    }
}
