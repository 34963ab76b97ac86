//! Probation: the first while of a new component, in which the one before it can come back.
//!
//! *Flow:* `command/upgrade_framework.rs` begins it and sets the pairs of each seat aside;
//! `command/end_probation.rs` drops them, or puts them back with the component before.
//! *Guarantees:* it lasts until each seat has had a turn that counts, and that first turn ends no
//! more tasks than the dry run has foretold.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::framework::FaultCause;
use kelson_model::id::{Digest, Index, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::time::ClusterTime;

use crate::command::FailFramework;
use crate::port::{Op, Operation, SeatId, TurnFault};
use crate::record::{Framework, Seat};
use crate::round::RoundMemory;
use crate::state::State;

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

impl DryRun {
    /// Of more seats nothing is said, and those are not held to it.
    pub const MOST_SEATS: usize = 200;

    fn of(&self, namespace: &Namespace) -> Option<&Foretold> {
        self.seats.iter().find(|it| it.namespace == *namespace)
    }

    /// How many tasks were ended in a namespace, where that is known.
    fn ends_in(&self, namespace: &Namespace) -> Option<u32> {
        let last = self.seats.get(Self::MOST_SEATS - 1);
        let is_told = last.is_none_or(|last| *namespace <= last.namespace);
        is_told.then(|| self.of(namespace).map_or(0, |it| it.ends))
    }
}

impl Probation {
    /// Whether what goes wrong in a namespace counts against the new component.
    pub fn counts(&self, namespace: &Namespace) -> bool {
        !self.dry_run.of(namespace).is_some_and(|it| it.fails_anyway)
    }
}

impl State {
    /// The seats of a framework.
    pub fn seats_of<'a>(&'a self, framework: &'a ObjectKey) -> impl Iterator<Item = &'a Arc<Seat>> {
        let from = self.seats.range(SeatId::first_of(framework)..);
        let own = from.take_while(move |(id, _)| id.framework == *framework);
        own.map(|(_, seat)| seat)
    }

    /// Whether this is the component from before a framework's probation.
    pub fn would_go_back(&self, framework: &ObjectKey, component: &Digest) -> bool {
        let probation = self.probations.get(framework);
        probation.is_some_and(|it| it.before.component.as_ref() == Some(component))
    }

    /// The probation of a seat's component, where no turn of that has counted here yet.
    pub(crate) fn untried(&self, seat: &Seat) -> Option<&Probation> {
        let probation = self.probations.get(&seat.id.framework)?;
        (seat.said_at <= probation.since).then_some(probation)
    }

    /// The first seat in which a framework's new component has yet to have a turn that counts.
    pub fn untried_seat<'a>(&'a self, framework: &'a ObjectKey) -> Option<&'a SeatId> {
        let probation = self.probations.get(framework)?;
        let mut seats = self.seats_of(framework);
        let seat =
            seats.find(|it| self.untried(it).is_some() && probation.counts(&it.id.namespace));
        seat.map(|seat| &seat.id)
    }

    /// Whether a framework's probation has lasted long enough, and each seat has had its turn.
    pub fn has_served(&self, framework: &ObjectKey, now: ClusterTime) -> bool {
        let probation = self.probations.get(framework);
        probation.is_some_and(|it| it.until <= now) && self.untried_seat(framework).is_none()
    }

    /// What is to be said behind a turn of a seat, since only the leader knows of void ones: that
    /// its component on probation has begun to fail, or does so in no seat any more. Before a turn
    /// has counted there, the state tells enough.
    pub fn news_of_probation(&self, memory: &RoundMemory, seat: &SeatId) -> Option<FailFramework> {
        let key = &seat.framework;
        let (probation, framework) = (self.probations.get(key)?, self.frameworks.get(key)?);
        let failure = |seat: &Seat| {
            let id = &seat.id;
            let counts = probation.counts(&id.namespace) && self.untried(seat).is_none();
            let pause = memory.failing(self, id);
            let fault = &pause.filter(|it| counts && it.strikes > 0)?.fault;
            Some(format!("turns of {id} are void in its probation: {fault}"))
        };
        let cause = FaultCause::Failing;
        let reason = if framework.fault.is_none() {
            failure(self.seats.get(seat)?.as_ref())?
        } else {
            let mut seats = self.seats_of(key);
            (framework.cause == cause && seats.all(|it| failure(it.as_ref()).is_none()))
                .then(String::new)?
        };
        let component = framework.component.clone()?;
        Some(FailFramework::new(key.clone(), component, cause, &reason))
    }

    /// Refuses the first turn of a new component where it ends more tasks than its dry run did.
    /// Workloads to which something has happened since are not counted.
    ///
    /// # Errors
    /// It does.
    pub fn check_foretold(&self, seat: &SeatId, operations: &[Operation]) -> Result<(), TurnFault> {
        let probation = self.seats.get(seat).and_then(|seat| self.untried(seat));
        let Some(dry_run) = probation.map(|it| &it.dry_run) else {
            return Ok(());
        };
        let ended = operations.iter().filter_map(|operation| {
            let Op::Kill { task, .. } = &operation.op else {
                return None;
            };
            self.tasks.get(*task)
        });
        let mut is_still: BTreeMap<WorkloadId, bool> = BTreeMap::new();
        let ended = ended.filter(|task| {
            let is_still = is_still.entry(task.workload());
            let is_running = !task.state().is_terminal() && task.stop().is_none();
            is_running && *is_still.or_insert_with(|| self.is_as_in(dry_run, task.workload()))
        });
        let ends = u32::try_from(ended.count()).unwrap_or(u32::MAX);
        match dry_run.ends_in(&seat.namespace) {
            Some(foretold) if ends > foretold => Err(TurnFault::Unforeseen { ends, foretold }),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether a workload, its tasks and their agents are as a dry run has seen them.
    fn is_as_in(&self, dry_run: &DryRun, workload: WorkloadId) -> bool {
        let object = self.object_of(workload);
        object.is_some_and(|it| !it.is_removed && it.generation_since <= dry_run.time)
            && self.tasks_of(workload).all(|task| {
                let agent = self.agents.get(&task.agent());
                let stays = agent.is_some_and(|it| it.takes_tasks() && it.claim.is_none());
                task.changed() <= dry_run.index && (stays || task.state().is_terminal())
            })
    }

    /// Changes each seat of a framework.
    pub(crate) fn change_seats(&mut self, framework: &ObjectKey, change: impl Fn(&mut Seat)) {
        let seats: Vec<Arc<Seat>> = self.seats_of(framework).cloned().collect();
        for mut seat in seats.into_iter().map(Arc::unwrap_or_clone) {
            change(&mut seat);
            self.put_seat(seat);
        }
    }

    /// Ends a framework's probation, where it has one, and drops what was set aside.
    pub(crate) fn close_probation(&mut self, framework: &ObjectKey) {
        if self.probations.contains_key(framework) {
            self.put_probation(framework, None);
            self.change_seats(framework, |seat| seat.pairs_before = OrdMap::new());
        }
    }
}
