//! The *task unit*: a delegated systemd unit that holds an agent's tasks and shims on cgroup v2.
//!
//! Tasks cannot live below the agent's own service. A cgroup that enables controllers for its
//! children accepts no process, so systemd could not start the agent again (`219/CGROUP`), and it
//! would count a task's OOM kill against the agent.
//!
//! *Flow*: the agent of `NAME.service` uses `NAME-tasks.service` in the same slice. If that is not
//! running, a root agent starts it, defining it under `/run` if necessary.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// Exists exactly when systemd is the init system.
const RUNTIME_UNITS: &str = "/run/systemd/system";
/// The task unit's leaf cgroup for the shims and its own main process.
const SHIMS: &str = "shims";
/// systemd deletes the cgroup of a unit without processes, hence `sleep`. With `ExitType`, the
/// tasks do not depend on that process.
///
/// No `KillMode` signals the shims alone and waits for them, so `ExecStop` does, from the subgroup
/// `.control`. Whatever remains, or everything if that command fails, gets systemd's SIGTERM.
const SETTINGS: &str = r#"After=network.target
RefuseManualStop=yes

[Service]
Type=exec
ExecStart=sleep infinity
ExecStop=-sh -c 'cd "/sys/fs/cgroup$$(sed -n s/^0:://p /proc/self/cgroup)/../shims" || exit; \
  pids=$$(cat cgroup.procs); kill $$pids; \
  while grep -qxF "$$pids" cgroup.procs; do sleep 0.1; done'
ExitType=cgroup
Restart=always
Delegate=yes
OOMPolicy=continue
TasksMax=infinity
"#;

/// The systemd service that the agent runs in.
#[derive(Debug, Clone)]
pub(super) struct Service {
    pub(super) cgroup: PathBuf,
}

impl Service {
    /// The innermost unit around a v2 cgroup, if it is a service.
    pub(super) fn containing(cgroup: &Path) -> Option<Self> {
        let is = |path: &Path, kind: &str| path.extension().is_some_and(|it| it == kind);
        let is_unit = |path: &&Path| ["service", "scope", "slice"].iter().any(|it| is(path, it));
        let cgroup = cgroup.ancestors().find(is_unit)?.to_owned();
        (is(&cgroup, "service") && Path::new(RUNTIME_UNITS).is_dir()).then_some(Self { cgroup })
    }

    /// The name of the task unit. With an `@`, it would instantiate the agent's own template.
    pub(super) fn task_unit(&self) -> String {
        let stem = self.cgroup.file_stem().unwrap_or_default();
        format!("{}-tasks.service", stem.display()).replace('@', "-")
    }

    /// The cgroup of the task unit.
    pub(super) fn task_cgroup(&self) -> PathBuf {
        self.cgroup.with_file_name(self.task_unit())
    }

    /// Starts the task unit if necessary and empties its top cgroup, so that controllers can be
    /// enabled there. Returns that cgroup. Blocks.
    pub(super) fn prepare_task_unit(&self) -> io::Result<PathBuf> {
        let cgroup = self.task_cgroup();
        if !cgroup.is_dir() {
            self.start_task_unit()?;
        }
        let processes = fs::read_to_string(cgroup.join("cgroup.procs")).map_err(|error| {
            io::Error::other(format!("it is not running in the agent's slice: {error}"))
        })?;
        fs::create_dir_all(cgroup.join(SHIMS))?;
        for pid in processes.lines().filter_map(|line| line.parse().ok()) {
            self.place_shim(pid)?;
        }
        Ok(cgroup)
    }

    /// Moves a process into the task unit, outside the limits of any task.
    pub(super) fn place_shim(&self, pid: u32) -> io::Result<()> {
        kelson_shim::cgroup::move_process(pid, &self.task_cgroup().join(SHIMS))
    }

    fn start_task_unit(&self) -> io::Result<()> {
        // An agent that merely descends from a service, such as a CI runner, must not add units.
        let agent = self
            .cgroup
            .file_name()
            .unwrap_or_default()
            .to_string_lossy();
        let is_main = || {
            let pid = systemctl(&["show", "--value", "--property=MainPID", &agent]);
            pid.is_ok_and(|it| it.trim() == std::process::id().to_string())
        };
        if !rustix::process::geteuid().is_root() || !is_main() {
            return Err(io::Error::other(
                "it is not running, and only a root agent that systemd executes directly starts it",
            ));
        }
        let unit = self.task_unit();
        if systemctl(&["show", "--value", "--property=LoadState", &unit])?.trim() == "not-found" {
            let slice = self.cgroup.parent().and_then(|it| it.file_name()?.to_str());
            let slice = slice.filter(|it| it.contains('.')).unwrap_or("-.slice");
            let definition = format!(
                "[Unit]\nDescription=Kelson tasks\nBefore={agent}\n{SETTINGS}Slice={slice}\n"
            );
            fs::write(Path::new(RUNTIME_UNITS).join(&unit), definition)?;
        }
        systemctl(&["start", &unit]).map(drop)
    }
}

fn systemctl(arguments: &[&str]) -> io::Result<String> {
    let failed = |why: &str| io::Error::other(format!("systemctl {}: {why}", arguments.join(" ")));
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
