//! One Environment, as this cluster stores it and as the others have reported it.

use std::collections::BTreeMap;

use kelson_model::id::Index;
use kelson_model::ownership::{
    ClusterReport, Confirmation, EnvironmentReport, Observation, Ownership, Remote,
};
use kelson_model::source::SourceRecord;
use kelson_model::text;
use kelson_model::time::WallTime;

use crate::command::OwnershipStep;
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

/// The error of a reading whose cluster has another name than its entry.
pub fn misnamed(name: &str) -> String {
    format!("it calls itself \"{name:.63}\"")
}

/// What a cluster has last reported about an Environment.
pub(super) fn report_in<'a>(
    readings: &'a Readings,
    cluster: &str,
    source: &str,
) -> Option<&'a EnvironmentReport> {
    readings
        .get(cluster)?
        .answer
        .as_ref()
        .ok()?
        .environment(source)
}

pub(super) fn waiting(message: String) -> Observation {
    Observation {
        message: text::message(&message),
        ..Observation::default()
    }
}

pub(super) fn blocked(message: String) -> Observation {
    Observation {
        is_blocked: true,
        ..waiting(message)
    }
}

pub(super) fn observe(found: Observation) -> Option<OwnershipStep> {
    Some(OwnershipStep::Observe(Box::new(found)))
}

/// An Environment whose stored role is the one that its declaration gives.
pub(super) struct Environment<'a> {
    pub(super) state: &'a State,
    pub(super) readings: &'a Readings,
    pub(super) record: &'a SourceRecord,
    pub(super) ownership: &'a Ownership,
    pub(super) declared: Option<String>,
    pub(super) now: WallTime,
}

impl<'a> Environment<'a> {
    pub(super) fn source(&self) -> &'a str {
        &self.record.name
    }

    /// What the clusters that have answered report about it.
    pub(super) fn reports(
        &self,
    ) -> impl Iterator<Item = (&'a str, &'a EnvironmentReport)> + use<'a> {
        let (readings, record) = (self.readings, self.record);
        readings.iter().filter_map(move |(name, reading)| {
            let report = reading.answer.as_ref().ok()?;
            Some((name.as_str(), report.environment(&record.name)?))
        })
    }

    pub(super) fn report_of(&self, cluster: &str) -> Option<&'a EnvironmentReport> {
        report_in(self.readings, cluster, self.source())
    }

    /// The other cluster that owns it. Of several, the named one counts, or else the latest.
    pub(super) fn owner(&self) -> Option<(&'a str, &'a EnvironmentReport)> {
        let owners = self.reports().filter(|it| it.1.role.is_owner());
        owners.max_by_key(|it| (Some(it.0) == self.declared.as_deref(), it.1.epoch))
    }

    pub(super) fn remote(&self) -> Option<Remote> {
        let (cluster, report) = self.owner().filter(|_| !self.ownership.role.is_owner())?;
        let all = self.readings.get(cluster)?.answer.as_ref().ok()?;
        let is_forwarded = self.ownership.forward_to.is_some();
        Some(Remote {
            ingresses: all
                .ingresses
                .iter()
                .filter(|_| is_forwarded)
                .cloned()
                .collect(),
            cluster: cluster.to_owned(),
            epoch: report.epoch,
            deployment: report.deployment.clone(),
        })
    }

    /// Why a cluster has given no report; `Some(None)` if it has, and `None` until it was tried.
    pub(super) fn silence(&self, cluster: &str) -> Option<Option<String>> {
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
    pub(super) fn nameless(&self, declared: &str) -> Option<Observation> {
        let is_other = self.state.other_clusters().any(|it| it == declared);
        (self.state.own_cluster().is_none() && !is_other).then(|| {
            blocked(format!(
                "it names the cluster \"{declared}\", and this cluster has no name; if this is \
                 that cluster, run `kelson config set cluster {declared} self=true`"
            ))
        })
    }

    /// A hold that `kelson confirm` releases.
    pub(super) fn confirmable(&self, what: Confirmation, message: String) -> Observation {
        Observation {
            confirmation: Some(self.ownership.digest(what)),
            ..blocked(message)
        }
    }
}
