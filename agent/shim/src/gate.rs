//! The start gate: a child of the shim that waits until the start is recorded durably, then execs
//! the program.

use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, set_parent_process_death_signal, setpgid, setrlimit,
};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};

use super::inheritance::{fork, reset_signals};
use crate::record::WORK;
use crate::sandbox::set_rlimits;
use crate::spec::{Environment, Program, Spec};

/// The gate was never opened.
const EXIT_CLOSED: u8 = 126;
/// The program could not be started; the reason was sent to the shim.
const EXIT_NOT_STARTED: u8 = 127;
/// The soft limit on open files, capped by the hard limit.
const OPEN_FILES: u64 = 65_536;
const SANDBOX_HINT: &str = "it runs in a sandbox that shows only the node's system directories: \
    add others to `run.mounts`, with `run.sandbox: isolated`";

/// Starts the gate as a copy of the shim, which saves loading the binary again.
pub(super) fn fork_gate(
    step: Option<usize>,
    socket: UnixStream,
    [stdout, stderr]: [PipeWriter; 2],
) -> io::Result<Pid> {
    if let Some(gate) = fork()? {
        // Here, so that the group exists before anything can signal it.
        setpgid(Some(gate), Some(gate))?;
        return Ok(gate);
    }
    let connected = dup2_stdin(&socket)
        .and_then(|()| dup2_stdout(&stdout))
        .and_then(|()| dup2_stderr(&stderr));
    // They include the shim's lock, its port claims, and its end of the socket.
    #[expect(unsafe_code, reason = "this process never returns to their owners")]
    unsafe {
        close_fds::close_open_fds(3, &[]);
        let run = || connected.map_or(EXIT_CLOSED, |()| run_gate(step));
        libc::_exit(std::panic::catch_unwind(run).unwrap_or(EXIT_CLOSED).into())
    }
}

/// Starts the gate as a new program. The PID 1 of a sandbox is a lasting copy of its gate, and must
/// not have the shim's command line, by which agents find shims.
pub(super) fn spawn_gate(
    step: Option<usize>,
    socket: UnixStream,
    [stdout, stderr]: [PipeWriter; 2],
) -> io::Result<Child> {
    Command::new("/proc/self/exe")
        .arg("gate")
        .args(step.map(|step| step.to_string()))
        .env_clear()
        .process_group(0)
        .stdin(OwnedFd::from(socket))
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
}

/// Runs the mode `gate`: waits for one byte on its standard input, a socket to the shim, then execs
/// the program.
///
/// Runs in the task directory. EOF before the byte means that the shim has died: the exit status is
/// 126, and the program never runs. If the program cannot be started, the reason is written to the
/// socket, which otherwise closes with no data.
///
/// Must be called before any thread is started: it moves itself into cgroups, and Linux tracks
/// membership per thread.
pub(super) fn run_gate(step: Option<usize>) -> u8 {
    // Set before waiting, so that the shim's death kills this process from here on.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    let Ok(socket) = std::io::stdin().as_fd().try_clone_to_owned() else {
        return EXIT_CLOSED;
    };
    let mut socket = UnixStream::from(socket);
    reset_signals();
    // Runs concurrently with the shim's write of its record.
    let reason = match prepare(step, &socket) {
        Ok((spec, program)) => {
            if !matches!(socket.read(&mut [0u8; 1]), Ok(1)) {
                return EXIT_CLOSED;
            }
            // A sandbox's fork or change of user has cleared it.
            let _ = set_parent_process_death_signal(Some(Signal::KILL));
            exec_program(&program, spec.kelson.as_deref())
        }
        Err(reason) => {
            // The shim of a sandbox reads this before it opens the gate.
            let _ = socket.write_all(reason.as_bytes());
            let _ = socket.shutdown(std::net::Shutdown::Write);
            let is_opened = matches!(socket.read(&mut [0u8; 1]), Ok(1));
            return if is_opened {
                EXIT_NOT_STARTED
            } else {
                EXIT_CLOSED
            };
        }
    };
    let _ = socket.write_all(reason.as_bytes());
    EXIT_NOT_STARTED
}

/// Reads the specification, and enters the task's cgroups and sandbox, with its volumes bound.
fn prepare(step: Option<usize>, shim: &UnixStream) -> Result<(Spec, Program), String> {
    let spec = Spec::read(Path::new("."))?;
    let mut program = spec.program(step).clone();
    let secrets = spec.secrets(Path::new("."), step)?;
    program.environment.extend(secrets.environment);
    spec.groups.enter()?;
    raise_oom_score(spec.oom_score);
    if let Some(sandbox) = &program.sandbox {
        let files = spec.secrets(Path::new("."), None)?.into_all_files();
        let created = sandbox.create(&files, spec.kelson.as_deref(), shim);
        created.map_err(|error| format!("cannot set up its sandbox: {error}"))?;
    }
    Ok((spec, program))
}

