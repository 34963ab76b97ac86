//! RecordRepository, with which the leader remembers a repository, and AcceptRepository, with which
//! a user overrides that memory.

use kelson_model::access::Role;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_store::AcceptRepository;
use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::KnownRepository;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Remembers the repository that a backup went to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordRepository {
    /// The BackupStore or Cluster.
    pub object: ObjectKey,
    /// Its repository, with the acceptance under which the backup began.
    pub known: Box<KnownRepository>,
}

form!(AcceptRepository { object });
form!(RecordRepository { object, known });

impl ClientCommand for AcceptRepository {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.object.to_string())
    }
}

/// The store of an object that has a repository, and its location.
fn store_of(state: &State, owner: &ObjectKey) -> Option<(String, String)> {
    let (_, store) = state.backup_repositories().find(|it| it.0 == owner)?;
    let spec = state.backup_store(&owner.namespace, &store).ok()?;
    Some((store, spec.location().ok()?))
}

pub(crate) fn accept(
    state: &mut State,
    context: &Context,
    command: &AcceptRepository,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let Some((store, location)) = store_of(state, key) else {
        return Err(refusal(
            Code::BackupRefused,
            format!("{key} has no repository"),
            "name a valid BackupStore, or a Cluster with `backup`",
        ));
    };
    let mut record = state.backups.get(key).cloned().unwrap_or_default();
    record.known = KnownRepository {
        location,
        accepted: context.index,
        ..KnownRepository::default()
    };
    state.put_backups(key, record);
    // Their last backups are not in the accepted repository.
    let users = state
        .backup_statuses()
        .filter(|it| match key.kind == BACKUP_STORE {
            true => it.object.namespace == key.namespace && it.store == store,
            false => it.object == *key,
        });
    for user in Vec::from_iter(users.map(|it| it.object.clone())) {
        let mut record = state.backups.get(&user).cloned().unwrap_or_default();
        record.requested = context.index;
        state.put_backups(&user, record);
    }
    Ok(context.done(None))
}

/// Ignores a backup that an acceptance or a change of the store has overtaken.
pub(crate) fn record(state: &mut State, context: &Context, command: &RecordRepository) -> Reply {
    let RecordRepository { object, known } = command;
    let mut record = state.backups.get(object).cloned().unwrap_or_default();
    if record.known.accepted == known.accepted
        && store_of(state, object).is_some_and(|it| it.1 == known.location)
    {
        record.known.clone_from(known);
        state.put_backups(object, record);
    }
    context.done(None)
}
