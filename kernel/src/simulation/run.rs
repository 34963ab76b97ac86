//! Runs one seed: injects random faults into three kernels with clients and agents, then recovers.
//! Every acknowledged write must be applied exactly once, and all states must be equal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::MemberId;
use kelson_model::member::MemberDescription;
use kelson_model::object::Namespace;
use kelson_model::request::SetNamespace;
use kelson_model::task::TaskState;
use kelson_state::command::{AdmitMember, Command, RemoveMember};
use kelson_state::{Reply, State};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::agents::{LEASE, run_agent, run_lease_checker};
use super::clients::{World, read_by_lease, run_client};
use super::network::{LinkState, SimNetwork, address, random_delay};
use super::node::SimNode;
use super::scheduler::{TASKS, workloads};
use crate::handle::kernel::Kernel;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::leader::LeaderLoop;
use crate::membership::member_changes::SUPPORTED_VERSIONS;
use crate::support::text_host::accept;
use kelson_kernel_runtime::simulation::context::{self, below, one_of};
use kelson_kernel_runtime::simulation::disk::DiskSpace;

/// How long faults are injected.
const FAULT_PHASE: Duration = Duration::from_secs(3);
/// How long two nodes may take to make progress without the third, which some clients still call.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Writes that they must acknowledge before it returns.
const WRITES_WHILE_DEGRADED: u64 = 12;
/// Writes after which a deposed leader receives its delayed replies.
const WRITES_BEFORE_LATE_REPLIES: u64 = 4;
/// How long in-flight messages take to arrive.
const DRAIN_TIME: Duration = Duration::from_millis(300);
/// Timeout for recovery.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for the whole run.
const RUN_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a membership change may delay fault injection.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of ways to lose a leader.
pub(super) const FAILURE_MODES: u64 = 8;
const CLIENTS: u64 = 3;
/// The agents' nodes, and whether each tracks the leader.
const AGENTS: [(u8, bool); 2] = [(11, true), (12, false)];

/// The result of a run.
#[derive(Debug)]
pub(super) struct Outcome {
    /// A hash of the run's events.
    pub(super) trace: u64,
    /// Event counts since bootstrap.
    pub(super) counts: BTreeMap<String, u64>,
}

/// Runs a seed.
///
/// # Panics
/// If an invariant is violated.
pub(super) fn run(seed: u64) -> Outcome {
    context::watch_panics();
    let runtime = begin(seed);
    let outcome = runtime.block_on(async {
        let whole = async {
            let mut cluster = Cluster::bootstrap().await;
            context::take_counts();
            cluster.inject_faults().await;
            cluster.recover().await;
            cluster.transfer_leadership().await;
            cluster.lose_one(seed).await;
            cluster.recover().await;
            cluster.verify().await
        };
        tokio::select! {
            outcome = timeout(RUN_TIMEOUT, whole) => outcome.expect("the run comes to an end"),
            () = context::panicked() => panic!("something has panicked, see above"),
        }
    });
    // Tasks of crashed nodes need no clean shutdown.
    runtime.shutdown_background();
    outcome
}

/// Leaves the cluster idle for `time`. Returns the numbers of written entries and lease renewals.
pub(super) fn idle(time: Duration) -> (u64, u64) {
    let runtime = begin(1);
    let outcome = runtime.block_on(async {
        let cluster = Cluster::bootstrap().await;
        cluster.world.is_over.send_replace(true);
        // Let agents attach and in-flight requests finish.
        sleep(FAULT_PHASE).await;
        let applied = || {
            let kernels = cluster.kernels().into_iter();
            kernels.map(|kernel| kernel.member().applied().index).max()
        };
        let before = applied().unwrap();
        context::take_counts();
        sleep(time).await;
        let renewed = context::take_counts().remove("renewed");
        (applied().unwrap() - before, renewed.unwrap_or_default())
    });
    runtime.shutdown_background();
    outcome
}

/// Simulates on this thread from now on.
fn begin(seed: u64) -> Runtime {
    let mut rng = kelson_testkit::chaos::Dice::new(seed);
    context::begin(move |limit| rng.below(limit));
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
}

struct Cluster {
    network: SimNetwork,
    nodes: Vec<SimNode>,
    world: Arc<World>,
    /// The node whose member is being replaced.
    leaving: Option<usize>,
}

