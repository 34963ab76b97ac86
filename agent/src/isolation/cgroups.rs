//! Detects usable cgroup hierarchies, and creates and removes the cgroups of tasks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use kelson_agent_core::TaskOrder;
use kelson_model::id::TaskId;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use parking_lot::Mutex;

use super::bind_mount::can_bind;
use super::cgroup_record::{read_parents, save_parents};
use super::hierarchy::{Hierarchy, parse_hierarchies};
use super::limits::{Allowance, plan_limits};
use super::systemd::Service;
use kelson_shim::cgroup::{Cgroup, CgroupVersion, Limit, TaskCgroups};

/// The controllers in use, in reporting order.
const CONTROLLERS: [&str; 3] = ["memory", "cpu", "pids"];

/// The isolation that this node can enforce.
#[derive(Debug, Clone, Default)]
pub(crate) struct Isolation {
    /// The parents of all groups of this agent's tasks.
    parents: Vec<Cgroup>,
    /// Other parents that previous runs on this data directory used.
    previous_parents: Vec<Cgroup>,
    /// Parents in the hierarchies that only a container runtime uses, and creates.
    runtime_parents: Vec<Cgroup>,
    /// The agent's systemd service, if the v2 parent is in its task unit.
    service: Option<Service>,
    /// Held while the task unit is checked and restored.
    restoring: Arc<Mutex<()>>,
    /// Whether volumes can be bound into the directory of a task.
    pub(crate) can_bind: bool,
}

impl Isolation {
    /// No isolation.
    pub(crate) fn none() -> Self {
        Self::default()
    }

    /// Tests each hierarchy: creates a cgroup, sets a limit, moves a process in, kills it and
    /// removes the cgroup. Also tests bind mounts.
    ///
    /// `token` identifies the agent, so that two agents on a node do not collide. The test process
    /// is `shim`, waiting at its gate.
    pub(crate) fn detect(token: &str, shim: &Path, data_dir: &Path) -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let hierarchies =
            parse_hierarchies(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"));
        let mut parents: Vec<Cgroup> = Vec::new();
        let mut service = None;
        let v1 = hierarchies
            .iter()
            .filter(|one| one.version == CgroupVersion::V1);
        let v2 = hierarchies
            .iter()
            .filter(|one| one.version == CgroupVersion::V2);
        for hierarchy in v1.chain(v2) {
            let is_wanted = match hierarchy.version {
                CgroupVersion::V1 => hierarchy.controllers.iter().any(|name| {
                    CONTROLLERS.contains(&name.as_str()) || name == "freezer" || name == "cpuacct"
                }),
                // A v2 hierarchy without controllers could only kill, which the freezer does too,
                // and is slow to enter.
                CgroupVersion::V2 => {
                    !parents.iter().any(|parent| parent.has("freezer"))
                        || hierarchy.offers(&CONTROLLERS)
                }
            };
            if !is_wanted {
                continue;
            }
            if hierarchy.offers(&CONTROLLERS)
                && let Some(own) = Service::containing(&hierarchy.own)
            {
                match try_task_unit(&own, token, shim) {
                    Ok(parent) => {
                        parents.push(parent);
                        service = Some(own);
                        continue;
                    }
                    Err(error) => tracing::warn!(
                        unit = own.task_unit(),
                        %error,
                        "cannot use the task unit, which resource limits need; \
                         see docs/operate/install.md"
                    ),
                }
            }
            match try_hierarchy(hierarchy, token, shim) {
                Ok(parent) => parents.push(parent),
                Err(error) => {
                    tracing::debug!(group = %hierarchy.own.display(), %error, "a cgroup hierarchy cannot be used");
                }
            }
        }
        Self {
            runtime_parents: runtime_parents(&hierarchies, &parents, token),
            parents,
            previous_parents: Vec::new(),
            service,
            restoring: Arc::default(),
            can_bind: can_bind(data_dir),
        }
    }

