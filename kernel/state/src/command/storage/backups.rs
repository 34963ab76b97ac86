//! A user's CreateBackup and TestBackup, and RecordBackups, with which the leader reports on both.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_status::{BackupStatus, CreateBackup};
use kelson_model::backup_test::{RestoreResult, TestBackup};
use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{KnownRepository, RepositoryStatus, SeriesName};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Updates the backup record of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordBackups {
    /// The owner.
    pub object: ObjectKey,
    /// The series that have changed. One without a status is removed.
    pub series: Vec<(SeriesName, Option<BackupStatus>)>,
    /// Its repository.
    pub repository: Box<RepositoryStatus>,
}

form!(CreateBackup { object });
form!(TestBackup { object });
form!(RecordBackups {
    object,
    series,
    repository
});

impl ClientCommand for TestBackup {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.object.to_string())
    }
}

impl ClientCommand for CreateBackup {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.object.to_string())
    }
}

pub(crate) fn create(
    state: &mut State,
    context: &Context,
    command: &CreateBackup,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let Some(object) = state.objects.get(key) else {
        return Err(refusal(
            Code::NoSuchObject,
            format!("there is no {key}"),
            "see `kelson status`",
        ));
    };
    let targets = state.backup_targets(key);
    if targets.values().all(|it| it.paused.is_some()) {
        let hint = match object.shared_volumes().next() {
            Some(name) => format!("a shared Volume has its own backups: `kelson backup create Volume/{name}`"),
            None => "a volume needs `backup: {store: NAME}` and a task that has run; see `kelson backup status`".to_owned(),
        };
        let why = targets
            .values()
            .find_map(|it| it.paused)
            .unwrap_or("it has no data with `backup`");
        return Err(refusal(
            Code::BackupRefused,
            format!("cannot back up {key}: {why}"),
            hint,
        ));
    }
    let mut dependencies = state.own_dependencies(key);
    dependencies.retain(|it| !state.backup_targets(it).is_empty());
    for key in dependencies.iter().chain([key]) {
        let mut record = state.backups.get(key).cloned().unwrap_or_default();
        record.requested = context.index;
        state.put_backups(key, record);
    }
    Ok(context.done(None))
}

pub(crate) fn test(
    state: &mut State,
    context: &Context,
    command: &TestBackup,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let mut record = state.backups.get(key).cloned().unwrap_or_default();
    if record.series.values().all(|it| it.last.is_none()) {
        return Err(refusal(
            Code::BackupRefused,
            format!("cannot test the backups of {key}: it has none"),
            "run `kelson backup create --wait` first; see `kelson backup status`",
        ));
    }
    record.test_requested = context.index;
    state.put_backups(key, record);
    Ok(context.done(None))
}

pub(crate) fn record(state: &mut State, context: &Context, command: &RecordBackups) -> Reply {
    let key = &command.object;
    let mut record = state.backups.get(key).cloned().unwrap_or_default();
    // The objects whose reported status changes.
    let mut affected =
        BTreeSet::from_iter((record.repository != *command.repository).then(|| key.clone()));
    record.repository.clone_from(&command.repository);
    // The object no longer has a repository.
    if record.repository.location.is_empty() {
        record.known = KnownRepository::default();
    }
    for (name, status) in &command.series {
        let before = match status {
            Some(status) => record.series.insert(name.clone(), status.clone()),
            None => record.series.remove(name),
        };
        let problems = |it: &Option<BackupStatus>| {
            it.as_ref()
                .map(|it| {
                    (
                        it.error.is_some(),
                        it.late,
                        it.test.error.is_some(),
                        it.test.late,
                    )
                })
                .unwrap_or_default()
        };
        if problems(&before) != problems(status) {
            let stores = before.iter().chain(status);
            affected.extend(
                stores.map(|it| ObjectKey::new(BACKUP_STORE, key.namespace.clone(), &it.store)),
            );
            affected.insert(key.clone());
        }
        let change = before.as_ref().zip(status.as_ref());
        let events = [change.and_then(event), change.and_then(test_event)];
        for (reason, message) in events.into_iter().flatten() {
            state.push_event(context.event(reason, Some(key), message));
        }
    }
    if record
        .series
        .values()
        .all(|it| it.served >= record.requested)
    {
        record.requested = Index(0);
    }
    if record
        .series
        .values()
        .all(|it| it.test.served >= record.test_requested)
    {
        record.test_requested = Index(0);
    }
    state.put_backups(key, record);
    for key in affected {
        if let Some(object) = state.objects.get(&key).cloned() {
            state.put_object(Arc::unwrap_or_clone(object));
        }
    }
    context.done(None)
}

/// Routine successes and repeated failures are left out, since they would displace other events.
fn event((before, after): (&BackupStatus, &BackupStatus)) -> Option<(&'static str, String)> {
    let (subject, is_answer) = (after.subject(), after.served > before.served);
    if let Some(error) = after
        .error
        .as_ref()
        .filter(|_| is_answer || before.error.is_none())
    {
        return Some((
            "BackupFailed",
            format!("the backup of {subject} failed: {error}"),
        ));
    }
    if after.late && !before.late {
        return Some(("BackupLate", format!("the backup of {subject} is late")));
    }
    let is_notable = is_answer || before.error.is_some() || before.late || before.last.is_none();
    let last = after
        .last
        .as_ref()
        .filter(|_| is_notable && after.last != before.last)?;
    Some((
        "BackupCompleted",
        format!("backup {} of {subject} is complete", last.id),
    ))
}

fn test_event((before, after): (&BackupStatus, &BackupStatus)) -> Option<(&'static str, String)> {
    let (subject, before, after) = (after.subject(), &before.test, &after.test);
    let is_answer = after.served > before.served;
    if let Some(error) = &after.error {
        let message = format!("the restore test of {subject} failed: {error}");
        return (is_answer || before.error.is_none()).then_some(("BackupTestFailed", message));
    }
    if after.late && !before.late {
        let message = format!("the restore test of {subject} is late");
        return Some(("BackupTestLate", message));
    }
    let last = after.last.as_ref().filter(|_| after.last != before.last)?;
    let is_new = before.last.as_ref().map(|it| it.result) != Some(last.result);
    let note = last.note.as_ref().map(|it| format!(": {it}"));
    let message = format!(
        "backup {} of {subject} was restored in a test{}",
        last.backup,
        note.unwrap_or_default()
    );
    let is_notable = is_answer || is_new || before.error.is_some() || before.late;
    (is_notable && last.result != RestoreResult::Restored).then_some(("BackupTested", message))
}
