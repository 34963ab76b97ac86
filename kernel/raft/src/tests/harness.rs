//! An in-process test cluster over real sockets, with a fault-injecting proxy on each link.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use super::proxy::{LinkFault, Proxy};
use super::*;
use crate::{
    BootstrapMode, ClusterId, DialError, Dialer, Lane, ProposeError, RaftError, Role, endpoint,
};

pub(super) const CLUSTER: ClusterId = ClusterId::from_bytes([9; 16]);

/// The members that claimed leadership in each term.
type Leaders = Arc<Mutex<BTreeMap<u64, BTreeSet<u64>>>>;

/// The proxies, by caller, callee and lane.
type Links = Arc<Mutex<BTreeMap<(u64, u64, Lane), Proxy>>>;

pub(super) const LANES: [Lane; 2] = [Lane::Urgent, Lane::Bulk];

/// Dials a member through its proxy.
struct ThroughProxy {
    own: u64,
    links: Links,
}

impl std::fmt::Debug for ThroughProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "member {}'s ways", self.own)
    }
}

impl Dialer for ThroughProxy {
    fn dial(&self, member: u64, address: &str, lane: Lane) -> Result<Channel, DialError> {
        let proxied = self
            .links
            .lock()
            .get(&(self.own, member, lane))
            .map(|proxy| proxy.address.to_string());
        Ok(endpoint("http", proxied.as_deref().unwrap_or(address))?.connect_lazy())
    }
}

/// A running member and its listener.
pub(super) struct Node {
    pub(super) running: Running,
    pub(super) server: Option<Runtime>,
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.shutdown_background();
        }
    }
}

/// A cluster of several members.
pub(super) struct Cluster {
    directory: tempfile::TempDir,
    addresses: BTreeMap<u64, SocketAddr>,
    links: Links,
    pub(super) nodes: BTreeMap<u64, Node>,
    settings: fn(&mut MemberConfig),
    /// Data directory overrides.
    moved: BTreeMap<u64, std::path::PathBuf>,
    leaders: Leaders,
}

impl Cluster {
    /// Bootstraps one member and adds the others as voters.
    pub(super) async fn start(members: u64) -> Self {
        Self::start_with(members, |_| {}).await
    }

    pub(super) async fn start_with(members: u64, settings: fn(&mut MemberConfig)) -> Self {
        let mut cluster = Self {
            directory: tempfile::tempdir().unwrap(),
            addresses: BTreeMap::new(),
            links: Links::default(),
            nodes: BTreeMap::new(),
            settings,
            moved: BTreeMap::new(),
            leaders: Leaders::default(),
        };
        cluster.run(1).await;
        for id in 2..=members {
            cluster.run(id).await;
            cluster.add_voter(1, id).await;
        }
        cluster
    }

    pub(super) fn path(&self, id: u64) -> std::path::PathBuf {
        let own = || self.directory.path().join(id.to_string());
        self.moved.get(&id).cloned().unwrap_or_else(own)
    }

    /// Overrides the data directory of a member that has not started.
    pub(super) fn move_to(&mut self, id: u64, directory: std::path::PathBuf) {
        self.moved.insert(id, directory);
    }

    pub(super) fn address(&self, id: u64) -> String {
        self.addresses.get(&id).unwrap().to_string()
    }

    /// Creates any missing proxies to and from a member.
    async fn create_links(&mut self, id: u64, address: SocketAddr) {
        let others: Vec<(u64, SocketAddr)> = self
            .addresses
            .iter()
            .map(|(id, address)| (*id, *address))
            .collect();
        self.addresses.insert(id, address);
        for (other, at) in others {
            for lane in LANES {
                let (to, from) = (Proxy::start(at).await, Proxy::start(address).await);
                let mut links = self.links.lock();
                links.insert((id, other, lane), to);
                links.insert((other, id, lane), from);
            }
        }
    }

    pub(super) fn config(&self, id: u64) -> MemberConfig {
        let mut config = MemberConfig {
            member: id,
            cluster: Some(CLUSTER),
            bootstrap_mode: if id == 1 {
                BootstrapMode::Bootstrap
            } else {
                BootstrapMode::Join
            },
            address: self.address(id),
            dialer: Arc::new(ThroughProxy {
                own: id,
                links: Arc::clone(&self.links),
            }),
            ..super::config(&self.path(id))
        };
        (self.settings)(&mut config);
        config
    }

