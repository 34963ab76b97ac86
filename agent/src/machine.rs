//! The machine that a data directory belongs to: a copy of it must not speak as the same agent.
//!
//! *Caveats:* machines that have no id, or the same one, are not told apart.

use std::fs;
use std::path::Path;

use kelson_model::id::Digest;
use serde::{Deserialize, Serialize};

use crate::config::AgentError;
use crate::record::{RECORD_VERSION, RecordError, read_record, write_record};

const FILE: &str = "machine.json";
/// Where a machine says which one it is.
const MACHINE_ID: &str = "/etc/machine-id";

/// `machine.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MachineRecord {
    version: u32,
    /// A hash: the id itself is not to be shown.
    machine: String,
}

/// Lets a data directory that belongs to no machine belong to this one.
///
/// # Errors
/// It belongs to another one, or cannot be used.
pub(crate) fn bind(root: &Path) -> Result<(), AgentError> {
    bind_to(root, &fs::read_to_string(MACHINE_ID).unwrap_or_default())
}

fn bind_to(root: &Path, id: &str) -> Result<(), AgentError> {
    let record = |error: RecordError| AgentError::Record(error.to_string());
    // Images have an empty file, or this word, until they are started.
    let id = Some(id.trim()).filter(|id| !matches!(*id, "" | "uninitialized"));
    let own = id.map(|id| Digest::of(format!("kelson agent {id}").as_bytes()).to_string());
    let known = read_record::<MachineRecord>(root, FILE).map_err(record)?;
    match (known, own) {
        (None, None) => Ok(()),
        (None, Some(machine)) => {
            let version = RECORD_VERSION;
            write_record(root, FILE, &MachineRecord { version, machine }).map_err(record)
        }
        (Some(known), Some(own)) if known.machine == own => Ok(()),
        (Some(_), _) => Err(AgentError::OtherMachine {
            path: root.to_owned(),
            record: root.join(FILE),
        }),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_directory_takes_the_first_machine_that_has_an_id_and_no_other() {
        let directory = tempfile::tempdir().unwrap();
        for id in ["", "uninitialized\n", "3d12\n", "3d12"] {
            bind_to(directory.path(), id).unwrap();
        }
        for other in ["9c7c\n", ""] {
            let error = bind_to(directory.path(), other).unwrap_err();
            assert!(matches!(error, AgentError::OtherMachine { .. }), "{error}");
        }
        bind_to(directory.path(), "3d12\n").unwrap();
    }
}
