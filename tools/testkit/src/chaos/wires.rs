//! Several machines on one: a network namespace for each, and wires between them that can be held
//! up, slowed down or cut, one way or both.
//!
//! *Flow*: on every machine, the address of each other one (`127.0.0.2` is the second) is answered
//! by a thread of this process, which opens the connection on that machine and carries the bytes
//! over. Namespaces take root, or rights like it, and the tool `ip`; where they are missing, all
//! machines share this one's loopback, the wires begin at addresses of their own, and `system.rs`
//! leads each process to them. *Guarantees*: bytes that are held up arrive later and in order, as
//! TCP has it; what ends is gone when this process ends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4, TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// What a wire does to bytes that go one way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Wire {
    /// They pass.
    #[default]
    Good,
    /// They wait until the wire is better.
    Held,
    /// They take so long.
    Slow(Duration),
    /// One piece of so many is lost, and comes when TCP has noticed.
    Lossy(u32),
}

/// How long TCP takes to send again what was lost, at first.
const AGAIN: Duration = Duration::from_millis(200);

/// The round trip of a wide-area network.
const WAN_ROUND_TRIP_MS: Range<u64> = 150..251;

/// The machines and their wires.
#[derive(Debug)]
pub(super) struct Wires {
    /// What names of namespaces begin with, or why there are none.
    prefix: Result<String, String>,
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// By who sends and who is meant; the others are good.
    spoiled: Mutex<BTreeMap<(u8, u8), Wire>>,
    changed: Condvar,
    /// Whether every connection also has the latency of [`WAN_ROUND_TRIP_MS`].
    is_wan: bool,
}

impl Shared {
    fn spoiled(&self) -> MutexGuard<'_, BTreeMap<(u8, u8), Wire>> {
        self.spoiled.lock()
    }

    /// Lets a piece pass as the wire has it; `piece` numbers them.
    fn pass(&self, from: u8, to: u8, piece: u32) {
        let mut spoiled = self.spoiled();
        loop {
            let wire = spoiled.get(&(from, to)).copied().unwrap_or_default();
            let pause = match wire {
                Wire::Good => return,
                Wire::Held => {
                    self.changed.wait(&mut spoiled);
                    continue;
                }
                Wire::Slow(pause) => pause,
                Wire::Lossy(one_of) if piece.is_multiple_of(one_of.max(1)) => AGAIN,
                Wire::Lossy(_) => return,
            };
            drop(spoiled);
            std::thread::sleep(pause);
            return;
        }
    }
}

/// What names of namespaces of this process begin with, or why it can have none.
fn prefix() -> Result<String, String> {
    let probe = format!("kltry{}", std::process::id());
    let made = ip(&["netns", "add", &probe]).and_then(|()| ip(&["netns", "del", &probe]));
    made.map_err(|error| format!("{error:#}"))?;
    Ok(format!("kl{}", std::process::id()))
}

impl Wires {
    /// Makes so many machines; what runs on them listens at this port of its own address.
    ///
    /// # Errors
    /// When a namespace cannot be made although others can.
    pub(super) fn lay(machines: u8, port: u16, is_wan: bool) -> Result<Self> {
        sweep();
        let wires = Self {
            prefix: prefix(),
            port,
            shared: Arc::new(Shared {
                is_wan,
                ..Shared::default()
            }),
        };
        for machine in 1..=machines {
            if let Some(namespace) = wires.namespace(machine) {
                ip(&["netns", "add", &namespace])?;
                ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            }
        }
        Ok(wires)
    }

    /// Whether all machines share one network.
    pub(super) fn is_shared(&self) -> bool {
        self.prefix.is_err()
    }

    /// Whether the network has wide-area latency.
    pub(super) fn is_wan(&self) -> bool {
        self.shared.is_wan
    }

    /// Says what machines are.
    pub(super) fn describe(&self) -> String {
        match &self.prefix {
            Ok(_) => "each machine has a network namespace".to_owned(),
            Err(why) => format!("machines share one network, with proxies between them: {why}"),
        }
    }

    fn namespace(&self, machine: u8) -> Option<String> {
        let prefix = self.prefix.as_ref().ok()?;
        Some(format!("{prefix}-{machine}"))
    }

