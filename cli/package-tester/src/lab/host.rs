//! A host with its own network, processes, boot ID and ext4 disk, which can lose power.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::cluster::POLL_INTERVAL;

const PACKAGED_SETTINGS: &str = include_str!("../../../../tools/packaging/kelson.env");
/// How long the Linux kernel may take to release what a halted host has used.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// The account that every host has for `KELSON_TASK_USER`, and its ID.
pub const TASK_USER: (&str, u32) = ("drill-task", 61_999);

/// Runs a command to success, and returns its output.
///
/// # Errors
/// It cannot be started, or fails.
pub fn output(command: &mut Command) -> Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = Vec::from_iter(words.map(|it| it.to_string_lossy().into_owned())).join(" ");
    let done = command.stdin(Stdio::null()).output();
    let done = done.with_context(|| format!("cannot run `{line}`"))?;
    let error = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "`{line}` failed: {}", error.trim());
    Ok(String::from_utf8(done.stdout)?)
}

fn retry(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < RELEASE_TIMEOUT => std::thread::sleep(POLL_INTERVAL / 4),
            outcome => return outcome,
        }
    }
}

/// Shuts a file system down without a log flush: what was not synced never reaches the disk.
#[expect(unsafe_code, reason = "no library wraps EXT4_IOC_SHUTDOWN")]
fn cut_power(directory: &Path) -> Result<()> {
    const SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
    const NO_LOG_FLUSH: u32 = 2;
    let directory = File::open(directory)?;
    // SAFETY: this request reads one `u32` through its argument, and writes nothing.
    Ok(unsafe { ioctl(&directory, Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH)) }?)
}

/// What the hosts of one switch have in common.
#[derive(Debug, Clone)]
pub struct HostSettings {
    /// The directory of their disks and logs.
    pub folder: PathBuf,
    /// The size of each disk, which is a sparse file.
    pub disk_bytes: u64,
    /// The `PATH` of their programs, and of those that create them.
    pub path: String,
}

/// A host on the bridge `lan` of this thread's network namespace. Its methods need root, and block.
#[derive(Debug)]
pub struct Host {
    /// Also the name of its port on the bridge.
    pub name: String,
    /// Its zone.
    pub zone: char,
    /// Its address, in 192.0.2.0/24.
    pub address: String,
    /// The user ID of its service.
    pub user: u32,
    /// The command line of its service.
    pub service: Vec<String>,
    /// Its service's variables, beyond the packaged settings.
    pub environment: Vec<(&'static str, OsString)>,
    number: u8,
    settings: HostSettings,
    power: Option<Child>,
}

#[expect(
    clippy::missing_errors_doc,
    reason = "each fails if a system tool does"
)]
impl Host {
    /// Creates one with an empty disk. `number` selects its address.
    pub fn new(settings: &HostSettings, number: usize, name: String, zone: char) -> Result<Self> {
        let number = u8::try_from(number + 10).context("too many hosts")?;
        let host = Self {
            name,
            zone,
            address: format!("192.0.2.{number}"),
            user: 0,
            service: Vec::new(),
            environment: Vec::new(),
            number,
            settings: settings.clone(),
            power: None,
        };
        host.replace_disk()?;
        Ok(host)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("PATH", format!("{}:/usr/sbin:/sbin", self.settings.path));
        command
    }

    fn ip(&self, arguments: &str) -> Result<()> {
        output(self.command("ip").args(arguments.split(' '))).map(drop)
    }

    fn file(&self, extension: &str) -> PathBuf {
        let name = format!("{}.{extension}", self.name);
        self.settings.folder.join(name)
    }

    /// Gives it an empty disk.
    pub fn replace_disk(&self) -> Result<()> {
        let disk = self.file("disk");
        // A loop device may still hold the old one.
        if disk.exists() {
            fs::remove_file(&disk)?;
        }
        File::create(&disk)?.set_len(self.settings.disk_bytes)?;
        output(self.command("mkfs.ext4").args(["-q", "-m0"]).arg(disk)).map(drop)
    }

    /// Whether it has power.
    pub fn is_on(&self) -> bool {
        self.power.is_some()
    }

    /// 0 without power, which no process has.
    fn pid(&self) -> u32 {
        self.power.as_ref().map_or(0, Child::id)
    }

    /// Its data directory, as seen from outside.
    pub fn data(&self) -> PathBuf {
        format!("/proc/{}/root/run/disk/data", self.pid()).into()
    }

    /// The path of its `kelson`.
    pub fn binary(&self) -> PathBuf {
        self.file("kelson")
    }

    /// Sets the program that its service runs from the next start.
    pub fn install(&self, program: &Path) -> Result<()> {
        output(
            self.command("ln")
                .arg("-sf")
                .arg(program)
                .arg(self.binary()),
        )
        .map(drop)
    }

    /// The log of its service.
    pub fn log(&self) -> PathBuf {
        self.file("log")
    }

