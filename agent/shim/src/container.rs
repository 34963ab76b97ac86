//! Runs a container with the command line of an OCI runtime.
//!
//! *Flow*: mount the overlay and a tmpfs in the shim's mount namespace, add the secrets to the
//! agent's `config.json` on that tmpfs, then `create` and `start`. The shim is a subreaper, so the
//! container's first process becomes its child.
//!
//! *Guarantees*: no secret but a seed reaches a disk, not even through the runtime's state. That
//! state and all mounts vanish with the shim, so `delete` is never needed.

use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::io::{self, PipeWriter};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{MemfdFlags, Mode, memfd_create};
use rustix::mount::{MountFlags, mount};
use rustix::process::{Pid, Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cgroup::{BindMount, TaskCgroups, bind};
use crate::exec::{ExecOrder, attach};
use crate::files::mode_of;
use crate::inheritance::reset_signals;
use crate::namespaces::{Handle, enter};
use crate::proc::descriptor_path;
use crate::sandbox::own_directory;
use crate::secrets::{SecretBundle, sealed_file};
use crate::spec::Environment;
use crate::storage::Storage;

/// The runtime configuration in a bundle.
pub const CONFIG: &str = "config.json";
/// The mount point of the root file system in a bundle.
pub const ROOTFS: &str = "rootfs";
/// The mount point of the tmpfs in a bundle.
pub(crate) const RUN: &str = "run";

/// How to run one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Container {
    /// Its name for the runtime.
    pub id: String,
    /// The runtime's binary.
    pub runtime: PathBuf,
    /// The runtime's global flags.
    pub flags: Vec<String>,
    /// The directory with [`CONFIG`].
    pub bundle: PathBuf,
    /// The directory that the layers in `overlay` are relative to.
    pub layers: PathBuf,
    /// The overlayfs options, without the writable directories.
    pub overlay: String,
    /// The v2 cgroup that the runtime sees as the root. It would otherwise enable controllers in
    /// all ancestors, which belong to systemd.
    pub cgroup_root: Option<PathBuf>,
    /// Whether the shim moves it into the task's cgroups, because the runtime cannot.
    pub is_placed_by_shim: bool,
    /// The image's STOPSIGNAL, where it replaces the template's.
    pub stop_signal: Option<i32>,
    /// Paths to give to a user and group. A rootless agent cannot do that itself.
    pub owners: Vec<(PathBuf, u32, u32)>,
    /// What the task's status shows while it runs.
    pub warning: Option<String>,
    /// What its mounts need.
    #[serde(default, skip_serializing_if = "Storage::is_empty")]
    pub storage: Storage,
}

/// Where the shim writes a secret file, by its position in the [`SecretBundle`].
pub fn secret_path(bundle: &Path, index: usize) -> PathBuf {
    bundle.join(RUN).join(format!("secret-{index}"))
}

/// Where the shim stages a mount, by its position.
pub fn staged_path(bundle: &Path, index: usize) -> PathBuf {
    bundle.join(RUN).join(format!("mount-{index}"))
}

impl Container {
    /// Creates the container, which then waits for [`Self::start`].
    pub(crate) fn create(
        &self,
        secrets: SecretBundle,
        groups: &TaskCgroups,
        [stdout, stderr]: [PipeWriter; 2],
    ) -> Result<Pid, String> {
        self.mount_root().map_err(|error| {
            format!("cannot mount the image: {error}; the data directory must be on a file system that overlayfs can write to, such as ext4 or XFS")
        })?;
        self.write_bundle(secrets)
            .map_err(|error| format!("cannot write the container's bundle: {error}"))?;
        self.storage.prepare(&self.bundle.join(ROOTFS))?;
        let mut call = self.call("create", &self.run_directory())?;
        let pid_file = self.run_directory().join("pid");
        call.command.arg("--bundle").arg(self.run_directory());
        call.command.arg("--pid-file").arg(&pid_file).arg(&self.id);
        // So that /dev/stdout can be opened after the entrypoint has switched users.
        for pipe in [&stdout, &stderr] {
            let opened = rustix::fs::fchmod(pipe, Mode::from_raw_mode(0o666));
            opened.map_err(|error| format!("cannot create the output pipes: {error}"))?;
        }
        call.command.stdout(stdout).stderr(stderr);
        call.finish()?;
        self.storage.release()?;
        let pid = take_pid(&pid_file)?;
        if self.is_placed_by_shim {
            let placed = groups.place(pid.as_raw_pid().unsigned_abs());
            placed.map_err(|error| format!("cannot enter its cgroup: {error}"))?;
        }
        Ok(pid)
    }

