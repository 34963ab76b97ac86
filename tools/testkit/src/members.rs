//! A cluster of several members over TLS, each a process with a data directory of its own, on one
//! host.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli::{Cli, isolate};
use crate::containers::LanHost;
use crate::deadline::{Look, wait_for};
use crate::guardian::Guardian;
use crate::ports::PortRange;
use crate::{compiled, processes, programs};

/// How long a member may take until it listens, and all until they are one cluster.
const READY: Duration = Duration::from_secs(90);
/// How long killing everything may take.
const KILL: Duration = Duration::from_secs(20);
/// How much output an error includes.
const TAIL_LINES: usize = 40;

/// Members of one cluster, and agents that have joined it. They are numbered from 0 in the order in
/// which they came; all are dead when this is dropped.
#[derive(Debug)]
pub struct Members {
    program: PathBuf,
    members: Vec<Part>,
    agents: Vec<Part>,
    /// What every member is started with, beside what is its own.
    args: Vec<String>,
    /// The number of the member that bootstrapped the current cluster.
    first_member: usize,
    /// The host of the member and of the agent with each number. Others run on loopback.
    hosts: Vec<LanHost>,
    ports: PortRange,
    /// Ends everything when this process is killed before it can.
    guardian: Option<Guardian>,
    folder: TempDir,
}

/// One process, its data directory and what it was started with.
#[derive(Debug)]
struct Part {
    subcommand: &'static str,
    host: Option<LanHost>,
    data: PathBuf,
    /// `HOST:PORT` of a member.
    address: String,
    /// Beside the data directory, whenever it runs.
    args: Vec<String>,
    /// Holds the ports of an agent's tasks.
    _ports: Option<PortRange>,
    starts: u32,
    child: Option<Child>,
}

impl Part {
    fn log(&self, stream: &str) -> PathBuf {
        self.data
            .with_extension(format!("{}.{stream}", self.starts))
    }

    fn log_output(&self) -> String {
        std::fs::read_to_string(self.log("stderr")).unwrap_or_default()
    }

    fn tail(&self) -> String {
        let output = self.log_output();
        let lines: Vec<&str> = output.lines().collect();
        let from = lines.len().saturating_sub(TAIL_LINES);
        let tail = lines.get(from..).unwrap_or_default().join("\n  ");
        format!("{} said at the end:\n  {tail}\n", self.data.display())
    }
}

impl Members {
    /// Bootstraps a cluster of `count` members, and waits until all of them vote.
    ///
    /// # Errors
    /// One does not start or join in time; the error has the end of its output.
    pub fn raise(count: usize) -> Result<Members> {
        Members::raise_in(new_folder()?, count)
    }

    /// The same, in a folder that is gone afterwards.
    ///
    /// # Errors
    /// As [`Members::raise`].
    pub fn raise_in(folder: TempDir, count: usize) -> Result<Members> {
        Members::bootstrap(folder, programs::kelson()?, &[], Vec::new(), count, &[])
    }

    /// Bootstraps a cluster of `count` members that track a repository.
    ///
    /// # Errors
    /// As [`Members::raise`].
    pub fn following(repo: &Path, count: usize) -> Result<Members> {
        Members::following_in(new_folder()?, repo, count)
    }

    /// The same, in a folder that is gone afterwards.
    ///
    /// # Errors
    /// As [`Members::raise`].
    pub fn following_in(folder: TempDir, repo: &Path, count: usize) -> Result<Members> {
        let args = vec!["--repo".to_owned(), text(repo)?.to_owned()];
        Members::bootstrap(folder, programs::kelson()?, &[], args, count, &[])
    }

    /// The same, of members that are this program and take others from this signer.
    ///
    /// # Errors
    /// As [`Members::raise`].
    pub fn pinning(program: &Path, signer: &str, repo: &Path, count: usize) -> Result<Members> {
        let args = vec!["--repo".to_owned(), text(repo)?.to_owned()];
        let init = ["--signer", signer];
        Members::bootstrap(new_folder()?, program.to_owned(), &init, args, count, &[])
    }

