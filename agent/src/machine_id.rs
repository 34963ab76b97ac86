//! Binds a data directory to the host's machine ID, so that a copy cannot impersonate the agent.
//!
//! *Caveats:* hosts without an ID, or with the same one, are indistinguishable.

use std::fs;
use std::path::Path;

use kelson_model::id::Digest;
use serde::{Deserialize, Serialize};

use crate::config::AgentError;
use crate::record::{RECORD_VERSION, RecordError, read_record, write_record};

const FILE: &str = "machine.json";
/// The file with the host's ID.
const MACHINE_ID: &str = "/etc/machine-id";

/// `machine.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MachineRecord {
    version: u32,
    /// A hash, because the ID itself is confidential.
    machine: String,
}

/// Binds an unbound data directory to this host.
///
/// # Errors
/// It belongs to another host, or cannot be used.
pub(crate) fn bind(root: &Path) -> Result<(), AgentError> {
    bind_to(root, &fs::read_to_string(MACHINE_ID).unwrap_or_default())
}

fn bind_to(root: &Path, id: &str) -> Result<(), AgentError> {
    let record = |error: RecordError| AgentError::Record(error.to_string());
    // OS images have an empty file, or this placeholder, until their first boot.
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
    fn a_directory_binds_to_the_first_machine_id_and_rejects_others() {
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
