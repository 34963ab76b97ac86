//! Reads and writes a task's durable records: its specification, start and exit.
//!
//! *Guarantees*: a record is atomic, even across a power cut: it is written under a temporary name,
//! synced and renamed, and the directory is synced. `running.json` exists before the program
//! starts, and `exited.json` before the shim exits, unless it got SIGTERM. Space for `exited.json`
//! is reserved before the program starts, so that a full disk loses no exit status. The shim sees a
//! complete `spec.json` and syncs it before either of those; until then, a power cut may tear it.
//! `notes.json` is atomic too, but survives only an agent restart, not a reboot.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The version of all three records.
pub const RECORD_VERSION: u32 = 1;
/// The disk space reserved for an exit record.
const EXIT_RESERVED_BYTES: u64 = 8192;
/// Maximum size of a record, in bytes.
const MAX_RECORD: u64 = 16 << 20;

/// The task's specification.
pub const SPEC: &str = "spec.json";
/// The start record.
pub const RUNNING: &str = "running.json";
/// The exit record.
pub const EXITED: &str = "exited.json";
/// Held by the shim while it lives.
pub const LOCK: &str = "shim.lock";
/// The shim's control pipe.
pub const CONTROL: &str = "control";
/// A link to the secrets in the shim's memory, if the task has any.
pub const SECRETS: &str = "secrets";
/// Links to the namespaces that the shim holds open.
pub const NAMESPACES: &str = "ns";
/// The task's own directory.
pub const WORK: &str = "work";
/// The link to the scratch directories of the task's instance.
pub const SCRATCH: &str = "scratch";
/// The directory of the task's logs.
pub const LOGS: &str = "logs";

/// A record could not be written or read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RecordError {
    #[error("{path}: {source}", path = .path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("{path}: {source}", path = .path.display())]
    Json {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    #[error("{path}: larger than {MAX_RECORD} bytes", path = .0.display())]
    TooLarge(PathBuf),
    #[error("{path}: version {found}, and this agent reads version {RECORD_VERSION}", path = .path.display())]
    Version { path: PathBuf, found: u32 },
}

/// How much of a task's output is kept, per stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogLimit {
    /// The size at which a file is rotated, in bytes.
    pub bytes: u64,
    /// The number of files to keep, including the current one.
    pub files: u32,
}

impl Default for LogLimit {
    fn default() -> Self {
        Self {
            bytes: 10 << 20,
            files: 3,
        }
    }
}

/// Identifies a process in a way that is safe against PID reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProcessIdentity {
    /// Its ID.
    pub pid: u32,
    /// Field 22 of /proc/PID/stat: clock ticks since boot.
    pub start_ticks: u64,
}

/// `running.json`: what was started, written by the shim before the gate opens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunningRecord {
    /// The format version.
    pub version: u32,
    /// The boot that the process IDs belong to.
    pub boot_id: String,
    /// The shim.
    pub shim: ProcessIdentity,
    /// The program.
    pub task: ProcessIdentity,
    /// Unix time.
    pub started_at_ms: u64,
    /// The index of the init step that `task` is; absent for the main program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<usize>,
}

/// `exited.json`: how the task exited, written by the shim.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExitedRecord {
    /// The format version.
    pub version: u32,
    /// The exit status, if it exited.
    pub code: Option<i32>,
    /// The signal that killed it.
    pub signal: Option<i32>,
    /// Whether its memory limit killed it.
    pub oom: bool,
    /// Whether it was asked to stop.
    pub by_agent: bool,
    /// Whether it was fenced because its agent's lease expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fenced: bool,
    /// The error, if the program could not be started.
    pub not_started: Option<String>,
    /// After a port conflict, the ports in the agent's range that other processes hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken_ports: Vec<u16>,
    /// The number of processes that had to be killed after the program exited.
    pub orphans: u32,
    /// User-mode CPU time of the program and its reaped children.
    pub user_ms: u64,
    /// The same in kernel mode.
    pub system_ms: u64,
    /// Peak memory use of the whole task, if a cgroup tracks it.
    pub max_memory_bytes: Option<u64>,
    /// Unix time.
    pub ended_at_ms: u64,
    /// The init step that the task ended in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
}

/// Writes a file atomically and durably.
pub fn write_durably(directory: &Path, name: &str, content: &[u8]) -> Result<(), RecordError> {
    let path = directory.join(name);
    let temporary = temporary(directory, name);
    let write = || -> std::io::Result<()> {
        let mut file = open_temporary(&temporary)?;
        file.set_len(0)?;
        file.write_all(content)?;
        kelson_atomic_file::commit(&file, &temporary, &path)
    };
    write().map_err(|source| RecordError::Io { path, source })
}

/// Makes the content of a file durable, or the names in a directory.
pub fn sync(path: &Path) -> Result<(), RecordError> {
    let synced = File::open(path).and_then(|opened| opened.sync_all());
    synced.map_err(|source| RecordError::Io {
        path: path.to_owned(),
        source,
    })
}

/// The path of a record before it is renamed into place.
fn temporary(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!(".{name}.new"))
}

fn open_temporary(path: &Path) -> std::io::Result<File> {
    fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
}

