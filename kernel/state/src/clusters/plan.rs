//! Derives the next step of each Environment from the reports of the other clusters.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{ENVIRONMENT, SourceSpec, source_name};
use kelson_model::id::{Digest, Index};
use kelson_model::ownership::{
    ClusterReport, ClusterRole, Deployment, EnvironmentReport, Observation, Ownership, Remote,
};
use kelson_model::quantity::Millis;
use kelson_model::source::SourceRecord;
use kelson_model::text;

use crate::command::OwnershipStep;
use crate::lifecycle::ownership::{is_confirmed, settled};
use crate::state::State;

/// The last attempt to read another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The index that this cluster's log had before the request was sent.
    pub began: Index,
    /// The report, or why there is none.
    pub answer: Result<ClusterReport, String>,
}

/// The readings of the configured clusters, by name. One that was not tried yet has none.
pub type Readings = BTreeMap<String, Reading>;

/// The Environments that have, or had, a `cluster`.
pub fn placed_environments(state: &State) -> impl Iterator<Item = String> {
    let names = state
        .objects_of_kind(ENVIRONMENT)
        .map(|it| source_name(it.0));
    names.filter(move |it| state.ownership(it).is_some() || state.declared_cluster(it).is_some())
}

/// Whether something waits for the next answer of another cluster.
pub fn is_urgent(state: &State) -> bool {
    let mut all = state
        .sources
        .values()
        .filter_map(|it| it.ownership.as_deref());
    all.any(|it| it.role == ClusterRole::Claiming && !it.observation.is_blocked)
}

/// The steps that are due, each with the name of its source.
pub fn next_steps(state: &State, readings: &Readings) -> Vec<(String, OwnershipStep)> {
    let soaks = soaks(state);
    let steps = placed_environments(state).filter_map(|source| {
        let record = state.sources.get(&source);
        let known = record.zip(state.ownership(&source));
        let step = match known.filter(|it| settled(state, state.index, &source) == *it.1) {
            Some((record, ownership)) => {
                let environment = Environment {
                    state,
                    readings,
                    record,
                    ownership,
                    declared: state.declared_cluster(&source),
                };
                environment.next_step(&soaks)?
            }
            None => OwnershipStep::Observe(Box::default()),
        };
        Some((source, step))
    });
    steps.collect()
}

/// Every duration for which an Environment or a step wants a version to soak.
fn soaks(state: &State) -> BTreeSet<Millis> {
    let specs = state.objects_of_kind(ENVIRONMENT).map(|it| &it.1.spec);
    let specs = specs.filter(|it| it.text().contains("\"soak\""));
    let mut all = BTreeSet::from([Millis(0)]);
    for spec in specs.filter_map(|it| SourceSpec::from_spec(it).ok()) {
        all.extend(spec.steps.iter().filter_map(|it| it.soak).chain(spec.soak));
    }
    all
}

fn waiting(message: String) -> Observation {
    Observation {
        message: text::message(&message),
        ..Observation::default()
    }
}

fn blocked(message: String) -> Observation {
    Observation {
        is_blocked: true,
        ..waiting(message)
    }
}

fn observe(found: Observation) -> Option<OwnershipStep> {
    Some(OwnershipStep::Observe(Box::new(found)))
}

/// An Environment whose stored role is the one that its declaration gives.
struct Environment<'a> {
    state: &'a State,
    readings: &'a Readings,
    record: &'a SourceRecord,
    ownership: &'a Ownership,
    declared: Option<String>,
}

impl<'a> Environment<'a> {
    fn next_step(&self, soaks: &BTreeSet<Millis>) -> Option<OwnershipStep> {
        let declared = self.declared.as_deref().unwrap_or_default();
        let step = match self.ownership.role {
            ClusterRole::Owner => observe(Observation::default()),
            ClusterRole::Elsewhere => observe(self.elsewhere(declared)?),
            ClusterRole::Claiming => self.claiming(),
            ClusterRole::Leaving => self.leaving(declared),
        }?;
        let OwnershipStep::Observe(mut found) = step else {
            return Some(step);
        };
        found.remote = self.remote();
        is_news(&self.ownership.observation, &found, soaks).then_some(OwnershipStep::Observe(found))
    }

