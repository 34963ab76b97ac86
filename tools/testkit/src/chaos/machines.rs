//! The processes of a cluster under test: members and agents, a machine for each, started again
//! whenever they have ended, as an init system does.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::storm::Plan;
use super::system;
use super::wires::{Wire, Wires};
use crate::guardian::Guardian;
use crate::processes::{self, Signal};
use crate::{compiled, http, programs};

/// How long a question to a member may take.
const ASKING: Duration = Duration::from_secs(3);
/// For how long a member may end by itself once its disk was full.
pub(super) const FULL: Duration = Duration::from_secs(20);
/// How long a change may take.
const CHANGING: Duration = Duration::from_secs(10);
/// As long as nobody waits.
const LONG: Duration = Duration::from_secs(3_600);
/// The size of a member's disk.
const DISK: &str = "size=64m";
/// What disks are called, before the process that they are of.
const DISKS: &str = "kelson-chaos-";

/// What runs on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sort {
    Member,
    Agent,
}

impl Sort {
    fn verb(self) -> &'static str {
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
    pub(super) sort: Sort,
    pub(super) name: String,
    folder: PathBuf,
    /// By what it has joined; the first one has founded the cluster.
    token: Option<String>,
    child: Option<Child>,
    /// When it may run again.
    rests_until: Instant,
    /// Until when it may end by itself: its disk is full, or it was removed.
    excused_until: Instant,
    /// Whether its data lies on a disk of its own.
    has_disk: bool,
}

/// All machines.
#[derive(Debug)]
pub(super) struct Machines {
    pub(super) wires: Arc<Wires>,
    pub(super) units: BTreeMap<u8, Unit>,
    program: PathBuf,
    /// What its processes hear in place of the system.
    system: PathBuf,
    /// An administrator's, once there is a cluster.
    client: Option<http::Client>,
    repo: PathBuf,
    folder: PathBuf,
    _guardian: Guardian,
}