    /// Loads the parent cgroups of previous runs on this data directory, and records the current
    /// ones.
    pub(crate) fn with_recorded_parents(mut self, root: &Path) -> Self {
        let mut earlier = read_parents(root);
        earlier.retain(|known| !self.all_parents().any(|one| one.path == known.path));
        self.previous_parents = earlier;
        let all: Vec<Cgroup> = self.all_parents().cloned().collect();
        if !all.is_empty() {
            save_parents(root, all);
        }
        self
    }

    fn all_parents(&self) -> impl Iterator<Item = &Cgroup> {
        self.parents
            .iter()
            .chain(&self.runtime_parents)
            .chain(&self.previous_parents)
    }

    /// Adds the groups that a container runtime will create, so that they are removed with ours.
    pub(crate) fn add_runtime_groups(&self, task: TaskId, groups: &mut TaskCgroups) {
        groups
            .groups
            .extend(self.runtime_parents.iter().map(|parent| Cgroup {
                path: parent.path.join(task.to_string()),
                ..parent.clone()
            }));
    }

    /// The existing cgroups of a task, whose names derive from its ID.
    pub(crate) fn task_cgroups(&self, task: TaskId) -> TaskCgroups {
        let groups = self.all_parents().map(|parent| Cgroup {
            path: parent.path.join(task.to_string()),
            ..parent.clone()
        });
        TaskCgroups {
            groups: groups.filter(|group| group.path.is_dir()).collect(),
            ..TaskCgroups::default()
        }
    }

    /// Creates a task's cgroups and sets its limits. Removes them on failure.
    pub(crate) fn create(&self, order: &TaskOrder) -> std::io::Result<TaskCgroups> {
        let mut groups = TaskCgroups::default();
        let made = self.try_create(&mut groups, order.task, Allowance::of(order));
        if made.is_err() {
            groups.remove();
        }
        made.map(|()| groups)
    }

    fn try_create(
        &self,
        groups: &mut TaskCgroups,
        task: TaskId,
        allowance: Allowance,
    ) -> std::io::Result<()> {
        for parent in &self.parents {
            self.restore_task_unit(parent)?;
            let path = parent.path.join(task.to_string());
            match fs::create_dir(&path) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            groups.groups.push(Cgroup {
                path,
                ..parent.clone()
            });
        }
        groups.limits = plan_limits(&groups.groups, allowance);
        groups.limits.retain(Limit::is_supported);
        for limit in &groups.limits {
            limit.set()?;
        }
        Ok(())
    }

    /// Recreates a parent that systemd has deleted because all processes of the task unit died.
    fn restore_task_unit(&self, parent: &Cgroup) -> std::io::Result<()> {
        let Some(service) = &self.service else {
            return Ok(());
        };
        let _restoring = self.restoring.lock();
        if parent.version == CgroupVersion::V2 && !parent.path.is_dir() {
            enable(&service.prepare_task_unit()?)?;
            create_parent(parent)?;
        }
        Ok(())
    }

    /// Moves a shim into the task unit, if there is one. Blocks.
    pub(crate) fn place_shim(&self, pid: u32) -> std::io::Result<()> {
        self.service
            .as_ref()
            .map_or(Ok(()), |it| it.place_shim(pid))
    }

    /// The tasks that have groups.
    pub(crate) fn tasks(&self) -> Vec<TaskId> {
        self.all_parents()
            .filter_map(|parent| fs::read_dir(&parent.path).ok())
            .flat_map(|entries| entries.flatten())
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect()
    }

