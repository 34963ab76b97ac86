//! The log files that a node follows.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::record::{Labels, RecordType};

/// A log that its writer may rotate by renaming `PATH` to `PATH.1`, and so on.
#[derive(Debug)]
pub struct LogFile {
    /// The newest file, on the same file system as the queues.
    pub path: PathBuf,
    /// The labels of its records.
    pub labels: Labels,
}

/// Logs by the name of their stream.
pub(crate) type LogFiles = BTreeMap<String, Arc<LogFile>>;

#[derive(Debug, Default)]
pub(crate) struct Followed {
    pub(crate) files: Mutex<LogFiles>,
    pub(crate) access_logs: Mutex<Option<PathBuf>>,
}

impl Followed {
    /// Blocks.
    pub(crate) fn list(&self) -> LogFiles {
        let mut files = self.files.lock().clone();
        let directory = self.access_logs.lock().clone();
        for entry in directory
            .into_iter()
            .flat_map(std::fs::read_dir)
            .flatten()
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".jsonl") {
                files.insert(
                    name,
                    Arc::new(LogFile {
                        path: entry.path(),
                        labels: Labels::new(RecordType::Access, &[]),
                    }),
                );
            }
        }
        files
    }
}
