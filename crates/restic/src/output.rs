//! Reads restic's output. Before version 0.17.1 its JSON omits the text of errors, so those
//! versions, whose wording no longer changes, are read as plain text.

use kelson_model::backup_status::BackupProgress;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{Error, ErrorKind};

/// A new snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Its ID, or a prefix of it.
    pub id: String,
    /// The bytes of its content.
    pub size: u64,
    /// The bytes that were new to the repository.
    pub added: u64,
    /// The ID of the repository. Older agents leave it empty.
    #[serde(default)]
    pub repository: String,
}

impl Summary {
    /// Takes a line of standard output, and returns the progress that it reports.
    pub(crate) fn read(&mut self, line: &str) -> Option<BackupProgress> {
        if let Ok(json) = serde_json::from_str::<Value>(line) {
            let number = |name: &str| json.get(name).and_then(Value::as_u64).unwrap_or(0);
            if let Some(id) = json.get("snapshot_id").and_then(Value::as_str) {
                (self.id, self.size, self.added) = (
                    id.to_owned(),
                    number("total_bytes_processed"),
                    number("data_added"),
                );
            }
            let done = number("bytes_done").max(number("bytes_restored"));
            return (done > 0).then(|| BackupProgress {
                done,
                total: number("total_bytes"),
            });
        }
        let words: Vec<&str> = line.split([' ', ',']).filter(|it| !it.is_empty()).collect();
        let mut sizes = words.windows(2).filter_map(size);
        match *words.as_slice() {
            ["snapshot", id, "saved"] if id.bytes().all(|it| it.is_ascii_hexdigit()) => {
                id.clone_into(&mut self.id)
            }
            ["processed", ..] => self.size = sizes.next()?,
            ["Added", ..] => self.added = sizes.next()?,
            _ if line.starts_with('[') => {
                return Some(BackupProgress {
                    done: sizes.next()?,
                    total: sizes.next().unwrap_or(0),
                });
            }
            _ => {}
        }
        None
    }
}

/// Parses a number and a unit, such as `3.000 MiB`.
fn size(words: &[&str]) -> Option<u64> {
    let [number, unit] = words else { return None };
    let power = ["B", "KiB", "MiB", "GiB", "TiB"]
        .iter()
        .position(|it| it == unit)?;
    Some((number.parse::<f64>().ok()? * (1_u64 << (10 * power)) as f64) as u64)
}

/// A line of standard error.
pub(crate) enum Complaint {
    /// One file could not be read or restored.
    File(String),
    /// A request to the store has failed and is repeated.
    Retry {
        request: String,
        error: String,
    },
    Other(String),
}

impl Complaint {
    pub(crate) fn read(line: &str) -> Option<Self> {
        if let Ok(json @ Value::Object(_)) = serde_json::from_str(line) {
            let text = |at: &str| Some(json.pointer(at)?.as_str()?.trim().to_owned());
            return match text("/during").as_deref() {
                // The scan only estimates the total.
                Some("scan") => None,
                Some(_) => Some(Self::File(
                    text("/error/message").unwrap_or(line.to_owned()),
                )),
                None => text("/message").map(Self::Other),
            };
        }
        if let Some(error) = line
            .strip_prefix("error: ")
            .or(line.strip_prefix("ignoring error for "))
        {
            return Some(Self::File(error.to_owned()));
        }
        if let Some((request, rest)) = line.split_once(" returned error, retrying after ") {
            let error = rest.split_once(": ").map_or(rest, |it| it.1).to_owned();
            return Some(Self::Retry {
                request: request.to_owned(),
                error,
            });
        }
        (!line.is_empty() && !line.starts_with("scan: ")).then(|| Self::Other(line.to_owned()))
    }
}

/// Whether a file was deleted or replaced during a backup, which is normal in a volume in use.
pub(crate) fn has_vanished(error: &str) -> bool {
    [
        "no such file or directory",
        "not a directory",
        "too many levels of symbolic links",
        "refusing to archive",
    ]
    .iter()
    .any(|it| error.ends_with(it))
        || error.contains("readlink ") && error.ends_with("invalid argument")
}

/// Whether the store lacks a file.
pub(crate) fn is_absent(error: &str) -> bool {
    error.contains("no such file") || error.contains("does not exist")
}

/// Whether a restored file's owner does not exist in this user namespace.
pub(crate) fn is_unmapped_owner(error: &str) -> bool {
    error.contains("lchown ") && error.ends_with("invalid argument")
}

/// Whether a restore could not set or remove a label of SELinux, IMA or the like.
pub(crate) fn is_security_label(error: &str) -> bool {
    let operation = error.rsplit_once(": ").map_or(error, |it| it.0);
    let name = operation.rsplit(' ').next().unwrap_or_default();
    operation.contains("xattr.L") && name.starts_with("security.") && name != "security.capability"
}

/// Whether `check` reports a pack that is missing, or has another size than the index says.
pub(crate) fn is_bad_pack(warning: &str) -> bool {
    warning.starts_with("pack ")
}

/// The pack that `check` has downloaded and found not to match its hash.
pub(crate) fn altered_pack(warning: &str) -> Option<&str> {
    let rest = warning
        .strip_prefix("Pack ID does not match, want ")
        .or_else(|| {
            let rest = warning.strip_prefix("pack ");
            rest.filter(|it| it.contains("unexpected pack id"))
        })?;
    rest.get(..64)
        .filter(|it| it.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Whether the store has refused to delete a file.
pub(crate) fn is_failed_deletion(warning: &str) -> bool {
    warning.starts_with("unable to remove ") && warning.ends_with(" from the repository")
}

/// A snapshot that restic has skipped without failing. One that cannot be fetched comes before a
/// damaged one, since it may be of use later.
pub(crate) fn unreadable_snapshot(warnings: &[String]) -> Option<Error> {
    let skipped = warnings.iter().filter(|it| {
        (it.starts_with("Ignoring ") || it.contains("could not load snapshot")) && !is_absent(it)
    });
    let errors = skipped.map(|it| Error::classify(std::slice::from_ref(it)));
    let mut error = errors.min_by_key(|it| it.kind == ErrorKind::Damaged)?;
    if error.kind == ErrorKind::Damaged {
        error.message += "; move that file out of the folder `snapshots`";
    }
    Some(error)
}