/// Reserves disk space for the exit record.
pub fn reserve_exit(directory: &Path) -> Result<(), RecordError> {
    let path = temporary(directory, EXITED);
    let reserve = || -> std::io::Result<()> {
        let mut file = open_temporary(&path)?;
        match fallocate(&file, FallocateFlags::empty(), 0, EXIT_RESERVED_BYTES) {
            Ok(()) => Ok(()),
            // Without fallocate, writing zeros reserves the space.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {
                let size = usize::try_from(EXIT_RESERVED_BYTES).unwrap_or_default();
                file.write_all(&vec![0u8; size])?;
                file.sync_all()
            }
            Err(error) => Err(error.into()),
        }
    };
    reserve().map_err(|source| RecordError::Io { path, source })
}

/// Writes the exit record into its reserved space: atomically, durably, and even on a full disk.
pub fn write_exit(directory: &Path, record: &ExitedRecord) -> Result<(), RecordError> {
    let content = to_json(directory, EXITED, record)?;
    let path = directory.join(EXITED);
    let temporary = temporary(directory, EXITED);
    let write = || -> std::io::Result<()> {
        let mut file = open_temporary(&temporary)?;
        file.write_all(&content)?;
        file.set_len(content.len() as u64)?;
        kelson_atomic_file::commit(&file, &temporary, &path)
    };
    write().map_err(|source| RecordError::Io { path, source })
}

/// Replaces a record atomically, without syncing. Two files alternate, so from the third write on
/// no new disk space is needed.
pub fn replace_record<T: Serialize>(
    directory: &Path,
    name: &str,
    record: &T,
) -> Result<(), RecordError> {
    let content = to_json(directory, name, record)?;
    let (path, temporary) = (directory.join(name), temporary(directory, name));
    let write = || -> std::io::Result<()> {
        let mut file = open_temporary(&temporary)?;
        file.write_all(&content)?;
        file.set_len(content.len() as u64)?;
        // The exchange fails on the first write, or if the file system does not support it.
        match renameat_with(CWD, &temporary, CWD, &path, RenameFlags::EXCHANGE) {
            Ok(()) => Ok(()),
            Err(_) => fs::rename(&temporary, &path),
        }
    };
    write().map_err(|source| RecordError::Io { path, source })
}

/// Deletes a record and its alternate file.
pub fn remove_record(directory: &Path, name: &str) {
    // A missing or leftover file is harmless.
    let _ = fs::remove_file(directory.join(name));
    let _ = fs::remove_file(temporary(directory, name));
}

/// Syncs `spec.json` and the task directory's own entry. The file's entry is synced with that of
/// the next record.
pub fn sync_spec(directory: &Path) -> Result<(), RecordError> {
    sync(&directory.join(SPEC))?;
    sync(&directory.join(".."))
}

/// Writes a record atomically and durably.
pub fn write_record<T: Serialize>(
    directory: &Path,
    name: &str,
    record: &T,
) -> Result<(), RecordError> {
    write_durably(directory, name, &to_json(directory, name, record)?)
}

fn to_json<T: Serialize>(directory: &Path, name: &str, record: &T) -> Result<Vec<u8>, RecordError> {
    serde_json::to_vec(record).map_err(|source| RecordError::Json {
        path: directory.join(name),
        source,
    })
}

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

/// Reads a record, if it exists.
pub fn read_record<T: DeserializeOwned>(
    directory: &Path,
    name: &str,
) -> Result<Option<T>, RecordError> {
    let path = directory.join(name);
    let Some(content) = read_bounded(&path)? else {
        return Ok(None);
    };
    let json = |source| RecordError::Json {
        path: path.clone(),
        source,
    };
    let versioned: Versioned = serde_json::from_slice(&content).map_err(json)?;
    if versioned.version != RECORD_VERSION {
        return Err(RecordError::Version {
            path,
            found: versioned.version,
        });
    }
    serde_json::from_slice(&content).map(Some).map_err(json)
}

/// Reads a file of at most 16 MiB, if it exists.
pub fn read_bounded(path: &Path) -> Result<Option<Vec<u8>>, RecordError> {
    let io = |source| RecordError::Io {
        path: path.to_owned(),
        source,
    };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io(error)),
    };
    // `Take` has no size hint, so an empty vector would start with reads of a few bytes.
    let mut content = Vec::with_capacity(4096);
    file.take(MAX_RECORD + 1)
        .read_to_end(&mut content)
        .map_err(io)?;
    if content.len() as u64 > MAX_RECORD {
        return Err(RecordError::TooLarge(path.to_owned()));
    }
    Ok(Some(content))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_exit_record_fits_its_reserved_space_and_reads_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        reserve_exit(path).unwrap();
        assert!(read_record::<ExitedRecord>(path, EXITED).unwrap().is_none());
        let record = ExitedRecord {
            version: RECORD_VERSION,
            not_started: Some("\u{1}".repeat(1000)),
            ..ExitedRecord::default()
        };
        assert!(serde_json::to_vec(&record).unwrap().len() as u64 <= EXIT_RESERVED_BYTES);
        write_exit(path, &record).unwrap();
        assert_eq!(read_record(path, EXITED).unwrap(), Some(record));
    }
}
