//! Converts a task's resources to cgroup limits.

use std::sync::LazyLock;

use kelson_agent_core::TaskOrder;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::template::TaskTemplate;
use kelson_shim::cgroup::{Cgroup, CgroupVersion, Limit};

/// Maximum number of processes and threads per task.
const MAX_PIDS: u64 = 16_384;
/// Linux rounds memory limits to whole pages.
const PAGE: u64 = 4096;

/// What a task may use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Allowance {
    pub(super) cpu_share: MilliCpus,
    pub(super) cpu_limit: Option<MilliCpus>,
    pub(super) memory_limit: Option<Bytes>,
    pub(super) pids: Option<u64>,
}

impl Allowance {
    pub(super) fn of(order: &TaskOrder) -> Self {
        let template = &order.template;
        // cgroup v1 rejects a quota above its parent's, which would have no effect anyway.
        let is_reachable = |limit: &MilliCpus| {
            std::thread::available_parallelism()
                .map_or(true, |it| limit.0 <= it.get() as u64 * 1000)
        };
        Self {
            // A nice value counts only within a cgroup.
            cpu_share: match order.copy_of.is_some_and(|it| it.is_low_priority) {
                true => MilliCpus(0),
                false => template.resources.cpus,
            },
            cpu_limit: template.cpu_limit().filter(is_reachable),
            memory_limit: template.memory_limit(),
            pids: template.limits.pids,
        }
    }
}

/// The OOM score adjustment of a task that may exceed its memory request. Linux adds the usage in
/// thousandths of all memory, so if eviction comes too late, the largest excess is killed first.
pub(crate) fn burst_oom_score(template: &TaskTemplate) -> Option<u64> {
    static TOTAL: LazyLock<u64> = LazyLock::new(crate::capacity::usable_memory);
    let request = template.resources.memory;
    (template.memory_limit() != Some(request))
        .then(|| 1000 - (request.0.saturating_mul(1000) / (*TOTAL).max(1)).min(700))
}

/// The limits to set in a task's cgroups.
pub(super) fn plan_limits(groups: &[Cgroup], allowance: Allowance) -> Vec<Limit> {
    let memory = allowance.memory_limit.map(|it| it.0 / PAGE * PAGE);
    // Microseconds in each period of 100 ms. Linux accepts no less than 1 ms.
    let quota = allowance
        .cpu_limit
        .map(|it| it.0.saturating_mul(100).max(1000));
    let mut out = Vec::new();
    for group in groups {
        let mut add = |file: &str, value: u64| {
            out.push(Limit {
                path: group.path.clone(),
                file: file.to_owned(),
                value,
            });
        };
        let shares = (allowance.cpu_share.0.saturating_mul(1024) / 1000).clamp(2, 262_144);
        match group.version {
            CgroupVersion::V1 => {
                if group.has("memory")
                    && let Some(memory) = memory
                {
                    add("memory.limit_in_bytes", memory);
                }
                if group.has("cpu") {
                    add("cpu.shares", shares);
                    if let Some(quota) = quota {
                        add("cpu.cfs_quota_us", quota);
                    }
                }
            }
            CgroupVersion::V2 => {
                if group.has("memory") {
                    if let Some(memory) = memory {
                        add("memory.max", memory);
                    }
                    // A task over its limit is killed instead of swapped, and as a whole, since a
                    // partly killed task is broken.
                    add("memory.swap.max", 0);
                    add("memory.oom.group", 1);
                }
                if group.has("cpu") {
                    add("cpu.weight", 1 + (shares - 2) * 9999 / 262_142);
                    if let Some(quota) = quota {
                        add("cpu.max", quota);
                    }
                }
            }
        }
        if group.has("pids") {
            add("pids.max", allowance.pids.unwrap_or(MAX_PIDS).min(MAX_PIDS));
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
    fn the_copy_of_a_scheduled_restore_test_has_the_lowest_cpu_weight() {
        let mut order: TaskOrder = serde_json::from_value(serde_json::json!({
            "task": 7, "generation": 1, "name": "db.0", "namespace": "default", "kind": "Service",
            "workload": "db", "ports": {}, "enforceDrift": false, "environment": {},
            "template": {"run": {"command": "db"}, "resources": {"cpus": "8", "memory": "1Gi", "disk": "0"}},
        }))
        .unwrap();
        let mut weights = |is_low_priority| {
            order.copy_of = Some(kelson_agent_core::CopyOf {
                task: order.task,
                address: std::net::Ipv4Addr::LOCALHOST,
                uses_host_programs: false,
                is_low_priority,
            });
            let groups = [CgroupVersion::V1, CgroupVersion::V2].map(|it| group(it, &["cpu"]));
            let limits = plan_limits(&groups, Allowance::of(&order));
            Vec::from_iter(limits.iter().map(|it| it.value))
        };
        assert_eq!(weights(false), [8192, 313]);
        assert_eq!(weights(true), [2, 1]);
    }

    #[test]
    fn resources_map_to_v1_and_v2_files() {
        let limits = |group: Cgroup| {
            plan_limits(
                &[group],
                Allowance {
                    cpu_share: MilliCpus(500),
                    cpu_limit: Some(MilliCpus(1500)),
                    memory_limit: Some(Bytes(64 << 20)),
                    pids: None,
                },
            )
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
                ("cpu.cfs_quota_us".to_owned(), 150_000),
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
                ("cpu.max".to_owned(), 150_000),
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