/// A leader loop that increments a counter by read-modify-write, so a stale leader would break the
/// sequence. Like a sandboxed turn, an increment runs to completion after its term ends, and the
/// next term waits for it.
async fn run_counting(
    leader: LeaderTerm,
    turns: Arc<Mutex<()>>,
    world: Arc<World>,
) -> LeaderLoopResult {
    while !*world.is_over.borrow() {
        let turn = Arc::clone(&turns).lock_owned().await;
        let own = leader.clone();
        let counting = tokio::spawn(async move {
            let _turn = turn;
            count(&own).await;
        });
        counting.await.map_err(|error| error.to_string())?;
        sleep(random_delay(50)).await;
    }
    std::future::pending().await
}

/// The counter's value.
fn counted(state: &State) -> u32 {
    let counter: Namespace = "counter".parse().unwrap();
    let record = state.namespaces.get(&counter);
    record.map_or(1, |record| record.weight)
}

async fn count(leader: &LeaderTerm) {
    let set = SetNamespace {
        namespace: "counter".parse().unwrap(),
        weight: counted(&leader.state()) + 1,
    };
    let delay = one_of(&[20, 20, 1000]).unwrap();
    sleep(random_delay(delay)).await;
    let outcome = leader.propose(Command::SetNamespace(set)).await;
    if let Ok(Reply::Refused(refusal)) = &outcome {
        panic!("{refusal}");
    }
}

/// The retained events that set the weight of namespaces with this prefix.
fn weights(state: &State, namespace: &str) -> impl Iterator<Item = (u64, u32)> {
    state.events.iter().filter_map(move |event| {
        let (name, weight) = event.message.split_once(" weighs ")?;
        let weight = weight.parse().ok()?;
        name.starts_with(namespace)
            .then_some((event.index.0, weight))
    })
}

/// Checks that no increment was based on an earlier term's state.
fn check_counter(state: &State) {
    let counts: Vec<u32> = weights(state, "counter").map(|(_, count)| count).collect();
    let is_next = |pair: &[u32]| pair[1] == pair[0] + 1;
    assert!(counts.windows(2).all(is_next), "miscounted: {counts:?}");
}

/// Checks that each acknowledged write is at its reported index, and that none was applied twice.
fn check_writes(state: &State, answered: &BTreeMap<u64, u32>) {
    let there: BTreeMap<u64, u32> = weights(state, "register").collect();
    let numbers: BTreeSet<u32> = there.values().copied().collect();
    assert_eq!(numbers.len(), there.len(), "done twice: {there:?}");
    let oldest = state.events.front().map_or(0, |event| event.index.0);
    for (index, number) in answered.range(oldest..) {
        let found = there.get(index);
        assert_eq!(found, Some(number), "entry {index} was answered");
    }
}

fn admit(node: u8) -> Command {
    let description = MemberDescription {
        name: format!("m{node}"),
        address: address(node),
        version: "simulated".to_owned(),
        supports: SUPPORTED_VERSIONS,
    };
    Command::AdmitMember(AdmitMember { description })
}

fn leader_loops(world: &Arc<World>) -> Vec<LeaderLoop> {
    let mut leader_loops = LeaderLoop::defaults();
    let (turns, own) = (Arc::new(Mutex::new(())), Arc::clone(world));
    leader_loops.push(LeaderLoop::new("counting", move |leader| {
        run_counting(leader, Arc::clone(&turns), Arc::clone(&own))
    }));
    let own = Arc::clone(world);
    leader_loops.push(LeaderLoop::new("witness", move |leader| {
        run_lease_checker(leader, Arc::clone(&own))
    }));
    leader_loops
}

