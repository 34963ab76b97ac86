//! Reads a secret's value from standard input or an editor, without writing it to disk.

use std::io::{BufRead as _, IsTerminal as _, Read as _};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use kelson_model::secret::{MAX_VALUE, SecretName};
use kelson_trust::Plaintext;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Failure;
use crate::files;
use crate::output::eprint_line;

/// A directory that is in memory on every Linux system.
const TMPFS_DIRECTORY: &str = "/dev/shm";

/// A further line within this time indicates a multi-line paste.
const PASTE_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 200_000_000,
};

/// Reads all of standard input or, from a terminal, one line without echo.
pub(super) fn read_value(secret: &SecretName) -> Result<Plaintext> {
    let (stdin, mut bytes) = (std::io::stdin(), Vec::new());
    let mut bounded = stdin.lock().take(MAX_VALUE as u64 + 1);
    if !stdin.is_terminal() {
        bounded.read_to_end(&mut bytes)?;
        return value(bytes);
    }
    let before = tcgetattr(&stdin)?;
    let mut quiet = before.clone();
    quiet.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &quiet)?;
    eprint_line(&format!(
        "enter the value of {secret} on one line; input is hidden"
    ));
    let read = bounded.read_until(b'\n', &mut bytes);
    let mut input = [PollFd::new(&stdin, PollFlags::IN)];
    let has_more = poll(&mut input, Some(&PASTE_TIMEOUT)).is_ok_and(|ready| ready > 0);
    // Discard the rest of a paste, so that the shell does not receive it.
    tcsetattr(&stdin, OptionalActions::Flush, &before)?;
    read?;
    if has_more {
        let hint = "read it from a file: kelson secret encrypt NAME < FILE";
        let failure = Failure::usage("more than one line was pasted; nothing has changed");
        return Err(failure.with_hint(hint).into());
    }
    bytes.pop_if(|last| *last == b'\n');
    value(bytes)
}

/// Lets the user edit a value in their editor.
pub(super) fn edit_value(secret: &SecretName, before: &Plaintext) -> Result<Plaintext> {
    // These signals may stop the editor, but this process must survive to delete the file.
    let _handlers = [
        signal(SignalKind::hangup())?,
        signal(SignalKind::interrupt())?,
        signal(SignalKind::quit())?,
        signal(SignalKind::terminate())?,
    ];
    let directory = tempfile::Builder::new()
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir_in(TMPFS_DIRECTORY);
    let directory = directory.with_context(|| format!("cannot write in {TMPFS_DIRECTORY}"))?;
    let path = directory.path().join(&secret.name);
    std::fs::write(&path, before.expose())?;
    run_editor(&path)?;
    value(files::read_bounded(&path, MAX_VALUE as u64)?)
}

fn run_editor(path: &Path) -> Result<()> {
    let named = ["VISUAL", "EDITOR"].map(std::env::var);
    let editor = named.into_iter().flatten().find(|it| !it.is_empty());
    let editor = editor.as_deref().unwrap_or("vi");
    // Run through a shell, as git does, since the variable may contain arguments.
    let line = format!("{editor} \"$1\"");
    let status = Command::new("sh")
        .args(["-c", &line, "sh"])
        .arg(path)
        .status()?;
    anyhow::ensure!(
        status.success(),
        "{editor} failed with {status}; nothing has changed"
    );
    Ok(())
}

fn value(bytes: Vec<u8>) -> Result<Plaintext> {
    // This usually means that a command earlier in the pipeline failed.
    if bytes.is_empty() {
        return Err(Failure::usage("the value is empty; nothing has changed").into());
    }
    Ok(Plaintext::new(bytes).map_err(|error| Failure::usage(error.to_string()))?)
}