/// Execs the program. Returns only on failure, with the reason.
fn exec_program(spec: &Program, kelson: Option<&Path>) -> String {
    clamp_limits();
    if let Err(reason) = set_rlimits(&spec.rlimits) {
        return reason;
    }
    let directory = Path::new(WORK).join(&spec.directory);
    // A sandboxed task creates it with its own privileges: a volume may hold links to anywhere.
    let made = spec
        .sandbox
        .as_ref()
        .map_or(Ok(()), |_| std::fs::create_dir_all(&directory));
    if let Err(error) = made.and_then(|()| std::env::set_current_dir(&directory)) {
        return format!(
            "the workdir '{}' cannot be entered: {}",
            spec.directory,
            error_message(&error)
        );
    }
    let program = match find_program(&spec.program, &spec.environment, &spec.directory, kelson) {
        Ok(program) => program,
        Err(reason) if spec.sandbox.as_ref().is_some_and(|it| it.is_isolated) => {
            return format!("{reason}; {SANDBOX_HINT}");
        }
        Err(reason) => return reason,
    };
    let error = Command::new(&program)
        .arg0(&spec.program)
        .args(&spec.arguments)
        .env_clear()
        .envs(&spec.environment)
        .stdin(Stdio::null())
        .exec();
    match error.kind() {
        std::io::ErrorKind::NotFound => format!(
            "the interpreter of '{}' was not found (check its #! line)",
            spec.program
        ),
        std::io::ErrorKind::PermissionDenied => format!("'{}' is not executable", spec.program),
        _ => format!("'{}': {}", spec.program, error_message(&error)),
    }
}

/// Makes the OOM killer choose the task before the agent.
pub(super) fn raise_oom_score(score: Option<u64>) {
    let _ = std::fs::write("/proc/self/oom_score_adj", score.unwrap_or(300).to_string());
}

/// Sets the default resource limits, within the agent's own hard limits.
fn clamp_limits() {
    let hard = getrlimit(Resource::Nofile).maximum;
    let soft = hard.map_or(OPEN_FILES, |hard| hard.min(OPEN_FILES));
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(soft),
            maximum: hard,
        },
    );
    let core = getrlimit(Resource::Core).maximum;
    let _ = setrlimit(
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: core,
        },
    );
}

/// Finds a program on the task's PATH, then relative to the current directory, which is called
/// `directory`. `kelson` is always found, for gates that are `kelson probe`.
pub(super) fn find_program(
    name: &str,
    environment: &Environment,
    directory: &str,
    kelson: Option<&Path>,
) -> Result<PathBuf, String> {
    let mut candidates = Vec::new();
    if name.contains('/') {
        candidates.push(PathBuf::from(name));
    } else {
        let path = environment
            .get("PATH")
            .map(String::as_str)
            .unwrap_or_default();
        candidates.extend(
            path.split(':')
                .filter(|one| !one.is_empty())
                .map(|one| Path::new(one).join(name)),
        );
        candidates.push(Path::new(".").join(name));
        if name == "kelson" {
            // An agent that does not name its binary runs that binary as the shim.
            candidates.push(kelson.unwrap_or(Path::new("/proc/self/exe")).to_owned());
        }
    }
    let mut rejection = None;
    for candidate in candidates {
        match rustix::fs::access(&candidate, rustix::fs::Access::EXEC_OK) {
            Ok(()) if candidate.is_file() => return Ok(candidate),
            Ok(()) => rejection = Some(format!("'{name}' is a directory")),
            Err(rustix::io::Errno::ACCESS) if candidate.is_file() => {
                rejection = Some(format!("'{}' is not executable", candidate.display()));
            }
            Err(_) => {}
        }
    }
    Err(rejection.unwrap_or_else(|| {
        if name.contains(char::is_whitespace) {
            return format!(
                "command '{name}' not found; `command` takes one executable and `args` its \
                 arguments: for a shell command, write `command: sh` and `args: [\"-c\", \"…\"]`"
            );
        }
        if name.contains('/') {
            format!("command '{name}' not found (relative to the workdir '{directory}')")
        } else {
            format!("command '{name}' not found on PATH or in the workdir")
        }
    }))
}

/// An error's message without the OS error number.
pub(crate) fn error_message(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((plain, _)) => plain.to_lowercase(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_command_with_spaces_gets_a_hint() {
        let find = |name| find_program(name, &Environment::new(), ".", None).unwrap_err();
        let told = find("sleep 100 && echo hi");
        assert!(told.starts_with("command 'sleep 100 && echo hi' not found; "));
        assert!(told.contains("`command: sh`"), "{told}");
        assert!(!find("sleep").contains("`command: sh`"));
    }
}