impl Cluster {
    async fn bootstrap() -> Self {
        let network = SimNetwork::new();
        let world = Arc::new(World::new(network.clone()));
        let mut first = SimNode::new(1, MemberId(1), &network);
        first.start(leader_loops(&world)).await;
        let kernel = first.running.as_ref().unwrap().kernel.clone();
        let mut states = kernel.watch();
        let has_scheduler = states.wait_for(|state| !state.frameworks.is_empty());
        drop(has_scheduler.await.unwrap());
        accept(&kernel, workloads()).await;
        let mut nodes = vec![first];
        for number in 2..=3 {
            let Reply::Admitted { member } = kernel.propose(admit(number)).await.unwrap() else {
                panic!("member {number} is not admitted");
            };
            let mut node = SimNode::new(number, member, &network);
            node.start(leader_loops(&world)).await;
            nodes.push(node);
        }
        let mut cluster = Self {
            network,
            nodes,
            world,
            leaving: None,
        };
        let voters = async {
            while !cluster.is_settled() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(RECOVERY_TIMEOUT, voters)
            .await
            .expect("three voters");
        cluster.publish_live_nodes();
        for client in 1..=CLIENTS {
            tokio::spawn(run_client(Arc::clone(&cluster.world), client));
        }
        for (node, tracks_leader) in AGENTS {
            tokio::spawn(run_agent(Arc::clone(&cluster.world), node, tracks_leader));
        }
        cluster
    }

    /// Publishes the running nodes to clients.
    fn publish_live_nodes(&mut self) {
        let mut open = self.world.live.lock();
        open.clear();
        for node in &self.nodes {
            if let Some(running) = &node.running {
                let known = (running.kernel.clone(), running.is_dead.subscribe());
                open.insert(node.number, known);
            }
        }
    }

    /// Whether these nodes are exactly the voters and no change is in progress.
    fn is_settled(&self) -> bool {
        let own: BTreeSet<u64> = self.nodes.iter().map(|one| one.member.0).collect();
        let living = self.nodes.iter().filter_map(|one| one.running.as_ref());
        let mut voters = living.map(|running| running.kernel.member().voters());
        self.leaving.is_none() && voters.any(|voters| voters.as_ref() == Some(&own))
    }

    /// Takes the next step in replacing a member, if the cluster can.
    async fn replace(&mut self) {
        let Some(place) = self.leaving else {
            return;
        };
        let lives = |other: &usize| *other != place && self.nodes[*other].running.is_some();
        let others: Vec<usize> = (0..self.nodes.len()).filter(lives).collect();
        let asked = one_of(&others).and_then(|other| self.nodes[other].running.as_ref());
        let Some(kernel) = asked.map(|running| running.kernel.clone()) else {
            return;
        };
        let SimNode { number, member, .. } = self.nodes[place];
        let state = kernel.state();
        let known = state.members.get(&member);
        let next = if !known.is_some_and(|known| known.is_removed()) {
            Command::RemoveMember(RemoveMember { member })
        } else if kernel
            .member()
            .members()
            .iter()
            .any(|one| one.id == member.0)
        {
            // Wait for the leader to remove it.
            return;
        } else {
            let mut living = state.active_members();
            let new = living.find(|one| one.description.address == address(number));
            if let Some(new) = new.map(|new| new.id) {
                self.nodes[place].kill();
                self.nodes[place] = SimNode::new(number, new, &self.network);
                self.nodes[place].start(leader_loops(&self.world)).await;
                self.leaving = None;
                self.publish_live_nodes();
                context::count("replaced");
                return;
            }
            admit(number)
        };
        // The next call sees the outcome.
        let _ = timeout(STEP_TIMEOUT, kernel.propose(next)).await;
    }

    /// A node that considers itself the leader.
    fn leader(&self) -> Option<usize> {
        let leads = |node: &SimNode| {
            let running = node.running.as_ref();
            running.is_some_and(|running| running.kernel.member().is_leader())
        };
        self.nodes.iter().position(leads)
    }

    async fn inject_faults(&mut self) {
        // A healthy cluster has the most writes in flight.
        self.cut_power().await;
        let until = Instant::now() + FAULT_PHASE;
        while Instant::now() < until {
            sleep(random_delay(400)).await;
            self.replace().await;
            // Most interesting faults hit leaders.
            let leader = self.leader().filter(|_| below(2) == 0);
            let Some(victim) = leader.or_else(|| one_of(&[0, 1, 2])) else {
                return;
            };
            let what = below(18);
            self.network.note((victim, what));
            match what {
                0..=1 => self.kill(victim),
                2..=4 => self.cut_power().await,
                5..=6 => self.restart_all().await,
                7 => self.set_links(victim, [LinkState::Blocked; 2]),
                8 => self.set_links(victim, [LinkState::Blocked, LinkState::Good]),
                9 => self.set_links(victim, [LinkState::Good, LinkState::Blocked]),
                10 => self.set_links(victim, [LinkState::Slow; 2]),
                11 => self.set_links(victim, [LinkState::Lossy; 2]),
                12 => self.transfer_leadership().await,
                13 if self.is_settled() => self.leaving = Some(victim),
                14 => self.nodes[victim].set_disk_space(DiskSpace::Full),
                15 => self.nodes[victim].set_disk_space(DiskSpace::Exhausted),
                _ => self.heal(),
            }
        }
    }

    /// Repairs the network and the disks.
    fn heal(&self) {
        self.network.heal();
        for node in &self.nodes {
            node.set_disk_space(DiskSpace::Enough);
        }
    }

    fn kill(&mut self, victim: usize) {
        self.nodes[victim].kill();
        self.publish_live_nodes();
        context::count("killed");
    }

    /// Cuts power to all nodes just as a write is acknowledged.
    async fn cut_power(&mut self) {
        let mut answered = self.world.answered.subscribe();
        // The cluster may currently be unavailable.
        let _ = timeout(STEP_TIMEOUT, answered.changed()).await;
        for victim in 0..self.nodes.len() {
            self.kill(victim);
        }
        self.restart_all().await;
    }

    /// Transfers leadership until the new leader has committed something, then back, as during an
    /// upgrade.
    async fn transfer_leadership(&self) {
        let Some(first) = self.leader() else {
            return;
        };
        let others = (0..self.nodes.len()).filter(|one| *one != first);
        let other = one_of(&others.collect::<Vec<_>>()).unwrap();
        for [from, to] in [[first, other], [other, first]] {
            let [Some(old), Some(new)] = [from, to].map(|one| self.nodes[one].running.as_ref())
            else {
                return;
            };
            let to = self.nodes[to].member.0;
            // They may be partitioned.
            let _ = timeout(STEP_TIMEOUT, old.kernel.member().transfer(to)).await;
            let mut states = new.kernel.watch();
            let known = counted(&states.borrow_and_update());
            let decides = states.wait_for(|state| counted(state) != known);
            let _ = timeout(STEP_TIMEOUT, decides).await;
        }
    }

    /// Fails one node of a healthy cluster, preferably the leader. The other two must make
    /// progress. Consecutive seeds cycle through the failure modes.
    async fn lose_one(&mut self, seed: u64) {
        let victim = self.leader().unwrap_or_default();
        let what = seed % FAILURE_MODES;
        self.network.note((victim, what));
        match what {
            0 => self.kill(victim),
            1 => self.outlast_leases(victim).await,
            2 => self.set_links(victim, [LinkState::Blocked, LinkState::Good]),
            3 => self.set_links(victim, [LinkState::Good, LinkState::Blocked]),
            // Its heartbeats get through, but its entries do not.
            4 => self.set_links(victim, [LinkState::NoEntries, LinkState::Good]),
            5 => self.answer_late(victim).await,
            6 => self.nodes[victim].set_disk_space(DiskSpace::Full),
            _ => self.nodes[victim].set_disk_space(DiskSpace::Exhausted),
        }
        sleep(DRAIN_TIME).await;
        self.wait_for_writes(WRITES_WHILE_DEGRADED).await;
    }

    /// Partitions a leader and its agents until the next leader has timed them out.
    async fn outlast_leases(&self, victim: usize) {
        // Let the agents attach to it.
        sleep(LEASE / 2).await;
        self.set_links(victim, [LinkState::Blocked; 2]);
        sleep(LEASE).await;
    }

    /// Delays a leader's inbound traffic until a successor has made progress, then delivers only
    /// the old replies. They must not confirm its leadership.
    async fn answer_late(&self, victim: usize) {
        let Some(running) = &self.nodes[victim].running else {
            return;
        };
        let kernel = &running.kernel;
        self.set_links(victim, [LinkState::Good, LinkState::Blocked]);
        for weight in 1..=3 {
            let set = SetNamespace {
                namespace: "late".parse().unwrap(),
                weight,
            };
            let own = kernel.clone();
            tokio::spawn(async move { drop(own.propose(Command::SetNamespace(set)).await) });
            sleep(Duration::from_millis(5)).await;
        }
        sleep(DRAIN_TIME).await;
        self.wait_for_writes(WRITES_BEFORE_LATE_REPLIES).await;
        // Replies count only while it may send, since only then does it make requests.
        while !kernel.member().may_replicate() {
            sleep(Duration::from_millis(1)).await;
        }
        self.set_links(victim, [LinkState::Blocked, LinkState::RepliesOnly]);
        read_by_lease(&self.world, kernel).await;
    }

    /// Waits until `writes` more writes are acknowledged.
    async fn wait_for_writes(&self, writes: u64) {
        let mut answered = self.world.answered.subscribe();
        let enough = *answered.borrow_and_update() + writes;
        let progress = answered.wait_for(|answered| *answered >= enough);
        let progress = timeout(FAILOVER_TIMEOUT, progress).await;
        drop(progress.expect("two machines that live and hear each other are enough"));
    }

    fn set_links(&self, victim: usize, [out, back]: [LinkState; 2]) {
        let victim = self.nodes[victim].number;
        for other in self.nodes.iter().map(|node| node.number) {
            if other != victim {
                self.network.set(victim, other, out);
                self.network.set(other, victim, back);
            }
        }
    }

    async fn restart_all(&mut self) {
        for (place, node) in self.nodes.iter_mut().enumerate() {
            if node.running.is_none() && self.leaving != Some(place) {
                node.start(leader_loops(&self.world)).await;
            }
        }
        self.publish_live_nodes();
    }

    fn kernels(&self) -> Vec<Kernel> {
        let living = self.nodes.iter().filter_map(|one| one.running.as_ref());
        living.map(|running| running.kernel.clone()).collect()
    }

    /// Repairs all faults and waits for the cluster to recover.
    async fn recover(&mut self) {
        self.heal();
        self.restart_all().await;
        let settled = async {
            while !self.is_settled() {
                self.replace().await;
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(RECOVERY_TIMEOUT, settled)
            .await
            .expect("three voters again");
        for kernel in self.kernels() {
            let barrier = async {
                while kernel.member().read_barrier().await.is_err() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let answers = timeout(RECOVERY_TIMEOUT, barrier).await;
            answers.expect("everybody answers again");
        }
    }

    /// Whether the agents run all tasks and every member agrees.
    fn are_all_running(&self) -> bool {
        let running = self.world.ledger.running().into_iter();
        let running: Vec<_> = running.map(|task| (task, TaskState::Running)).collect();
        let agrees = |kernel: &Kernel| {
            let state = kernel.state();
            let living = state.tasks.iter().filter(|it| !it.state().is_terminal());
            let living = living.map(|task| (task.id().0, task.state()));
            living.eq(running.iter().copied())
        };
        running.len() == TASKS && self.kernels().iter().all(agrees)
    }

    /// Waits for convergence and checks the invariants.
    async fn verify(&self) -> Outcome {
        let kernels = self.kernels();
        self.world.is_over.send_replace(true);
        let all_run = async {
            while !self.are_all_running() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        let all_run = timeout(RECOVERY_TIMEOUT, all_run).await;
        all_run.expect("all slots have a task that runs, and the kernel knows of no other");
        let equal = async {
            loop {
                let states: Vec<_> = kernels.iter().map(|kernel| kernel.state()).collect();
                let index = states[0].index;
                if states.iter().all(|state| state.index == index) {
                    return states;
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        let states = timeout(RECOVERY_TIMEOUT, equal)
            .await
            .expect("all members apply the same");
        let hashes: Vec<_> = states.iter().map(|state| state.hash()).collect();
        assert!(
            hashes.windows(2).all(|pair| pair[0] == pair[1]),
            "{hashes:?}"
        );
        let judged = self
            .world
            .registers
            .judge()
            .unwrap_or_else(|fault| panic!("{fault}"));
        self.network.note(hashes[0].to_string());
        check_counter(&states[0]);
        check_writes(&states[0], &self.world.written.lock());
        let mut counts = context::take_counts();
        counts.insert("answered".to_owned(), judged.answered as u64);
        Outcome {
            trace: self.network.trace(),
            counts,
        }
    }
}