    /// What the clusters that have answered report about it.
    fn reports(&self) -> impl Iterator<Item = (&'a str, &'a EnvironmentReport)> + use<'a> {
        let (readings, record) = (self.readings, self.record);
        readings.iter().filter_map(move |(name, reading)| {
            let report = reading.answer.as_ref().ok()?;
            Some((name.as_str(), report.environment(&record.name)?))
        })
    }

    fn report_of(&self, cluster: &str) -> Option<&'a EnvironmentReport> {
        self.reports().find(|it| it.0 == cluster).map(|it| it.1)
    }

    /// The other cluster that owns it. Of several, the named one counts, or else the latest.
    fn owner(&self) -> Option<(&'a str, &'a EnvironmentReport)> {
        let owners = self.reports().filter(|it| it.1.role.is_owner());
        owners.max_by_key(|it| (Some(it.0) == self.declared.as_deref(), it.1.epoch))
    }

    fn remote(&self) -> Option<Remote> {
        let (cluster, report) = self.owner().filter(|_| !self.ownership.role.is_owner())?;
        Some(Remote {
            cluster: cluster.to_owned(),
            epoch: report.epoch,
            deployment: report.deployment.clone(),
        })
    }

    /// Why a cluster has given no report; `Some(None)` if it has, and `None` until it was tried.
    fn silence(&self, cluster: &str) -> Option<Option<String>> {
        if self.state.other_clusters().all(|it| it != cluster) {
            let own = self.state.own_cluster();
            let own = own.map_or(String::new(), |it| format!(" (this is \"{it}\")"));
            return Some(Some(format!(
                "the cluster \"{cluster}\" is not configured here{own}; correct the name, or run \
                 `kelson config set cluster {cluster} url=URL token=@FILE`"
            )));
        }
        let error = self.readings.get(cluster)?.answer.as_ref().err();
        Some(error.map(|why| format!("the cluster \"{cluster}\" cannot be read: {why}")))
    }

    /// The hold of a cluster that cannot tell whether it is the named one.
    fn nameless(&self, declared: &str) -> Option<Observation> {
        let is_other = self.state.other_clusters().any(|it| it == declared);
        (self.state.own_cluster().is_none() && !is_other).then(|| {
            blocked(format!(
                "it names the cluster \"{declared}\", and this cluster has no name; if this is \
                 that cluster, run `kelson config set cluster {declared} self=true`"
            ))
        })
    }

    /// Adds the possibility to continue with `kelson confirm`.
    fn confirmable(&self, what: &str, message: String) -> Observation {
        let subject = format!("{} {} {what}", self.record.name, self.ownership.since);
        Observation {
            confirmation: Some(Digest::of(subject.as_bytes())),
            ..blocked(message)
        }
    }

    fn elsewhere(&self, declared: &str) -> Option<Observation> {
        if let Some(nameless) = self.nameless(declared) {
            return Some(nameless);
        }
        let silence = self.silence(declared)?;
        Some(waiting(match (self.owner(), silence) {
            (Some((owner, _)), _) if owner == declared => format!("it runs in \"{owner}\""),
            (Some((owner, _)), _) => format!("it names \"{declared}\", and runs in \"{owner}\""),
            (None, Some(why)) => format!("it does not run here, and {why}"),
            (None, None) => format!("the cluster \"{declared}\" has not deployed it yet"),
        }))
    }

    fn claiming(&self) -> Option<OwnershipStep> {
        if is_confirmed(self.record) {
            return Some(OwnershipStep::Claim(Vec::new()));
        }
        if let Some((owner, _)) = self.owner() {
            return self.arriving(owner);
        }
        let mut rivals = self
            .reports()
            .filter(|it| it.1.role == ClusterRole::Claiming);
        if let Some((rival, _)) = rivals.next() {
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
        let consequence = "to start it here without that cluster's data, confirm";
        if let Some((name, why)) = required
            .iter()
            .find_map(|it| Some((it, self.silence(it)??)))
        {
            let message = format!("it may still run in \"{name}\", and {why}; {consequence}");
            return observe(self.confirmable(name, message));
        }
        if self.state.may_have_unknown_owner(self.record) {
            let message = format!(
                "it had no `cluster` before, so another cluster may run it; add that one with \
                 `kelson config set cluster`, or {consequence}"
            );
            return observe(self.confirmable("", message));
        }
        let answered = self.readings.iter().filter(|it| it.1.answer.is_ok());
        let answered = answered.map(|(name, it)| (name.clone(), it.began));
        Some(OwnershipStep::Claim(answered.collect()))
    }

    /// The step of the named cluster while another one owns the Environment.
    fn arriving(&self, owner: &str) -> Option<OwnershipStep> {
        if self.declared.is_none() {
            let message = format!(
                "it runs in \"{owner}\", and has no `cluster` any more; set that again, or \
                 confirm to run a second copy here, with data of its own"
            );
            return observe(self.confirmable("copy", message));
        }
        observe(blocked(format!(
            "it runs in \"{owner}\", and cannot be moved; set `cluster: {owner}` again"
        )))
    }

    fn leaving(&self, declared: &str) -> Option<OwnershipStep> {
        if let Some(nameless) = self.nameless(declared) {
            return observe(nameless);
        }
        if let Some(why) = self.silence(declared)? {
            return observe(blocked(format!("it keeps running here, because {why}")));
        }
        match self.report_of(declared).filter(|it| it.role.is_owner()) {
            Some(it) if it.epoch > self.ownership.epoch || is_confirmed(self.record) => {
                Some(OwnershipStep::Evict(it.epoch))
            }
            Some(_) => {
                let message = format!(
                    "it was deployed both here and in \"{declared}\"; confirm to stop it here, \
                     which keeps its volumes as orphans"
                );
                observe(self.confirmable(declared, message))
            }
            None => observe(blocked(format!(
                "it keeps running here, and cannot be moved to \"{declared}\"; revert `cluster`"
            ))),
        }
    }
}

/// Whether findings are worth a log entry. The passing of time is, only if it completes a soak.
fn is_news(known: &Observation, found: &Observation, soaks: &BTreeSet<Millis>) -> bool {
    let summary = |observation: &Observation| {
        let mut observation = observation.clone();
        let remote = observation.remote.as_mut();
        let complete = remote.map(|it| take_complete(&mut it.deployment, soaks));
        (observation, complete)
    };
    summary(known) != summary(found)
}

/// Resets a deployment's clock, and returns how many versions had completed each soak by it.
fn take_complete(deployment: &mut Deployment, soaks: &BTreeSet<Millis>) -> Vec<usize> {
    let until = std::mem::take(&mut deployment.soaked_until);
    let complete = |soak: &Millis| {
        deployment
            .soak
            .due(*soak)
            .filter(|it| it.1 <= until)
            .count()
    };
    soaks.iter().map(complete).collect()
}