    /// Starts or restarts a member, waiting until its directory is unlocked.
    pub(super) async fn run(&mut self, id: u64) {
        let known = self.addresses.get(&id).copied();
        let at = known.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
        let listener = within(async {
            loop {
                match TcpListener::bind(at).await {
                    Ok(listener) => return listener,
                    // The previous instance has not exited yet.
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        })
        .await;
        let address = listener.local_addr().unwrap();
        if known.is_none() {
            self.create_links(id, address).await;
        }
        let running = within(async {
            loop {
                match start_with(self.config(id)).await {
                    Ok(running) => return running,
                    Err(RaftError::InUse { .. }) => tokio::task::yield_now().await,
                    Err(error) => panic!("member {id}: {error}"),
                }
            }
        })
        .await;
        tokio::spawn(watch_leader(
            id,
            running.member.watch_leadership(),
            Arc::clone(&self.leaders),
        ));
        self.nodes.insert(id, serve(running, listener));
    }

    /// Stops a member abruptly.
    pub(super) fn kill(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        // Clients may still hold it.
        node.running.member.inner.runtime.shutdown();
    }

    pub(super) fn member(&self, id: u64) -> &Member {
        &self.nodes.get(&id).unwrap().running.member
    }

    pub(super) fn lines(&self, id: u64) -> Vec<String> {
        self.nodes.get(&id).unwrap().running.lines()
    }

    /// Adds a running member as a voter through the leader.
    pub(super) async fn add_voter(&self, leader: u64, id: u64) {
        let leader = self.member(leader);
        within(leader.add_learner(id, self.address(id)))
            .await
            .unwrap();
        within(leader.promote(id)).await.unwrap();
    }

    /// Sets the link from one member to another.
    pub(super) fn set(&self, from: u64, to: u64, link: LinkFault) {
        for lane in LANES {
            self.set_lane(from, to, lane, link);
        }
    }

    /// Changes one of the two connections from one member to another.
    pub(super) fn set_lane(&self, from: u64, to: u64, lane: Lane, link: LinkFault) {
        let links = self.links.lock();
        links.get(&(from, to, lane)).unwrap().set(link);
    }

    /// The bytes sent from one member to another.
    pub(super) fn bytes(&self, from: u64, to: u64) -> u64 {
        let links = self.links.lock();
        let bytes = |lane| {
            let bytes = &links.get(&(from, to, lane)).unwrap().bytes;
            bytes.load(std::sync::atomic::Ordering::Relaxed)
        };
        LANES.map(bytes).iter().sum()
    }

    /// Sets all links between a member and the others.
    pub(super) fn set_all(&self, id: u64, link: LinkFault) {
        for ((from, to, _), proxy) in self.links.lock().iter() {
            if *from == id || *to == id {
                proxy.set(link);
            }
        }
    }

    /// Waits until one of these members leads, and knows it.
    pub(super) async fn leader_of(&self, ids: &[u64]) -> u64 {
        within(async {
            loop {
                for id in ids {
                    let member = self.member(*id);
                    if member.is_leader() && member.lease_barrier().await.is_ok() {
                        return *id;
                    }
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
        .await
    }

    pub(super) async fn leader(&self) -> u64 {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        self.leader_of(&ids).await
    }

    /// Waits until a member has applied a line.
    pub(super) async fn wait_for_line(&self, id: u64, line: &str) {
        let mut shown = self.nodes.get(&id).unwrap().running.shown.clone();
        within(shown.wait_for(|(_, lines)| lines.iter().any(|shown| shown == line)))
            .await
            .unwrap();
    }

    /// Writes a line through the leader among these members.
    pub(super) async fn write(&self, ids: &[u64], line: &str) {
        within(async {
            loop {
                for id in ids {
                    if self.member(*id).propose(line.to_owned()).await.is_ok() {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
        .await;
    }

    /// Waits until all running members have the same lines, and returns them.
    pub(super) async fn converge(&self) -> Vec<String> {
        let leader = self.leader().await;
        let last = format!("agreed {}", self.lines(leader).len());
        self.write(&self.nodes.keys().copied().collect::<Vec<_>>(), &last)
            .await;
        for id in self.nodes.keys() {
            self.wait_for_line(*id, &last).await;
        }
        let lines = self.lines(leader);
        for id in self.nodes.keys() {
            assert_eq!(self.lines(*id), lines, "member {id}");
        }
        lines
    }

    pub(super) fn voters(&self, id: u64) -> BTreeSet<u64> {
        let members = self.member(id).members();
        let voters = members.iter().filter(|member| member.role == Role::Voter);
        voters.map(|member| member.id).collect()
    }

    /// The terms that a member has led in.
    pub(super) fn terms_of(&self, id: u64) -> Vec<u64> {
        let leaders = self.leaders.lock();
        let led = leaders.iter().filter(|(_, leaders)| leaders.contains(&id));
        led.map(|(term, _)| *term).collect()
    }

    /// Stops all members and asserts that no term had two leaders.
    pub(super) async fn shutdown(mut self) {
        for (_, node) in std::mem::take(&mut self.nodes) {
            within(node.running.member.shutdown()).await;
        }
        for (term, leaders) in self.leaders.lock().iter() {
            assert_eq!(leaders.len(), 1, "{leaders:?} led in term {term}");
        }
    }
}

/// Records every term in which a member claims leadership.
async fn watch_leader(
    id: u64,
    mut leadership: watch::Receiver<crate::Leadership>,
    leaders: Leaders,
) {
    loop {
        let now = *leadership.borrow_and_update();
        if now.is_leader {
            leaders.lock().entry(now.term).or_default().insert(id);
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Accepts a member's connections on a dedicated runtime, so that the listener stops with it.
fn serve(running: Running, listener: TcpListener) -> Node {
    let server = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let listener = listener.into_std().unwrap();
    let member = running.member.clone();
    server.spawn(async move {
        let listener = TcpListener::from_std(listener).unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            let stream = stream.into_std().unwrap();
            let open = move || TcpStream::from_std(stream);
            member.raft_server().serve(None, open);
        }
    });
    Node {
        running,
        server: Some(server),
    }
}

/// Clients that write numbered lines until stopped and record the acknowledged ones.
pub(super) struct Load {
    stop: watch::Sender<bool>,
    clients: Vec<tokio::task::JoinHandle<Vec<String>>>,
}

impl Load {
    /// Starts clients that each send one line at a time to the leader. A line with an unknown
    /// outcome is never resent.
    pub(super) fn start(name: &str, clients: usize, members: Vec<Member>) -> Self {
        let (stop, stopping) = watch::channel(false);
        let client = |number: usize| {
            let (members, stopping) = (members.clone(), stopping.clone());
            let name = name.to_owned();
            tokio::spawn(async move {
                let mut answered = Vec::new();
                let mut turn = number;
                for line in (0..).map(|line| format!("{name}-{number}-{line}")) {
                    loop {
                        if *stopping.borrow() {
                            return answered;
                        }
                        let member = members.get(turn % members.len()).unwrap();
                        match member.propose(line.clone()).await {
                            Ok(_) => {
                                answered.push(line);
                                break;
                            }
                            Err(error) => {
                                turn += 1;
                                tokio::time::sleep(Duration::from_millis(5)).await;
                                let is_open = matches!(
                                    error,
                                    ProposeError::Unknown { .. } | ProposeError::Stopped { .. }
                                );
                                if is_open {
                                    break;
                                }
                            }
                        }
                    }
                }
                answered
            })
        };
        Self {
            clients: (0..clients).map(client).collect(),
            stop,
        }
    }

    /// Stops the clients and returns the acknowledged lines.
    pub(super) async fn stop(self) -> Vec<String> {
        self.stop.send_replace(true);
        let mut answered = Vec::new();
        for client in self.clients {
            answered.extend(within(client).await.unwrap());
        }
        answered
    }
}

/// Asserts that no acknowledged line is missing and no line is duplicated.
pub(super) fn assert_exactly_once(answered: &[String], lines: &[String]) {
    let kept: BTreeSet<_> = lines.iter().collect();
    assert_eq!(kept.len(), lines.len(), "nothing was applied twice");
    let lost: Vec<_> = answered
        .iter()
        .filter(|line| !kept.contains(line))
        .collect();
    assert!(
        lost.is_empty(),
        "{} of {} answered lines are lost: {lost:?}",
        lost.len(),
        answered.len()
    );
}
