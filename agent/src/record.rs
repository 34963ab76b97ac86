//! The records of a task that only the agent reads in full: its order and its notes.
//! `kelson_shim::record` has the others, and the guarantees of all.

use std::path::Path;

use kelson_agent_core::{StopNote, TaskNote, TaskOrder};
pub use kelson_shim::record::LogLimit;
pub(crate) use kelson_shim::record::{
    EXITED, ExitedRecord, LOCK, LOGS, ProcessName, RECORD_VERSION, RUNNING, RecordError,
    RunningRecord, SPEC, WORK, read_bounded, read_record, remove_record, replace_record, sync,
    write_record,
};
pub(crate) use kelson_shim::spec::{Installed, Spec};
use serde::{Deserialize, Serialize};

use crate::driver::NetworkRecord;

/// What a running task's agent leaves to the next one.
const NOTES: &str = "notes.json";

/// `spec.json`: what to run, written by the agent. Like all records of a task it leaves out what
/// says nothing, and what only a later agent knows is passed over: whoever goes back to an earlier
/// one keeps the tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SpecRecord {
    pub(crate) version: u32,
    /// For an agent that takes over.
    pub(crate) order: TaskOrder,
    /// For the shim.
    pub(crate) launch: Spec,
    /// The private network of a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<NetworkRecord>,
}

/// `notes.json`: what a running task's agent leaves to the next one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NotesRecord {
    pub(crate) version: u32,
    /// Its moments are of this start of the machine.
    pub(crate) boot_id: String,
    pub(crate) note: TaskNote,
}

/// Keeps what the next agent must know. It is not synced: where the machine dies, the task dies
/// too.
pub(crate) fn write_notes(
    directory: &Path,
    boot_id: &str,
    note: TaskNote,
) -> Result<(), RecordError> {
    let record = NotesRecord {
        version: RECORD_VERSION,
        boot_id: boot_id.to_owned(),
        note,
    };
    replace_record(directory, NOTES, &record)
}

/// Reads what the agent before has noted on this start of the machine; what cannot be read was not
/// noted.
pub(crate) fn read_notes(directory: &Path, boot_id: &str) -> Option<TaskNote> {
    let record = read_record::<NotesRecord>(directory, NOTES).ok()??;
    (record.boot_id == boot_id).then_some(record.note)
}

/// What was noted of a stop, at whichever start of the machine: its moment says nothing, but why
/// it was does.
pub(crate) fn read_stop(directory: &Path) -> Option<StopNote> {
    let record = read_record::<NotesRecord>(directory, NOTES).ok()??;
    record.note.stop
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::fs;

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::volumes::{LABEL, LabelRecord};

    fn reads_as_it_was_written<T>(golden: &str, name: &str)
    where
        T: Serialize + DeserializeOwned,
    {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(name), golden).unwrap();
        let record: T = read_record(directory.path(), name).unwrap().unwrap();
        write_record(directory.path(), name, &record).unwrap();
        let written: serde_json::Value =
            serde_json::from_slice(&fs::read(directory.path().join(name)).unwrap()).unwrap();
        assert_eq!(
            written,
            serde_json::from_str::<serde_json::Value>(golden).unwrap()
        );
    }

    #[test]
    fn records_of_version_1_are_read_and_written_as_they_stand_in_the_golden_files() {
        reads_as_it_was_written::<SpecRecord>(include_str!("../golden/spec-1.json"), SPEC);
        reads_as_it_was_written::<SpecRecord>(include_str!("../golden/spec-1-ports.json"), SPEC);
        reads_as_it_was_written::<SpecRecord>(include_str!("../golden/spec-1-launch.json"), SPEC);
        reads_as_it_was_written::<SpecRecord>(include_str!("../golden/spec-1-volumes.json"), SPEC);
        reads_as_it_was_written::<SpecRecord>(include_str!("../golden/spec-1-ordered.json"), SPEC);
        let label = include_str!("../golden/volume-1.json");
        reads_as_it_was_written::<LabelRecord>(label, LABEL);
        let ended = include_str!("../golden/exited-1-ports.json");
        reads_as_it_was_written::<ExitedRecord>(ended, EXITED);
        let fenced = include_str!("../golden/exited-1-fenced.json");
        reads_as_it_was_written::<ExitedRecord>(fenced, EXITED);
        reads_as_it_was_written::<RunningRecord>(include_str!("../golden/running-1.json"), RUNNING);
        reads_as_it_was_written::<ExitedRecord>(include_str!("../golden/exited-1.json"), EXITED);
        reads_as_it_was_written::<NotesRecord>(include_str!("../golden/notes-1.json"), NOTES);
    }

    #[test]
    fn what_only_a_later_agent_knows_keeps_no_task_from_being_read() {
        let golden = include_str!("../golden/spec-1.json");
        let mut later: serde_json::Value = serde_json::from_str(golden).unwrap();
        for place in ["", "/order", "/launch", "/launch/groups"] {
            let fields = later.pointer_mut(place).unwrap().as_object_mut().unwrap();
            fields.insert("later".to_owned(), true.into());
        }
        let read: SpecRecord = serde_json::from_value(later).unwrap();
        let known: SpecRecord = serde_json::from_str(golden).unwrap();
        assert_eq!(read, known);
    }

    #[test]
    fn notes_of_another_start_of_the_machine_are_none() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_notes(directory.path(), "a"), None);
        let note = TaskNote::default();
        write_notes(directory.path(), "a", note.clone()).unwrap();
        assert_eq!(read_notes(directory.path(), "a"), Some(note));
        assert_eq!(read_notes(directory.path(), "b"), None);
        fs::write(directory.path().join(NOTES), "{").unwrap();
        assert_eq!(read_notes(directory.path(), "a"), None);
    }

    #[test]
    fn another_version_is_refused_by_its_number() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(
            directory.path().join(EXITED),
            r#"{"version":2,"shape":"new"}"#,
        )
        .unwrap();
        let error = read_record::<ExitedRecord>(directory.path(), EXITED).unwrap_err();
        assert!(
            matches!(error, RecordError::Version { found: 2, .. }),
            "{error}"
        );
        assert!(
            read_record::<ExitedRecord>(directory.path(), SPEC)
                .unwrap()
                .is_none()
        );
    }
}
