//! Operates on a task's cgroups: adds processes, kills them and reads statistics.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::bind_mount::{BindMount, bind};
use super::limit::Limit;

/// How long to wait for a killed cgroup to become empty before reporting failure.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Which cgroup interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CgroupVersion {
    /// One hierarchy per controller.
    V1,
    /// One hierarchy.
    V2,
}

/// One cgroup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cgroup {
    /// Its interface.
    pub version: CgroupVersion,
    /// v1: the controllers of its hierarchy; v2: those that are enabled in it.
    pub controllers: Vec<String>,
    /// The cgroup's directory.
    pub path: PathBuf,
}

impl Cgroup {
    /// Whether it has this controller.
    pub fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|name| name == controller)
    }

    /// Its directory and those of the cgroups that a task has nested in it, parents first.
    fn subtree(&self) -> Vec<PathBuf> {
        let (mut all, mut visited) = (vec![self.path.clone()], 0);
        while let Some(directory) = all.get(visited) {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            let children = entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
            let children = Vec::from_iter(children.map(|it| it.path()));
            all.extend(children);
            visited += 1;
        }
        all
    }

    fn pids(&self) -> Vec<i32> {
        let read = |it: &PathBuf| fs::read_to_string(it.join("cgroup.procs")).ok();
        let lines = String::from_iter(self.subtree().iter().filter_map(read));
        lines.lines().filter_map(|it| it.parse().ok()).collect()
    }

    /// A v2 cgroup that passes controllers to its children takes no process, so a leaf does.
    fn add(&self, file: &str, pid: u32) -> std::io::Result<()> {
        match fs::write(self.path.join(file), pid.to_string()) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::BUSY) => {
                let leaf = self.path.join("kelson");
                fs::create_dir_all(&leaf)?;
                fs::write(leaf.join(file), pid.to_string())
            }
            added => added,
        }
    }
}

/// A task's cgroups, their limits, and the bind mounts for processes that enter them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskCgroups {
    /// One for each hierarchy.
    pub groups: Vec<Cgroup>,
    /// The limits set in them.
    pub limits: Vec<Limit>,
    /// The volumes of a process.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bindings: Vec<BindMount>,
}

impl TaskCgroups {
    /// Moves this process, which must be single-threaded, into every cgroup, and applies the task's
    /// bind mounts.
    ///
    /// A thread that moves itself in v1 does not wait. Moving another process, or any process in
    /// v2, waits for an RCU grace period, which takes 10 ms or more unless another move has just
    /// happened.
    ///
    /// # Errors
    /// A human-readable message.
    pub fn enter(&self) -> Result<(), String> {
        for group in &self.groups {
            let file = match group.version {
                CgroupVersion::V1 => "tasks",
                CgroupVersion::V2 => "cgroup.procs",
            };
            let path = group.path.display();
            group
                .add(file, 0)
                .map_err(|error| format!("cannot join its cgroup: {path}: {error}"))?;
        }
        bind(&self.bindings).map_err(|error| format!("cannot bind-mount its volumes: {error}"))
    }

    /// Puts a process into every group.
    pub fn place(&self, pid: u32) -> std::io::Result<()> {
        for group in &self.groups {
            group.add("cgroup.procs", pid).map_err(|error| {
                std::io::Error::new(error.kind(), format!("{}: {error}", group.path.display()))
            })?;
        }
        Ok(())
    }

