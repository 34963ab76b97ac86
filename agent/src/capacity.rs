//! Detects the node's allocatable resources.

use std::fs;
use std::path::Path;

use kelson_model::agent::Devices;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::{GPUS, Resources};

use crate::config::AgentConfig;
use crate::gpus::find_gpus;
use crate::isolation::memory_limits;

/// A sixteenth of memory and disk is reserved for the system, the agent and its shims, up to these
/// caps.
const MAX_RESERVED_MEMORY: u64 = 1 << 30;
const MAX_RESERVED_DISK: u64 = 8 << 30;
/// The reserve is the total divided by this.
const RESERVE_DIVISOR: u64 = 16;

/// The node's host name.
pub fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

/// The configured devices, plus the detected GPUs unless their IDs or count are configured.
pub(crate) fn devices(config: &AgentConfig) -> Devices {
    let mut devices = config.devices.clone();
    if !devices.contains_key(GPUS) && !config.custom_resources.contains_key(GPUS) {
        let found = find_gpus();
        if !found.is_empty() {
            devices.insert(GPUS.to_owned(), found);
        }
    }
    devices
}

/// The allocatable resources: as configured, or else the node's totals minus a reserve.
///
/// The currently free amount is never used, because it excludes what this agent's own tasks use.
pub(crate) fn resources(config: &AgentConfig, devices: &Devices) -> Resources {
    let cpus = || {
        let count = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        MilliCpus(u64::try_from(count).unwrap_or(1).saturating_mul(1000))
    };
    let memory = || without_reserve(usable_memory(), MAX_RESERVED_MEMORY);
    let disk = || without_reserve(disk_capacity(&config.data_dir), MAX_RESERVED_DISK);
    let common = Resources::new(
        config.cpus.unwrap_or_else(cpus),
        config.memory.unwrap_or_else(memory),
        config.disk.unwrap_or_else(disk),
    );
    let others = config.custom_resources.iter();
    let resources = Resources {
        custom: others
            .map(|(name, amount)| (name.as_str().into(), *amount))
            .collect(),
        ..common
    };
    resources.with_devices(devices)
}

fn without_reserve(total: u64, max_reserve: u64) -> Bytes {
    Bytes(total.saturating_sub((total / RESERVE_DIVISOR).min(max_reserve)))
}

/// The node's memory, capped by the limits of the agent's cgroup and its ancestors.
pub(crate) fn usable_memory() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = parse_total(&text).unwrap_or(1 << 30);
    memory_limits().into_iter().fold(total, u64::min)
}

fn parse_total(meminfo: &str) -> Option<u64> {
    let kib = meminfo.lines().find_map(|line| {
        let amount = line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?;
        amount.trim().parse::<u64>().ok()
    })?;
    kib.checked_mul(1024)
}

/// The size of a directory's file system, without the blocks reserved for root.
fn disk_capacity(directory: &Path) -> u64 {
    rustix::fs::statvfs(directory).map_or(0, |found| {
        let for_root = found.f_bfree.saturating_sub(found.f_bavail);
        let blocks = found.f_blocks.saturating_sub(for_root);
        blocks.saturating_mul(found.f_frsize)
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_sixteenth_is_reserved_up_to_the_cap() {
        assert_eq!(without_reserve(1600, 1000), Bytes(1500));
        assert_eq!(without_reserve(160_000, 1000), Bytes(159_000));
        assert_eq!(without_reserve(0, 1000), Bytes(0));
    }

    #[test]
    fn capacity_does_not_depend_on_current_usage() {
        let directory = tempfile::tempdir().unwrap();
        let config = AgentConfig::new(
            directory.path().to_owned(),
            kelson_trust::Dialer::plain("127.0.0.1:1".parse().unwrap()),
        );
        let before = resources(&config, &Devices::new());
        fs::write(directory.path().join("used"), vec![1u8; 4 << 20]).unwrap();
        assert_eq!(resources(&config, &Devices::new()), before);
        assert!(before.memory.0 > 0 && before.disk.0 > 0);
        let total = parse_total(&fs::read_to_string("/proc/meminfo").unwrap()).unwrap();
        assert!(before.memory.0 < total);
    }
}
