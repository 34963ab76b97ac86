//! The files of the history.
//!
//! A segment covers ten minutes and is named after its start. Each line is a [`Series`] in JSON, a
//! tab, and a JSON list of `[seconds since the start, Sample]`. Writers append to `START.fine`,
//! which the agent later rewrites as `START.coarse` with one point a minute.
//!
//! *Guarantees*: the agent and several proxies can append at once. A torn write loses only its own
//! lines. Nothing stays in memory between calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::object::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::figures::{Requests, Usage};
use crate::files::{create_private, if_exists, list};

/// The seconds between two samples.
pub const FINE_STEP: u64 = 10;
/// For how many seconds that resolution is kept.
pub const FINE_RETENTION: u64 = 3600;
/// The seconds between two older points.
pub const COARSE_STEP: u64 = 60;
/// The disk budget.
pub const MAX_BYTES: u64 = 128 << 20;
const RETENTION: u64 = 25 * 3600;
const SEGMENT: u64 = 600;
const FINE: &str = "fine";
const COARSE: &str = "coarse";

/// How long a recorder waits for the end of the current step.
pub fn until_next_step(now: Duration) -> Duration {
    // Slightly late, so that a drifting timer never samples one step twice.
    Duration::from_secs((now.as_secs() / FINE_STEP + 1) * FINE_STEP) - now
        + Duration::from_millis(20)
}

/// A time within the step that has just ended.
pub fn ended_step(now: Duration) -> u64 {
    now.as_secs().saturating_sub(FINE_STEP)
}

/// A workload and its generation, if one is known.
pub type Version = (ObjectKey, Option<u64>);

/// What a sample describes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Series {
    /// The usage of the whole host. Its count is the number of sampling rounds.
    Node,
    /// The resources of the host.
    Capacity,
    /// Present while an ingress is recording, which tells no traffic from no data.
    Ingress,
    /// The tasks of one version.
    Tasks(Version),
    /// Those of them whose template has this [`fingerprint`](super::fingerprint). A task is in only
    /// one of the two series.
    Template(Version, u64),
    /// The requests of a Route, a workload and a generation, as far as each was determined.
    Requests(Option<ObjectKey>, Option<ObjectKey>, Option<u64>),
}

/// The figures of one series in one period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// Its resource usage.
    #[serde(rename = "u", skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// Its requests.
    #[serde(rename = "r", skip_serializing_if = "Option::is_none")]
    pub requests: Option<Requests>,
}

impl Sample {
    /// Adds another sample.
    pub fn add(&mut self, other: &Self) {
        if let Some(usage) = &other.usage {
            self.usage.get_or_insert_default().add(usage);
        }
        if let Some(requests) = &other.requests {
            self.requests.get_or_insert_default().add(requests);
        }
    }
}

impl From<Usage> for Sample {
    fn from(usage: Usage) -> Self {
        Self {
            usage: Some(usage),
            requests: None,
        }
    }
}

impl From<Requests> for Sample {
    fn from(requests: Requests) -> Self {
        Self {
            usage: None,
            requests: Some(requests),
        }
    }
}

/// The history in an agent's data directory. Times are Unix seconds, and all methods block.
#[derive(Debug, Clone)]
pub struct Store(PathBuf);

