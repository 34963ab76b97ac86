//! Several nodes on one host: a network namespace for each, and links between them that can be
//! blocked, delayed or cut, in one or both directions.
//!
//! *Flow*: on every node, a thread of this process listens at the address of each other one
//! (`127.0.0.2` is the second), opens the connection on that node and relays the bytes. Namespaces
//! need root or equivalent capabilities, and the tool `ip`. Without them, all nodes share the
//! host's loopback, the links begin at addresses of their own, and `system.rs` redirects each
//! process to them. *Guarantees*: blocked bytes arrive later and in order, as with TCP; everything
//! is removed when this process ends.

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

/// What a link does to the bytes of one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum LinkState {
    /// They pass.
    #[default]
    Good,
    /// They wait until the link is repaired.
    Held,
    /// They are delayed by this long.
    Slow(Duration),
    /// One chunk in this many is lost, and arrives after TCP's retransmission.
    Lossy(u32),
}

/// TCP's initial retransmission timeout.
const AGAIN: Duration = Duration::from_millis(200);

/// The round trip of a wide-area network.
const WAN_ROUND_TRIP_MS: Range<u64> = 150..251;

/// The nodes and their links.
#[derive(Debug)]
pub(super) struct Links {
    /// The prefix of namespace names, or why there are none.
    prefix: Result<String, String>,
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// By sender and receiver; all others are healthy.
    spoiled: Mutex<BTreeMap<(u8, u8), LinkState>>,
    changed: Condvar,
    /// Whether every connection also has the latency of [`WAN_ROUND_TRIP_MS`].
    is_wan: bool,
}

impl Shared {
    fn spoiled(&self) -> MutexGuard<'_, BTreeMap<(u8, u8), LinkState>> {
        self.spoiled.lock()
    }

    /// Delays a chunk according to the state of the link; `piece` numbers the chunks.
    fn pass(&self, from: u8, to: u8, piece: u32) {
        let mut spoiled = self.spoiled();
        loop {
            let link = spoiled.get(&(from, to)).copied().unwrap_or_default();
            let pause = match link {
                LinkState::Good => return,
                LinkState::Held => {
                    self.changed.wait(&mut spoiled);
                    continue;
                }
                LinkState::Slow(pause) => pause,
                LinkState::Lossy(one_of) if piece.is_multiple_of(one_of.max(1)) => AGAIN,
                LinkState::Lossy(_) => return,
            };
            drop(spoiled);
            std::thread::sleep(pause);
            return;
        }
    }
}

/// The prefix of this process's namespace names, or why it can have none.
fn prefix() -> Result<String, String> {
    let probe = format!("kltry{}", std::process::id());
    let made = ip(&["netns", "add", &probe]).and_then(|()| ip(&["netns", "del", &probe]));
    made.map_err(|error| format!("{error:#}"))?;
    Ok(format!("kl{}", std::process::id()))
}

impl Links {
    /// Creates this many nodes; each listens at this port of its own address.
    ///
    /// # Errors
    /// When a namespace cannot be made although others can.
    pub(super) fn set_up(nodes: u8, port: u16, is_wan: bool) -> Result<Self> {
        sweep();
        let links = Self {
            prefix: prefix(),
            port,
            shared: Arc::new(Shared {
                is_wan,
                ..Shared::default()
            }),
        };
        for node in 1..=nodes {
            if let Some(namespace) = links.namespace(node) {
                ip(&["netns", "add", &namespace])?;
                ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            }
        }
        Ok(links)
    }

    /// Whether all nodes share one network.
    pub(super) fn is_shared(&self) -> bool {
        self.prefix.is_err()
    }

    /// Whether the network has wide-area latency.
    pub(super) fn is_wan(&self) -> bool {
        self.shared.is_wan
    }

    /// Describes how the nodes are isolated.
    pub(super) fn describe(&self) -> String {
        match &self.prefix {
            Ok(_) => "each machine has a network namespace".to_owned(),
            Err(why) => format!("machines share one network, with proxies between them: {why}"),
        }
    }

    fn namespace(&self, node: u8) -> Option<String> {
        let prefix = self.prefix.as_ref().ok()?;
        Some(format!("{prefix}-{node}"))
    }

    /// The address of a node, such as `127.0.0.2:7460`, which is the same on every node.
    #[must_use]
    pub(super) fn address(&self, node: u8) -> String {
        SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, node), self.port).to_string()
    }

    /// Where the link from one node to another begins.
    fn begin(&self, from: u8, to: u8) -> String {
        let network = if self.is_shared() { from } else { 0 };
        SocketAddrV4::new(Ipv4Addr::new(127, network, 0, to), self.port).to_string()
    }

    /// Runs a function on a node: its processes and connections are in that node's network.
    ///
    /// # Errors
    /// The node's namespace cannot be entered, or `work` fails.
    pub(super) fn on<T: Send>(
        &self,
        node: u8,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        let namespace = self.namespace(node);
        std::thread::scope(|scope| {
            let there = scope.spawn(|| {
                enter(namespace.as_deref())?;
                work()
            });
            there.join().unwrap_or_else(|_| bail!("it panicked"))
        })
    }

    /// Links two nodes, so that a client on `from` reaches the listener on `to`.
    ///
    /// # Errors
    /// The address is in use on that node.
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
                    // Without a listener, the caller sees its connection close.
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

    /// Sets the state of the link from one node to another.
    pub(super) fn set(&self, from: u8, to: u8, link: LinkState) {
        self.shared.spoiled().insert((from, to), link);
        self.shared.changed.notify_all();
    }

    /// Repairs every link.
    pub(super) fn heal(&self) {
        self.shared.spoiled().clear();
        self.shared.changed.notify_all();
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.heal();
        for node in 1..=u8::MAX {
            let Some(namespace) = self.namespace(node) else {
                return;
            };
            if ip(&["netns", "del", &namespace]).is_err() {
                return;
            }
        }
    }
}

/// Removes the nodes of harnesses that were killed.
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

/// Moves this thread into the network of a node.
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
    let output = Command::new("ip")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .context("cannot start ip")?;
    if !output.status.success() {
        let printed = String::from_utf8_lossy(&output.stderr);
        bail!("ip {}: {}", arguments.join(" "), printed.trim());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn bytes_wait_on_a_link_that_is_blocked_in_one_direction() {
        hold_one_way(&Links::set_up(2, 7461, false).unwrap());
        hold_one_way(&Links {
            prefix: Err("a test".to_owned()),
            port: 7462,
            shared: Arc::default(),
        });
    }

    fn hold_one_way(links: &Links) {
        links.join(1, 2).unwrap();
        let (begin, address) = (links.begin(1, 2), links.address(2));
        let listener = links.on(2, || Ok(TcpListener::bind(&address)?)).unwrap();
        let mut near = links.on(1, || Ok(TcpStream::connect(&begin)?)).unwrap();
        let (mut far, _) = listener.accept().unwrap();
        let mut heard = [0; 1];
        links.set(1, 2, LinkState::Held);
        near.write_all(b"a").unwrap();
        far.write_all(b"b").unwrap();
        near.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"b", "the other way is open");
        far.set_read_timeout(Some(Duration::from_millis(50)))
            .unwrap();
        far.read_exact(&mut heard).unwrap_err();
        far.set_read_timeout(None).unwrap();
        links.heal();
        far.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"a");
    }
}
