//! The next step of an owner whose Environment names another cluster.

use kelson_model::cluster_move::{Arrival, Departure, DeparturePhase};
use kelson_model::id::Revision;
use kelson_model::ownership::{ClusterRole, Confirmation, EnvironmentReport};
use kelson_model::quantity::Bytes;

use super::environment::{Environment, Readings, blocked, observe, report_in, waiting};
use crate::command::{MoveStep, OwnershipStep};
use crate::lifecycle::departure::{MAX_COPYING, MAX_OFFERED, count_departures, may_release};
use crate::report::object_status;
use crate::state::State;

/// What the target of an Environment's move has last reported, if it has accepted that move.
pub fn target_of<'a>(
    state: &State,
    readings: &'a Readings,
    source: &str,
) -> Option<(&'a EnvironmentReport, &'a Arrival)> {
    let departure = state.ownership(source)?.departure.as_ref()?;
    let report = report_in(readings, &departure.to, source)?;
    let is_this = |it: &&Arrival| it.id == departure.id && Some(&*it.from) == state.own_cluster();
    Some((report, report.arrival.as_ref().filter(is_this)?))
}

/// The revision with which an Environment can stop, once the target is ready to run it.
pub fn ready_revision(state: &State, readings: &Readings, source: &str) -> Option<Revision> {
    let (report, _) = target_of(state, readings, source)?;
    let ready = report.ready_for.clone();
    let ready = ready.filter(|it| state.running_revision(source) == Some(it))?;
    rerun_warning(state, source).is_none().then_some(ready)
}

/// What a user must confirm before an Environment stops for a move.
pub fn rerun_warning(state: &State, source: &str) -> Option<String> {
    let job = state.unconfirmed_rerun(source, |it| object_status(state, it).is_done())?;
    Some(format!(
        "{job} would run again from its start after the move; delete it, or confirm"
    ))
}

impl Environment<'_> {
    /// The step before a move has begun.
    pub(super) fn leaving(&self, to: &str) -> Option<OwnershipStep> {
        let (state, source) = (self.state, self.source());
        if let Some(nameless) = self.nameless(to) {
            return observe(nameless);
        }
        if state.running_revision(source).is_none() && !state.has_deployed(source) {
            return Some(OwnershipStep::Evict(0));
        }
        if let Some(why) = self.silence(to)? {
            return observe(blocked(format!("it keeps running here, because {why}")));
        }
        let theirs = self.report_of(to);
        if let Some(owner) = theirs.filter(|it| it.role.is_owner()) {
            if owner.epoch > self.ownership.epoch || self.record.is_confirmed(Confirmation::Evict) {
                return Some(OwnershipStep::Evict(owner.epoch));
            }
            let message = format!(
                "it was deployed both here and in \"{to}\"; confirm to stop it here, which keeps \
                 its volumes as orphans"
            );
            return observe(self.confirmable(Confirmation::Evict, message));
        }
        if state.own_cluster().is_none() {
            return observe(blocked(format!(
                "it cannot move to \"{to}\" while this cluster has no name; run `kelson config set \
                 cluster NAME self=true` with the name that it has there"
            )));
        }
        if let Some(why) = state.departure_obstacle(source) {
            return observe(blocked(format!("it cannot move to \"{to}\": {why}")));
        }
        if let Some(message) = rerun_warning(state, source) {
            return observe(self.confirmable(Confirmation::Rerun, message));
        }
        let failure = self.ownership.failure.as_ref();
        if let Some(failure) = failure.filter(|it| self.now < it.retry_at()) {
            let (at, why) = (failure.retry_at(), &failure.message);
            return observe(waiting(format!(
                "its move to \"{to}\" is retried at {at}: {why}"
            )));
        }
        if theirs.is_none_or(|it| it.role != ClusterRole::Claiming) {
            let message = format!("it moves once \"{to}\" has that name and the same commit");
            return observe(waiting(message));
        }
        match count_departures(state).0 < MAX_OFFERED {
            true => Some(MoveStep::Offer(to.to_owned()).into()),
            false => observe(waiting(format!("its move to \"{to}\" is queued"))),
        }
    }

    /// The step of a move that is not released.
    pub(super) fn departing(&self, departure: &Departure) -> Option<OwnershipStep> {
        let (state, source, to) = (self.state, self.source(), &departure.to);
        let abort = |why: String| Some(MoveStep::Abort(departure.id, why).into());
        if let Some(why) = state.departure_failure(source, departure) {
            return abort(why);
        }
        // The schedules must not wait for a target that cannot take over.
        if departure.is_paused && ready_revision(state, self.readings, source).is_none() {
            return Some(MoveStep::Pause(departure.id, false).into());
        }
        if let Some(why) = self.silence(to)? {
            return match departure.phase == DeparturePhase::Stopping {
                true => abort(why),
                false => observe(blocked(format!("it keeps running here, because {why}"))),
            };
        }
        let theirs = self.report_of(to);
        let arrival = target_of(state, self.readings, source).map(|it| it.1);
        if let Some(arrival) = arrival.filter(|it| may_release(state, source, departure, it)) {
            return Some(MoveStep::Release(Box::new(arrival.clone())).into());
        }
        let is_wanted = theirs.is_some_and(|it| it.role == ClusterRole::Claiming);
        let is_offered = departure.phase == DeparturePhase::Offered;
        if arrival.is_none() && !(is_offered && is_wanted) {
            let why = theirs.and_then(|it| it.failure.as_deref());
            return abort(format!(
                "\"{to}\" has given up: {}",
                why.unwrap_or("it has no claim")
            ));
        }
        if is_offered && arrival.is_some() && count_departures(state).1 < MAX_COPYING {
            return Some(MoveStep::Start(departure.id).into());
        }
        let theirs = theirs?;
        if theirs.is_blocked && departure.phase != DeparturePhase::Stopping {
            return observe(blocked(format!(
                "its move waits for \"{to}\": {}",
                theirs.message
            )));
        }
        if departure.phase != DeparturePhase::Stopping
            && let Some(message) = rerun_warning(state, source)
        {
            return observe(self.confirmable(Confirmation::Rerun, message));
        }
        if let Some(job) = state
            .running_cron_job(source)
            .filter(|_| departure.is_paused)
        {
            return observe(waiting(format!(
                "its move to \"{to}\" waits for a run of {job} to finish, and its schedules are \
                 paused; `kelson jobs cancel` ends the run"
            )));
        }
        let [done, total] =
            [departure.progress.0, departure.progress.1].map(|it| Bytes(it).humanize());
        let doing = match departure.phase {
            DeparturePhase::Offered if arrival.is_some() => "queued".to_owned(),
            DeparturePhase::Offered => "offered".to_owned(),
            DeparturePhase::Copying => {
                format!("{done} of {total} copied; there, {}", theirs.message)
            }
            DeparturePhase::Stopping | DeparturePhase::Released => "switching".to_owned(),
        };
        observe(waiting(format!("it is moving to \"{to}\": {doing}")))
    }
}
