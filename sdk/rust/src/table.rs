//! Rows in the order of their keys, in short runs.
//!
//! Rows mostly come in order, and are read a workload at a time. Both take several times the fuel
//! in a `BTreeMap`, whose nodes also stay half empty then.

/// The most rows of a run: what a row that comes between others has to move.
const RUN: usize = 32;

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
    runs: Vec<Vec<T>>,
    /// Behind the row that was put last. A guess, which may be nowhere.
    next: Place,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            runs: Vec::new(),
            next: (0, 0),
        }
    }
}

impl<T: Keyed> Table<T> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.runs.iter().flatten()
    }

    pub(crate) fn get(&self, key: T::Key) -> Option<&T> {
        let (run, at) = self.find(key);
        self.runs.get(run)?.get(at).filter(|row| row.key() == key)
    }

    /// The same, to change anything but its key.
    pub(crate) fn get_mut(&mut self, key: T::Key) -> Option<&mut T> {
        let (run, at) = self.find(key);
        let row = self.runs.get_mut(run)?.get_mut(at);
        row.filter(|row| row.key() == key)
    }

    /// The rows from one key on and before another, in parts.
    pub(crate) fn between(&self, from: T::Key, to: T::Key) -> impl Iterator<Item = &[T]> + Clone {
        let ((first, start), (last, end)) = (self.find(from), self.find(to));
        (first..=last).filter_map(move |run| {
            let rows = self.runs.get(run)?;
            let rows = if run == last { rows.get(..end)? } else { rows };
            rows.get(if run == first { start } else { 0 }..)
        })
    }

    /// Takes a row in place of that with its key. Returns whether there was none.
    #[inline]
    pub(crate) fn put(&mut self, row: T) -> bool {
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

    /// Takes a row that needs a further run.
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

    pub(crate) fn remove(&mut self, key: T::Key) -> Option<T> {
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

    /// Where a key is or belongs, if that is in the run of the last row and behind that.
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

    /// Where a key is or belongs.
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
}
