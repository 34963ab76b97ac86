//! Writes that are held back until it is known that they count: the treaty takes none back.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::treaty::Treaty;

/// How many keys the treaty lists at once.
const LISTED: usize = 1024;

/// By key; none: the pair is deleted.
type Writes = BTreeMap<String, Option<Vec<u8>>>;

/// Takes the writes of a turn while it is open; reads see them.
#[derive(Debug, Default)]
pub(crate) struct Draft(RefCell<Option<Writes>>);

impl Draft {
    pub(crate) fn open(&self) {
        self.0.replace(Some(Writes::new()));
    }

    pub(crate) fn close(&self) -> Writes {
        self.0.take().unwrap_or_default()
    }

    /// Holds a write back where it is open, and says whether it is.
    pub(crate) fn takes(&self, key: &str, value: Option<&[u8]>) -> bool {
        let mut writes = self.0.borrow_mut();
        if let Some(writes) = writes.as_mut() {
            writes.insert(key.to_owned(), value.map(<[u8]>::to_vec));
        }
        writes.is_some()
    }

    /// What it has made of a pair, where it has written that.
    pub(crate) fn get(&self, key: &str) -> Option<Option<Vec<u8>>> {
        self.0.borrow().as_ref()?.get(key).cloned()
    }

    /// Lists keys as the treaty would after these writes.
    pub(crate) fn list(&self, treaty: &dyn Treaty, prefix: &str, after: &str) -> Vec<String> {
        let mut page = treaty.list(prefix, after);
        let Some(writes) = &*self.0.borrow() else {
            return page;
        };
        let mut keys = Vec::new();
        while let Some(last) = page.last().filter(|_| keys.len() < LISTED) {
            let next = treaty.list(prefix, last);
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
