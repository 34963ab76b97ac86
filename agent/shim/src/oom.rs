//! Detects whether a task was killed for exceeding its memory limit.

use std::time::{Duration, Instant};

use crate::cgroup::TaskCgroups;

/// The sampling interval.
const INTERVAL: Duration = Duration::from_secs(5);

/// Samples the OOM kill counter of a task's cgroup.
///
/// An old kill that the program survived does not explain a later exit, so only kills since the
/// second-to-last sample count.
#[derive(Debug)]
pub(super) struct OomWatch<'a> {
    groups: &'a TaskCgroups,
    older: u64,
    newer: u64,
    sampled_at: Instant,
}

impl<'a> OomWatch<'a> {
    pub(super) fn new(groups: &'a TaskCgroups) -> Self {
        Self {
            groups,
            older: 0,
            newer: 0,
            sampled_at: Instant::now(),
        }
    }

    /// Takes a sample if one is due.
    pub(super) fn poll(&mut self) {
        if self.sampled_at.elapsed() >= INTERVAL {
            self.sample();
        }
    }

    fn sample(&mut self) {
        self.older = self.newer;
        self.newer = self.groups.oom_kills();
        self.sampled_at = Instant::now();
    }

    /// Whether one of the task's processes was OOM-killed recently.
    pub(super) fn has_recent_kill(&self) -> bool {
        self.groups.oom_kills() > self.older
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::cgroup::{Cgroup, CgroupVersion};

    #[test]
    fn only_recent_oom_kills_count() {
        let directory = tempfile::tempdir().unwrap();
        let events = directory.path().join("memory.events");
        let groups = TaskCgroups {
            groups: vec![Cgroup {
                version: CgroupVersion::V2,
                controllers: vec!["memory".to_owned()],
                path: directory.path().to_owned(),
            }],
            ..TaskCgroups::default()
        };
        let mut watch = OomWatch::new(&groups);
        std::fs::write(&events, "oom_kill 0\n").unwrap();
        assert!(!watch.has_recent_kill());
        std::fs::write(&events, "oom_kill 1\n").unwrap();
        assert!(watch.has_recent_kill());
        watch.sample();
        assert!(
            watch.has_recent_kill(),
            "it may still be what the program ends of"
        );
        watch.sample();
        assert!(!watch.has_recent_kill(), "the program has outlived it");
    }
}
