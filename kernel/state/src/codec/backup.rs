//! Encodings of backup records and their commands.

use kelson_model::backup_status::{
    BackupMethod, BackupProgress, BackupStatus, CompletedBackup, CreateBackup,
};

use crate::command::{DeclareAllLost, RecordBackups};
use crate::record::{BackupRecord, RepositoryStatus};

numbers!(BackupMethod, "method of a backup" { 0 = Live, 1 = Quiesced, 2 = Dump, 3 = Snapshot });

form!(BackupRecord {
    series,
    requested,
    repository
});
form!(RepositoryStatus {
    location,
    is_used,
    scrubbed,
    scrubs,
    error,
    scrub_error,
    key,
    predecessors,
});
form!(BackupStatus {
    object,
    volume,
    slot,
    store,
    schedule,
    due,
    last,
    error,
    paused,
    running,
    late,
    served
});
form!(CompletedBackup {
    id,
    time,
    duration,
    method,
    size,
    added
});
form!(BackupProgress { done, total });
form!(CreateBackup { object });
form!(RecordBackups {
    object,
    series,
    repository
});
form!(DeclareAllLost { agents });
