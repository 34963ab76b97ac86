//! The processes of a cluster under test: members and agents, each on its own node, restarted
//! whenever they exit, as by an init system.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::links::{LinkState, Links};
use super::storm::Plan;
use super::system;
use crate::guardian::Guardian;
use crate::processes::{self, Signal};
use crate::{compiled, http, programs};

/// The timeout of a request to a member.
const ASKING: Duration = Duration::from_secs(3);
/// For how long a member may exit after its disk was full.
pub(super) const FULL: Duration = Duration::from_secs(20);
/// How long a change may take.
const CHANGING: Duration = Duration::from_secs(10);
/// Effectively forever.
const LONG: Duration = Duration::from_secs(3_600);
/// The size of a member's disk.
const DISK: &str = "size=64m";
/// The prefix of disk names, before the ID of their process.
const DISKS: &str = "kelson-chaos-";

/// What runs on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeKind {
    Member,
    Agent,
}

impl NodeKind {
    fn subcommand(self) -> &'static str {
        match self {
            Self::Member => "kernel",
            Self::Agent => "agent",
        }
    }

    /// The role of a token by which it joins.
    fn role(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Agent => "agent",
        }
    }
}

/// One process, and what belongs to it.
#[derive(Debug)]
pub(super) struct Unit {
    pub(super) sort: NodeKind,
    pub(super) name: String,
    folder: PathBuf,
    /// The token with which it joined; the first member bootstrapped the cluster instead.
    token: Option<String>,
    child: Option<Child>,
    /// When it may run again.
    rests_until: Instant,
    /// Until when it may exit: its disk is full, or it was removed.
    excused_until: Instant,
    /// Whether its data lies on a disk of its own.
    has_disk: bool,
}

/// All nodes.
#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) links: Arc<Links>,
    pub(super) units: BTreeMap<u8, Unit>,
    program: PathBuf,
    /// The library that is preloaded into its processes.
    system: PathBuf,
    /// An administrator's, once there is a cluster.
    client: Option<http::Client>,
    repo: PathBuf,
    folder: PathBuf,
    _guardian: Guardian,
}

impl Nodes {
    /// Creates the nodes in a folder; nothing runs yet.
    pub(super) fn build(folder: &Path, repo: &Path, plan: Plan) -> Result<Self> {
        let Plan {
            members,
            agents,
            is_wan,
            ..
        } = plan;
        sweep();
        let links = Arc::new(Links::set_up(members + agents, super::PORT, is_wan)?);
        let mut units = BTreeMap::new();
        for node in 1..=members + agents {
            let (sort, name) = match node.checked_sub(members) {
                None | Some(0) => (NodeKind::Member, format!("m{node}")),
                Some(agent) => (NodeKind::Agent, format!("a{agent}")),
            };
            let own = folder.join(&name);
            fs::create_dir_all(own.join("data"))?;
            fs::create_dir_all(own.join("faults"))?;
            let has_disk = sort == NodeKind::Member && mount(&own.join("data"));
            let unit = Unit {
                sort,
                name,
                folder: own,
                token: None,
                child: None,
                rests_until: Instant::now(),
                excused_until: Instant::now(),
                has_disk,
            };
            units.insert(node, unit);
            for member in (1..=members).filter(|member| *member != node) {
                links.join(node, member)?;
            }
        }
        Ok(Self {
            links,
            units,
            program: programs::kelson()?,
            system: system::build(folder, super::PORT)?,
            client: None,
            repo: repo.to_owned(),
            folder: folder.to_owned(),
            _guardian: Guardian::watch(folder, folder)?,
        })
    }

    /// Scales a duration chosen for the short Raft timers to the timers in use.
    pub(super) fn scaled(&self, duration: Duration) -> Duration {
        duration * if self.links.is_wan() { 3 } else { 1 }
    }

    /// The nodes of a kind.
    pub(super) fn of(&self, sort: NodeKind) -> Vec<u8> {
        let of_sort = self.units.iter().filter(|(_, unit)| unit.sort == sort);
        of_sort.map(|(node, _)| *node).collect()
    }

