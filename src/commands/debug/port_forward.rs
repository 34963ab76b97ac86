//! `kelson port-forward`: carries each local TCP connection to a task over a tunnel of its own.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use anyhow::{Context as _, Result};
use clap::Args;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use kelson_api_client::{Client, TunnelReceiver, TunnelSender};
use kelson_model::code::Code;
use kelson_model::report::TaskRow;
use kelson_model::tunnel::{MAX_DATA, Message};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::running_task::running_task;
use crate::context::Context;
use crate::exit::{Exit, Failure, find_failure};
use crate::output::{Format, emit, eprint_line, json_line, sanitize};

/// Errors that every later connection would get too.
const FATAL: [Code; 5] = [
    Code::Unauthenticated,
    Code::Denied,
    Code::LockedOut,
    Code::ClusterVersionTooLow,
    Code::AgentUnsupported,
];

/// The arguments of `port-forward`.
#[derive(Debug, Args)]
pub(crate) struct PortForward {
    /// A task (tsk_7, web.0), or an object to use its first running task
    #[arg(value_name = "TASK|[KIND/]NAME")]
    what: String,
    /// A port name or number of the task, after an optional local port (8080:http, 5432, :80). The
    /// local port defaults to the same number; a free one is chosen for a name, or if it is empty
    /// or 0
    #[arg(value_name = "[LOCAL:]REMOTE", required = true)]
    ports: Vec<Mapping>,
    /// Local address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
}

#[derive(Debug, Clone)]
struct Mapping {
    /// 0 picks a free port.
    local: u16,
    remote: String,
}

impl FromStr for Mapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (local, remote) = match text.split_once(':') {
            None => (Ok(text.parse().unwrap_or(0)), text),
            Some(("", remote)) => (Ok(0), remote),
            Some((local, remote)) => (local.parse::<u16>(), remote),
        };
        let local = local.map_err(|_| "the local port must be a number from 0 to 65535")?;
        let is_number = remote.bytes().all(|byte| byte.is_ascii_digit());
        if is_number && !matches!(remote.parse::<u16>(), Ok(1..)) {
            return Err("the remote port must be a name, or a number from 1 to 65535".to_owned());
        }
        Ok(Self {
            local,
            remote: remote.to_owned(),
        })
    }
}

pub(crate) async fn run(arguments: &PortForward, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let task = running_task(&client, context, &arguments.what).await?;
    let mut listeners = Vec::new();
    for Mapping { local, remote } in &arguments.ports {
        check_port(&task, remote)?;
        let address = SocketAddr::new(arguments.address, *local);
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Failure::usage(format!("cannot listen on {address}: {error}"))
                .with_hint(format!("write `:{remote}` to pick a free local port"))
        })?;
        listeners.push((listener, remote));
    }
    for (listener, remote) in &listeners {
        let (local, name, id) = (listener.local_addr()?, &task.name, &task.id);
        emit(&match context.format() {
            Format::Json | Format::Yaml => {
                json_line(&json!({"local": local, "task": id, "port": remote}))?
            }
            Format::Table | Format::Wide => {
                format!("forwarding {local} to port {remote} of {name} ({id})\n")
            }
        })?;
    }
    let forwarder = Forwarder {
        client,
        context,
        what: &arguments.what,
        task: RefCell::new(task.id),
    };
    try_join_all(
        listeners
            .iter()
            .map(|(listener, port)| forwarder.serve(listener, port)),
    )
    .await?;
    Ok(Exit::Success)
}

fn check_port(task: &TaskRow, port: &str) -> Result<(), Failure> {
    if task.state.is_terminal() {
        let message = format!("{} ({}) has exited", task.name, task.id);
        return Err(Failure::new(Exit::Refused, message).with_code(Code::NoSuchTask));
    }
    if port.parse::<u16>().is_ok() || task.ports.contains_key(port) {
        return Ok(());
    }
    let choices: Vec<&str> = task
        .ports
        .keys()
        .map(String::as_str)
        .chain(["a port number"])
        .collect();
    Err(
        Failure::usage(format!("{} has no port {port:?}", task.name))
            .with_hint(format!("use {}", choices.join(" or "))),
    )
}

struct Forwarder<'a> {
    client: Client,
    context: &'a Context,
    what: &'a str,
    /// The ID of the task that gets new connections.
    task: RefCell<String>,
}

impl Forwarder<'_> {
    async fn serve(&self, listener: &TcpListener, port: &str) -> Result<()> {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let (socket, _) = accepted.context("cannot accept a connection")?;
                    connections.push(self.forward(socket, port));
                }
                Some(outcome) = connections.next() => if let Err(error) = outcome {
                    let code = find_failure(&error).and_then(|it| it.code);
                    if code.is_some_and(|code| FATAL.iter().any(|it| code == *it)) {
                        return Err(error);
                    }
                    eprint_line(&sanitize(&format!("a connection to port {port} failed: {error:#}")));
                }
            }
        }
    }

    /// Opens a tunnel, to the task's replacement if it has exited.
    async fn open(&self, port: &str) -> Result<(TunnelSender, TunnelReceiver)> {
        let open = async |task: &str| {
            self.client
                .tunnel("/v1/port-forward", &[("task", task), ("port", port)])
                .await
        };
        let known = self.task.borrow().clone();
        // A forgotten task has no namespace, so its tenant is denied access to it.
        let gone = [Code::NoSuchTask, Code::Denied].map(|code| Some(code.into()));
        let error = match open(&known).await {
            Err(error) if gone.contains(&error.code) => error,
            opened => return Ok(opened?),
        };
        let task = running_task(&self.client, self.context, self.what).await?;
        if task.id == known {
            return Err(error.into());
        }
        eprint_line(&format!(
            "forwarding to {} ({}) instead of {known}",
            task.name, task.id
        ));
        self.task.replace(task.id.clone());
        Ok(open(&task.id).await?)
    }

    async fn forward(&self, mut socket: TcpStream, port: &str) -> Result<()> {
        let (mut sender, mut receiver) = self.open(port).await?;
        socket.set_nodelay(true)?;
        let (mut reader, mut writer) = socket.split();
        let upload = async {
            loop {
                let mut data = Vec::with_capacity(MAX_DATA);
                let count = reader.read_buf(&mut data).await?;
                if !sender.send(&Message::Input(data)).await || count == 0 {
                    return anyhow::Ok(());
                }
            }
        };
        let download = async {
            while let Some(Message::Output(data)) = receiver.receive().await? {
                writer.write_all(&data).await?;
                if data.is_empty() {
                    // Fails only if the local client has disconnected already.
                    let _ = writer.shutdown().await;
                }
            }
            Ok(())
        };
        tokio::select! {
            outcome = download => outcome,
            Err(error) = upload => Err(error),
        }
    }
}
