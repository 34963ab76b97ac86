//! Converts a task's resources to cgroup limits.

use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_shim::cgroup::{Cgroup, CgroupVersion, Limit};

/// Maximum number of processes and threads per task.
const MAX_PIDS: u64 = 16_384;
/// Linux rounds memory limits to whole pages.
const PAGE: u64 = 4096;

/// The limits to set in a task's cgroups.
pub(super) fn plan_limits(groups: &[Cgroup], cpus: MilliCpus, memory: Bytes) -> Vec<Limit> {
    let mut out = Vec::new();
    for group in groups {
        let mut add = |file: &str, value: u64| {
            out.push(Limit {
                path: group.path.clone(),
                file: file.to_owned(),
                value,
            });
        };
        let shares = (cpus.0.saturating_mul(1024) / 1000).clamp(2, 262_144);
        match group.version {
            CgroupVersion::V1 => {
                if group.has("memory") {
                    add("memory.limit_in_bytes", memory.0 / PAGE * PAGE);
                }
                if group.has("cpu") {
                    add("cpu.shares", shares);
                }
            }
            CgroupVersion::V2 => {
                if group.has("memory") {
                    add("memory.max", memory.0 / PAGE * PAGE);
                    // A task over its limit is killed instead of swapped, and as a whole, since a
                    // partly killed task is broken.
                    add("memory.swap.max", 0);
                    add("memory.oom.group", 1);
                }
                if group.has("cpu") {
                    add("cpu.weight", 1 + (shares - 2) * 9999 / 262_142);
                }
            }
        }
        if group.has("pids") {
            add("pids.max", MAX_PIDS);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::fs;
    use std::path::PathBuf;

    use serde_json::Value;

    use super::*;

    fn group(version: CgroupVersion, controllers: &[&str]) -> Cgroup {
        Cgroup {
            version,
            controllers: controllers.iter().map(|name| (*name).to_owned()).collect(),
            path: PathBuf::from("/g"),
        }
    }

    #[test]
    fn resources_map_to_v1_and_v2_files() {
        let limits = |group: Cgroup| {
            plan_limits(&[group], MilliCpus(500), Bytes(64 << 20))
                .into_iter()
                .map(|limit| (limit.file, limit.value))
                .collect::<Vec<_>>()
        };
        let all = ["memory", "cpu", "pids"];
        assert_eq!(
            limits(group(CgroupVersion::V1, &all)),
            [
                ("memory.limit_in_bytes".to_owned(), 64 << 20),
                ("cpu.shares".to_owned(), 512),
                ("pids.max".to_owned(), MAX_PIDS)
            ]
        );
        assert_eq!(
            limits(group(CgroupVersion::V2, &all)),
            [
                ("memory.max".to_owned(), 64 << 20),
                ("memory.swap.max".to_owned(), 0),
                ("memory.oom.group".to_owned(), 1),
                ("cpu.weight".to_owned(), 20),
                ("pids.max".to_owned(), MAX_PIDS)
            ]
        );
        assert!(limits(group(CgroupVersion::V2, &[])).is_empty());
    }

    #[test]
    fn an_unsupported_limit_is_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let limit = |file: &str| Limit {
            path: directory.path().to_owned(),
            file: file.to_owned(),
            value: 1,
        };
        assert!(limit("memory.max").is_supported());
        assert!(!limit("memory.oom.group").is_supported());
        fs::write(directory.path().join("memory.oom.group"), "0").unwrap();
        assert!(limit("memory.oom.group").is_supported());
    }

    #[test]
    fn a_manually_changed_limit_is_detected_and_reverted() {
        let directory = tempfile::tempdir().unwrap();
        let limit = Limit {
            path: directory.path().to_owned(),
            file: "memory.max".to_owned(),
            value: 4096,
        };
        limit.set().unwrap();
        assert_eq!(limit.difference(), None);
        fs::write(directory.path().join("memory.max"), "max\n").unwrap();
        assert_eq!(limit.difference().unwrap().live, Value::from("max"));
        limit.set().unwrap();
        assert_eq!(limit.difference(), None);
    }
}