    pub(super) fn unit(&mut self, node: u8) -> Result<&mut Unit> {
        self.units.get_mut(&node).context("no such machine")
    }

    /// Starts whatever should run and does not.
    ///
    /// # Errors
    /// A process has exited unexpectedly.
    pub(super) fn supervise(&mut self) -> Result<()> {
        for node in self.units.keys().copied().collect::<Vec<_>>() {
            let unit = self.unit(node)?;
            if let Some(child) = &mut unit.child {
                let Some(status) = child.try_wait()? else {
                    continue;
                };
                unit.child = None;
                unit.judge(status)?;
            }
            if unit.rests_until <= Instant::now() {
                self.start(node)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, node: u8) -> Result<()> {
        let unit = self.units.get(&node).context("no such machine")?;
        let (sort, is_new) = (unit.sort, fs::read_dir(unit.data())?.next().is_none());
        if self.client.is_none() {
            if sort == NodeKind::Agent {
                return Ok(());
            }
            self.bootstrap(node)?;
        } else if is_new {
            let Some(token) = self.token(sort) else {
                // No member can admit it at the moment.
                return Ok(());
            };
            self.unit(node)?.token = Some(token);
        }
        let members = self.of(NodeKind::Member);
        let known = members.iter().map(|member| self.links.address(*member));
        let known = known.collect::<Vec<_>>().join(",");
        let unit = self.units.get(&node).context("no such machine")?;
        let mut command = self.command(node, unit)?;
        command.arg(sort.subcommand());
        if let Some(token) = &unit.token {
            command.args(["join", &known, "--token", token]);
        }
        command.arg("--data-dir").arg(unit.data());
        command.args(["--name", &unit.name]);
        match sort {
            NodeKind::Member => {
                command.args(["--listen", &self.links.address(node)]);
                command.arg("--repo").arg(&self.repo);
                if !self.links.is_wan() {
                    // The faults are too short to cause elections with the default timers.
                    command.args(["--heartbeat-interval=50ms", "--election-timeout=400ms"]);
                }
                compiled::share(&unit.data())?;
            }
            NodeKind::Agent => {
                let first = 20_000 + u32::from(node) * 200;
                command.args(["--port-range", &format!("{first}-{}", first + 199)]);
                // Small enough that tasks do not always fit.
                command.args(["--cpus", "0.12", "--memory", "1Gi", "--disk", "1Gi"]);
            }
        }
        let child = self.links.on(node, move || Ok(command.spawn()?));
        let unit = self.unit(node)?;
        unit.child = Some(child.with_context(|| format!("cannot start {}", unit.name))?);
        Ok(())
    }

    /// Bootstraps the cluster with its first member.
    fn bootstrap(&mut self, node: u8) -> Result<()> {
        let unit = self.units.get(&node).context("no such machine")?;
        let mut command = self.command(node, unit)?;
        command.args(["kernel", "init", "--name", &unit.name, "--data-dir"]);
        command.arg(unit.data());
        command.args(["--listen", &self.links.address(node)]);
        let status = self.links.on(node, move || Ok(command.status()?))?;
        if !status.success() {
            bail!(
                "no cluster was bootstrapped: {status}, see {}",
                unit.log().display()
            );
        }
        // The first member may be replaced, and the administrator stays.
        let credentials = self.folder.join("admin.credentials");
        fs::copy(unit.data().join("admin.credentials"), &credentials)?;
        self.client = Some(http::Client::with_credentials(&credentials)?);
        Ok(())
    }

    /// The Kelson binary, as it is run on the node of a unit.
    fn command(&self, node: u8, unit: &Unit) -> Result<Command> {
        let mut path = vec![programs::folder()?];
        path.extend(std::env::split_paths(
            &std::env::var_os("PATH").unwrap_or_default(),
        ));
        let log = || File::options().append(true).create(true).open(unit.log());
        let mut command = crate::command(&self.program);
        let node = self.links.is_shared().then_some(node);
        system::preload(&mut command, &self.system, &unit.clock(), node);
        command
            .env("PATH", std::env::join_paths(path)?)
            .env("HOME", &unit.folder)
            // The tests' programs and files are in directories that a sandbox hides.
            .env("KELSON_DEFAULT_SANDBOX", "none")
            .env("KELSON_FAULTS", unit.folder.join("faults"))
            // This name identifies all its descendants, for cleanup.
            .env("KELSON_TESTKIT", &self.folder)
            .stdin(Stdio::null())
            .stdout(log()?)
            .stderr(log()?)
            .process_group(0);
        Ok(command)
    }

    /// A join token, from any member that answers.
    fn token(&self, sort: NodeKind) -> Option<String> {
        // Longer than clocks may differ by.
        let request = json!({"role": sort.role(), "ttl": "48h", "uses": 1});
        let members = self.of(NodeKind::Member).into_iter();
        let mut running = members.filter(|member| self.units.get(member).is_some_and(Unit::runs));
        running.find_map(|member| {
            let answer = self.post(member, "/v1/tokens", &request).ok()?;
            let answer: Value = serde_json::from_str(&answer.body).ok()?;
            Some(answer.get("token")?.as_str()?.to_owned())
        })
    }

    /// The client of an administrator.
    pub(super) fn client(&self) -> Result<&http::Client> {
        self.client.as_ref().context("there is no cluster yet")
    }

    /// Queries a member from its own node, so that partitions do not matter.
    pub(super) fn ask(&self, member: u8, path: &str) -> Result<Value> {
        let url = format!("https://{}{path}", self.links.address(member));
        let client = self.client()?;
        let answer = self.links.on(member, || Ok(client.get(&url, ASKING)?))?;
        if answer.status != 200 {
            bail!("{url}: {} {}", answer.status, answer.body);
        }
        Ok(serde_json::from_str(&answer.body).unwrap_or(Value::String(answer.body)))
    }

    /// Asks a member for a change, likewise.
    pub(super) fn post(&self, member: u8, path: &str, request: &Value) -> Result<http::Response> {
        let url = format!("https://{}{path}", self.links.address(member));
        let (client, request) = (self.client()?, request.to_string());
        let post = || Ok(client.post(&url, &request, CHANGING)?);
        self.links.on(member, post)
    }

    /// The members as one of them knows them.
    pub(super) fn members_of(&self, member: u8) -> Vec<Value> {
        let known = self.ask(member, "/v1/members?stale=true").ok();
        let items = known.and_then(|list| list.get("items")?.as_array().cloned());
        items.unwrap_or_default()
    }

    /// The leader, as the members report it.
    pub(super) fn leader(&self) -> Option<u8> {
        self.of(NodeKind::Member).into_iter().find(|member| {
            let name = self.name(*member);
            self.members_of(*member).iter().any(|row| {
                let text = |field| row.get(field).and_then(Value::as_str);
                text("state") == Some("leader") && text("name") == Some(&name)
            })
        })
    }

    /// The number of a member, as another one knows it.
    pub(super) fn member_id(&self, asked: u8, member: u8) -> Option<u64> {
        let address = self.links.address(member);
        let rows = self.members_of(asked);
        let found = rows
            .iter()
            .find(|row| row.get("address").and_then(Value::as_str) == Some(&address))?;
        found
            .get("id")?
            .as_str()?
            .strip_prefix("mbr_")?
            .parse()
            .ok()
    }

    pub(super) fn name(&self, node: u8) -> String {
        self.units
            .get(&node)
            .map_or_else(String::new, |unit| unit.name.clone())
    }

    /// Whether members have disks that can be filled.
    pub(super) fn has_disks(&self) -> bool {
        self.units.values().any(|unit| unit.has_disk)
    }

    /// Sets the state of all links of a node, outbound and inbound.
    pub(super) fn set_links(&self, node: u8, [out, back]: [LinkState; 2]) {
        for other in self.units.keys().filter(|other| **other != node) {
            self.links.set(node, *other, out);
            self.links.set(*other, node, back);
        }
    }

    /// The folder that everything is in.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Ends the restart delay of every process that was not removed.
    pub(super) fn wake_all(&mut self) {
        for unit in self.units.values_mut() {
            unit.rests_until = Instant::now();
        }
    }

    /// Leaves copies of what is on disks that go with this.
    pub(super) fn keep_disks(&self) {
        for unit in self.units.values().filter(|unit| unit.has_disk) {
            let copy = unit.folder.join("data-kept");
            let _ = Command::new("cp")
                .arg("-a")
                .arg(unit.data())
                .arg(copy)
                .status();
        }
    }

    /// The counts of the fail-points that record themselves, over all processes.
    pub(super) fn noted(&self) -> BTreeMap<String, u32> {
        let mut counts = BTreeMap::new();
        for unit in self.units.values() {
            for file in ["struck", "noted"] {
                let text = fs::read_to_string(unit.faults().join(file)).unwrap_or_default();
                for line in text.lines() {
                    let place = line.split(' ').next().unwrap_or_default();
                    *counts.entry(place.to_owned()).or_default() += 1;
                }
            }
        }
        counts
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if let Err(error) = processes::kill_all(&self.folder, Duration::from_secs(20)) {
            eprintln!("{error:#}");
        }
        for unit in self.units.values_mut() {
            // So that no process stays a zombie.
            if let Some(child) = &mut unit.child {
                let _ = child.wait();
            }
            if unit.has_disk {
                let _ = Command::new("umount").arg("-l").arg(unit.data()).status();
            }
        }
    }
}

impl Unit {
    pub(super) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    pub(super) fn faults(&self) -> PathBuf {
        self.folder.join("faults")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// The file with the skew of its clock in seconds; if it is absent, there is none.
    pub(super) fn clock(&self) -> PathBuf {
        self.folder.join("clock")
    }

    pub(super) fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Sends it a signal, and returns whether it was running.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        let pid = self.child.as_ref().map(Child::id);
        pid.is_some_and(|pid| processes::signal(pid, signal))
    }

    /// Kills it, and leaves it dead for a while.
    pub(super) fn kill(&mut self, rest: Duration) {
        self.rests_until = Instant::now() + rest;
        let _was_there = self.signal(Signal::KILL);
    }

    /// Allows it to exit for a while.
    pub(super) fn excuse(&mut self, time: Duration) {
        self.excused_until = Instant::now() + time;
    }

    /// It is to be removed: it exits, and is not restarted.
    pub(super) fn leave(&mut self) {
        self.excuse(LONG);
        self.rests_until = Instant::now() + LONG;
    }

    /// It was not removed after all. Its disk may have been full meanwhile.
    pub(super) fn stay(&mut self) {
        self.excuse(FULL);
        self.rests_until = Instant::now();
    }

    /// Replaces it with a new one that has none of its data.
    pub(super) fn renew(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        self.empty()?;
        self.rests_until = Instant::now();
        self.excused_until = Instant::now();
        Ok(())
    }

    /// What fills its disk.
    pub(super) fn ballast(&self) -> PathBuf {
        self.data().join("ballast")
    }

    fn empty(&self) -> Result<()> {
        for entry in fs::read_dir(self.data())? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn judge(&self, status: ExitStatus) -> Result<()> {
        let has_joined = self.data().join("trust/identity.pem").exists();
        // It was killed, by the harness or at a fail-point; or it was not admitted yet.
        if !has_joined || self.excused_until > Instant::now() || status.signal() == Some(9) {
            return Ok(());
        }
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let last: Vec<&str> = log.lines().rev().take(12).collect();
        let last = last.into_iter().rev().collect::<Vec<_>>().join("\n");
        bail!("{} stopped unexpectedly, {status}:\n{last}", self.name)
    }
}

/// Mounts a small disk on a folder, and returns whether that was possible.
fn mount(folder: &Path) -> bool {
    let name = format!("{DISKS}{}", std::process::id());
    let mut command = Command::new("mount");
    command.args(["-t", "tmpfs", "-o", DISK, &name]).arg(folder);
    let status = command.stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

/// Removes the disks of harnesses that were killed.
fn sweep() {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in mounts.lines() {
        let mut words = line.split(' ');
        let owner = words.next().and_then(|name| name.strip_prefix(DISKS));
        if let (Some(owner), Some(folder)) = (owner, words.next())
            && !Path::new("/proc").join(owner).exists()
        {
            let _ = Command::new("umount").arg("-l").arg(folder).status();
        }
    }
}