    /// Bootstraps a cluster of `count` members that run this binary and track a repository.
    ///
    /// # Errors
    /// As [`Members::raise`].
    pub fn of_binary(program: &Path, repo: &Path, count: usize) -> Result<Members> {
        let args = vec!["--repo".to_owned(), text(repo)?.to_owned()];
        Members::bootstrap(new_folder()?, program.to_owned(), &[], args, count, &[])
    }

    /// Bootstraps one member per host, with these further arguments.
    ///
    /// # Errors
    /// As [`Members::raise`].
    pub fn on_hosts(
        binary: &Path,
        hosts: &[LanHost],
        repo: &Path,
        args: &[&str],
    ) -> Result<Members> {
        let args = [&["--repo", text(repo)?], args].concat();
        let args = args.into_iter().map(str::to_owned).collect();
        Members::bootstrap(
            new_folder()?,
            binary.to_owned(),
            &[],
            args,
            hosts.len(),
            hosts,
        )
    }

    fn bootstrap(
        folder: TempDir,
        program: PathBuf,
        init: &[&str],
        args: Vec<String>,
        count: usize,
        hosts: &[LanHost],
    ) -> Result<Members> {
        let mut members = Members {
            program,
            members: Vec::new(),
            agents: Vec::new(),
            args,
            first_member: 0,
            hosts: hosts.to_vec(),
            ports: PortRange::take()?,
            guardian: Some(Guardian::watch(folder.path(), folder.path())?),
            folder,
        };
        let first = members.new_member();
        let data = text(&first.data)?;
        let command = ["kernel", "init", "--data-dir", data, "--name", "a"];
        let cli = Cli::new(&members.program, None, members.folder.path());
        cli.ok(&[&command[..], &["--listen", &first.address], init].concat())?;
        members.members.push(first);
        members.run(0)?;
        for _ in 1..count {
            members.join()?;
        }
        members.settle()?;
        Ok(members)
    }

    /// A member that has no process yet.
    fn new_member(&self) -> Part {
        let number = self.members.len();
        let port = self.ports.nth(number);
        let host = self.hosts.get(number).copied();
        let ip = host.map_or([127, 0, 0, 1].into(), LanHost::address);
        Part {
            subcommand: "kernel",
            host,
            data: self.folder.path().join(member_name(number)),
            address: format!("{ip}:{port}"),
            args: self.args.clone(),
            _ports: None,
            starts: 0,
            child: None,
        }
    }

    /// The name and the address that the next member will have.
    #[must_use]
    pub fn next(&self) -> (String, String) {
        let name = member_name(self.members.len());
        (name, self.new_member().address)
    }

    /// Has a further member join, and gives its number once it listens.
    ///
    /// # Errors
    /// It does not start; the error has the end of its output.
    pub fn join(&mut self) -> Result<usize> {
        let number = self.members.len();
        let token = self.token(&["--role", "member"])?;
        let known = self.addresses();
        let mut part = self.new_member();
        let name = member_name(number);
        let invited = ["join", &known, "--token", &token, "--name", &name];
        let here = ["--listen", &part.address.clone()];
        let args = [&invited[..], &here].concat();
        start(&mut part, &self.program, self.folder.path(), &args)?;
        self.members.push(part);
        self.wait_listening(number)?;
        Ok(number)
    }

