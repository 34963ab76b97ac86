//! The verification period of an upgraded framework, and the dry run that precedes it.

use std::sync::Arc;

use kelson_model::id::Index;
use kelson_model::object::Namespace;
use kelson_model::time::ClusterTime;

use super::framework::Framework;

/// After how many void turns of one seat in a row a component in probation goes back.
pub const MOST_STRIKES: u32 = 5;

/// What is kept of a framework while its component is new.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probation {
    /// What was in force before, and was not on probation itself.
    pub before: Arc<Framework>,
    /// The entry that has switched.
    pub since: Index,
    /// When it is over at the earliest.
    pub until: ClusterTime,
    /// What the component did on a fork of the state.
    pub dry_run: DryRun,
}

impl Probation {
    /// Whether what goes wrong in a namespace counts against the new component.
    pub fn counts(&self, namespace: &Namespace) -> bool {
        !self.dry_run.of(namespace).is_some_and(|it| it.fails_anyway)
    }
}

/// What a new component has done on a fork of the state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DryRun {
    /// The entry behind which the state was forked.
    pub index: Index,
    /// Its time.
    pub time: ClusterTime,
    /// The seats of which there is something to say, in order; the first [`DryRun::MOST_SEATS`].
    pub seats: Vec<Foretold>,
}

impl DryRun {
    /// Of more seats nothing is said, and those are not held to it.
    pub const MOST_SEATS: usize = 200;

    fn of(&self, namespace: &Namespace) -> Option<&Foretold> {
        self.seats.iter().find(|it| it.namespace == *namespace)
    }

    /// How many tasks were ended in a namespace, where that is known.
    pub(crate) fn ends_in(&self, namespace: &Namespace) -> Option<u32> {
        let last = self.seats.get(Self::MOST_SEATS - 1);
        let is_told = last.is_none_or(|last| *namespace <= last.namespace);
        is_told.then(|| self.of(namespace).map_or(0, |it| it.ends))
    }
}

/// What a dry run says of one seat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Foretold {
    /// The seat's namespace.
    pub namespace: Namespace,
    /// How many of the tasks that were there it has ended.
    pub ends: u32,
    /// Whether the component before fails here, so that nothing is won by going back.
    pub fails_anyway: bool,
}
