//! The next step of a cluster that an Environment names, but that does not own it.

use std::collections::BTreeSet;

use kelson_model::cluster_move::{Arrival, Departure, DeparturePhase, MovingStore};
use kelson_model::id::AgentId;
use kelson_model::ownership::{ClusterRole, Confirmation, EnvironmentReport, Observation};

use super::environment::{Environment, Readings, blocked, misnamed, observe, report_in, waiting};
use super::fit::fit;
use crate::command::{MoveStep, OwnershipStep};
use crate::lifecycle::arrival::{Admission, key_obstacle, may_activate};
use crate::state::State;

const TAKEOVER: &str = "to start it here without that cluster's latest data, confirm";

/// The source's record of the move that an Environment is arriving with, as it was last read.
pub fn departure_of<'a>(
    state: &State,
    readings: &'a Readings,
    source: &str,
) -> Option<&'a Departure> {
    let arrival = state.ownership(source)?.arrival.as_ref()?;
    let departure = report_in(readings, &arrival.from, source)?
        .departure
        .as_ref();
    departure.filter(|it| it.id == arrival.id && Some(&*it.to) == state.own_cluster())
}

/// The stores of an arriving Environment, each with the agents that would back up to it.
pub fn arriving_stores(
    state: &State,
    readings: &Readings,
    source: &str,
) -> Option<Vec<(MovingStore, BTreeSet<AgentId>)>> {
    let arrival = state.ownership(source)?.arrival.as_ref()?;
    let stores = &report_in(readings, &arrival.from, source)?.stores;
    let with_agents = |store: &MovingStore| {
        let own = arrival
            .volumes
            .iter()
            .filter(|it| store.volumes.contains(&it.0));
        let agents = own.filter_map(|it| Some(state.volumes.get(&it.1)?.agent));
        (store.clone(), BTreeSet::from_iter(agents))
    };
    Some(stores.iter().map(with_agents).collect())
}

