//! Connects a command inside a task to a request stream, through pipes or a pseudoterminal.
//!
//! *Guarantees:* the exit status follows all of the command's output. Cancelling the stream kills
//! the command.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use kelson_model::id::TaskId;
use kelson_model::tunnel::{MAX_DATA, Message};
use kelson_proto::v1::{ExecRequest, Terminal};
use kelson_proto::{Stream, StreamError};
use rustix::fs::{Mode, fchmod};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use crate::driver::{Exec, TaskAccess};
use crate::layout::Layout;

/// Bytes read after the exit: the largest pipe buffer. More can only come from a background child.
const MAX_LEFTOVER: usize = 1 << 20;
/// The status of a command that cannot be started, as in a shell.
const NOT_STARTED: u8 = 127;
/// Ctrl-D: a terminal has no other end of file.
const END_OF_TRANSMISSION: u8 = 4;

type Descriptor = AsyncFd<OwnedFd>;

/// The agent's ends of the command's standard streams.
struct Stdio {
    input: Descriptor,
    output: Descriptor,
    /// Absent with a terminal, which merges both outputs.
    errors: Option<Descriptor>,
}

#[expect(
    deprecated,
    reason = "the successor is unsafe; an owned descriptor meets its requirements"
)]
fn nonblocking(fd: OwnedFd) -> io::Result<Descriptor> {
    rustix::io::ioctl_fionbio(&fd, true)?;
    AsyncFd::new(fd)
}

fn pipes() -> io::Result<(Stdio, [OwnedFd; 3])> {
    let pipe = || {
        let ends = pipe_with(PipeFlags::CLOEXEC)?;
        // Lets a command that runs as another user open /dev/stdout.
        fchmod(&ends.0, Mode::from_raw_mode(0o666)).map(|()| ends)
    };
    let ((stdin, input), (output, stdout), (errors, stderr)) = (pipe()?, pipe()?, pipe()?);
    let stdio = Stdio {
        input: nonblocking(input)?,
        output: nonblocking(output)?,
        errors: Some(nonblocking(errors)?),
    };
    Ok((stdio, [stdin, stdout, stderr]))
}

fn pseudoterminal(terminal: &Terminal) -> io::Result<(Stdio, [OwnedFd; 3])> {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = openpt(flags)?;
    unlockpt(&master)?;
    let clamp = |size: u32| u16::try_from(size).unwrap_or(u16::MAX);
    resize(&master, clamp(terminal.columns), clamp(terminal.rows))?;
    let slave = ioctl_tiocgptpeer(&master, flags)?;
    let stdio = Stdio {
        input: nonblocking(master.try_clone()?)?,
        output: nonblocking(master)?,
        errors: None,
    };
    Ok((stdio, [slave.try_clone()?, slave.try_clone()?, slave]))
}

fn resize(master: impl AsFd, columns: u16, rows: u16) -> io::Result<()> {
    let size = Winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    Ok(tcsetwinsize(master, size)?)
}

pub(super) async fn serve(
    layout: &Layout,
    request: ExecRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    let access = TaskAccess::open(layout, TaskId(request.task)).map_err(StreamError::failed)?;
    let is_terminal = request.terminal.is_some();
    let opened = request.terminal.as_ref().map_or_else(pipes, pseudoterminal);
    let (
        Stdio {
            input,
            output,
            errors,
        },
        stdio,
    ) = opened.map_err(|error| {
        StreamError::failed(format!("cannot open the standard streams: {error}"))
    })?;
    stream.accept().await?;
    let exec = Exec {
        purpose: kelson_shim::ExecPurpose::Interactive,
        command: request.command,
        environment: request
            .terminal
            .map(|it| ("TERM".to_owned(), it.name))
            .into_iter()
            .collect(),
        stdio: Some(stdio),
        is_terminal,
    };
    let (report_exit, exited) = watch::channel(false);
    let run = async {
        let exit = tokio::select! {
            exit = access.exec(exec) => exit,
            error = copy_input(stream, input, is_terminal) => return Err(error),
        };
        report_exit.send_replace(true);
        Ok(exit)
    };
    let (exit, (), ()) = tokio::try_join!(
        run,
        copy_output(Some(&output), Message::Output, stream, exited.clone()),
        copy_output(errors.as_ref(), Message::ErrorOutput, stream, exited),
    )?;
    let status = match exit {
        Ok(exit) => {
            let status = exit.code.or(exit.signal.map(|signal| 128 + signal));
            status
                .and_then(|it| u8::try_from(it).ok())
                .unwrap_or(u8::MAX)
        }
        Err(reason) => {
            let newline = if is_terminal { "\r\n" } else { "\n" };
            let line = format!("kelson: {}{newline}", kelson_model::text::message(&reason));
            stream
                .send(Message::ErrorOutput(line.into()).encode().into())
                .await?;
            NOT_STARTED
        }
    };
    stream.send(Message::Exit(status).encode().into()).await
}

/// Applies the client's messages until the stream fails.
async fn copy_input(stream: &Stream, input: Descriptor, is_terminal: bool) -> StreamError {
    let mut input = Some(input);
    while let Ok(Some(message)) = stream.recv().await {
        let applied = match (Message::decode(&message), &input) {
            (Some(Message::Input(data)), Some(fd)) if !data.is_empty() => {
                write_all(fd, &data).await
            }
            (Some(Message::Input(_)), Some(fd)) if is_terminal => {
                write_all(fd, &[END_OF_TRANSMISSION]).await
            }
            (Some(Message::Input(_)), _) => Err(io::ErrorKind::UnexpectedEof.into()),
            (Some(Message::Resize { columns, rows }), Some(fd)) if is_terminal => {
                resize(fd, columns, rows)
            }
            (Some(Message::Resize { .. }), _) => Ok(()),
            (Some(_) | None, _) => return StreamError::failed("expected input or a terminal size"),
        };
        if applied.is_err() {
            // Either side has closed stdin. The command keeps running.
            input = None;
        }
    }
    StreamError::unavailable("the client has disconnected")
}

async fn write_all(fd: &Descriptor, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        let mut guard = fd.writable().await?;
        // A terminal without a slave stays ready, but takes nothing.
        if guard.ready().is_write_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if let Ok(written) = guard.try_io(|fd| Ok(rustix::io::write(fd, data)?)) {
            data = data.get(written?..).unwrap_or_default();
        }
    }
    Ok(())
}

/// Sends output until its end, or until what was buffered at the command's exit has been sent.
async fn copy_output(
    fd: Option<&Descriptor>,
    wrap: fn(Vec<u8>) -> Message,
    stream: &Stream,
    mut exited: watch::Receiver<bool>,
) -> Result<(), StreamError> {
    let Some(fd) = fd else { return Ok(()) };
    let read = |fd: &OwnedFd| -> io::Result<Vec<u8>> {
        let mut data = Vec::with_capacity(MAX_DATA);
        rustix::io::read(fd, rustix::buffer::spare_capacity(&mut data))?;
        Ok(data)
    };
    let mut leftover = 0;
    while leftover < MAX_LEFTOVER {
        let data = tokio::select! {
            biased;
            _ = exited.wait_for(|it| *it) => read(fd.get_ref()).inspect(|it| leftover += it.len()),
            data = fd.async_io(Interest::READABLE, read) => data,
        };
        // A terminal reports its end as EIO, and a drained pipe as EAGAIN.
        let Some(data) = data.ok().filter(|it| !it.is_empty()) else {
            break;
        };
        stream.send(wrap(data).encode().into()).await?;
    }
    Ok(())
}
