//! Three zones, each with a member, a root agent and an unprivileged agent, on one switch.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_package_tester::{
    CACHE_VARIABLE, Host, HostSettings, TASK_USER, cache_directory, host_path,
};
use kelson_testkit::containers::{self, LanHost, Registry};
use kelson_testkit::programs::Package;
use kelson_testkit::{Cli, Look, TestRepo, command, compiled, programs, wait_for};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const MEMBERS: Range<usize> = 0..3;
pub(crate) const AGENTS: Range<usize> = 3..9;
const INGRESS_PORT: u16 = 8080;
pub(crate) const GIT_PORT: &str = "9418";
/// The deadline of steps for which the manual states no bound.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(180);
const ZONES: [char; 3] = ['a', 'b', 'c'];

/// Retries a check until a deadline.
pub(crate) fn by<T>(
    deadline: Instant,
    what: &str,
    mut check: impl FnMut() -> Result<T>,
) -> Result<T> {
    wait_for(
        what,
        deadline.saturating_duration_since(Instant::now()),
        || {
            Ok(check().map_or_else(
                |error| {
                    // Checks start processes, and share the CPUs with nine hosts.
                    std::thread::sleep(Duration::from_millis(500));
                    Look::NotYet(format!("{error:#}"))
                },
                Look::Found,
            ))
        },
    )
}

pub(crate) fn eventually<T>(what: &str, check: impl FnMut() -> Result<T>) -> Result<T> {
    by(Instant::now() + DEFAULT_TIMEOUT, what, check)
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) struct Cluster {
    pub(crate) hosts: Vec<Host>,
    pub(crate) cli: Cli,
    pub(crate) registry: Registry,
    pub(crate) repo: TestRepo,
    git_server: Child,
    /// The earlier release that its hosts start with.
    released: Option<PathBuf>,
    pub(crate) folder: TempDir,
}

impl Cluster {
    pub(crate) fn start(released: Option<PathBuf>, has_software: bool) -> Result<Self> {
        containers::share_checkout()?;
        LanHost::create(0)?;
        let mut folder = TempDir::with_prefix("kelson-drill-")?;
        // The logs stay unless the drill passes.
        folder.disable_cleanup(true);
        println!("logs: {}", folder.path().display());
        crate::pager::create_certificate(folder.path())?;
        let repo = TestRepo::init()?;
        repo.commit_file("README.md", "", "begin")?;
        let git_server = command("setpriv")
            .args(["--pdeathsig", "KILL"])
            .arg(format!("{}/git-daemon", repo.git(&["--exec-path"])?.trim()))
            .args(["--export-all", &format!("--listen={}", LanHost::BRIDGE)])
            .arg(repo.path())
            .stderr(Stdio::null())
            .spawn()?;
        let cli = Cli::new(programs::kelson()?, None, repo.path());
        let mut cluster = Self {
            hosts: Vec::new(),
            cli: cli.with_credentials(folder.path().join("credentials")),
            registry: Registry::on(LanHost::BRIDGE)?,
            repo,
            git_server,
            released,
            folder,
        };
        ZONES
            .into_iter()
            .try_for_each(|zone| cluster.add_member(zone))?;
        eventually("three members vote", || {
            let members = cluster.cli.json(&["members"])?;
            let voters = items(&members["items"])
                .iter()
                .filter(|it| it["role"] == "voter");
            ensure!(voters.count() == MEMBERS.len(), "{members}");
            Ok(())
        })?;
        for zone in ZONES {
            cluster.add_agent(zone, "root", 0, has_software)?;
            cluster.add_agent(zone, "user", 4321, has_software)?;
        }
        eventually("all agents are ready", || cluster.check_agents())?;
        Ok(cluster)
    }

    fn new_host(&self, name: &str, zone: char, role: &str, has_software: bool) -> Result<Host> {
        let mut path = String::new();
        for tool in ["ip", "iptables"] {
            let package = Package::find(tool)?.with_context(|| format!("{tool} is unavailable"))?;
            path += &format!("{}:", package.file("launcher").display());
        }
        path += &match has_software {
            true => host_path(),
            false => std::env::var("PATH")?,
        };
        let settings = HostSettings {
            folder: self.folder.path().to_owned(),
            disk_bytes: 2 << 30,
            path,
        };
        let mut host = Host::new(&settings, self.hosts.len(), format!("{name}-{zone}"), zone)?;
        let certificate = settings.folder.join(crate::pager::CERTIFICATE);
        host.environment.push(("SSL_CERT_FILE", certificate.into()));
        host.install(&self.released.clone().map_or_else(programs::kelson, Ok)?)?;
        host.service = [role, "--insecure-registry", self.registry.address()]
            .map(String::from)
            .into();
        Ok(host)
    }

    fn join_arguments(&self, role: &str) -> Result<String> {
        let token = eventually("a token is issued", || {
            self.cli.ok(&["token", "create", "--role", role])
        })?;
        Ok(format!(
            "join {}:7460 --token {}",
            self.hosts[0].address,
            token.trim()
        ))
    }

