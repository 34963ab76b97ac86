//! Access to a running task of either driver, through its records alone.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::process::Stdio;

use kelson_agent_core::{Environment, TaskOrder, redact};
use kelson_model::id::TaskId;
use kelson_model::template::Variable;
use kelson_shim::channel::receive_descriptors;
use kelson_shim::{ExecOrder, ExecOutcome, ExecPurpose, SecretBundle, proc};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};

use crate::isolation::TaskCgroups;
use crate::layout::Layout;
use crate::record::{RUNNING, RunningRecord, SPEC, SpecRecord, WORK, read_record};
use crate::shim_binary;

/// A command to run inside a task.
#[derive(Debug, Default)]
pub(crate) struct Exec {
    /// The program and its arguments.
    pub(crate) command: Vec<String>,
    /// Variables in addition to the task's.
    pub(crate) environment: Environment,
    /// Absent: `/dev/null`.
    pub(crate) stdio: Option<[OwnedFd; 3]>,
    /// Whether `stdio` is a pseudoterminal, which becomes the controlling terminal.
    pub(crate) is_terminal: bool,
    pub(crate) purpose: ExecPurpose,
}

/// How such a command exited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExecExit {
    pub(crate) code: Option<i32>,
    pub(crate) signal: Option<i32>,
}

/// A running task.
#[derive(Debug)]
pub(crate) struct TaskAccess {
    directory: PathBuf,
    spec: SpecRecord,
    running: RunningRecord,
}

impl TaskAccess {
    /// Fails unless the main program or an init step is running.
    pub(crate) fn open(layout: &Layout, task: TaskId) -> Result<Self, String> {
        let directory = layout.task(task);
        let running = read_record::<RunningRecord>(&directory, RUNNING);
        let running = running.map_err(|error| error.to_string())?;
        let running = running.filter(|it| it.boot_id == proc::boot_id() && proc::is_alive(it.shim));
        let spec = read_record(&directory, SPEC).map_err(|error| error.to_string())?;
        let (spec, running) = spec
            .zip(running)
            .ok_or_else(|| format!("{task} is not running"))?;
        Ok(Self {
            directory,
            spec,
            running,
        })
    }

    pub(crate) fn order(&self) -> &TaskOrder {
        &self.spec.order
    }

    pub(crate) fn groups(&self) -> &TaskCgroups {
        &self.spec.launch.groups
    }

    pub(crate) fn pid(&self) -> u32 {
        self.running.task.pid
    }

    /// Removes the task's secrets from output. Blocks.
    pub(crate) fn redact(&self, output: &[u8]) -> Result<String, String> {
        let main = match self.spec.launch.has_secrets {
            true => SecretBundle::read(&self.directory)?,
            false => SecretBundle::default(),
        };
        let mut values: Vec<&[u8]> = Vec::new();
        for (bundle, run) in main
            .init
            .iter()
            .chain([&main])
            .zip(self.order().template.runs())
        {
            // The rest of a composed variable is public, and tells what has failed.
            let is_composed =
                |name: &str| matches!(run.env.get(name), Some(Variable::Template { .. }));
            values.extend(
                bundle
                    .environment
                    .iter()
                    .filter(|it| !is_composed(it.0))
                    .map(|it| it.1.as_bytes()),
            );
            values.extend(bundle.files.values().map(Vec::as_slice));
        }
        Ok(redact(output, values.into_iter()))
    }

    /// Whether one of its programs was started as user 0, by an image's USER or by a user's name.
    pub(crate) fn starts_as_root(&self) -> bool {
        let launch = &self.spec.launch;
        let mut programs = launch.init.iter().map(|it| &it.run).chain([&launch.main]);
        programs.any(|program| {
            let of_container = || {
                let file = program
                    .container
                    .as_ref()?
                    .bundle
                    .join(kelson_shim::container::CONFIG);
                let config: serde_json::Value =
                    serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
                config.pointer("/process/user/uid")?.as_u64()
            };
            of_container() == Some(0) || program.sandbox.as_ref().is_some_and(|it| it.uid == 0)
        })
    }

    /// The number that the program binds for a named port.
    pub(crate) fn port(&self, name: &str) -> Option<u16> {
        self.order().bound_ports().get(name).copied()
    }

