//! One node's part of a history query.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::store::{COARSE_STEP, FINE_STEP, Sample, Series, Store, Version};
use crate::figures::{Outcome, Requests};
use crate::query::{Scope, Window};

/// The versions with curves of their own. The newest are kept.
const MAX_VERSIONS: usize = 32;
/// The versions with totals. Those with the most errors are kept.
const MAX_TOTALS: usize = 500;
/// The bursts of one version. The largest are kept.
const MAX_BURSTS: usize = 20;

/// Samples by the index of their step.
pub(super) type Points = BTreeMap<u64, Sample>;

/// The sums that one node has for a scope and a window.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Summary {
    pub(super) total: Points,
    pub(super) node: Points,
    pub(super) capacity: Points,
    pub(super) versions: Vec<(Version, Points)>,
    pub(super) workloads: Vec<(Version, Totals)>,
    /// The end of the last step that the ingress has recorded.
    pub(super) latest: u64,
}

/// The figures of one version over the whole window.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Totals {
    pub(super) requests: Requests,
    pub(super) peak_memory: Option<u64>,
    pub(super) bursts: Vec<Burst>,
}

/// A run of points with failed requests.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Burst {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) requests: Requests,
}

impl Totals {
    pub(super) fn add_burst(&mut self, mut new: Burst) {
        let (from, to) = (
            new.first.saturating_sub(COARSE_STEP),
            new.last.saturating_add(COARSE_STEP),
        );
        let adjacent = self
            .bursts
            .extract_if(.., |it| it.last >= from && it.first <= to);
        for old in adjacent {
            (new.first, new.last) = (new.first.min(old.first), new.last.max(old.last));
            new.requests.add(&old.requests);
        }
        if self.bursts.len() >= MAX_BURSTS {
            self.bursts.sort_by_key(|it| severity(&it.requests));
            self.bursts.pop();
        }
        self.bursts.push(new);
    }
}

fn severity(requests: &Requests) -> Reverse<[u64; 3]> {
    Reverse([
        requests.count(Outcome::is_error),
        requests.count(Outcome::is_failure),
        requests.total(),
    ])
}

/// The versions with the most errors, and then with the most requests and memory.
pub(super) fn worst(all: BTreeMap<Version, Totals>, count: usize) -> Vec<(Version, Totals)> {
    let mut all = Vec::from_iter(all);
    all.sort_by_cached_key(|(_, it)| (severity(&it.requests), Reverse(it.peak_memory)));
    all.truncate(count);
    all
}

/// Drops the versions that ended first.
pub(super) fn keep_newest<T>(versions: &mut BTreeMap<Version, BTreeMap<u64, T>>) {
    while versions.len() > MAX_VERSIONS
        && let Some((oldest, _)) = versions.iter().min_by_key(|it| it.1.keys().next_back())
    {
        versions.remove(&oldest.clone());
    }
}

impl Summary {
    /// Whether the node ran tasks or received requests of the scope.
    pub fn has_workloads(&self) -> bool {
        !self.workloads.is_empty()
    }

    /// Reads it from a node's store. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(store: &Store, scope: &Scope, window: Window) -> io::Result<Self> {
        let is_wanted = |series: &Series| match series {
            Series::Node | Series::Ingress => true,
            Series::Capacity => *scope == Scope::Cluster,
            Series::Tasks((workload, _)) | Series::Template((workload, _), _) => {
                scope.contains(workload)
            }
            Series::Requests(route, workload, _) => scope.contains_any([route, workload]),
        };
        let mut summary = Self::default();
        let (mut versions, mut workloads) = (BTreeMap::new(), BTreeMap::<_, Totals>::new());
        let period = window.start..window.time_of(window.points);
        store.scan(period, &is_wanted, &mut |series, points| {
            let inside = || {
                points
                    .iter()
                    .filter_map(|(time, it)| Some((window.index_of(*time)?, *time, it)))
            };
            let add_to = |sums: &mut Points| {
                inside().for_each(|(index, _, it)| sums.entry(index).or_default().add(it));
            };
            let version = match series {
                Series::Node => return add_to(&mut summary.node),
                Series::Capacity => return add_to(&mut summary.capacity),
                Series::Ingress => {
                    // A line with several points is compacted.
                    let length = if points.len() > 1 {
                        COARSE_STEP
                    } else {
                        FINE_STEP
                    };
                    let ends = points.iter().map(|it| it.0.saturating_add(length));
                    summary.latest = ends.fold(summary.latest, u64::max);
                    None
                }
                Series::Tasks(version) | Series::Template(version, _) => Some(version.clone()),
                Series::Requests(_, workload, generation) => {
                    workload.clone().map(|it| (it, *generation))
                }
            };
            add_to(&mut summary.total);
            let Some(version) = version.filter(|_| inside().next().is_some()) else {
                return;
            };
            if matches!(scope, Scope::Object(_)) {
                add_to(versions.entry(version.clone()).or_default());
                keep_newest(&mut versions);
            }
            let totals = workloads.entry(version).or_default();
            for (_, time, sample) in inside() {
                totals.peak_memory = totals
                    .peak_memory
                    .max(sample.usage.map(|it| it.peak_memory_bytes));
                let Some(requests) = &sample.requests else {
                    continue;
                };
                totals.requests.add(requests);
                if is_notable(requests) {
                    totals.add_burst(Burst {
                        first: time,
                        last: time,
                        requests: requests.clone(),
                    });
                }
            }
        })?;
        if *scope != Scope::Cluster {
            // It is needed only as the divisor of usage.
            summary.node.retain(|index, _| {
                summary
                    .total
                    .get(index)
                    .is_some_and(|it| it.usage.is_some())
            });
        }
        summary.versions = Vec::from_iter(versions);
        summary.workloads = worst(workloads, MAX_TOTALS);
        Ok(summary)
    }
}

/// A busy site always has a few errors and cancellations, which would join all bursts into one.
fn is_notable(requests: &Requests) -> bool {
    requests.count(Outcome::is_error) > requests.total() / 100
        || requests.count(Outcome::is_failure) > requests.total() / 4
}
