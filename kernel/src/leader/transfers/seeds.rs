//! Fills the new volumes of a preview from the backups of the object that its fleet names.
//!
//! *Guarantees*: only that object's backups are read, and none that it requires a mask for. A
//! volume starts empty only if they are readable and have none for it.

use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_status::Backup;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::volume_transfer::{
    BackupOrigin, ChangeVolumes, RestoreQuery, RestoreVolumes, TransferPhase,
};
use kelson_state::command::Command;
use kelson_state::{Reply, State};

use crate::backups::{restored_object, select};
use crate::handle::leader_term::LeaderTerm;

/// The pause after a failed restore, each of which downloads the whole backup.
const RETRY_AFTER: Millis = Millis(10 * 60_000);

/// Starts the restore of an object's empty volumes. Returns whether `origin` has a backup for any.
///
/// # Errors
/// Why they have to wait.
pub(super) async fn seed(
    leader: &LeaderTerm,
    (key, origin): (&ObjectKey, &ObjectKey),
    agent: AgentId,
) -> Result<bool, String> {
    check_last_restore(leader, key)?;
    let mut backups: Vec<Backup> = Vec::new();
    let stores = stores_of(&leader.state(), origin);
    for store in stores {
        let listed = leader.list_backups(&origin.namespace, &store, Some(agent));
        let unreadable = |why: &str| format!("cannot read the store {store}: {why}");
        let listed = listed.await.map_err(|why| unreadable(&why))?;
        if let Some(why) = listed.errors.first() {
            return Err(unreadable(why));
        }
        backups.extend(listed.items.into_iter().filter(|it| it.object == *origin));
    }
    let Some(request) = request(&leader.state(), (key, origin), backups)? else {
        return Ok(false);
    };
    let command = Command::ChangeVolumes(ChangeVolumes::Restore(Box::new(request)));
    if let Reply::Refused(refusal) = leader.propose(command).await.map_err(|it| it.to_string())? {
        return Err(refusal.message);
    }
    Ok(true)
}

fn check_last_restore(leader: &LeaderTerm, key: &ObjectKey) -> Result<(), String> {
    let (state, now) = (leader.state(), leader.wall());
    let own = state.transfers.values().filter(|it| it.object == *key);
    let failed = own.max_by_key(|it| it.id).filter(|it| {
        let is_recent = it
            .ended
            .is_some_and(|at| now.0.saturating_sub(at.0) < RETRY_AFTER.0);
        it.phase == TransferPhase::Failed && is_recent
    });
    match failed {
        Some(failed) => Err(format!(
            "{}; it is retried after {RETRY_AFTER}",
            failed.message
        )),
        None => Ok(()),
    }
}

/// The names of the stores in an object's namespace.
fn stores_of(state: &State, origin: &ObjectKey) -> Vec<String> {
    let all = state.backup_repositories();
    let own = all.filter(|it| it.0.kind == BACKUP_STORE && it.0.namespace == origin.namespace);
    own.map(|it| it.1).collect()
}

/// The restore of the volumes that have a backup, and neither data nor a transfer.
fn request(
    state: &State,
    (key, origin): (&ObjectKey, &ObjectKey),
    backups: Vec<Backup>,
) -> Result<Option<RestoreVolumes>, String> {
    if backups.is_empty() {
        return Err("it has no backups".to_owned());
    }
    let query = RestoreQuery {
        only_missing: true,
        ..RestoreQuery::default()
    };
    let mut selection = select(state, key, &query, backups, false)?;
    selection.retain(|(slot, _), _| state.transfer_of(key, *slot).is_none());
    if let Some(backup) = selection.values().find(|it| needs_mask(state, it)) {
        return Err(format!(
            "its volume '{}' has a `backup.mask`, and the branch's code could read the data before \
             that runs; restore a masked copy into an object without one, and name that in \
             `each.restoreFrom`",
            backup.volume
        ));
    }
    let restored = restored_object(state, &(key.clone(), selection), None);
    Ok((!restored.volumes.is_empty()).then(|| RestoreVolumes {
        object: restored.object,
        from: origin.namespace.clone(),
        to: None,
        volumes: restored.volumes,
        emptied: restored.emptied,
        only_missing: true,
        dependencies: Vec::new(),
    }))
}

/// Whether the object that was backed up declares a mask, which would run in the branch's task.
fn needs_mask(state: &State, backup: &Backup) -> bool {
    // Whether a dump can be loaded depends on the target.
    let files = BackupOrigin {
        dump: None,
        mask: Some(true),
        ..backup.into()
    };
    let commands = state.restore_commands(&backup.object, &backup.volume, &files);
    commands
        .ok()
        .flatten()
        .is_some_and(|it| !it.masks.is_empty())
}