    /// Where a machine is reached, `127.0.0.2:7460`, on every machine.
    #[must_use]
    pub(super) fn address(&self, machine: u8) -> String {
        SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, machine), self.port).to_string()
    }

    /// Where the wire from a machine to another begins.
    fn begin(&self, from: u8, to: u8) -> String {
        let network = if self.is_shared() { from } else { 0 };
        SocketAddrV4::new(Ipv4Addr::new(127, network, 0, to), self.port).to_string()
    }

    /// Does something on a machine: what it starts, and what it connects to, is there.
    ///
    /// # Errors
    /// When there is no way onto the machine; otherwise those of `work`.
    pub(super) fn on<T: Send>(
        &self,
        machine: u8,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        let namespace = self.namespace(machine);
        std::thread::scope(|scope| {
            let there = scope.spawn(|| {
                enter(namespace.as_deref())?;
                work()
            });
            there.join().unwrap_or_else(|_| bail!("it panicked"))
        })
    }

    /// Joins two machines: whoever is on `from` reaches what listens on `to`.
    ///
    /// # Errors
    /// When the address is taken on that machine.
    pub(super) fn join(&self, from: u8, to: u8) -> Result<()> {
        let (begin, address) = (self.begin(from, to), self.address(to));
        let address = match self.is_wan() {
            // The relay's threads inherit the target's namespace.
            true => self.on(to, || {
                Ok(crate::latency::relay(address, WAN_ROUND_TRIP_MS)?)
            })?,
            false => address,
        };
        let listener = self.on(from, || Ok(TcpListener::bind(&begin)?))?;
        let (shared, target) = (Arc::clone(&self.shared), self.namespace(to));
        let accept = move || {
            for inbound in listener.incoming().flatten() {
                let (shared, target) = (Arc::clone(&shared), target.clone());
                let address = address.clone();
                spawn(move || {
                    // Where nobody listens, the caller hears that by the end of its connection.
                    if enter(target.as_deref()).is_ok()
                        && let Ok(outbound) = TcpStream::connect(&address)
                    {
                        carry(&shared, from, to, &inbound, &outbound);
                    }
                });
            }
        };
        spawn(accept);
        Ok(())
    }

    /// Spoils the way from a machine to another, or makes it good.
    pub(super) fn set(&self, from: u8, to: u8, wire: Wire) {
        self.shared.spoiled().insert((from, to), wire);
        self.shared.changed.notify_all();
    }

    /// Makes every wire good.
    pub(super) fn heal(&self) {
        self.shared.spoiled().clear();
        self.shared.changed.notify_all();
    }
}

impl Drop for Wires {
    fn drop(&mut self) {
        self.heal();
        for machine in 1..=u8::MAX {
            let Some(namespace) = self.namespace(machine) else {
                return;
            };
            if ip(&["netns", "del", &namespace]).is_err() {
                return;
            }
        }
    }
}

/// Removes the machines of harnesses that were killed.
fn sweep() {
    for entry in std::fs::read_dir("/run/netns")
        .into_iter()
        .flatten()
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        let rest = name
            .strip_prefix("kl")
            .and_then(|rest| rest.split_once('-'));
        let owner = rest.and_then(|(owner, _)| owner.parse::<u32>().ok());
        if owner.is_some_and(|owner| !std::path::Path::new(&format!("/proc/{owner}")).exists()) {
            drop(ip(&["netns", "del", &name]));
        }
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) {
    // Small, since there is one for each direction of each connection.
    let thread = std::thread::Builder::new().stack_size(128 << 10);
    if let Err(error) = thread.spawn(work) {
        eprintln!("a connection is not carried on: {error}");
    }
}

/// Moves this thread onto a machine.
fn enter(namespace: Option<&str>) -> Result<()> {
    let Some(namespace) = namespace else {
        return Ok(());
    };
    let file = File::open(format!("/run/netns/{namespace}"))
        .with_context(|| format!("there is no namespace {namespace}"))?;
    move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
    Ok(())
}

fn carry(shared: &Arc<Shared>, from: u8, to: u8, inbound: &TcpStream, outbound: &TcpStream) {
    let clones = || Ok::<_, std::io::Error>((inbound.try_clone()?, outbound.try_clone()?));
    let (Ok(up), Ok(down)) = (clones(), clones()) else {
        return;
    };
    let (there, back) = (Arc::clone(shared), Arc::clone(shared));
    spawn(move || pump(&there, (from, to), up.0, up.1));
    pump(&back, (to, from), down.1, down.0);
}

fn pump(shared: &Shared, (from, to): (u8, u8), mut source: TcpStream, mut sink: TcpStream) {
    let mut buffer = vec![0; 32 << 10];
    let _ = sink.set_nodelay(true);
    for piece in 1_u32.. {
        let read = source.read(&mut buffer).unwrap_or_default();
        shared.pass(from, to, piece);
        let bytes = buffer.get(..read).unwrap_or_default();
        if bytes.is_empty() || sink.write_all(bytes).is_err() {
            break;
        }
    }
    for stream in [source, sink] {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

fn ip(arguments: &[&str]) -> Result<()> {
    let told = Command::new("ip")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .context("cannot start ip")?;
    if !told.status.success() {
        let said = String::from_utf8_lossy(&told.stderr);
        bail!("ip {}: {}", arguments.join(" "), said.trim());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn bytes_wait_for_a_wire_that_is_held_one_way_only() {
        hold_one_way(&Wires::lay(2, 7461, false).unwrap());
        hold_one_way(&Wires {
            prefix: Err("a test".to_owned()),
            port: 7462,
            shared: Arc::default(),
        });
    }

    fn hold_one_way(wires: &Wires) {
        wires.join(1, 2).unwrap();
        let (begin, address) = (wires.begin(1, 2), wires.address(2));
        let listener = wires.on(2, || Ok(TcpListener::bind(&address)?)).unwrap();
        let mut near = wires.on(1, || Ok(TcpStream::connect(&begin)?)).unwrap();
        let (mut far, _) = listener.accept().unwrap();
        let mut heard = [0; 1];
        wires.set(1, 2, Wire::Held);
        near.write_all(b"a").unwrap();
        far.write_all(b"b").unwrap();
        near.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"b", "the other way is open");
        far.set_read_timeout(Some(Duration::from_millis(50)))
            .unwrap();
        far.read_exact(&mut heard).unwrap_err();
        far.set_read_timeout(None).unwrap();
        wires.heal();
        far.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"a");
    }
}