    /// Kills and removes the groups of tasks that this agent does not know.
    pub(crate) fn sweep(&self, is_known: impl Fn(TaskId) -> bool) -> usize {
        let mut swept = 0;
        for parent in self.all_parents() {
            let Ok(entries) = fs::read_dir(&parent.path) else {
                continue;
            };
            for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
                let task = entry
                    .file_name()
                    .to_str()
                    .and_then(|name| name.parse().ok());
                if task.is_some_and(&is_known) {
                    continue;
                }
                let orphan = TaskCgroups {
                    groups: vec![Cgroup {
                        path: entry.path(),
                        ..parent.clone()
                    }],
                    ..TaskCgroups::default()
                };
                orphan.kill();
                orphan.remove();
                swept += 1;
            }
        }
        swept
    }

    /// Removes those of the agent's parent cgroups that are empty.
    pub(crate) fn remove(&self) {
        for parent in self.all_parents() {
            let _ = fs::remove_dir(&parent.path);
            if let Some(ours) = parent.path.parent() {
                let _ = fs::remove_dir(ours);
            }
        }
    }

    fn enforces(&self, controller: &str) -> Option<CgroupVersion> {
        self.parents
            .iter()
            .find(|parent| parent.has(controller))
            .map(|parent| parent.version)
    }

    pub(crate) fn can_kill_cgroup(&self) -> bool {
        !self.parents.is_empty()
    }

    /// The isolation attributes that the agent advertises.
    pub(crate) fn attributes(&self) -> BTreeMap<String, String> {
        let mut out = BTreeMap::new();
        for controller in CONTROLLERS {
            let level = match self.enforces(controller) {
                Some(CgroupVersion::V1) => "enforced(cgroup-v1)",
                Some(CgroupVersion::V2) => "enforced(cgroup-v2)",
                None => "none",
            };
            out.insert(format!("isolation.{controller}"), level.to_owned());
        }
        out.insert("isolation.disk".to_owned(), "none".to_owned());
        let volumes = if self.can_bind { "bind" } else { "link" };
        out.insert(VOLUMES_ATTRIBUTE.to_owned(), volumes.to_owned());
        out.insert("isolation.devices".to_owned(), "none".to_owned());
        let kill_all = if self.can_kill_cgroup() {
            "cgroup"
        } else {
            "process-group"
        };
        out.insert("kill_all".to_owned(), kill_all.to_owned());
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
        let limit = limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
        out.insert("rlimit.max_nofile".to_owned(), limit);
        out
    }

    /// The unenforced limits, for each task's status; empty if all are enforced.
    pub(crate) fn unenforced_summary(&self) -> String {
        let missing: Vec<String> = CONTROLLERS
            .iter()
            .filter(|controller| self.enforces(controller).is_none())
            .map(|controller| format!("{controller}: none"))
            .collect();
        missing.join(", ")
    }
}

/// On cgroup v1, runc places a container in every hierarchy.
fn runtime_parents(hierarchies: &[Hierarchy], used: &[Cgroup], token: &str) -> Vec<Cgroup> {
    let has_v1 = used
        .iter()
        .any(|parent| parent.version == CgroupVersion::V1);
    let all = hierarchies.iter().map(|hierarchy| Cgroup {
        version: hierarchy.version,
        controllers: hierarchy.controllers.clone(),
        path: hierarchy.own.join("kelson").join(token),
    });
    all.filter(|it| has_v1 && used.iter().all(|ours| ours.path != it.path))
        .collect()
}

fn try_task_unit(service: &Service, token: &str, shim: &Path) -> std::io::Result<Cgroup> {
    let cgroup = service.prepare_task_unit()?;
    try_below(&cgroup, CgroupVersion::V2, enable(&cgroup)?, token, shim)
}

fn try_hierarchy(hierarchy: &Hierarchy, token: &str, shim: &Path) -> std::io::Result<Cgroup> {
    let own = &hierarchy.own;
    let controllers = match hierarchy.version {
        CgroupVersion::V1 => hierarchy.controllers.clone(),
        // Enabling one here would prevent the service's restart.
        CgroupVersion::V2 if Service::containing(own).is_some() => {
            listed(own, "cgroup.subtree_control")?
        }
        CgroupVersion::V2 => enable(own)?,
    };
    try_below(own, hierarchy.version, controllers, token, shim)
}