impl Store {
    /// Returns the one in an agent's data directory.
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("history"))
    }

    fn path(&self, start: u64, extension: &str) -> PathBuf {
        self.0.join(format!("{start:011}.{extension}"))
    }

    /// Records samples for the step that contains `time`.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn append(&self, time: u64, samples: &[(Series, Sample)]) -> io::Result<()> {
        let (mut lines, offset) = (Vec::new(), time % SEGMENT);
        for (series, sample) in samples {
            write_line(&mut lines, series, &[(offset - offset % FINE_STEP, sample)])?;
        }
        create_private(&self.0)?;
        let path = self.path(time - offset, FINE);
        File::options()
            .create(true)
            .append(true)
            .open(path)?
            .write_all(&lines)
    }

    /// Lowers the resolution of old segments. Only one process may do this.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn compact(&self, now: u64) -> io::Result<()> {
        for (name, _) in list(&self.0)? {
            let is_due = |start: &u64| {
                now.saturating_sub(*start) > FINE_RETENTION + SEGMENT + 3 * COARSE_STEP
            };
            let Some(start) = start_of(&name).filter(|it| is_due(it) && name.ends_with(FINE))
            else {
                continue;
            };
            let mut all = BTreeMap::<Series, BTreeMap<u64, Sample>>::new();
            self.scan_segment(start, &|_| true, &mut |series, points| {
                let minutes = all.entry(series.clone()).or_default();
                for (time, sample) in points {
                    minutes
                        .entry((time - time % COARSE_STEP) % SEGMENT)
                        .or_default()
                        .add(sample);
                }
            })?;
            let mut lines = Vec::new();
            for (series, minutes) in &all {
                let points = Vec::from_iter(minutes.iter().map(|(offset, it)| (*offset, it)));
                write_line(&mut lines, series, &points)?;
            }
            kelson_atomic_file::replace(
                &self.path(start, COARSE),
                &lines,
                kelson_atomic_file::Mode::Private,
            )?;
            if_exists(fs::remove_file(self.0.join(name)))?;
        }
        Ok(())
    }

    /// Deletes expired segments, and those furthest from `now` that exceed the budget.
    ///
    /// # Errors
    /// The disk fails.
    pub fn prune(&self, now: u64, max_bytes: u64) -> io::Result<()> {
        let (mut files, mut bytes) = (list(&self.0)?, 0);
        files.sort_by_key(|it| start_of(&it.0).map(|start| start.abs_diff(now)));
        for (name, metadata) in files {
            bytes += metadata.len();
            // A node can boot with its clock in the past, so the future does not expire.
            if start_of(&name)
                .is_some_and(|it| bytes > max_bytes || now.saturating_sub(it) > RETENTION)
            {
                if_exists(fs::remove_file(self.0.join(name)))?;
            }
        }
        Ok(())
    }

    /// Visits the wanted series in the segments that overlap a period.
    pub(crate) fn scan(
        &self,
        period: Range<u64>,
        is_wanted: &dyn Fn(&Series) -> bool,
        visit: &mut Visitor<'_>,
    ) -> io::Result<()> {
        let starts = BTreeSet::from_iter(list(&self.0)?.iter().filter_map(|it| start_of(&it.0)));
        starts
            .into_iter()
            .filter(|it| *it < period.end && it.saturating_add(SEGMENT) > period.start)
            .try_for_each(|it| self.scan_segment(it, is_wanted, visit))
    }

    fn scan_segment(
        &self,
        start: u64,
        is_wanted: &dyn Fn(&Series) -> bool,
        visit: &mut Visitor<'_>,
    ) -> io::Result<()> {
        // Both exist during a compaction, which deletes the fine one last.
        let opened = File::open(self.path(start, FINE)).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => File::open(self.path(start, COARSE)),
            _ => Err(error),
        });
        let Some(file) = if_exists(opened)? else {
            return Ok(());
        };
        let mut parsed = BTreeMap::<String, Option<Series>>::new();
        for line in BufReader::new(file).split(b'\n') {
            let line = line?;
            let Some((key, points)) = str::from_utf8(&line)
                .ok()
                .and_then(|it| it.split_once('\t'))
            else {
                continue;
            };
            let parse = || serde_json::from_str(key).ok().filter(is_wanted);
            if let Some(series) = parsed.entry(key.to_owned()).or_insert_with(parse)
                && let Ok(mut points) = serde_json::from_str::<Vec<(u64, Sample)>>(points)
            {
                points
                    .iter_mut()
                    .for_each(|it| it.0 = start.saturating_add(it.0));
                visit(series, &points);
            }
        }
        Ok(())
    }
}

type Visitor<'a> = dyn FnMut(&Series, &[(u64, Sample)]) + 'a;

fn start_of(name: &str) -> Option<u64> {
    name.split_once('.')?.0.parse().ok()
}

/// The line break comes first, to end a torn line.
fn write_line(to: &mut Vec<u8>, series: &Series, points: &[(u64, &Sample)]) -> io::Result<()> {
    to.push(b'\n');
    serde_json::to_writer(&mut *to, series)?;
    to.push(b'\t');
    Ok(serde_json::to_writer(to, points)?)
}
