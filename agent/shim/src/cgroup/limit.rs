//! Sets a limit in a cgroup file and detects drift in it.

use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Limit {
    /// The cgroup's directory.
    pub path: PathBuf,
    /// `memory.limit_in_bytes`.
    pub file: String,
    /// What the file should contain.
    pub value: u64,
}

/// A limit that was changed out of band.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// `cgroup/memory.limit_in_bytes`.
    pub field: String,
    /// What the agent set.
    pub desired: Value,
    /// What is set now.
    pub live: Value,
}

impl Limit {
    /// Whether this node supports the limit: Linux without swap has no swap limit, and old versions
    /// cannot OOM-kill a whole cgroup.
    pub fn is_supported(&self) -> bool {
        let is_optional = matches!(self.file.as_str(), "memory.swap.max" | "memory.oom.group");
        !is_optional || self.path.join(&self.file).exists()
    }

    /// Writes it.
    pub fn set(&self) -> std::io::Result<()> {
        fs::write(self.path.join(&self.file), self.value.to_string())
    }

    /// Reads the limit back; `None` if it is unchanged or the cgroup is gone.
    pub fn difference(&self) -> Option<Difference> {
        let text = fs::read_to_string(self.path.join(&self.file)).ok()?;
        // `cpu.max` also shows its period.
        let live = text.split_whitespace().next().unwrap_or_default();
        if live.parse() == Ok(self.value) {
            return None;
        }
        Some(Difference {
            field: format!("cgroup/{}", self.file),
            desired: Value::from(self.value),
            live: live
                .parse::<u64>()
                .map_or_else(|_| Value::from(live), Value::from),
        })
    }
}