    /// Runs a command to completion. Dropping the future kills it, and so does the agent's death:
    /// the helper then reads EOF.
    pub(crate) async fn exec(&self, exec: Exec) -> Result<ExecExit, String> {
        let order = self.exec_order(&exec)?;
        let program = &order.program;
        let failed = |error: io::Error| format!("'{program}' could not be started: {error}");
        let mut line = serde_json::to_vec(&order).map_err(|error| failed(error.into()))?;
        line.push(b'\n');
        let mut command = shim_binary::command("check");
        command.stdin(Stdio::piped()).stderr(Stdio::null());
        let stdio: Vec<_> = exec.stdio.iter().flatten().map(AsFd::as_fd).collect();
        let (mut child, channel) = shim_binary::spawn(command, &stdio).map_err(failed)?;
        drop(exec);
        let mut input = child.stdin.take().ok_or("the helper has no input")?;
        input.write_all(&line).await.map_err(failed)?;
        let mut answer = String::new();
        let read = BufReader::new(channel).read_line(&mut answer).await;
        read.map_err(failed)?;
        let _ = child.wait().await;
        drop(input);
        let ExecOutcome {
            code,
            signal,
            not_started,
        } = serde_json::from_str(&answer)
            .map_err(|_| format!("'{program}' was killed together with its helper process"))?;
        not_started.map_or(Ok(ExecExit { code, signal }), Err)
    }

    fn exec_order(&self, exec: &Exec) -> Result<ExecOrder, String> {
        let (program, arguments) = exec.command.split_first().ok_or("the command is empty")?;
        let running = self.spec.launch.program(self.running.step);
        let mut environment = running.environment.clone();
        environment.extend(exec.environment.clone());
        Ok(ExecOrder {
            groups: self.groups().clone(),
            program: program.clone(),
            arguments: arguments.to_vec(),
            environment,
            directory: self.directory.join(WORK).join(&running.directory),
            secrets_of: self.spec.launch.has_secrets.then(|| self.directory.clone()),
            task: Some(self.directory.clone()),
            step: self.running.step,
            container: running.container.clone(),
            kelson: Some(shim_binary::agent_binary()),
            has_stdio: exec.stdio.is_some(),
            is_terminal: exec.is_terminal,
            purpose: exec.purpose,
        })
    }

    /// Connects to a port that the program binds, on its own address or on its loopback.
    pub(crate) async fn connect(&self, port: u16) -> Result<TcpStream, String> {
        let connected = match self.connect_to(self.address(), port).await {
            Err(_) => self.connect_to(Ipv4Addr::LOCALHOST.to_string(), port).await,
            connected => connected,
        };
        connected.map_err(|error| format!("cannot connect to port {port}: {error}"))
    }

    /// Connects to the port behind a host port, bypassing the port mapping.
    pub(crate) async fn connect_behind(&self, host: u16) -> io::Result<TcpStream> {
        self.connect_to(self.address(), self.port_behind(host))
            .await
    }

    /// The number that the program binds for a TCP host port.
    pub(crate) fn port_behind(&self, host: u16) -> u16 {
        let order = self.order();
        let mut tcp = order
            .template
            .ports
            .iter()
            .filter(|it| it.protocol != Some(kelson_model::template::Protocol::Udp));
        tcp.find(|it| order.ports.get(&it.name) == Some(&host))
            .and_then(|it| self.port(&it.name))
            .unwrap_or(host)
    }

    fn address(&self) -> String {
        match (&self.spec.network, &self.spec.launch.ports) {
            (Some(network), _) => network.published.address.to_string(),
            (None, Some(ports)) => ports.address.clone(),
            (None, None) => Ipv4Addr::LOCALHOST.to_string(),
        }
    }

    async fn connect_to(&self, address: String, port: u16) -> io::Result<TcpStream> {
        if self.spec.network.is_none() {
            return TcpStream::connect((address, port)).await;
        }
        let mut command = shim_binary::command("ns-socket");
        command
            .arg(&self.directory)
            .stdin(Stdio::null())
            .stderr(Stdio::piped());
        let (child, channel) = shim_binary::spawn(command, &[])?;
        let output = child.wait_with_output().await?;
        let socket = receive_descriptors(&channel)
            .ok()
            .and_then(|mut it| it.pop());
        let reason = || io::Error::other(String::from_utf8_lossy(&output.stderr).trim());
        let socket = std::net::TcpStream::from(socket.ok_or_else(reason)?);
        socket.set_nonblocking(true)?;
        let address = SocketAddr::new(address.parse().map_err(io::Error::other)?, port);
        TcpSocket::from_std_stream(socket).connect(address).await
    }
}
