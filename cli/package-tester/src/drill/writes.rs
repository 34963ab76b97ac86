//! The acknowledged writes of a drill, and what follows from them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// The IDs that the servers have acknowledged, in the order in which that was seen.
#[derive(Debug, Clone, Default)]
pub struct Writes {
    acknowledged: Vec<(Instant, String)>,
    /// Those that an earlier verdict has counted as lost.
    lost: BTreeSet<String>,
}

impl Writes {
    /// Records a line of a writer's output, if it is `ack ID`.
    pub fn record(&mut self, at: Instant, line: &str) {
        let id = line.strip_prefix("ack ").map(str::trim);
        self.acknowledged.extend(id.map(|it| (at, it.to_owned())));
    }

    fn times(&self) -> impl DoubleEndedIterator<Item = Instant> {
        self.acknowledged.iter().map(|it| it.0)
    }

    /// The number of acknowledgements after a time.
    pub fn count_since(&self, time: Instant) -> usize {
        self.times().rev().take_while(|it| *it > time).count()
    }

    /// The longest time without an acknowledgement between two times.
    pub fn longest_pause(&self, from: Instant, to: Instant) -> Duration {
        let within = self.times().filter(|it| (from..to).contains(it));
        let (mut previous, mut longest) = (from, Duration::ZERO);
        for time in within.chain([to]) {
            longest = longest.max(time - previous);
            previous = time;
        }
        longest
    }

    /// Compares the writes before `read_at` with the `has ID` lines of a reader that started then,
    /// and returns how many more are lost.
    ///
    /// # Errors
    /// An ID was used twice, or a write is lost although `may_lose` rejects its time.
    pub fn count_lost(
        &mut self,
        (read_at, output): (Instant, &str),
        may_lose: impl Fn(Instant) -> bool,
    ) -> Result<u64> {
        let stored = output.lines().filter_map(|it| it.strip_prefix("has "));
        let stored = BTreeSet::from_iter(stored.map(str::trim));
        let (mut seen, mut missing) = (BTreeSet::new(), Vec::new());
        for (time, id) in self.acknowledged.iter().filter(|it| it.0 < read_at) {
            ensure!(seen.insert(id), "the client has used the ID {id} twice");
            if !stored.contains(id.as_str()) && !self.lost.contains(id) {
                missing.push((*time, id.clone()));
            }
        }
        let forbidden = Vec::from_iter(missing.iter().filter(|it| !may_lose(it.0)));
        if let Some((time, id)) = forbidden.first() {
            anyhow::bail!(
                "{} of {} acknowledged writes are lost; the first is {id}, from {:.1} s before \
                 the read",
                forbidden.len(),
                seen.len(),
                (read_at - *time).as_secs_f64()
            );
        }
        let count = missing.len() as u64;
        self.lost.extend(missing.into_iter().map(|it| it.1));
        Ok(count)
    }
}