/// The controllers that we use, of those in a file of a v2 group.
fn listed(group: &Path, file: &str) -> std::io::Result<Vec<String>> {
    let text = fs::read_to_string(group.join(file))?;
    let is_listed = |controller: &&str| text.split_whitespace().any(|name| name == *controller);
    Ok(CONTROLLERS
        .into_iter()
        .filter(is_listed)
        .map(str::to_owned)
        .collect())
}

/// Enables controllers for the children of a v2 group.
fn enable_controllers(group: &Path, controllers: &[String]) -> std::io::Result<()> {
    let file = group.join("cgroup.subtree_control");
    controllers
        .iter()
        .try_for_each(|name| fs::write(&file, format!("+{name}")))
}

fn create_parent(parent: &Cgroup) -> std::io::Result<()> {
    fs::create_dir_all(&parent.path)?;
    if parent.version == CgroupVersion::V2 {
        for group in parent
            .path
            .parent()
            .into_iter()
            .chain([parent.path.as_path()])
        {
            enable_controllers(group, &parent.controllers)?;
        }
    }
    Ok(())
}

fn try_below(
    base: &Path,
    version: CgroupVersion,
    controllers: Vec<String>,
    token: &str,
    shim: &Path,
) -> std::io::Result<Cgroup> {
    let ours = base.join("kelson");
    let parent = Cgroup {
        version,
        controllers,
        path: ours.join(token),
    };
    create_parent(&parent)?;
    let tried = probe_cgroup(&parent, shim);
    if tried.is_err() {
        let _ = fs::remove_dir(&parent.path);
        let _ = fs::remove_dir(&ours);
    }
    tried.map(|()| parent)
}

/// Enables the controllers for the children of a v2 cgroup, and returns those that are enabled.
///
/// Except for the root, such a cgroup must contain no process itself. If the agent is alone in its
/// cgroup, it moves into a leaf. Otherwise nothing is enforced, which is reported.
fn enable(own: &Path) -> std::io::Result<Vec<String>> {
    let wanted = listed(own, "cgroup.controllers")?;
    let enable_all = || enable_controllers(own, &wanted);
    if enable_all().is_ok() {
        return Ok(wanted);
    }
    let alone =
        fs::read_to_string(own.join("cgroup.procs"))?.trim() == std::process::id().to_string();
    if alone {
        let leaf: PathBuf = own.join(super::hierarchy::LEAF);
        fs::create_dir_all(&leaf)?;
        fs::write(leaf.join("cgroup.procs"), std::process::id().to_string())?;
        if enable_all().is_ok() {
            return Ok(wanted);
        }
    }
    // Without controllers a v2 group still tracks, freezes and kills.
    Ok(Vec::new())
}

fn probe_cgroup(parent: &Cgroup, shim: &Path) -> std::io::Result<()> {
    let group = Cgroup {
        path: parent.path.join("probe"),
        ..parent.clone()
    };
    if !group.path.exists() {
        fs::create_dir(&group.path)?;
    }
    let mut limits = plan_limits(
        std::slice::from_ref(&group),
        Allowance {
            cpu_share: MilliCpus(100),
            cpu_limit: None,
            pids: None,
            memory_limit: Some(Bytes(64 << 20)),
        },
    );
    limits.retain(Limit::is_supported);
    let groups = TaskCgroups {
        groups: vec![group],
        limits,
        bindings: Vec::new(),
    };
    let probe = || -> std::io::Result<()> {
        for limit in &groups.limits {
            limit.set()?;
            if let Some(difference) = limit.difference() {
                return Err(std::io::Error::other(format!(
                    "the {} limit did not take effect",
                    difference.field
                )));
            }
        }
        if parent.version == CgroupVersion::V2 && !parent.path.join("cgroup.kill").exists() {
            return Err(std::io::Error::other("there is no cgroup.kill"));
        }
        let mut child = Command::new(shim)
            .arg("gate")
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let placed = groups.place(child.id());
        let _ = child.kill();
        let _ = child.wait();
        placed
    };
    let tried = probe();
    groups.kill();
    groups.remove();
    tried
}