    fn add_member(&mut self, zone: char) -> Result<()> {
        let mut host = self.new_host("member", zone, "kernel", false)?;
        host.power_on()?;
        let identity = format!("--name {} --listen {}:7460", host.name, host.address);
        let once = if self.hosts.is_empty() {
            let binary = host.binary();
            host.run(&format!(
                "{binary:?} kernel init --data-dir /run/disk/data {identity}"
            ))?;
            fs::copy(
                host.data().join("admin.credentials"),
                self.folder.path().join("credentials"),
            )?;
            String::new()
        } else {
            format!("{} {identity}", self.join_arguments("member")?)
        };
        compiled::share(&host.data())?;
        host.start(&once)?;
        self.hosts.push(host);
        Ok(())
    }

    fn add_agent(&mut self, zone: char, name: &str, user: u32, has_software: bool) -> Result<()> {
        let mut host = self.new_host(name, zone, "agent", has_software)?;
        host.user = user;
        if has_software {
            host.environment
                .push((CACHE_VARIABLE, cache_directory()?.into()));
            // As after `kelson setup`. The other drills cover root agents without a task user.
            host.environment
                .extend((user == 0).then(|| ("KELSON_TASK_USER", TASK_USER.0.into())));
        }
        self.hosts.push(host);
        self.join_agent(self.hosts.len() - 1, &self.join_arguments("agent")?)
    }

    pub(crate) fn join_agent(&mut self, host: usize, join: &str) -> Result<()> {
        let host = &mut self.hosts[host];
        host.power_on()?;
        let (name, address, zone) = (&host.name, &host.address, host.zone);
        let mut flags = format!("--ingress 0.0.0.0:{INGRESS_PORT}");
        if host.user == 0 && self.released.is_none() {
            // The one setting of a node with a firewall.
            flags += " --firewall-allow 192.0.2.0/24";
        }
        host.start(&format!(
            "{join} --name {name} --address {address} --attribute zone={zone} {flags}"
        ))
    }

    pub(crate) fn ingresses(&self) -> Vec<SocketAddr> {
        let address = |it: &Host| SocketAddr::new(it.address.parse().unwrap(), INGRESS_PORT);
        self.hosts[AGENTS].iter().map(address).collect()
    }

    /// Fails unless all agents are ready and have no condition.
    pub(crate) fn check_agents(&self) -> Result<()> {
        let agents = self.cli.json(&["agents"])?;
        let present = items(&agents["items"])
            .iter()
            .filter(|it| it["state"] != "gone");
        ensure!(present.clone().count() == AGENTS.len(), "{agents}");
        for agent in present {
            ensure!(
                agent["state"] == "ready" && items(&agent["conditions"]).is_empty(),
                "{agent}"
            );
        }
        Ok(())
    }

    pub(crate) fn host_of(&self, task: &Value) -> Result<usize> {
        let host = self
            .hosts
            .iter()
            .position(|it| task["address"] == it.address);
        host.with_context(|| format!("no host has {task}"))
    }

    /// The ready tasks of a Service on hosts that have power.
    pub(crate) fn ready(&self, service: &str) -> Result<Vec<Value>> {
        let list = self
            .cli
            .json(&["tasks", &format!("Service/{service}"), "--live"])?;
        let is_on = |task: &&Value| self.host_of(task).is_ok_and(|it| self.hosts[it].is_on());
        let ready = items(&list["items"])
            .iter()
            .filter(|it| it["ready"] == true && it["state"] == "running");
        Ok(ready.filter(is_on).cloned().collect())
    }

    /// Makes the switch drop the packets between a host and others.
    pub(crate) fn partition(&self, host: usize, from: Range<usize>) -> Result<()> {
        kelson_package_tester::partition(&self.hosts[host], &self.hosts[from])
    }

    /// Keeps what the CLI and the databases report, for the diagnosis of a failure.
    pub(crate) fn save_state(&self, label: &str) {
        let reports =
            ["status", "agents", "tasks", "volumes", "events"].map(|it| self.cli.run(&[it]));
        let mut state = Vec::from_iter(reports.iter().flatten().map(ToString::to_string));
        for task in self.cli.tasks().unwrap_or_default() {
            if task.to_string().contains("Stateful") {
                let log = self.cli.run(&["logs", task["id"].as_str().unwrap()]);
                state.extend(log.map(|it| format!("=== {task}\n{it}")));
            }
        }
        let file = self.folder.path().join(format!("{label}-state.txt"));
        fs::write(file, state.join("\n")).unwrap();
    }

    /// Boots the hosts that are off.
    pub(crate) fn boot(&mut self) -> Result<()> {
        for host in self.hosts.iter_mut().filter(|it| !it.is_on()) {
            host.power_on()?;
            host.start("")?;
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = self.git_server.kill();
        let _ = self.git_server.wait();
    }
}
