//! `kelson exec`: runs a command inside a task and exits with its status.

use std::io::{self, stderr, stdin, stdout};
use std::os::fd::AsFd;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_api_client::{TunnelReceiver, TunnelSender};
use kelson_model::tunnel::{MAX_DATA, Message};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::running_task::running_task;
use super::terminal::{self, RawMode};
use crate::context::Context;
use crate::exit::{Exit, Failure};

/// The longest command, as JSON. Percent-encoded, it still fits a URL.
const MAX_COMMAND: usize = 20 << 10;

/// The arguments of `exec`.
#[derive(Debug, Args)]
pub(crate) struct Exec {
    /// A task (tsk_7, web.0), or an object to use its first running task
    #[arg(value_name = "TASK|[KIND/]NAME")]
    what: String,
    /// Pass standard input to the command
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Run the command in a terminal
    #[arg(short, long)]
    tty: bool,
    /// The program and its arguments; no shell is involved
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

pub(crate) async fn run(arguments: &Exec, context: &Context) -> Result<Exit> {
    let command = serde_json::to_string(&arguments.command)?;
    if command.len() > MAX_COMMAND {
        let failure = Failure::usage(format!("the command is longer than {MAX_COMMAND} bytes"));
        return Err(failure
            .with_hint("pass a script on stdin: `-i -- sh < SCRIPT`")
            .into());
    }
    let client = context.client().await?;
    let task = running_task(&client, context, &arguments.what).await?;
    let resizes = signal(SignalKind::window_change())?;
    let [columns, rows] = <[u16; 2]>::from(terminal::size()).map(|it| it.to_string());
    let term = std::env::var("TERM").ok();
    let mut query = vec![("task", task.id.as_str()), ("command", &command)];
    if arguments.tty {
        query.extend([("tty", "true"), ("columns", &columns), ("rows", &rows)]);
        query.extend(term.as_deref().map(|term| ("term", term)));
    }
    let (sender, receiver) = client.tunnel("/v1/exec", &query).await?;
    // Handled, so that the terminal is restored.
    let mut terminate = signal(SignalKind::terminate())?;
    let _raw = (arguments.tty && arguments.stdin)
        .then(RawMode::enter)
        .transpose()?;
    tokio::select! {
        exit = print_output(receiver) => exit,
        Err(error) = send_input(arguments, sender, resizes) => Err(error),
        _ = terminate.recv() => Ok(Exit::Interrupted),
    }
}

/// A standard stream whose I/O runs on another thread, so that a full pipe blocks nothing else.
fn threaded(stream: impl AsFd) -> io::Result<File> {
    Ok(File::from_std(stream.as_fd().try_clone_to_owned()?.into()))
}

async fn send_input(arguments: &Exec, mut sender: TunnelSender, mut resizes: Signal) -> Result<()> {
    let (mut input, mut is_open) = (threaded(stdin())?, arguments.stdin);
    if !is_open && !arguments.tty {
        sender.send(&Message::Input(Vec::new())).await;
    }
    loop {
        let mut data = Vec::with_capacity(MAX_DATA);
        let message = tokio::select! {
            biased;
            _ = resizes.recv(), if arguments.tty => {
                let (columns, rows) = terminal::size();
                Message::Resize { columns, rows }
            }
            count = input.read_buf(&mut data), if is_open => {
                is_open = count.context("cannot read standard input")? > 0;
                Message::Input(data)
            }
            else => return Ok(()),
        };
        if !sender.send(&message).await {
            return Ok(());
        }
    }
}

async fn print_output(mut receiver: TunnelReceiver) -> Result<Exit> {
    let (mut output, mut errors) = (threaded(stdout())?, threaded(stderr())?);
    while let Some(message) = receiver.receive().await? {
        let (file, data) = match message {
            Message::Output(data) => (&mut output, data),
            Message::ErrorOutput(data) => (&mut errors, data),
            Message::Exit(status) => return Ok(Exit::RemoteStatus(status)),
            Message::Input(_) | Message::Resize { .. } | Message::Failure(_) => continue,
        };
        file.write_all(&data).await?;
        file.flush().await?;
    }
    let message = "the connection was closed before the command exited";
    Err(Failure::new(Exit::CannotConnect, message).into())
}