    pub(crate) fn start(&self) -> Result<(), String> {
        let mut call = self.call("start", &self.run_directory())?;
        call.command.arg(&self.id);
        call.finish()
    }

    /// Sends the stop signal to the first process only, as Docker does.
    pub(crate) fn stop(&self, pid: Pid, signal: i32) {
        #[expect(
            unsafe_code,
            reason = "kill takes no pointer; rustix lacks real-time signals"
        )]
        let _ = unsafe { libc::kill(pid.as_raw_pid(), self.stop_signal.unwrap_or(signal)) };
    }

    /// Starts a command with the user, capabilities and variables of the container. Returns a
    /// child of this process, which must be a subreaper.
    pub(crate) fn exec(
        &self,
        task: &Path,
        order: &ExecOrder,
        stdio: [OwnedFd; 3],
    ) -> Result<Pid, String> {
        let failed = |error: io::Error| format!("cannot enter the container: {error}");
        if self.is_placed_by_shim {
            order.groups.enter()?;
        }
        enter(task, Handle::Mount).map_err(failed)?;
        let process = self.process_file(order, &stdio[0]).map_err(failed)?;
        // The runtime creates missing directories. By path, it could recreate a deleted task's.
        let tmpfs = File::open(self.run_directory()).map_err(failed)?;
        let run_directory = PathBuf::from(descriptor_path(&tmpfs));
        let mut call = self.call("exec", &run_directory)?;
        call.command.arg("--process").arg(descriptor_path(&process));
        // The runtime reads them after this function returns, and the process is short-lived.
        std::mem::forget((process, tmpfs));
        attach(&mut call.command, stdio, order.is_terminal);
        if order.is_terminal {
            // In the foreground, the runtime relays to a terminal of the container's own devpts.
            let child = call
                .command
                .args(["--tty", &self.id])
                .spawn()
                .map_err(failed)?;
            std::mem::forget(call.log);
            return Ok(Pid::from_child(&child));
        }
        let pid_file = run_directory.join(format!("exec-{}", std::process::id()));
        call.command
            .args(["--detach", "--pid-file"])
            .arg(&pid_file)
            .arg(&self.id);
        call.finish()?;
        take_pid(&pid_file)
    }

    fn run_directory(&self) -> PathBuf {
        self.bundle.join(RUN)
    }

    fn mount_root(&self) -> io::Result<()> {
        for name in [ROOTFS, RUN, "upper", "work"] {
            fs::create_dir(self.bundle.join(name))?;
        }
        fs::set_permissions(self.bundle.join("upper"), Permissions::from_mode(0o755))?;
        let (here, bundle) = (File::open(".")?, File::open(&self.bundle)?);
        // The real path may contain the separators of mount options.
        let at = descriptor_path(&bundle);
        let attempt = |extra: &str| -> io::Result<()> {
            let options = format!(
                "{},upperdir={at}/upper,workdir={at}/work{extra}",
                self.overlay
            );
            let (target, options) = (self.bundle.join(ROOTFS), CString::new(options)?);
            Ok(mount(
                "overlay",
                target,
                "overlay",
                MountFlags::NODEV,
                options.as_c_str(),
            )?)
        };
        std::env::set_current_dir(&self.layers)?;
        // Without `volatile` (Linux 5.10), each unmount syncs the whole file system below.
        let mounted = attempt(",volatile").or_else(|_| attempt(""));
        rustix::process::fchdir(here)?;
        mounted
    }

    fn write_bundle(&self, secrets: SecretBundle) -> io::Result<()> {
        mount(
            "tmpfs",
            self.run_directory(),
            "tmpfs",
            MountFlags::empty(),
            c"mode=0700",
        )?;
        for (index, content) in secrets.files.values().enumerate() {
            let path = secret_path(&self.bundle, index);
            fs::write(&path, content)?;
            // Many images switch to another user after they start.
            let mode = if mode_of(content).contains(Mode::XUSR) {
                0o555
            } else {
                0o444
            };
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        for (path, user, group) in &self.owners {
            match path.is_dir() {
                true => own_directory(path, (*user, *group))?,
                false => std::os::unix::fs::lchown(path, Some(*user), Some(*group))?,
            }
        }
        crate::container_init::install(&self.bundle)?;
        let mut config = self.config(&secrets.environment)?;
        let arguments = config
            .pointer_mut("/process/args")
            .and_then(Value::as_array_mut);
        for argument in arguments.into_iter().flatten() {
            if let Value::String(argument) = argument {
                secrets.reveal(argument);
            }
        }
        fs::write(self.run_directory().join(CONFIG), config.to_string())
    }

    /// The agent's configuration with these variables set.
    fn config(&self, variables: &Environment) -> io::Result<Value> {
        let mut config: Value = serde_json::from_slice(&fs::read(self.bundle.join(CONFIG))?)?;
        let Some(Value::Array(entries)) = config.pointer_mut("/process/env") else {
            return Err(io::Error::other("the configuration has no environment"));
        };
        entries.retain(|entry| {
            let pair = entry.as_str().and_then(|it| it.split_once('='));
            pair.is_none_or(|(name, _)| !variables.contains_key(name))
        });
        for (name, value) in variables {
            // The runtime would quote the value in its error.
            if value.contains('\0') {
                return Err(io::Error::other(format!(
                    "the variable {name} contains a NUL"
                )));
            }
            entries.push(format!("{name}={value}").into());
        }
        Ok(config)
    }

    fn process_file(&self, order: &ExecOrder, input: &OwnedFd) -> io::Result<File> {
        let mut config = self.config(&order.environment)?;
        let Some(Value::Object(process)) = config.get_mut("process") else {
            return Err(io::Error::other("the configuration has no process"));
        };
        let arguments = std::iter::once(&order.program).chain(&order.arguments);
        process.insert("args".to_owned(), arguments.cloned().collect());
        process.insert("terminal".to_owned(), order.is_terminal.into());
        if order.is_terminal {
            // The runtime copies the size only after the start, when the command may have read it.
            let size = rustix::termios::tcgetwinsize(input)?;
            let size = serde_json::json!({"height": size.ws_row, "width": size.ws_col});
            process.insert("consoleSize".to_owned(), size);
        }
        sealed_file("process", &serde_json::to_vec(process)?, Mode::RUSR)
    }

    fn call(&self, subcommand: &str, run_directory: &Path) -> Result<RuntimeCall, String> {
        let log = memfd_create("runtime-log", MemfdFlags::CLOEXEC);
        let log = File::from(log.map_err(|error| format!("the runtime's log: {error}"))?);
        let mut command = Command::new(&self.runtime);
        command
            .args(&self.flags)
            .arg("--root")
            .arg(run_directory.join("state"));
        command.args([
            "--log-format",
            "json",
            "--log",
            &descriptor_path(&log),
            subcommand,
        ]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let cgroup = self.cgroup_root.clone().map(|directory| BindMount {
            directory,
            at: "/sys/fs/cgroup".into(),
        });
        let prepare = move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            reset_signals();
            bind(cgroup.as_slice())
        };
        #[expect(
            unsafe_code,
            reason = "with one thread, no lock is held across the fork"
        )]
        let _ = unsafe { command.pre_exec(prepare) };
        Ok(RuntimeCall { command, log })
    }
}

/// One invocation of the runtime.
struct RuntimeCall {
    command: Command,
    log: File,
}

impl RuntimeCall {
    /// Runs it to completion. The error is the runtime's last log message.
    fn finish(mut self) -> Result<(), String> {
        let status = self.command.status();
        let runtime = self.command.get_program().display();
        let status = status.map_err(|error| format!("cannot run {runtime}: {error}"))?;
        if status.success() {
            return Ok(());
        }
        let log = io::read_to_string(self.log).unwrap_or_default();
        let message = log.lines().rev().find_map(|line| {
            let entry: Value = serde_json::from_slice(line.as_bytes()).ok()?;
            Some(entry.get("msg")?.as_str()?.to_owned())
        });
        Err(message.unwrap_or_else(|| format!("{runtime} failed ({status})")))
    }
}

fn take_pid(file: &Path) -> Result<Pid, String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let _ = fs::remove_file(file);
    let pid = text.trim().parse().ok().and_then(crate::reaper::pid);
    pid.ok_or_else(|| "the container runtime reported no process ID".to_owned())
}