    /// Kills all processes in the cgroups and waits until they are empty. Returns the number of
    /// processes, and whether all are gone.
    pub fn kill(&self) -> (u32, bool) {
        let begin = Instant::now();
        let mut killed = std::collections::BTreeSet::new();
        loop {
            let pids: Vec<i32> = self.groups.iter().flat_map(Cgroup::pids).collect();
            if pids.is_empty() {
                return (u32::try_from(killed.len()).unwrap_or(u32::MAX), true);
            }
            killed.extend(pids.iter().copied());
            let is_killed_whole = self.groups.iter().any(|group| {
                group.version == CgroupVersion::V2
                    && fs::write(group.path.join("cgroup.kill"), "1").is_ok()
            });
            if !is_killed_whole {
                self.kill_one_by_one(&pids);
            }
            if begin.elapsed() > KILL_TIMEOUT {
                return (u32::try_from(killed.len()).unwrap_or(u32::MAX), false);
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Freezes the cgroup first if possible, so that no process can fork between the listing and
    /// the kill.
    fn kill_one_by_one(&self, pids: &[i32]) {
        let freezer = self
            .groups
            .iter()
            .find(|group| group.version == CgroupVersion::V1 && group.has("freezer"));
        if let Some(freezer) = freezer {
            let _ = fs::write(freezer.path.join("freezer.state"), "FROZEN");
        }
        let now = self.groups.iter().flat_map(Cgroup::pids);
        for pid in pids.iter().copied().chain(now) {
            if let Some(pid) = Pid::from_raw(pid) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        if let Some(freezer) = freezer {
            let _ = fs::write(freezer.path.join("freezer.state"), "THAWED");
        }
    }

    /// Whether no process is in any of them.
    pub fn is_empty(&self) -> bool {
        self.groups.iter().all(|group| group.pids().is_empty())
    }

    /// Removes the directories; a group that still holds a process stays.
    pub fn remove(&self) {
        for group in &self.groups {
            for directory in group.subtree().iter().rev() {
                let _ = fs::remove_dir(directory);
            }
        }
    }

    /// How often the memory limit has killed a process of the task.
    pub fn oom_kills(&self) -> u64 {
        let memory = self.groups.iter().find(|group| group.has("memory"));
        memory.map_or(0, |group| {
            let file = match group.version {
                CgroupVersion::V1 => "memory.oom_control",
                CgroupVersion::V2 => "memory.events",
            };
            read_field(&group.path.join(file), "oom_kill")
        })
    }

    /// The highest memory use of the task, in bytes.
    pub fn max_memory(&self) -> Option<u64> {
        let group = self.groups.iter().find(|group| group.has("memory"))?;
        let file = match group.version {
            CgroupVersion::V1 => "memory.max_usage_in_bytes",
            CgroupVersion::V2 => "memory.peak",
        };
        fs::read_to_string(group.path.join(file))
            .ok()?
            .trim()
            .parse()
            .ok()
    }
}

/// Moves a process into a cgroup, unless it has exited.
pub fn move_process(pid: u32, cgroup: &Path) -> std::io::Result<()> {
    match fs::write(cgroup.join("cgroup.procs"), pid.to_string()) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => Ok(()),
        moved => moved,
    }
}

fn read_field(path: &Path, name: &str) -> u64 {
    fs::read_to_string(path)
        .unwrap_or_default()
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn nested_cgroups_belong_to_the_task() {
        let directory = tempfile::tempdir().unwrap();
        let (path, pod) = (
            directory.path().join("task"),
            directory.path().join("task/pods/a"),
        );
        fs::create_dir_all(&pod).unwrap();
        fs::write(pod.join("cgroup.procs"), "7\n").unwrap();
        let groups = TaskCgroups {
            groups: vec![Cgroup {
                version: CgroupVersion::V2,
                controllers: Vec::new(),
                path: path.clone(),
            }],
            ..TaskCgroups::default()
        };
        assert!(!groups.is_empty());
        fs::remove_file(pod.join("cgroup.procs")).unwrap();
        groups.remove();
        assert!(!path.exists());
    }

    #[test]
    fn oom_kills_are_read_from_v1_and_v2() {
        let directory = tempfile::tempdir().unwrap();
        let groups = |version| TaskCgroups {
            groups: vec![Cgroup {
                version,
                controllers: vec!["memory".to_owned()],
                path: directory.path().to_owned(),
            }],
            ..TaskCgroups::default()
        };
        fs::write(
            directory.path().join("memory.oom_control"),
            "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n",
        )
        .unwrap();
        fs::write(
            directory.path().join("memory.events"),
            "low 0\noom 4\noom_kill 3\noom_group_kill 0\n",
        )
        .unwrap();
        assert_eq!(groups(CgroupVersion::V1).oom_kills(), 2);
        assert_eq!(groups(CgroupVersion::V2).oom_kills(), 3);
        assert_eq!(TaskCgroups::default().oom_kills(), 0);
    }
}