impl Machines {
    /// Makes the machines in a folder; nothing runs yet.
    pub(super) fn build(folder: &Path, repo: &Path, plan: Plan) -> Result<Self> {
        let Plan {
            members,
            agents,
            is_wan,
            ..
        } = plan;
        sweep();
        let wires = Arc::new(Wires::lay(members + agents, super::PORT, is_wan)?);
        let mut units = BTreeMap::new();
        for machine in 1..=members + agents {
            let (sort, name) = match machine.checked_sub(members) {
                None | Some(0) => (Sort::Member, format!("m{machine}")),
                Some(agent) => (Sort::Agent, format!("a{agent}")),
            };
            let own = folder.join(&name);
            fs::create_dir_all(own.join("data"))?;
            fs::create_dir_all(own.join("faults"))?;
            let has_disk = sort == Sort::Member && mount(&own.join("data"));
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
            units.insert(machine, unit);
            for member in (1..=members).filter(|member| *member != machine) {
                wires.join(machine, member)?;
            }
        }
        Ok(Self {
            wires,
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
        duration * if self.wires.is_wan() { 3 } else { 1 }
    }

    /// The machines of a sort.
    pub(super) fn of(&self, sort: Sort) -> Vec<u8> {
        let of_sort = self.units.iter().filter(|(_, unit)| unit.sort == sort);
        of_sort.map(|(machine, _)| *machine).collect()
    }

    pub(super) fn unit(&mut self, machine: u8) -> Result<&mut Unit> {
        self.units.get_mut(&machine).context("no such machine")
    }

    /// Starts whatever should run and does not.
    ///
    /// # Errors
    /// When a process has ended by itself without a reason to.
    pub(super) fn tend(&mut self) -> Result<()> {
        for machine in self.units.keys().copied().collect::<Vec<_>>() {
            let unit = self.unit(machine)?;
            if let Some(child) = &mut unit.child {
                let Some(status) = child.try_wait()? else {
                    continue;
                };
                unit.child = None;
                unit.judge(status)?;
            }
            if unit.rests_until <= Instant::now() {
                self.start(machine)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, machine: u8) -> Result<()> {
        let unit = self.units.get(&machine).context("no such machine")?;
        let (sort, is_new) = (unit.sort, fs::read_dir(unit.data())?.next().is_none());
        if self.client.is_none() {
            if sort == Sort::Agent {
                return Ok(());
            }
            self.found(machine)?;
        } else if is_new {
            let Some(token) = self.token(sort) else {
                // Nobody can let it in at the moment.
                return Ok(());
            };
            self.unit(machine)?.token = Some(token);
        }
        let members = self.of(Sort::Member);
        let known = members.iter().map(|member| self.wires.address(*member));
        let known = known.collect::<Vec<_>>().join(",");
        let unit = self.units.get(&machine).context("no such machine")?;
        let mut command = self.command(machine, unit)?;
        command.arg(sort.verb());
        if let Some(token) = &unit.token {
            command.args(["join", &known, "--token", token]);
        }
        command.arg("--data-dir").arg(unit.data());
        command.args(["--name", &unit.name]);
        match sort {
            Sort::Member => {
                command.args(["--listen", &self.wires.address(machine)]);
                command.arg("--repo").arg(&self.repo);
                if !self.wires.is_wan() {
                    // The faults are too short to cause elections with the default timers.
                    command.args(["--heartbeat-interval=50ms", "--election-timeout=400ms"]);
                }
                compiled::share(&unit.data())?;
            }
            Sort::Agent => {
                let first = 20_000 + u32::from(machine) * 200;
                command.args(["--port-range", &format!("{first}-{}", first + 199)]);
                // Little enough that there is not always room.
                command.args(["--cpus", "0.12", "--memory", "1Gi", "--disk", "1Gi"]);
            }
        }
        let child = self.wires.on(machine, move || Ok(command.spawn()?));
        let unit = self.unit(machine)?;
        unit.child = Some(child.with_context(|| format!("cannot start {}", unit.name))?);
        Ok(())
    }

    /// Founds the cluster with its first member.
    fn found(&mut self, machine: u8) -> Result<()> {
        let unit = self.units.get(&machine).context("no such machine")?;
        let mut command = self.command(machine, unit)?;
        command.args(["kernel", "init", "--name", &unit.name, "--data-dir"]);
        command.arg(unit.data());
        command.args(["--listen", &self.wires.address(machine)]);
        let status = self.wires.on(machine, move || Ok(command.status()?))?;
        if !status.success() {
            bail!(
                "no cluster was founded: {status}, see {}",
                unit.log().display()
            );
        }
        // The first member may be replaced, and the administrator stays.
        let credentials = self.folder.join("admin.credentials");
        fs::copy(unit.data().join("admin.credentials"), &credentials)?;
        self.client = Some(http::Client::with_credentials(&credentials)?);
        Ok(())
    }

    /// The program, as it is run on the machine of a unit.
    fn command(&self, machine: u8, unit: &Unit) -> Result<Command> {
        let mut path = vec![programs::folder()?];
        path.extend(std::env::split_paths(
            &std::env::var_os("PATH").unwrap_or_default(),
        ));
        let log = || File::options().append(true).create(true).open(unit.log());
        let mut command = crate::command(&self.program);
        let machine = self.wires.is_shared().then_some(machine);
        system::stand_in(&mut command, &self.system, &unit.clock(), machine);
        command
            .env("PATH", std::env::join_paths(path)?)
            .env("HOME", &unit.folder)
            // The tests' programs and files are in directories that a sandbox hides.
            .env("KELSON_DEFAULT_SANDBOX", "none")
            .env("KELSON_FAULTS", unit.folder.join("faults"))
            // By this name everything that comes of it is found and ended.
            .env("KELSON_TESTKIT", &self.folder)
            .stdin(Stdio::null())
            .stdout(log()?)
            .stderr(log()?)
            .process_group(0);
        Ok(command)
    }

    /// What lets a further machine in, from whichever member answers.
    fn token(&self, sort: Sort) -> Option<String> {
        // Longer than clocks may differ by.
        let request = json!({"role": sort.role(), "ttl": "48h", "uses": 1});
        let members = self.of(Sort::Member).into_iter();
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

    /// Asks a member on its own machine, however it is cut off.
    pub(super) fn ask(&self, member: u8, path: &str) -> Result<Value> {
        let url = format!("https://{}{path}", self.wires.address(member));
        let client = self.client()?;
        let answer = self.wires.on(member, || Ok(client.get(&url, ASKING)?))?;
        if answer.status != 200 {
            bail!("{url}: {} {}", answer.status, answer.body);
        }
        Ok(serde_json::from_str(&answer.body).unwrap_or(Value::String(answer.body)))
    }

    /// Asks a member for a change, likewise.
    pub(super) fn post(&self, member: u8, path: &str, request: &Value) -> Result<http::Response> {
        let url = format!("https://{}{path}", self.wires.address(member));
        let (client, request) = (self.client()?, request.to_string());
        let post = || Ok(client.post(&url, &request, CHANGING)?);
        self.wires.on(member, post)
    }

    /// The members as one of them knows them.
    pub(super) fn members_of(&self, member: u8) -> Vec<Value> {
        let known = self.ask(member, "/v1/members?stale=true").ok();
        let items = known.and_then(|list| list.get("items")?.as_array().cloned());
        items.unwrap_or_default()
    }

    /// Who leads, as the members say themselves.
    pub(super) fn leader(&self) -> Option<u8> {
        self.of(Sort::Member).into_iter().find(|member| {
            let name = self.name(*member);
            self.members_of(*member).iter().any(|row| {
                let text = |field| row.get(field).and_then(Value::as_str);
                text("state") == Some("leader") && text("name") == Some(&name)
            })
        })
    }

    /// The number of a member, as another one knows it.
    pub(super) fn member_id(&self, asked: u8, member: u8) -> Option<u64> {
        let address = self.wires.address(member);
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

    pub(super) fn name(&self, machine: u8) -> String {
        self.units
            .get(&machine)
            .map_or_else(String::new, |unit| unit.name.clone())
    }

    /// Whether members have disks that can be filled.
    pub(super) fn has_disks(&self) -> bool {
        self.units.values().any(|unit| unit.has_disk)
    }

    /// Spoils all wires of a machine: what it says, and what it hears.
    pub(super) fn spoil(&self, machine: u8, [out, back]: [Wire; 2]) {
        for other in self.units.keys().filter(|other| **other != machine) {
            self.wires.set(machine, *other, out);
            self.wires.set(*other, machine, back);
        }
    }

    /// The folder that everything is in.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Lets nobody rest any longer, but who was removed.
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

    /// What has happened at the places that are noted by themselves, over all processes.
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

impl Drop for Machines {
    fn drop(&mut self) {
        if let Err(error) = processes::kill_all(&self.folder, Duration::from_secs(20)) {
            eprintln!("{error:#}");
        }
        for unit in self.units.values_mut() {
            // So that nobody stays a zombie.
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

    /// By how many seconds its clock is wrong; absent: by none.
    pub(super) fn clock(&self) -> PathBuf {
        self.folder.join("clock")
    }

    pub(super) fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Sends it a signal; says whether it was there.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        let pid = self.child.as_ref().map(Child::id);
        pid.is_some_and(|pid| processes::signal(pid, signal))
    }

    /// Kills it, and leaves it dead for a while.
    pub(super) fn kill(&mut self, rest: Duration) {
        self.rests_until = Instant::now() + rest;
        let _was_there = self.signal(Signal::KILL);
    }

    /// Lets it end by itself for a while.
    pub(super) fn excuse(&mut self, time: Duration) {
        self.excused_until = Instant::now() + time;
    }

    /// It is to be removed: it ends by itself, and does not come back.
    pub(super) fn leave(&mut self) {
        self.excuse(LONG);
        self.rests_until = Instant::now() + LONG;
    }

    /// It was not removed after all. Its disk may have been full meanwhile.
    pub(super) fn stay(&mut self) {
        self.excuse(FULL);
        self.rests_until = Instant::now();
    }

    /// Has another one begin in its place, which knows nothing of it.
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
        // It was killed, by us or at a place where it was to end; or nobody let it in yet.
        if !has_joined || self.excused_until > Instant::now() || status.signal() == Some(9) {
            return Ok(());
        }
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let last: Vec<&str> = log.lines().rev().take(12).collect();
        let last = last.into_iter().rev().collect::<Vec<_>>().join("\n");
        bail!("{} stopped unexpectedly, {status}:\n{last}", self.name)
    }
}

/// Gives a folder a small disk of its own; says whether that was possible.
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
