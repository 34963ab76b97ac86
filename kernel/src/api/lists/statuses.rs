//! The part of each object's status that filters, sorting and the overview need.
//!
//! Computing the status of 10,000 objects takes tens of milliseconds, so requests that read the
//! same log index share the results.

use std::sync::{Arc, OnceLock};

use kelson_model::id::Index;
use kelson_model::object::{Health, RolloutState, Sync};
use kelson_model::report::TaskCounts;
use kelson_state::object::Object;
use kelson_state::{State, report};
use parking_lot::Mutex;

/// The reasons of a progressing workload that is not making progress.
const STALLED: [&str; 5] = [
    "CrashLoop",
    "MachineUnfit",
    "NoOffers",
    "PortsTaken",
    "Unplaceable",
];

#[derive(Clone, Copy)]
pub(crate) struct BriefStatus {
    pub(crate) health: Health,
    pub(crate) sync: Sync,
    pub(crate) tasks: TaskCounts,
    pub(crate) rollout: Option<RolloutState>,
    pub(crate) is_stalled: bool,
}

/// One lazily computed status per object of a state, in key order.
#[derive(Default)]
pub(crate) struct Statuses(OnceLock<Box<[OnceLock<BriefStatus>]>>);

impl Statuses {
    /// The objects of `state`, which must be the state that these statuses were created for.
    pub(crate) fn rows<'a>(&'a self, state: &'a State) -> impl Iterator<Item = StatusRow<'a>> {
        let empty = || (0..state.objects.len()).map(|_| OnceLock::new()).collect();
        let objects = state.objects.values().zip(self.0.get_or_init(empty));
        objects.map(move |(object, cell)| StatusRow {
            state,
            object,
            cell: Some(cell),
        })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct StatusRow<'a> {
    pub(crate) object: &'a Object,
    state: &'a State,
    cell: Option<&'a OnceLock<BriefStatus>>,
}

impl<'a> StatusRow<'a> {
    /// The row of an object that was found without a scan.
    pub(super) fn uncached(state: &'a State, object: &'a Object) -> Self {
        Self {
            object,
            state,
            cell: None,
        }
    }

    pub(crate) fn status(self) -> BriefStatus {
        let compute = || {
            let status = report::object_status(self.state, self.object);
            BriefStatus {
                health: status.health,
                sync: status.sync,
                tasks: status.tasks,
                rollout: status.rollout.map(|it| it.state),
                is_stalled: STALLED.contains(&status.reason.as_deref().unwrap_or_default()),
            }
        };
        self.cell
            .map_or_else(compute, |it| *it.get_or_init(compute))
    }
}

struct Latest {
    cluster: String,
    index: Index,
    statuses: Arc<Statuses>,
}

/// The statuses of the state that was read last. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct StatusCache(Arc<Mutex<Option<Latest>>>);

impl StatusCache {
    /// Redaction can change the status of a source, so a redacted state bypasses the cache.
    pub(crate) fn get(&self, state: &State, is_redacted: bool) -> Arc<Statuses> {
        if is_redacted {
            return Arc::default();
        }
        let mut latest = self.0.lock();
        latest.take_if(|it| it.index != state.index || it.cluster != state.cluster);
        let latest = latest.get_or_insert_with(|| Latest {
            cluster: state.cluster.clone(),
            index: state.index,
            statuses: Arc::default(),
        });
        Arc::clone(&latest.statuses)
    }
}
