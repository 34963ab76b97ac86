//! Rows in the order of their keys, in short runs.
//!
//! Rows mostly come in order, and are read a workload at a time. Both take several times the fuel
//! in a `BTreeMap`, whose nodes also stay half empty then. Runs are grouped in pages, so that the
//! cost of an insertion does not grow with the table.

/// The most rows of a run, which an insertion may have to move.
const RUN: usize = 32;
/// The most runs of a page, which a new run may have to move.
const PAGE: usize = 128;

/// A row, which has its key in it.
pub(crate) trait Keyed {
    type Key: Ord + Copy;

    fn key(&self) -> Self::Key;
}

/// A run, and a place in it.
type Place = (usize, usize);

/// At most one row for each key.
#[derive(Debug, Clone)]
pub(crate) struct Table<T> {
    /// None is empty.
    pages: Vec<Page<T>>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<T: Keyed> Table<T> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flat_map(|page| &page.runs).flatten()
    }

    pub(crate) fn get(&self, key: T::Key) -> Option<&T> {
        self.pages.get(self.page_of(key))?.get(key)
    }

    /// The same, to change anything but its key.
    pub(crate) fn get_mut(&mut self, key: T::Key) -> Option<&mut T> {
        let at = self.page_of(key);
        self.pages.get_mut(at)?.get_mut(key)
    }

    /// The rows from one key up to another, exclusive, in slices.
    pub(crate) fn between(&self, from: T::Key, to: T::Key) -> impl Iterator<Item = &[T]> + Clone {
        let pages = self.pages.get(self.page_of(from)..=self.page_of(to));
        let pages = pages.unwrap_or_default().iter();
        pages.flat_map(move |page| page.between(from, to))
    }

    /// Inserts or replaces a row. Returns whether it is new.
    #[inline]
    pub(crate) fn put(&mut self, row: T) -> bool {
        let at = self.page_of(row.key());
        let Some(page) = self.pages.get_mut(at) else {
            self.pages.push(Page::of(vec![vec![row]]));
            return true;
        };
        let is_new = page.put(row);
        if page.runs.len() > PAGE {
            let later = Page::of(page.runs.split_off(PAGE / 2));
            self.pages.insert(at + 1, later);
        }
        is_new
    }

    pub(crate) fn remove(&mut self, key: T::Key) -> Option<T> {
        let at = self.page_of(key);
        let page = self.pages.get_mut(at)?;
        let row = page.remove(key);
        if page.runs.is_empty() {
            self.pages.remove(at);
        }
        row
    }

    /// The last page that starts at or before a key, or else the first.
    #[inline]
    fn page_of(&self, key: T::Key) -> usize {
        let is_reached = |page: &Page<T>| {
            let first = page.runs.first().and_then(|rows| rows.first());
            first.is_some_and(|row| row.key() <= key)
        };
        match self.pages.as_slice() {
            [] | [_] => 0,
            [_, .., last] if is_reached(last) => self.pages.len() - 1,
            [_, later @ ..] => later.partition_point(is_reached),
        }
    }
}

/// Consecutive runs of a table.
#[derive(Debug, Clone)]
struct Page<T> {
    /// None is empty.
    runs: Vec<Vec<T>>,
    /// A hint: the position after the last insertion. It may be invalid.
    next: Place,
}

impl<T: Keyed> Page<T> {
    fn of(runs: Vec<Vec<T>>) -> Self {
        Self { runs, next: (0, 0) }
    }

    fn get(&self, key: T::Key) -> Option<&T> {
        let (run, at) = self.find(key);
        self.runs.get(run)?.get(at).filter(|row| row.key() == key)
    }

    fn get_mut(&mut self, key: T::Key) -> Option<&mut T> {
        let (run, at) = self.find(key);
        let row = self.runs.get_mut(run)?.get_mut(at);
        row.filter(|row| row.key() == key)
    }

    fn between(&self, from: T::Key, to: T::Key) -> impl Iterator<Item = &[T]> + Clone {
        let ((first, start), (last, end)) = (self.find(from), self.find(to));
        (first..=last).filter_map(move |run| {
            let rows = self.runs.get(run)?;
            let rows = if run == last { rows.get(..end)? } else { rows };
            rows.get(if run == first { start } else { 0 }..)
        })
    }

