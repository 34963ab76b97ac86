//! What the kernel asks of a node.

use std::io;
use std::ops::Range;
use std::path::Path;

use kelson_model::object::{Namespace, ObjectKey};
use serde::{Deserialize, Serialize};

use crate::access_log::{self, Search};
use crate::canary::{Traffic, TrafficQuery};
use crate::files::unix_time;
use crate::history::{self, COARSE_STEP, FINE_RETENTION, FINE_STEP};

/// The part of the cluster that a query is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// Everything, including nodes and the requests that matched no Route.
    Cluster,
    /// A namespace and its descendants.
    Namespace(Namespace),
    /// A workload or a Route.
    Object(ObjectKey),
}

impl Scope {
    /// Whether an object is in the scope.
    pub fn contains(&self, object: &ObjectKey) -> bool {
        match self {
            Self::Cluster => true,
            Self::Namespace(namespace) => object.namespace.is_within(namespace),
            Self::Object(key) => key == object,
        }
    }

    pub(crate) fn contains_any(&self, objects: [&Option<ObjectKey>; 2]) -> bool {
        *self == Self::Cluster || objects.into_iter().flatten().any(|it| self.contains(it))
    }
}

/// A time axis, in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The start of the first step.
    pub start: u64,
    /// The length of a step.
    pub step: u64,
    /// The number of steps.
    pub points: u64,
}

impl Window {
    /// Covers a period with about `points` steps, or fewer if the stored figures are coarser. Steps
    /// start at multiples of their length, so a repeated query gives the same values.
    pub fn covering(since: u64, until: u64, points: u64, now: u64) -> Self {
        let wanted = until.saturating_sub(since).div_ceil(points.max(1)).max(1);
        let is_fine =
            wanted < COARSE_STEP && now.saturating_sub(since) <= FINE_RETENTION + COARSE_STEP;
        let step = wanted.next_multiple_of(if is_fine { FINE_STEP } else { COARSE_STEP });
        let start = since - since % step;
        Self {
            start,
            step,
            points: until.saturating_sub(start).div_ceil(step).max(1),
        }
    }

    /// The start of a step.
    pub fn time_of(self, index: u64) -> u64 {
        self.start.saturating_add(self.step.saturating_mul(index))
    }

    pub(crate) fn index_of(self, time: u64) -> Option<u64> {
        time.checked_sub(self.start)?
            .checked_div(self.step)
            .filter(|it| *it < self.points)
    }
}

/// A request to one agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeQuery {
    /// The answer is a [`history::Summary`].
    History(Scope, Window),
    /// The answer is a list of [`access_log::AccessRecord`].
    AccessLog(Search),
    /// The answer is a list of workloads, each with its [`history::RecentErrors`].
    RecentErrors,
    /// The answer is a list with the [`Traffic`] of each query.
    Traffic(Vec<TrafficQuery>),
    /// The answer is a list of templates, each with its [`history::Profile`] in these Unix seconds.
    Profiles(Scope, Range<u64>),
}

impl NodeQuery {
    /// Answers in JSON from an agent's data directory. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn answer(&self, data_dir: &Path) -> io::Result<Vec<u8>> {
        Ok(match self {
            Self::History(scope, window) => {
                let store = history::Store::of(data_dir);
                serde_json::to_vec(&history::Summary::read(&store, scope, *window)?)?
            }
            Self::RecentErrors => {
                let (store, now) = (history::Store::of(data_dir), unix_time().as_secs());
                serde_json::to_vec(&history::RecentErrors::read(&store, now)?)?
            }
            Self::Traffic(queries) => {
                serde_json::to_vec(&Traffic::read(&history::Store::of(data_dir), queries)?)?
            }
            Self::Profiles(scope, period) => {
                let store = history::Store::of(data_dir);
                serde_json::to_vec(&history::Profile::read(&store, scope, period)?)?
            }
            Self::AccessLog(search) => {
                serde_json::to_vec(&search.run(&access_log::directory(data_dir))?)?
            }
        })
    }
}
