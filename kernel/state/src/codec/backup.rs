//! Encodings of backup records.

use kelson_model::backup_status::{BackupMethod, BackupProgress, BackupStatus, CompletedBackup};
use kelson_model::backup_test::{BackupTestStatus, CompletedRestore, RestoreResult, RunningTest};

use crate::record::{BackupRecord, KnownRepository, RepositoryStatus};

numbers!(BackupMethod, "method of a backup" { 0 = Live, 1 = Quiesced, 2 = Dump, 3 = Snapshot });
numbers!(RestoreResult, "result of a restore" { 0 = Restored, 1 = Passed, 2 = FilesOnly });

form!(BackupRecord {
    series,
    requested,
    repository,
    test_requested since 5,
    known since 5,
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
    served,
    test since 5,
});
form!(BackupTestStatus {
    last,
    error,
    schedule,
    due,
    waiting,
    late,
    running,
    passed_generation,
    served
});
form!(RunningTest { agent, task });
form!(CompletedRestore {
    backup,
    time,
    result,
    note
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
form!(KnownRepository {
    location,
    id,
    cluster,
    accepted
});
