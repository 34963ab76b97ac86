//! The shim: one small process per task, which supervises it across restarts and upgrades of the
//! agent and records its exit status.
//!
//! It is a separate binary, which the agent embeds: synchronous, one thread, few dependencies. The
//! agent starts `kelson-shim shim <task directory>`. For each init step and then the main program,
//! the shim starts a child, which waits at the start gate and then execs the program; for a
//! container, the runtime's `create` and `start` are the gate. `modes.rs` lists the other modes.
//! The public modules are the formats that the agent shares with the shim.
//!
//! *Flow*: lock the directory, read `spec.json`, claim the task's ports, start the gate, which
//! enters the task's cgroups, sync `spec.json` and write `running.json` durably meanwhile, open the
//! gate; then copy the output into rotated log files, read commands from the control pipe, and
//! wait. Finally, kill any remaining processes, write `exited.json` durably, and exit.
//!
//! *Guarantees*: a program is never started twice from one directory, and never without
//! `running.json`: if the shim dies with the gate closed, the gate reads EOF and exits with
//! status 126. If the shim dies later, the program dies with it (PDEATHSIG), and the agent kills
//! the rest. Processes that left the program's group are reparented to the shim, which is their
//! subreaper. A fenced task is stopped when its agent's lease expires, even if the agent is dead
//! (`fence.rs`).
//!
//! *On SIGTERM*, the shim stops its task: the stop signal, unless it was already sent, then SIGKILL
//! when the grace period ends. It starts no further program and writes no `exited.json`, because an
//! interrupted program may exit with 0. The agent then reports the task as lost, as after any
//! reboot or death of a shim. Programs start with no signal blocked or ignored.
//!
//! *Assumes*: the shim gets no other signal. It has a session of its own, so no terminal sends one.
//! Commands come through the pipe, which also works for an agent that adopted the task.
//!
//! *Caveats*: the shim stays outside the task's cgroup, or the task's memory limit could kill it.
//! Without a systemd task unit it shares the agent's cgroup, which a service manager must then not
//! kill when it stops the agent (`KillMode=process`). A container outlives a killed shim until an
//! agent kills it. A program that is signalled directly, and exits before its shim gets SIGTERM, is
//! recorded as usual.

pub mod account;
pub mod cgroup;
pub mod channel;
pub mod container;
pub mod container_init;
mod control;
pub mod disk_usage;
mod exec;
mod fence;
pub mod files;
mod gate;
mod inheritance;
pub mod lease;
mod log_rotation;
mod modes;
pub mod namespaces;
mod node_shutdown;
mod oom;
pub mod ports;
mod priority;
pub mod proc;
mod reaper;
pub mod record;
pub mod resolver;
mod run;
pub mod sandbox;
mod secrets;
pub mod spec;
pub mod storage;
mod watch;

pub use control::{Command, send_command};
pub use exec::{ExecOrder, ExecOutcome, ExecPurpose};
pub use inheritance::set_descriptors_cloexec;
pub use modes::run_mode;
pub use secrets::{SecretBundle, sealed_file};