    #[inline]
    fn put(&mut self, row: T) -> bool {
        let key = row.key();
        let (run, at) = self.find_near(key).unwrap_or_else(|| self.find(key));
        self.next = (run, at + 1);
        if let Some(rows) = self.runs.get_mut(run) {
            if let Some(known) = rows.get_mut(at).filter(|known| known.key() == key) {
                *known = row;
                return false;
            }
            if rows.len() < RUN {
                rows.insert(at, row);
                return true;
            }
        }
        self.grow((run, at), row);
        true
    }

    /// Inserts a row that needs a new run.
    #[cold]
    fn grow(&mut self, (run, at): Place, row: T) {
        let Some(rows) = self.runs.get_mut(run) else {
            return self.runs.push(vec![row]);
        };
        // Rows that come in order leave full runs behind.
        let stay = if at == RUN { RUN } else { RUN / 2 };
        let mut later = Vec::with_capacity(RUN);
        later.extend(rows.drain(stay..));
        match at.checked_sub(stay) {
            Some(at) => {
                later.insert(at, row);
                self.next = (run + 1, at + 1);
            }
            None => rows.insert(at, row),
        }
        self.runs.insert(run + 1, later);
    }

    fn remove(&mut self, key: T::Key) -> Option<T> {
        let (run, at) = self.find(key);
        let rows = self.runs.get_mut(run)?;
        let row = (rows.get(at)?.key() == key).then(|| rows.remove(at));
        if rows.is_empty() {
            self.runs.remove(run);
        } else if rows.len() <= rows.capacity() / 4 {
            rows.shrink_to_fit();
        }
        row
    }

    /// The position for a key, if it is later in the run of the last insertion.
    #[inline]
    fn find_near(&self, key: T::Key) -> Option<Place> {
        let (run, mut at) = self.next;
        let rows = self.runs.get(run)?;
        if rows.last()?.key() < key {
            return (run + 1 == self.runs.len()).then_some((run, rows.len()));
        }
        if rows.get(at.checked_sub(1)?)?.key() >= key {
            return None;
        }
        while rows.get(at)?.key() < key {
            at += 1;
        }
        Some((run, at))
    }

    /// The position for a key.
    fn find(&self, key: T::Key) -> Place {
        let is_before = |row: &T| row.key() < key;
        let run = self
            .runs
            .partition_point(|rows| rows.last().is_some_and(is_before));
        let run = run.min(self.runs.len().saturating_sub(1));
        let rows = self.runs.get(run);
        (run, rows.map_or(0, |rows| rows.partition_point(is_before)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn it_holds_what_a_map_holds_in_whichever_order_rows_come_and_go() {
        for stride in [1, 2, 37, 150, 306] {
            let (mut table, mut map) = (Table::default(), BTreeMap::new());
            for step in 0..2000_u32 {
                let key = step * stride % 307;
                if step % 11 == 0 || (700..1100).contains(&step) {
                    assert_eq!(table.remove(key), map.remove(&key));
                } else {
                    let row = (key, step);
                    assert_eq!(table.put(row), map.insert(key, row).is_none());
                }
                assert_eq!(table.get(step % 310), map.get(&(step % 310)));
                let (from, to) = (step % 310, step % 310 + step % 70);
                let rows = map.range(from..to).map(|(_, row)| row);
                assert!(table.between(from, to).flatten().eq(rows));
            }
            assert!(table.iter().eq(map.values()));
        }
    }

    #[test]
    fn pages_split_and_disappear_without_losing_rows() {
        const KEYS: u32 = 20_011;
        for stride in [1, 1000, KEYS - 1] {
            let (mut table, mut map) = (Table::default(), BTreeMap::new());
            let keys = || (0..KEYS).map(|step| step * stride % KEYS);
            for key in keys() {
                assert!(table.put((key, 0)));
                map.insert(key, (key, 1));
            }
            assert!(keys().all(|key| !table.put((key, 1))));
            assert!(table.pages.len() > 4);
            assert!(table.pages.iter().all(|page| page.runs.len() <= PAGE));
            for (step, key) in keys().enumerate() {
                if step % 997 == 0 {
                    let rows = map.range(key / 2..key).map(|(_, row)| row);
                    assert!(table.between(key / 2, key).flatten().eq(rows));
                    assert!(table.iter().eq(map.values()));
                }
                assert_eq!(table.get(key), Some(&(key, 1)));
                assert_eq!(table.remove(key), map.remove(&key));
            }
            assert!(table.pages.is_empty());
        }
    }
}
