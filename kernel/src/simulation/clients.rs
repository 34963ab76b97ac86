//! Clients: they write and read registers, which are the weights of namespaces, at whichever
//! machine lives.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::{Request, SetNamespace, Submission};
use kelson_model::time::ClusterTime;
use kelson_state::Reply;
use kelson_testkit::registers::Registers;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::agents::Leases;
use super::tasks::Ledger;
use super::wires::{Wires, moment};
use crate::kernel::Kernel;
use kelson_kernel_runtime::simulation::context::{below, one_of};

/// How many registers there are.
const REGISTERS: u64 = 2;
/// How long a client waits for one machine.
const PATIENCE: Duration = Duration::from_millis(500);

/// A kernel that can be asked, and whether it has died meanwhile.
pub(super) type Open = (Kernel, watch::Receiver<bool>);

/// What clients and agents share.
pub(super) struct Market {
    pub(super) wires: Wires,
    pub(super) registers: Registers,
    pub(super) leases: Leases,
    pub(super) ledger: Ledger,
    /// Who lives.
    pub(super) open: Mutex<BTreeMap<u8, Open>>,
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

impl Market {
    pub(super) fn new(wires: Wires) -> Self {
        Self {
            wires,
            registers: Registers::default(),
            leases: Leases::default(),
            ledger: Ledger::default(),
            open: Mutex::default(),
            is_over: watch::Sender::new(false),
            written: Mutex::default(),
            next: Mutex::new(1),
            answered: watch::Sender::new(0),
        }
    }

    fn open(&self) -> Option<Open> {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let machines: Vec<u8> = open.keys().copied().collect();
        open.get(&one_of(&machines)?).cloned()
    }

    /// Asks one machine; `None` where it dies meanwhile, or takes too long.
    async fn ask<T>(&self, ask: impl AsyncFnOnce(Kernel) -> Option<T>) -> Option<T> {
        let (kernel, mut is_dead) = self.open()?;
        tokio::select! {
            biased;
            _ = is_dead.wait_for(|is_dead| *is_dead) => None,
            answer = timeout(PATIENCE, ask(kernel)) => answer.ok()?,
        }
    }

    fn next(&self) -> u32 {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        *next += 1;
        *next
    }
}

/// One client, until the market is over.
pub(super) async fn run_client(market: Arc<Market>, number: u64) {
    let client = format!("client-{number}");
    for sequence in 1.. {
        if *market.is_over.borrow() {
            return;
        }
        let register = below(REGISTERS);
        if below(2) == 0 {
            let is_leased = below(2) == 0;
            let ask = market.ask(async |kernel| held(&kernel, register, is_leased).await);
            read(&market, register, ask).await;
        } else if !write(&market, register, &client, sequence).await {
            return;
        }
        sleep(moment(60)).await;
    }
}

/// What a register holds at a machine, once that knows that it shows nothing old.
async fn held(kernel: &Kernel, number: u64, is_leased: bool) -> Option<u32> {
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

/// Reads all registers by the lease of this machine, which leads as far as it knows.
pub(super) async fn read_by_lease(market: &Market, kernel: &Kernel) {
    for number in 0..REGISTERS {
        let ask = async {
            let held = timeout(PATIENCE, held(kernel, number, true)).await;
            held.ok().flatten()
        };
        read(market, number, ask).await;
    }
}

async fn read(market: &Market, number: u64, ask: impl Future<Output = Option<u32>>) {
    let asked = market.registers.read(&number.to_string());
    let held = ask.await;
    market.wires.note(("read", number, held));
    match held {
        Some(held) => asked.holds(held.into()),
        None => asked.refused(),
    }
}

/// Writes until there is an answer; says whether there was one.
async fn write(market: &Market, number: u64, client: &str, sequence: u64) -> bool {
    let weight = market.next();
    let asked = market.registers.write(&number.to_string(), weight.into());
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
        let answer = market
            .ask(async |kernel| {
                let reply = kernel.submit(submission).await.ok()?;
                if let Reply::Done { index, .. } = reply {
                    let known = kernel.state().index;
                    // A member that was removed meanwhile shows nothing any more.
                    let has_ended = kernel.member().watch_applied().has_changed().is_err();
                    assert!(
                        known >= index || has_ended,
                        "{index} was answered, and {known} is shown"
                    );
                }
                Some(reply)
            })
            .await;
        market.wires.note(("write", weight, answer.is_some()));
        match answer {
            Some(Reply::Done { index, .. }) => {
                let mut written = market
                    .written
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                let before = written.insert(index.0, weight);
                assert_eq!(before, None, "entry {index} was given for two requests");
                asked.done();
                market.answered.send_modify(|answered| *answered += 1);
                return true;
            }
            Some(other) => panic!("{client} was refused: {other:?}"),
            None if *market.is_over.borrow() => return false,
            None => sleep(moment(50)).await,
        }
    }
}
