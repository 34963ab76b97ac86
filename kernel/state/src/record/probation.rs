//! The verification period of an upgraded framework, and the dry run that precedes it.

use std::sync::Arc;

use kelson_model::id::Index;
use kelson_model::object::Namespace;
use kelson_model::time::ClusterTime;

use super::framework::Framework;

/// The number of consecutive aborted turns in one seat after which a component on probation is
/// rolled back.
pub const MAX_STRIKES: u32 = 5;

/// The rollback data of a framework on probation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probation {
    /// The last active version that was not itself on probation.
    pub before: Arc<Framework>,
    /// The entry that switched components.
    pub since: Index,
    /// The earliest end of the probation.
    pub until: ClusterTime,
    /// What the component did on a fork of the state.
    pub dry_run: DryRun,
}

impl Probation {
    /// Whether failures in a namespace count against the new component.
    pub fn counts_failures_in(&self, namespace: &Namespace) -> bool {
        !self
            .dry_run
            .prediction_for(namespace)
            .is_some_and(|it| it.previous_fails)
    }
}

/// What a new component has done on a fork of the state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DryRun {
    /// The entry after which the state was forked.
    pub index: Index,
    /// Its time.
    pub time: ClusterTime,
    /// The seats with notable results, sorted, up to [`DryRun::MAX_SEATS`].
    pub seats: Vec<SeatPrediction>,
}

impl DryRun {
    /// Further seats are not recorded, and so are not checked against the dry run.
    pub const MAX_SEATS: usize = 200;

    fn prediction_for(&self, namespace: &Namespace) -> Option<&SeatPrediction> {
        self.seats.iter().find(|it| it.namespace == *namespace)
    }

    /// How many tasks the dry run stopped in a namespace, if recorded.
    pub(crate) fn stops_in(&self, namespace: &Namespace) -> Option<u32> {
        let last = self.seats.get(Self::MAX_SEATS - 1);
        let is_covered = last.is_none_or(|last| *namespace <= last.namespace);
        is_covered.then(|| self.prediction_for(namespace).map_or(0, |it| it.stops))
    }
}

/// The result of a dry run for one seat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeatPrediction {
    /// The seat's namespace.
    pub namespace: Namespace,
    /// How many existing tasks it stopped.
    pub stops: u32,
    /// Whether the previous component fails here too, so that a rollback would not help.
    pub previous_fails: bool,
}