    /// Has an agent join, with more arguments of `kelson agent`, and gives its number. It may not
    /// be ready yet.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn join_agent(&mut self, args: &[&str]) -> Result<usize> {
        let number = self.agents.len();
        let token = self.token(&["--role", "agent"])?;
        let ports = PortRange::take()?;
        let name = format!("machine-{number}");
        let gives = ["--port-range", &ports.argument(), "--name", &name];
        let own = [&gives[..], args].concat();
        let mut part = Part {
            subcommand: "agent",
            host: self.hosts.get(number).copied(),
            data: self.folder.path().join(&name),
            address: String::new(),
            args: own.into_iter().map(str::to_owned).collect(),
            _ports: Some(ports),
            starts: 0,
            child: None,
        };
        let known = self.addresses();
        let invited = ["join", &known, "--token", &token];
        start(&mut part, &self.program, self.folder.path(), &invited)?;
        self.agents.push(part);
        Ok(number)
    }

    /// Kills all members, and bootstraps a new cluster from a file of `kelson snapshot save`.
    /// Returns the number of its first member once that listens. Agents are unchanged.
    ///
    /// # Errors
    /// The file is refused, or the member does not start; the error has the end of its output.
    pub fn restore(&mut self, file: &Path) -> Result<usize> {
        self.restore_with(file, &[])
    }

    /// Like [`Self::restore`], with further flags for `kelson snapshot restore`.
    ///
    /// # Errors
    /// The snapshot cannot be restored, or the member does not start.
    pub fn restore_with(&mut self, file: &Path, flags: &[&str]) -> Result<usize> {
        for member in 0..self.members.len() {
            if self.pid(member).is_some() {
                self.kill(member)?;
            }
        }
        let number = self.members.len();
        let first = self.new_member();
        let name = member_name(number);
        let restore = ["snapshot", "restore", text(file)?, "--name", &name];
        let there = ["--data-dir", text(&first.data)?, "--listen", &first.address];
        let cli = Cli::new(&self.program, None, self.folder.path());
        cli.ok(&[&restore[..], &there, flags].concat())?;
        self.members.push(first);
        self.first_member = number;
        self.run(number)?;
        Ok(number)
    }

    /// Replaces the binary for all processes that are started from now on. Running processes and
    /// existing CLI handles keep the old one.
    pub fn install(&mut self, program: &Path) {
        self.program = program.to_owned();
    }

    /// Runs an agent again that does not run. It may not be ready yet.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn run_agent(&mut self, agent: usize) -> Result<()> {
        let part = self.agents.get_mut(agent).context("no such agent")?;
        start(part, &self.program, self.folder.path(), &[])
    }

    /// Kills an agent, which leaves its tasks.
    ///
    /// # Errors
    /// When it does not run.
    pub fn kill_agent(&mut self, agent: usize) -> Result<()> {
        let part = self.agents.get_mut(agent).context("no such agent")?;
        let mut child = part.child.take().context("it does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Joins a stopped agent to the current cluster, with the tasks of its node. It may not be
    /// ready yet.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn take_over(&mut self, agent: usize) -> Result<()> {
        let token = self.token(&["--role", "agent"])?;
        let known = self.addresses();
        let part = self.agents.get_mut(agent).context("no such agent")?;
        let invited = ["join", &known, "--token", &token, "--take-over"];
        start(part, &self.program, self.folder.path(), &invited)
    }

    /// Makes a token, as an administrator does.
    ///
    /// # Errors
    /// When the cluster does not.
    pub fn token(&self, args: &[&str]) -> Result<String> {
        let line = self.cli().ok(&[&["token", "create"], args].concat())?;
        Ok(line.trim_end().to_owned())
    }

    /// Runs a member again that has ended or was killed, and waits until it listens.
    ///
    /// # Errors
    /// It still runs, or exits; the error has the end of its output.
    pub fn run(&mut self, member: usize) -> Result<()> {
        self.run_with(member, &[])?;
        self.wait_listening(member)
    }

    /// Runs a member again with more arguments, and waits for nothing.
    ///
    /// # Errors
    /// When it still runs, or cannot be started.
    pub fn run_with(&mut self, member: usize, args: &[&str]) -> Result<()> {
        let part = self.members.get_mut(member).context("no such member")?;
        if part.child.is_some() {
            bail!("member {member} still runs");
        }
        start(part, &self.program, self.folder.path(), args)
    }

    /// Waits until a member prints its address.
    ///
    /// # Errors
    /// It exits instead; the error has the end of its output.
    pub fn wait_listening(&mut self, member: usize) -> Result<()> {
        let part = self.members.get_mut(member).context("no such member")?;
        let stdout = part.log("stdout");
        let child = part.child.as_mut().context("it does not run")?;
        let line = wait_for("the member listens", READY, || {
            if let Some(status) = child.try_wait()? {
                bail!("it ended: {status}");
            }
            let output = std::fs::read_to_string(&stdout).unwrap_or_default();
            let line = output.split_once('\n').map(|(line, _)| line.to_owned());
            Ok(line.map_or(Look::NotYet(output), Look::Found))
        });
        let line = line.with_context(|| part.tail())?;
        let output: Value = serde_json::from_str(&line)?;
        let address = output.get("address").and_then(Value::as_str);
        let address = address.and_then(|address| address.strip_prefix("https://"));
        part.address = address.context("it says no address")?.to_owned();
        Ok(())
    }

    /// Sends a signal to a member.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        let pid = self.pid(member).context("it does not run")?;
        if !processes::signal(pid, signal) {
            bail!("member {member} ({pid}) is gone");
        }
        Ok(())
    }

    /// Kills a member with `SIGKILL`.
    ///
    /// # Errors
    /// When it does not run.
    pub fn kill(&mut self, member: usize) -> Result<()> {
        self.signal(member, Signal::KILL)?;
        self.wait_ended(member).map(drop)
    }

    /// Waits until a member has ended.
    ///
    /// # Errors
    /// It is not running, or does not exit.
    pub fn wait_ended(&mut self, member: usize) -> Result<ExitStatus> {
        let part = self.members.get_mut(member).context("no such member")?;
        let child = part.child.as_mut().context("it does not run")?;
        let status = wait_for("the member has ended", READY, || {
            let ended = child.try_wait()?;
            Ok(ended.map_or(Look::NotYet("it runs".into()), Look::Found))
        });
        let status = status.with_context(|| part.tail())?;
        part.child = None;
        Ok(status)
    }

    /// The output of a member since its last start.
    #[must_use]
    pub fn log_output(&self, member: usize) -> String {
        self.members
            .get(member)
            .map(Part::log_output)
            .unwrap_or_default()
    }

    /// The process id of a member that was not seen to end.
    #[must_use]
    pub fn pid(&self, member: usize) -> Option<u32> {
        let child = self.members.get(member)?.child.as_ref()?;
        Some(child.id())
    }

    /// The process id of an agent.
    #[must_use]
    pub fn agent_pid(&self, agent: usize) -> Option<u32> {
        let child = self.agents.get(agent)?.child.as_ref()?;
        Some(child.id())
    }

    /// The data directory of a member.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn data_dir(&self, member: usize) -> Result<&Path> {
        let part = self.members.get(member).context("no such member")?;
        Ok(&part.data)
    }

    /// The data directory of an agent.
    ///
    /// # Errors
    /// When there is no such agent.
    pub fn agent_dir(&self, agent: usize) -> Result<&Path> {
        let part = self.agents.get(agent).context("no such agent")?;
        Ok(&part.data)
    }

    /// `HOST:PORT` of a member.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn address(&self, member: usize) -> Result<&str> {
        let part = self.members.get(member).context("no such member")?;
        Ok(&part.address)
    }

    /// The addresses of all members of the present cluster, with commas between.
    #[must_use]
    pub fn addresses(&self) -> String {
        let members = self.members.iter().skip(self.first_member);
        let all: Vec<&str> = members.map(|member| member.address.as_str()).collect();
        all.join(",")
    }

    /// The file that lets the administrator in.
    #[must_use]
    pub fn credentials(&self) -> PathBuf {
        self.folder
            .path()
            .join(member_name(self.first_member))
            .join("admin.credentials")
    }

    /// The administrator's command line, which asks whichever member answers.
    #[must_use]
    pub fn cli(&self) -> Cli {
        self.cli_at(self.addresses())
    }

    /// The administrator's command line, which asks one member.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn cli_of(&self, member: usize) -> Result<Cli> {
        Ok(self.cli_at(self.address(member)?.to_owned()))
    }

    fn cli_at(&self, addresses: String) -> Cli {
        Cli::new(&self.program, Some(addresses), self.folder.path())
            .with_credentials(self.credentials())
    }

    /// Makes a member the leader. On a busy host another may be elected, and then transfers
    /// leadership too.
    ///
    /// # Errors
    /// When it never does.
    pub fn lead(&self, member: usize) -> Result<()> {
        let address = self.address(member)?;
        let cli = self.cli();
        wait_for("the member leads", READY, || {
            if self.settle()? == member {
                return Ok(Look::Found(()));
            }
            let list = cli.json(&["members"])?;
            let mut rows = list
                .get("items")
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            let row = rows.find(|row| row.get("address").and_then(Value::as_str) == Some(address));
            let id = row.and_then(|row| row.get("id")?.as_str());
            let id = id.context("no such member")?;
            let output = cli.run(&["members", "transfer", id])?;
            Ok(Look::NotYet(output.to_string()))
        })
    }

    /// Waits until all members that run vote, are reached and have everything, and gives the number
    /// of the one that leads.
    ///
    /// # Errors
    /// It times out; the error has the last observation, and the end of each member's output.
    pub fn settle(&self) -> Result<usize> {
        let running = self.members.iter().filter(|member| member.child.is_some());
        let running: Vec<&str> = running.map(|member| member.address.as_str()).collect();
        let cli = self.cli_at(running.join(","));
        let leader = wait_for("all members vote and have everything", READY, || {
            let seen = cli.run(&["members", "-o", "json"])?;
            let Ok(list) = seen.json() else {
                return Ok(Look::NotYet(seen.to_string()));
            };
            let items = list.get("items").and_then(Value::as_array);
            let is = |item: &Value, key: &str, value: Value| item.get(key) == Some(&value);
            let is_whole = |address: &&str| {
                let mut items = items.into_iter().flatten();
                items.any(|item| {
                    is(item, "address", json!(address))
                        && is(item, "role", json!("voter"))
                        && !is(item, "state", json!("unreachable"))
                        && is(item, "lag", json!(0))
                })
            };
            let mut all = items.into_iter().flatten();
            let leader = all.find(|item| is(item, "state", json!("leader")));
            let leader = leader.and_then(|item| item.get("address"));
            let number = leader.and_then(|address| {
                let mut members = self.members.iter();
                members.position(|member| json!(member.address) == *address)
            });
            let number = number.filter(|_| running.iter().all(is_whole));
            Ok(number.map_or(Look::NotYet(list.to_string()), Look::Found))
        });
        leader.with_context(|| {
            let tails = self.members.iter().map(Part::tail);
            tails.collect::<String>()
        })
    }
}

