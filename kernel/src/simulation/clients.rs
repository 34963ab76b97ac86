//! Simulated clients that read and write registers, stored as namespace weights, on random running
//! nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::{Request, SetNamespace, Submission};
use kelson_model::time::ClusterTime;
use kelson_state::Reply;
use kelson_testkit::registers::Registers;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::agents::Leases;
use super::network::{SimNetwork, random_delay};
use super::tasks::Ledger;
use crate::handle::kernel::Kernel;
use kelson_kernel_runtime::simulation::context::{below, one_of};

/// How many registers there are.
const REGISTERS: u64 = 2;
/// How long a client waits for one node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// A running kernel and its crash signal.
pub(super) type LiveNode = (Kernel, watch::Receiver<bool>);

/// What clients and agents share.
pub(super) struct World {
    pub(super) network: SimNetwork,
    pub(super) registers: Registers,
    pub(super) leases: Leases,
    pub(super) ledger: Ledger,
    /// The running nodes.
    pub(super) live: Mutex<BTreeMap<u8, LiveNode>>,
    pub(super) is_over: watch::Sender<bool>,
    /// The numbers that were written, by entry.
    pub(super) written: Mutex<BTreeMap<u64, u32>>,
    /// The next number.
    next: Mutex<u32>,
    /// How many writes were answered.
    pub(super) answered: watch::Sender<u64>,
}

pub(super) fn register(number: u64) -> Namespace {
    format!("register-{number}").parse().unwrap()
}

impl World {
    pub(super) fn new(network: SimNetwork) -> Self {
        Self {
            network,
            registers: Registers::default(),
            leases: Leases::default(),
            ledger: Ledger::default(),
            live: Mutex::default(),
            is_over: watch::Sender::new(false),
            written: Mutex::default(),
            next: Mutex::new(1),
            answered: watch::Sender::new(0),
        }
    }

    fn live(&self) -> Option<LiveNode> {
        let live = self.live.lock();
        let nodes: Vec<u8> = live.keys().copied().collect();
        live.get(&one_of(&nodes)?).cloned()
    }

    /// Sends a request to a random node. Returns `None` if it crashes or times out.
    async fn ask<T>(&self, ask: impl AsyncFnOnce(Kernel) -> Option<T>) -> Option<T> {
        let (kernel, mut is_dead) = self.live()?;
        tokio::select! {
            biased;
            _ = is_dead.wait_for(|is_dead| *is_dead) => None,
            answer = timeout(REQUEST_TIMEOUT, ask(kernel)) => answer.ok()?,
        }
    }

    fn next(&self) -> u32 {
        let mut next = self.next.lock();
        *next += 1;
        *next
    }
}

/// Runs one client until the simulation ends.
pub(super) async fn run_client(world: Arc<World>, number: u64) {
    let client = format!("client-{number}");
    for sequence in 1.. {
        if *world.is_over.borrow() {
            return;
        }
        let register = below(REGISTERS);
        if below(2) == 0 {
            let is_leased = below(2) == 0;
            let ask = world.ask(async |kernel| read_register(&kernel, register, is_leased).await);
            read(&world, register, ask).await;
        } else if !write(&world, register, &client, sequence).await {
            return;
        }
        sleep(random_delay(60)).await;
    }
}

/// Reads a register after a read or lease barrier.
async fn read_register(kernel: &Kernel, number: u64, is_leased: bool) -> Option<u32> {
    let barrier = if is_leased {
        kernel.member().lease_barrier().await
    } else {
        kernel.member().read_barrier().await
    };
    barrier.ok()?;
    let state = kernel.state();
    let found = state.namespaces.get(&register(number)).cloned();
    Some(found.map_or(0, |record| record.weight))
}

/// Reads all registers under the lease of a node that considers itself the leader.
pub(super) async fn read_by_lease(world: &World, kernel: &Kernel) {
    for number in 0..REGISTERS {
        let ask = async {
            let value = timeout(REQUEST_TIMEOUT, read_register(kernel, number, true)).await;
            value.ok().flatten()
        };
        read(world, number, ask).await;
    }
}

async fn read(world: &World, number: u64, ask: impl Future<Output = Option<u32>>) {
    let operation = world.registers.read(&number.to_string());
    let value = ask.await;
    world.network.note(("read", number, value));
    match value {
        Some(value) => operation.holds(value.into()),
        None => operation.refused(),
    }
}

/// Retries a write until it is acknowledged or the simulation ends. Returns whether it was
/// acknowledged.
async fn write(world: &World, number: u64, client: &str, sequence: u64) -> bool {
    let weight = world.next();
    let operation = world.registers.write(&number.to_string(), weight.into());
    let submission = Submission {
        client: client.to_owned(),
        sequence,
        since: ClusterTime(0),
        principal: Principal::new(client, "simulation"),
        request: Request::SetNamespace(SetNamespace {
            namespace: register(number),
            weight,
        }),
    };
    loop {
        let submission = submission.clone();
        let answer = world
            .ask(async |kernel| {
                let reply = kernel.submit(submission).await.ok()?;
                if let Reply::Done { index, .. } = reply {
                    let known = kernel.state().index;
                    // A removed member no longer publishes states.
                    let has_ended = kernel.member().watch_applied().has_changed().is_err();
                    assert!(
                        known >= index || has_ended,
                        "{index} was answered, and {known} is shown"
                    );
                }
                Some(reply)
            })
            .await;
        world.network.note(("write", weight, answer.is_some()));
        match answer {
            Some(Reply::Done { index, .. }) => {
                let mut written = world.written.lock();
                let before = written.insert(index.0, weight);
                assert_eq!(before, None, "entry {index} was given for two requests");
                operation.done();
                world.answered.send_modify(|answered| *answered += 1);
                return true;
            }
            Some(other) => panic!("{client} was refused: {other:?}"),
            None if *world.is_over.borrow() => return false,
            None => sleep(random_delay(50)).await,
        }
    }
}
