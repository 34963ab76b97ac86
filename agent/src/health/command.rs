//! Runs the command of a check or hook, and explains a failure with its output.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use kelson_model::quantity::Millis;
use kelson_shim::ExecPurpose;
use rustix::fs::{Mode, fchmod};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

use super::once::with_timeout;
use crate::driver::{Exec, TaskAccess};

/// How much of the end of the output is searched for secrets, and how much of that is shown.
const KEPT_BYTES: usize = 1024;
const SHOWN_BYTES: usize = 150;
/// The capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;
/// The error of a command that a signal has ended.
pub(super) const KILLED: &str = "the command was killed";

/// Runs a program inside the task, and passes on exit status 0. The timeout, or dropping the
/// future, kills the program and its descendants.
pub(super) async fn run(
    task: TaskAccess,
    program: &str,
    arguments: &[String],
    purpose: ExecPurpose,
    timeout: Millis,
) -> Result<(), String> {
    run_with_streams(task, program, arguments, purpose, timeout, [None, None]).await
}

/// The same, optionally with another standard input or output.
pub(crate) async fn run_with_streams(
    task: TaskAccess,
    program: &str,
    arguments: &[String],
    purpose: ExecPurpose,
    timeout: Millis,
    replaced: [Option<OwnedFd>; 2],
) -> Result<(), String> {
    let (mut reader, mut stdio) =
        streams().map_err(|error| format!("'{program}' could not be started: {error}"))?;
    for (stream, other) in stdio.iter_mut().zip(replaced) {
        if let Some(other) = other {
            *stream = other;
        }
    }
    let exec = Exec {
        command: [&[program.to_owned()], arguments].concat(),
        stdio: Some(stdio),
        purpose,
        ..Exec::default()
    };
    let (mut output, mut chunk) = (Vec::new(), vec![0; CHUNK_BYTES]);
    let attempt = async {
        let mut running = std::pin::pin!(task.exec(exec));
        let exit = loop {
            tokio::select! {
                exit = &mut running => break exit?,
                Ok(count @ 1..) = reader.read(&mut chunk) => append(&mut output, &chunk, count),
            }
        };
        check_exit(program, exit.code)
    };
    let Err(error) = with_timeout(timeout, attempt).await else {
        if purpose == ExecPurpose::Hook {
            // Its background processes would get SIGPIPE. This ends with the last of them.
            tokio::spawn(async move { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await });
        }
        return Ok(());
    };
    let count = rustix::io::read(&reader, chunk.as_mut_slice()).unwrap_or(0);
    append(&mut output, &chunk, count);
    Err(explain(task, error, output).await)
}

pub(super) fn check_exit(program: &str, code: Option<i32>) -> Result<(), String> {
    match code {
        Some(0) => Ok(()),
        Some(code) => Err(format!("'{program}' exited with status {code}")),
        None => Err(KILLED.to_owned()),
    }
}

/// Adds the end of a command's output to its error.
pub(super) async fn explain(task: TaskAccess, error: String, output: Vec<u8>) -> String {
    if output.trim_ascii().is_empty() {
        return error;
    }
    match tokio::task::spawn_blocking(move || task.redact(&output)).await {
        Ok(Ok(text)) => format!("{error}: {}", summary(&text)),
        // Output that cannot be checked for secrets is withheld.
        _ => error,
    }
}

pub(super) fn streams() -> io::Result<(Receiver, [OwnedFd; 3])> {
    let (reader, writer) = io::pipe()?;
    // So that any user can open /dev/stdout.
    fchmod(&writer, Mode::from_raw_mode(0o666))?;
    let stdio = [
        File::open("/dev/null")?.into(),
        writer.try_clone()?.into(),
        writer.into(),
    ];
    Ok((Receiver::from_owned_fd(reader.into())?, stdio))
}

pub(super) fn append(output: &mut Vec<u8>, chunk: &[u8], count: usize) {
    output.extend_from_slice(chunk.get(..count).unwrap_or_default());
    output.drain(..output.len().saturating_sub(KEPT_BYTES));
}

/// The end of the output, on one line.
fn summary(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let mut line = words
        .filter(|it| !it.is_empty())
        .collect::<Vec<_>>()
        .join(" ");
    if line.len() > SHOWN_BYTES {
        line.replace_range(..line.ceil_char_boundary(line.len() - SHOWN_BYTES), "…");
    }
    line
}
