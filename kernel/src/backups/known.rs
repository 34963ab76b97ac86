//! Compares what a store holds with what the cluster remembers of it.

use std::collections::BTreeSet;

use kelson_model::backup_status::{BackupList, BackupStatus};
use kelson_model::cluster::CLUSTER;
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::object::ObjectKey;
use kelson_restic::{Access, Error, Expected, Summary, names_volume};
use kelson_state::command::{Command, RecordRepository};
use kelson_state::record::{KnownRepository, Volume};
use kelson_state::{Reply, State};

use super::repositories::store_key;
use crate::handle::kernel::Kernel;

/// Whether the repository of a BackupStore or Cluster must exist, and what else is known of it.
pub(super) fn expectation(state: &State, owner: &ObjectKey, location: &str) -> (bool, Expected) {
    let record = state.backups.get(owner).cloned().unwrap_or_default();
    let (known, status) = (record.known, record.repository);
    let is_here = known.location == location;
    let is_accepted = is_here && known.id.is_empty() && known.accepted != Index(0);
    let id = Some(known.id).filter(|it| !it.is_empty());
    let former_location =
        (id.is_some() && !is_here).then(|| match known.cluster == state.cluster {
            true => known.location,
            false => format!("{} before the cluster was restored", known.location),
        });
    let stores = state.backup_repositories();
    let stores = stores.filter_map(|(key, name)| state.backup_store(&key.namespace, &name).ok());
    let declared = BTreeSet::from_iter(stores.filter_map(|it| it.location().ok()));
    let is_used = is_here && id.is_some() || status.is_used && status.location == location;
    let expected = Expected {
        id: id.filter(|_| is_here),
        former_location,
        declared: declared
            .into_iter()
            .filter(|it| is_near(it, location))
            .collect(),
        is_accepted,
        acceptance: known.accepted,
        owner: format!("{}/{} -n {}", owner.kind, owner.name, owner.namespace),
    };
    (is_used && !is_accepted, expected)
}

/// Whether the scrub of a repository, or the restore test of a series in it, fails from damage.
pub(super) fn has_known_damage(state: &State, owner: &ObjectKey) -> bool {
    let is_damage = |error: &Option<String>| error.as_deref().is_some_and(Error::tells_of_damage);
    state.backups.iter().any(|(key, record)| {
        let is_stored_here = |it: &&BackupStatus| match key.kind == CLUSTER {
            true => key == owner,
            false => store_key(&key.namespace, &it.store) == *owner,
        };
        let failed = record
            .series
            .values()
            .filter(|it| is_damage(&it.test.error));
        key == owner && is_damage(&record.repository.scrub_error)
            || failed.filter(is_stored_here).count() > 0
    })
}

/// Whether `other` is below the parent of `location`.
fn is_near(other: &str, location: &str) -> bool {
    location
        .rsplit_once('/')
        .is_some_and(|it| other.starts_with(it.0))
}

/// Whether the list has the last verified backup of a series, and this cluster took it. Any newer
/// snapshot is then unverified. A restored cluster does not know the last backups of the old one.
fn has_last(state: &State, list: &BackupList, series: &BackupStatus) -> bool {
    let Some(last) = &series.last else {
        return false;
    };
    let mut own = list.items.iter().filter(|it| it.cluster == state.cluster);
    state.unfinished_restore.is_none() && own.any(|it| it.id.starts_with(&last.id))
}

fn series_in<'a>(
    state: &'a State,
    object: &ObjectKey,
    store: &'a str,
) -> impl Iterator<Item = &'a BackupStatus> + use<'a> {
    let all = state.backups.get(object).into_iter();
    all.flat_map(|it| it.series.values())
        .filter(move |it| it.store == store)
}

/// The error of a snapshot that may be the newest backup of an object.
pub(crate) fn blocks_restore<'a>(
    state: &State,
    object: &ObjectKey,
    store: &str,
    list: &'a BackupList,
) -> Option<&'a String> {
    let known = Vec::from_iter(series_in(state, object, store).filter(|it| it.last.is_some()));
    let is_complete = !known.is_empty() && known.iter().all(|it| has_last(state, list, it));
    list.errors.first().filter(|_| !is_complete)
}

/// The error of a snapshot that may be a backup of a new volume. A damaged one is taken to be of
/// another volume if this cluster was writing to the repository before the volume had to wait.
pub(crate) fn blocks_new_volume<'a>(
    state: &State,
    volume: &Volume,
    store: &str,
    list: &'a BackupList,
) -> Option<&'a String> {
    let is_own = |it: &&String| names_volume(it, &volume.object, &volume.name);
    if let Some(error) = list.errors.iter().find(is_own) {
        return Some(error);
    }
    let error = list.errors.first()?;
    let record = state
        .backups
        .get(&store_key(&volume.object.namespace, store));
    let is_writer = record.is_some_and(|it| it.repository.is_used)
        && list.items.iter().any(|it| it.cluster == state.cluster);
    // An outage of the store, whose error the hold quotes, says nothing about its backups.
    let is_outage = |hold: &str| {
        hold.split_once('(')
            .is_some_and(|it| !Error::tells_of_damage(it.1))
    };
    let has_waited = volume
        .hold
        .as_deref()
        .is_some_and(|it| !it.is_empty() && !is_outage(it));
    let had_backup = series_in(state, &volume.object, store)
        .any(|it| it.volume == volume.name && it.last.is_some() && !has_last(state, list, it));
    let is_foreign = Error::tells_of_damage(error) && is_writer && !has_waited && !had_backup;
    (!is_foreign).then_some(error)
}

impl Kernel {
    /// Remembers the repository that a backup went to. After a failure, the next backup does.
    pub(super) async fn remember_repository(
        &self,
        owner: &ObjectKey,
        access: &Access,
        saved: &Summary,
    ) {
        let state = self.state();
        let known = KnownRepository {
            location: access.location.clone(),
            id: saved.repository.chars().take(64).collect(),
            cluster: state.cluster.clone(),
            accepted: access.expected.acceptance,
        };
        let is_known = state.backups.get(owner).is_some_and(|it| it.known == known);
        if is_known || known.id.is_empty() || !state.has(Feature::RepositoryIds) {
            return;
        }
        drop(state);
        let command = Command::RecordRepository(RecordRepository {
            object: owner.clone(),
            known: Box::new(known),
        });
        let error = match self.propose(command).await {
            Ok(Reply::Refused(refusal)) => refusal.message,
            Ok(_) => return,
            Err(error) => error.to_string(),
        };
        tracing::warn!(%owner, error, "cannot record the ID of a repository");
    }
}