fn start(part: &mut Part, program: &Path, folder: &Path, args: &[&str]) -> Result<()> {
    if part.subcommand == "kernel" {
        compiled::share(&part.data)?;
    }
    part.starts += 1;
    let mut command = crate::command(program);
    if let Some(host) = part.host {
        command = crate::command("nsenter");
        command
            .arg(format!("--net={}", host.namespace().display()))
            .arg(program);
    }
    isolate(&mut command);
    command
        .arg(part.subcommand)
        .args(args)
        .arg("--data-dir")
        .arg(&part.data)
        .args(&part.args)
        .env("PATH", programs::path()?)
        .env("HOME", folder)
        // The tests' programs and files are in directories that a sandbox hides.
        .env("KELSON_DEFAULT_SANDBOX", "none")
        // By this name every process that comes of it can be found and ended.
        .env("KELSON_TESTKIT", folder)
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(File::create(part.log("stdout"))?)
        .stderr(File::create(part.log("stderr"))?)
        .process_group(0);
    let child = command.spawn();
    part.child = Some(child.with_context(|| format!("cannot start {}", program.display()))?);
    Ok(())
}

fn new_folder() -> Result<TempDir> {
    let folder = tempfile::Builder::new().prefix("kelson-members-").tempdir();
    folder.context("no temporary folder")
}

fn member_name(number: usize) -> String {
    let letter = u8::try_from(number).map_or(b'z', |number| b'a'.saturating_add(number).min(b'z'));
    char::from(letter).to_string()
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the folder has no name in UTF-8")
}

impl Drop for Members {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for part in self.members.iter().chain(&self.agents) {
                eprintln!("{}", part.tail());
            }
        }
        if let Err(error) = processes::kill_all(self.folder.path(), KILL) {
            eprintln!("{error:#}");
        }
        for part in self.members.iter_mut().chain(&mut self.agents) {
            if let Some(child) = &mut part.child {
                drop(child.wait());
            }
        }
        drop(self.guardian.take());
        if std::env::var_os("KELSON_TESTKIT_KEEP").is_some() {
            self.folder.disable_cleanup(true);
            eprintln!("kept: {}", self.folder.path().display());
        }
    }
}