    /// The cgroups that are delegated to its service: those of v1, or else the one of v2.
    fn cgroups(&self) -> Vec<String> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let hierarchies = own
            .lines()
            .filter_map(|it| it.split_once(':')?.1.split_once(':'));
        hierarchies
            .filter(|(name, _)| !["cpuset", "name=systemd"].contains(name))
            .map(|(name, path)| format!("/sys/fs/cgroup/{name}{path}"))
            .filter(|parent| Path::new(parent).join("cgroup.procs").exists())
            .map(|parent| format!("{parent}/drill-{}-{}", std::process::id(), self.name))
            .collect()
    }

    /// Boots it up to the start of its service.
    pub fn power_on(&mut self) -> Result<()> {
        retry(|| {
            let devices = output(self.command("losetup").arg("-j").arg(self.file("disk")))?;
            ensure!(devices.is_empty(), "the disk is still attached: {devices}");
            Ok(())
        })?;
        let settings = PACKAGED_SETTINGS.lines().filter(|it| !it.starts_with('#'));
        let mut child = Command::new("setpriv")
            .args("--pdeathsig KILL unshare --net --pid --mount-proc --kill-child sh -c".split(' '))
            .args([include_str!("boot.sh"), "init"])
            .args(&self.service)
            .env_clear()
            .envs(settings.filter_map(|it| it.split_once('=')))
            .env("KELSON_DNS_UPSTREAM", "none")
            .env("PATH", &self.settings.path)
            .envs(self.environment.iter().cloned())
            .env("BINARY", self.binary())
            .env("DISK", self.file("disk"))
            .env("OWNER", self.user.to_string())
            .env("CGROUPS", self.cgroups().join(" "))
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::options().create(true).append(true).open(self.log())?)
            .spawn()
            .context("cannot run setpriv")?;
        let printed = child.stdout.take();
        self.power = Some(child);
        let booted = printed.and_then(|it| BufReader::new(it).lines().next());
        let (name, pid, address) = (&self.name, self.pid(), &self.address);
        ensure!(
            booted.is_some(),
            "{name} did not boot: {}",
            fs::read_to_string(self.log())?
        );
        let mac = format!("02:00:00:00:01:{:02x}", self.number);
        self.ip(&format!(
            "link add {name} master lan up type veth peer eth0 address {mac} netns {pid}"
        ))?;
        self.run(&format!(
            "ip link set lo up; ip address add {address}/24 dev eth0; ip link set eth0 up"
        ))
        .map(drop)
    }

    /// Starts its service, the first time with these arguments.
    pub fn start(&mut self, once: &str) -> Result<()> {
        let input = self.power.as_mut().and_then(|it| it.stdin.as_mut());
        Ok(writeln!(input.context("the host has no power")?, "{once}")?)
    }

    /// Runs a script on it as root.
    pub fn run(&self, script: &str) -> Result<String> {
        let pid = self.pid();
        let enter = format!("--target {pid} --net --mount --pid=/proc/{pid}/ns/pid_for_children");
        let mut shell = self.command("nsenter");
        shell.args(enter.split(' ')).env("HOME", "/run/disk/home");
        output(shell.args(["sh", "-ec", script]))
    }

    /// Opens a connection from it. A task's dynamic port admits only the cluster's nodes.
    pub fn connect(&self, address: &str, port: u16) -> Result<TcpStream> {
        let (namespace, target) = (format!("/proc/{}/ns/net", self.pid()), address.parse()?);
        let connecting = std::thread::spawn(move || {
            let network = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(File::open(namespace)?.as_fd(), network)?;
            let target = std::net::SocketAddr::new(target, port);
            TcpStream::connect_timeout(&target, Duration::from_secs(10))
        });
        let connected = connecting
            .join()
            .ok()
            .context("the connecting thread panicked")?;
        connected.with_context(|| format!("{} cannot connect to {address}:{port}", self.name))
    }

    fn halt(&mut self) -> Result<()> {
        if let Some(mut power) = self.power.take() {
            power.kill()?;
            power.wait()?;
        }
        // This succeeds once all of its processes are gone.
        for group in self.cgroups().iter().filter(|it| Path::new(it).exists()) {
            let arguments = [group, "-type", "d", "-delete"];
            retry(|| output(self.command("find").args(arguments)).map(drop))?;
        }
        Ok(())
    }
}

/// Cuts their power. No packet tells their peers, and writes that were not synced are lost.
///
/// # Errors
/// A system tool fails.
pub fn power_off(mut hosts: Vec<&mut Host>) -> Result<()> {
    for host in &hosts {
        host.ip(&format!("link set {} nomaster", host.name))?;
    }
    hosts.iter().try_for_each(|it| cut_power(&it.data()))?;
    hosts.iter_mut().try_for_each(|host| {
        host.ip(&format!("link delete {}", host.name))?;
        host.halt()
    })
}

impl Drop for Host {
    fn drop(&mut self) {
        let removed = |host: &Self| Ok(fs::remove_file(host.file("disk"))?);
        if let Err(error) = self.halt().and_then(|()| removed(self)) {
            tracing::warn!("cannot clean up the host {}: {error:#}", self.name);
        }
    }
}