impl Environment<'_> {
    /// Claims it if a user has confirmed that, and otherwise asks.
    fn claim_if_confirmed(&self, what: Confirmation, message: String) -> Option<OwnershipStep> {
        match self.record.is_confirmed(what) {
            true => Some(OwnershipStep::Claim(Vec::new())),
            false => observe(self.confirmable(what, message)),
        }
    }

    /// The step while no move is in progress.
    pub(super) fn claiming(&self) -> Option<OwnershipStep> {
        if let Some((owner, report)) = self.owner() {
            return self.awaiting_offer(owner, report);
        }
        let is_rival =
            |it: &EnvironmentReport| it.role == ClusterRole::Claiming || it.arrival.is_some();
        if let Some((rival, report)) = self.reports().find(|it| is_rival(it.1)) {
            if report.arrival.is_some() && report.is_blocked {
                let message = format!("\"{rival}\" cannot take it over; {TAKEOVER}");
                return self.claim_if_confirmed(Confirmation::Takeover, message);
            }
            let message = format!(
                "the cluster \"{rival}\" also claims it, and may be at another commit; see \
                 `kelson status` there"
            );
            return observe(waiting(message));
        }
        let is_fresh = |name: &str| {
            let reading = self.readings.get(name);
            reading.is_some_and(|it| it.began >= self.ownership.since)
        };
        let required = self.state.possible_owners(self.record);
        let Some(required) = required.filter(|_| self.state.other_clusters().all(is_fresh)) else {
            let message = "checking that no other cluster runs it".to_owned();
            let is_new = self.ownership.observation.message.is_empty();
            return observe(waiting(message)).filter(|_| is_new);
        };
        if let Some(why) = self.hidden_owner() {
            return self.claim_if_confirmed(Confirmation::Takeover, format!("{why}; {TAKEOVER}"));
        }
        if let Some((name, why)) = required
            .iter()
            .find_map(|it| Some((it, self.silence(it)??)))
        {
            let message = format!("it may still run in \"{name}\", and {why}; {TAKEOVER}");
            return self.claim_if_confirmed(Confirmation::Takeover, message);
        }
        if self.state.may_have_unknown_owner(self.record) {
            let message = format!(
                "it had no `cluster` before, so another cluster may run it; add that one with \
                 `kelson config set cluster`, or {TAKEOVER}"
            );
            return self.claim_if_confirmed(Confirmation::Takeover, message);
        }
        let answered = self.readings.iter().filter(|it| it.1.answer.is_ok());
        let answered = answered.map(|(name, it)| (name.clone(), it.began));
        Some(OwnershipStep::Claim(answered.collect()))
    }

    /// Why it may have an owner although no report names one.
    fn hidden_owner(&self) -> Option<String> {
        let twin = self.state.own_cluster().map(misnamed);
        let is_twin = |error: &String| Some(error) == twin.as_ref();
        let mut readings = self.readings.iter();
        if let Some((name, _)) = readings.find(|it| it.1.answer.as_ref().is_err_and(is_twin)) {
            return Some(format!(
                "the cluster at the `url` of \"{name}\" has the same name as this one, and may run \
                 it; rename one of them"
            ));
        }
        let (witness, _) = self
            .reports()
            .find(|it| it.1.deployment.applied.is_some())?;
        Some(format!(
            "\"{witness}\" sees it run in a cluster that this one cannot read, or that has the same \
             name"
        ))
    }

    fn awaiting_offer(&self, owner: &str, report: &EnvironmentReport) -> Option<OwnershipStep> {
        if self.declared.is_none() {
            let message = format!(
                "it runs in \"{owner}\", and has no `cluster` any more; set that again, or confirm \
                 to run a second copy here, with data of its own"
            );
            return self.claim_if_confirmed(Confirmation::SecondCopy, message);
        }
        let offer = report.departure.as_ref().filter(|it| {
            it.phase == DeparturePhase::Offered && Some(&*it.to) == self.state.own_cluster()
        });
        let Some((offer, inventory)) = offer.zip(report.inventory.as_ref()) else {
            let message = match report.role == ClusterRole::Leaving && report.departure.is_none() {
                true => format!("it runs in \"{owner}\": {}", report.message),
                false => format!("it runs in \"{owner}\", which has not offered it yet"),
            };
            return observe(Observation {
                is_blocked: report.is_blocked && report.departure.is_none(),
                ..waiting(message)
            });
        };
        match fit(self.state, self.source(), inventory) {
            Ok(fit) => {
                let admission = Admission {
                    id: offer.id,
                    from: owner.to_owned(),
                    volumes: fit.volumes,
                    needs: fit.needs,
                };
                Some(MoveStep::Receive(Box::new(admission)).into())
            }
            Err(lacks) => observe(cannot_run(&lacks.join("; "))),
        }
    }

    /// The step of a move whose standby volumes exist.
    pub(super) fn arriving(&self, arrival: &Arrival) -> Option<OwnershipStep> {
        let (state, from) = (self.state, &arrival.from);
        let is_wanted = self.ownership.role == ClusterRole::Claiming;
        let failure = state.arrival_failure(arrival);
        let unwanted = (!is_wanted).then(|| "its `cluster` has changed".to_owned());
        if let Some(why) = failure
            .clone()
            .or(unwanted)
            .filter(|_| !arrival.is_prepared)
        {
            return Some(MoveStep::Reject(arrival.since, why).into());
        }
        if let Some(why) = self.silence(from)? {
            let message = format!("its move from \"{from}\" waits, because {why}");
            return match is_wanted {
                true => self
                    .claim_if_confirmed(Confirmation::Takeover, format!("{message}; {TAKEOVER}")),
                false => observe(waiting(message)),
            };
        }
        let Some(departure) = departure_of(state, self.readings, self.source()) else {
            let asked = self.readings.get(from)?.began;
            return (asked >= arrival.since).then(|| MoveStep::Discard(asked).into());
        };
        if may_activate(state, arrival, departure) {
            let epoch = self.report_of(from)?.epoch;
            return Some(MoveStep::Activate(Box::new(departure.clone()), epoch).into());
        }
        let running = self.report_of(from)?.deployment.applied.as_ref();
        let preflight = self.record.outlook.preflight.as_ref();
        let preflight = preflight.filter(|it| Some(&it.revision) == running);
        let obstacle = preflight.and_then(|it| Some((it.obstacle.as_deref()?, it.is_failure)));
        observe(
            match (failure.or_else(|| self.lost_capacity(arrival)), obstacle) {
                (Some(why), _) => cannot_run(&why),
                (None, Some((why, true))) => cannot_run(why),
                (None, Some((why, false))) => {
                    waiting(format!("it is arriving from \"{from}\": {why}"))
                }
                (None, None) => waiting(format!("it is arriving from \"{from}\"")),
            },
        )
    }

    /// Only disk is reserved, so other tasks and objects may have taken the rest since the offer.
    fn lost_capacity(&self, arrival: &Arrival) -> Option<String> {
        let state = self.state;
        let volumes = || {
            arrival
                .volumes
                .iter()
                .filter_map(|it| state.volumes.get(&it.1))
        };
        let full = arrival.needs.iter().find(|(id, needs)| {
            let there = volumes().find(|it| it.agent == *id);
            let both = state.agents.get(id).zip(there);
            !both.is_some_and(|(agent, it)| {
                agent.is_schedulable() && agent.free_for(&it.object.namespace).fits(needs)
            })
        });
        full.map(|(id, needs)| format!("{id} has its volumes, but cannot take its tasks ({needs})"))
            .or_else(|| volumes().find_map(|it| key_obstacle(state, self.source(), &it.object)))
    }
}

fn cannot_run(why: &str) -> Observation {
    blocked(format!("the cluster cannot run it: {why}"))
}
