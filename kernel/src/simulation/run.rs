//! One run of one seed: three kernels, clients, agents, and whatever the dice say goes wrong; then
//! all is mended, and everything must be there, once, and the same everywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use kelson_model::id::MemberId;
use kelson_model::member::MemberDescription;
use kelson_model::object::Namespace;
use kelson_model::request::SetNamespace;
use kelson_model::task::TaskState;
use kelson_state::command::{AdmitMember, Command, DismissMember};
use kelson_state::{Reply, State};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::agents::{LEASE, run_agent, run_witness};
use super::clients::{Market, read_by_lease, run_client};
use super::keeper::{TASKS, workloads};
use super::machine::Machine;
use super::wires::{Wire, Wires, address, moment};
use crate::kernel::Kernel;
use crate::leader::{Duty, DutyEnd, Tenure};
use crate::members::SUPPORTS;
use crate::support::talker::accept;
use kelson_kernel_runtime::simulation::context::{self, below, one_of};
use kelson_kernel_runtime::simulation::disk::Room;

/// How long things go wrong.
const STORM: Duration = Duration::from_secs(3);
/// How long two machines may take at most to go on without the third, which some clients still ask.
const PATIENCE: Duration = Duration::from_secs(10);
/// How many writes they answer before it is back.
const WITHOUT: u64 = 12;
/// After how many of them a leader of the past hears late answers.
const LATE: u64 = 4;
/// How long it takes until nothing is on its way any more.
const ARRIVAL: Duration = Duration::from_millis(300);
/// How long everything may take to be well again.
const CALM: Duration = Duration::from_secs(15);
/// How long all of it may take.
const WHOLE: Duration = Duration::from_secs(180);
/// How long a change of members may hold up the storm.
const STEP: Duration = Duration::from_secs(1);
/// In how many ways a leader is lost.
pub(super) const WAYS: u64 = 8;
const CLIENTS: u64 = 3;
/// The machines of agents, and whether each follows the leader.
const AGENTS: [(u8, bool); 2] = [(11, true), (12, false)];

/// What came of a seed.
#[derive(Debug)]
pub(super) struct Outcome {
    /// What tells this run from others.
    pub(super) trace: u64,
    /// How often each thing has happened since the cluster was there.
    pub(super) counts: BTreeMap<String, u64>,
}

/// Runs a seed.
///
/// # Panics
/// When something is not as it must be.
pub(super) fn run(seed: u64) -> Outcome {
    context::watch_panics();
    let runtime = begin(seed);
    let outcome = runtime.block_on(async {
        let whole = async {
            let mut cluster = Cluster::found().await;
            context::take_counts();
            cluster.storm().await;
            cluster.mend().await;
            cluster.hand_over().await;
            cluster.lose_one(seed).await;
            cluster.mend().await;
            cluster.judge().await
        };
        tokio::select! {
            outcome = timeout(WHOLE, whole) => outcome.expect("the run comes to an end"),
            () = context::panicked() => panic!("something has panicked, see above"),
        }
    });
    // Tasks of machines that are gone need not end in order.
    runtime.shutdown_background();
    outcome
}

/// Lets nobody ask for anything for a while, and says how many entries were written and how many
/// leases renewed in that time.
pub(super) fn idle(time: Duration) -> (u64, u64) {
    let runtime = begin(1);
    let outcome = runtime.block_on(async {
        let cluster = Cluster::found().await;
        cluster.market.is_over.send_replace(true);
        // Agents come, and what was under way is done.
        sleep(STORM).await;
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
    let mut dice = kelson_testkit::chaos::Dice::new(seed);
    context::begin(move |limit| dice.below(limit));
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
}

struct Cluster {
    wires: Wires,
    machines: Vec<Machine>,
    market: Arc<Market>,
    /// The machine whose member is to go, for a new one.
    leaving: Option<usize>,
}

/// Counts up by what the state says, as a leader that decides by what it knows: the number grows by
/// one with each entry, whoever leads. As in a sandbox, a turn goes on to its end when the term is
/// over, and the next term waits for it.
async fn run_counting(tenure: Tenure, turns: Arc<Mutex<()>>, market: Arc<Market>) -> DutyEnd {
    while !*market.is_over.borrow() {
        let turn = Arc::clone(&turns).lock_owned().await;
        let own = tenure.clone();
        let counting = tokio::spawn(async move {
            let _turn = turn;
            count(&own).await;
        });
        counting.await.map_err(|error| error.to_string())?;
        sleep(moment(50)).await;
    }
    std::future::pending().await
}

/// How far it has counted.
fn counted(state: &State) -> u32 {
    let counter: Namespace = "counter".parse().unwrap();
    let record = state.namespaces.get(&counter);
    record.map_or(1, |record| record.weight)
}

async fn count(tenure: &Tenure) {
    let set = SetNamespace {
        namespace: "counter".parse().unwrap(),
        weight: counted(&tenure.state()) + 1,
    };
    let thinking = one_of(&[20, 20, 1000]).unwrap();
    sleep(moment(thinking)).await;
    let outcome = tenure.propose(Command::SetNamespace(set)).await;
    if let Ok(Reply::Refused(refusal)) = &outcome {
        panic!("{refusal}");
    }
}

/// Gives the entries that have set the weight of such a namespace, as far as they are remembered.
fn weights(state: &State, namespace: &str) -> impl Iterator<Item = (u64, u32)> {
    state.events.iter().filter_map(move |event| {
        let (name, weight) = event.message.split_once(" weighs ")?;
        let weight = weight.parse().ok()?;
        name.starts_with(namespace)
            .then_some((event.index.0, weight))
    })
}

/// Checks that nobody has counted by what was known in an earlier term.
fn check_counter(state: &State) {
    let counts: Vec<u32> = weights(state, "counter").map(|(_, count)| count).collect();
    let is_next = |pair: &[u32]| pair[1] == pair[0] + 1;
    assert!(counts.windows(2).all(is_next), "miscounted: {counts:?}");
}

/// Checks that what was answered is there, where it was said to be, and nothing twice.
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

fn admit(machine: u8) -> Command {
    let description = MemberDescription {
        name: format!("m{machine}"),
        address: address(machine),
        version: "simulated".to_owned(),
        supports: SUPPORTS,
    };
    Command::AdmitMember(AdmitMember { description })
}

fn duties(market: &Arc<Market>) -> Vec<Duty> {
    let mut duties = Duty::common();
    let (turns, own) = (Arc::new(Mutex::new(())), Arc::clone(market));
    duties.push(Duty::new("counting", move |tenure| {
        run_counting(tenure, Arc::clone(&turns), Arc::clone(&own))
    }));
    let own = Arc::clone(market);
    duties.push(Duty::new("witness", move |tenure| {
        run_witness(tenure, Arc::clone(&own))
    }));
    duties
}

impl Cluster {
    async fn found() -> Self {
        let wires = Wires::new();
        let market = Arc::new(Market::new(wires.clone()));
        let mut first = Machine::new(1, MemberId(1), &wires);
        first.start(duties(&market)).await;
        let kernel = first.running.as_ref().unwrap().kernel.clone();
        let mut states = kernel.watch();
        let has_keeper = states.wait_for(|state| !state.frameworks.is_empty());
        drop(has_keeper.await.unwrap());
        accept(&kernel, workloads()).await;
        let mut machines = vec![first];
        for number in 2..=3 {
            let Reply::Admitted { member } = kernel.propose(admit(number)).await.unwrap() else {
                panic!("member {number} is not admitted");
            };
            let mut machine = Machine::new(number, member, &wires);
            machine.start(duties(&market)).await;
            machines.push(machine);
        }
        let mut cluster = Self {
            wires,
            machines,
            market,
            leaving: None,
        };
        let voters = async {
            while !cluster.is_settled() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(CALM, voters).await.expect("three voters");
        cluster.open();
        for client in 1..=CLIENTS {
            tokio::spawn(run_client(Arc::clone(&cluster.market), client));
        }
        for (machine, follows) in AGENTS {
            tokio::spawn(run_agent(Arc::clone(&cluster.market), machine, follows));
        }
        cluster
    }

    /// Tells clients who lives.
    fn open(&mut self) {
        let mut open = self
            .market
            .open
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        open.clear();
        for machine in &self.machines {
            if let Some(running) = &machine.running {
                let known = (running.kernel.clone(), running.is_dead.subscribe());
                open.insert(machine.number, known);
            }
        }
    }

    /// Whether these machines are known to be all that vote, and no change is under way.
    fn is_settled(&self) -> bool {
        let own: BTreeSet<u64> = self.machines.iter().map(|one| one.member.0).collect();
        let living = self.machines.iter().filter_map(|one| one.running.as_ref());
        let mut voters = living.map(|running| running.kernel.member().voters());
        self.leaving.is_none() && voters.any(|voters| voters.as_ref() == Some(&own))
    }

    /// Goes on with bringing a new member in the place of one that is to go, as far as the others
    /// can do that now.
    async fn replace(&mut self) {
        let Some(place) = self.leaving else {
            return;
        };
        let lives = |other: &usize| *other != place && self.machines[*other].running.is_some();
        let others: Vec<usize> = (0..self.machines.len()).filter(lives).collect();
        let asked = one_of(&others).and_then(|other| self.machines[other].running.as_ref());
        let Some(kernel) = asked.map(|running| running.kernel.clone()) else {
            return;
        };
        let Machine { number, member, .. } = self.machines[place];
        let state = kernel.state();
        let known = state.members.get(&member);
        let next = if !known.is_some_and(|known| known.is_dismissed()) {
            Command::DismissMember(DismissMember { member })
        } else if kernel
            .member()
            .members()
            .iter()
            .any(|one| one.id == member.0)
        {
            // The leader takes it out.
            return;
        } else {
            let mut living = state.living_members();
            let new = living.find(|one| one.description.address == address(number));
            if let Some(new) = new.map(|new| new.id) {
                self.machines[place].kill();
                self.machines[place] = Machine::new(number, new, &self.wires);
                self.machines[place].start(duties(&self.market)).await;
                self.leaving = None;
                self.open();
                context::count("replaced");
                return;
            }
            admit(number)
        };
        // What has come of it is seen the next time.
        let _ = timeout(STEP, kernel.propose(next)).await;
    }

    /// The machine that leads, or believes so.
    fn leader(&self) -> Option<usize> {
        let leads = |machine: &Machine| {
            let running = machine.running.as_ref();
            running.is_some_and(|running| running.kernel.member().is_leader())
        };
        self.machines.iter().position(leads)
    }

    async fn storm(&mut self) {
        // While all is well, most is on its way.
        self.cut_power().await;
        let until = Instant::now() + STORM;
        while Instant::now() < until {
            sleep(moment(400)).await;
            self.replace().await;
            // Most of what is worth seeing happens to leaders.
            let leader = self.leader().filter(|_| below(2) == 0);
            let Some(victim) = leader.or_else(|| one_of(&[0, 1, 2])) else {
                return;
            };
            let what = below(18);
            self.wires.note((victim, what));
            match what {
                0..=1 => self.kill(victim),
                2..=4 => self.cut_power().await,
                5..=6 => self.revive().await,
                7 => self.spoil(victim, [Wire::Held; 2]),
                8 => self.spoil(victim, [Wire::Held, Wire::Good]),
                9 => self.spoil(victim, [Wire::Good, Wire::Held]),
                10 => self.spoil(victim, [Wire::Slow; 2]),
                11 => self.spoil(victim, [Wire::Lossy; 2]),
                12 => self.hand_over().await,
                13 if self.is_settled() => self.leaving = Some(victim),
                14 => self.machines[victim].set_room(Room::Full),
                15 => self.machines[victim].set_room(Room::Stuffed),
                _ => self.heal(),
            }
        }
    }

    /// Mends wires and disks.
    fn heal(&self) {
        self.wires.heal();
        for machine in &self.machines {
            machine.set_room(Room::Enough);
        }
    }

    fn kill(&mut self, victim: usize) {
        self.machines[victim].kill();
        self.open();
        context::count("killed");
    }

    /// All machines lose their power, at the moment when somebody is told that something is done.
    async fn cut_power(&mut self) {
        let mut answered = self.market.answered.subscribe();
        // Perhaps nothing can be done now.
        let _ = timeout(STEP, answered.changed()).await;
        for victim in 0..self.machines.len() {
            self.kill(victim);
        }
        self.revive().await;
    }

    /// Has another member lead until it has decided something, and then the first one again, as it
    /// is done for a machine that is updated.
    async fn hand_over(&self) {
        let Some(first) = self.leader() else {
            return;
        };
        let others = (0..self.machines.len()).filter(|one| *one != first);
        let other = one_of(&others.collect::<Vec<_>>()).unwrap();
        for [from, to] in [[first, other], [other, first]] {
            let [Some(old), Some(new)] = [from, to].map(|one| self.machines[one].running.as_ref())
            else {
                return;
            };
            let to = self.machines[to].member.0;
            // They need not hear each other now.
            let _ = timeout(STEP, old.kernel.member().transfer(to)).await;
            let mut states = new.kernel.watch();
            let known = counted(&states.borrow_and_update());
            let decides = states.wait_for(|state| counted(state) != known);
            let _ = timeout(STEP, decides).await;
        }
    }

    /// Takes one away from a cluster that is well, the leader if it can be: the two others must be
    /// enough. Each way to lose it has its turn among seeds that follow one another.
    async fn lose_one(&mut self, seed: u64) {
        let victim = self.leader().unwrap_or_default();
        let what = seed % WAYS;
        self.wires.note((victim, what));
        match what {
            0 => self.kill(victim),
            1 => self.outlast_leases(victim).await,
            2 => self.spoil(victim, [Wire::Held, Wire::Good]),
            3 => self.spoil(victim, [Wire::Good, Wire::Held]),
            // It is heard and answered, and nothing that it decides arrives.
            4 => self.spoil(victim, [Wire::Narrow, Wire::Good]),
            5 => self.answer_late(victim).await,
            6 => self.machines[victim].set_room(Room::Full),
            _ => self.machines[victim].set_room(Room::Stuffed),
        }
        sleep(ARRIVAL).await;
        self.go_on(WITHOUT).await;
    }

    /// Cuts a leader off, with the agents that it has, until the next one has missed them.
    async fn outlast_leases(&self, victim: usize) {
        // They come to it.
        sleep(LEASE / 2).await;
        self.spoil(victim, [Wire::Held; 2]);
        sleep(LEASE).await;
    }

    /// Lets a leader hear nothing until another one has led for a while, and then the answers that
    /// it had been given before, and nothing else: they say nothing of who leads now.
    async fn answer_late(&self, victim: usize) {
        let Some(running) = &self.machines[victim].running else {
            return;
        };
        let kernel = &running.kernel;
        self.spoil(victim, [Wire::Good, Wire::Held]);
        for weight in 1..=3 {
            let set = SetNamespace {
                namespace: "late".parse().unwrap(),
                weight,
            };
            let own = kernel.clone();
            tokio::spawn(async move { drop(own.propose(Command::SetNamespace(set)).await) });
            sleep(Duration::from_millis(5)).await;
        }
        sleep(ARRIVAL).await;
        self.go_on(LATE).await;
        // What it hears counts while it speaks: only then does it ask anything.
        while !kernel.member().may_speak() {
            sleep(Duration::from_millis(1)).await;
        }
        self.spoil(victim, [Wire::Held, Wire::Answers]);
        read_by_lease(&self.market, kernel).await;
    }

    /// Waits until so many more writes are answered.
    async fn go_on(&self, writes: u64) {
        let mut answered = self.market.answered.subscribe();
        let enough = *answered.borrow_and_update() + writes;
        let goes_on = answered.wait_for(|answered| *answered >= enough);
        let goes_on = timeout(PATIENCE, goes_on).await;
        drop(goes_on.expect("two machines that live and hear each other are enough"));
    }

    fn spoil(&self, victim: usize, [out, back]: [Wire; 2]) {
        let victim = self.machines[victim].number;
        for other in self.machines.iter().map(|machine| machine.number) {
            if other != victim {
                self.wires.set(victim, other, out);
                self.wires.set(other, victim, back);
            }
        }
    }

    async fn revive(&mut self) {
        for (place, machine) in self.machines.iter_mut().enumerate() {
            if machine.running.is_none() && self.leaving != Some(place) {
                machine.start(duties(&self.market)).await;
            }
        }
        self.open();
    }

    fn kernels(&self) -> Vec<Kernel> {
        let living = self.machines.iter().filter_map(|one| one.running.as_ref());
        living.map(|running| running.kernel.clone()).collect()
    }

    /// Makes everything well again.
    async fn mend(&mut self) {
        self.heal();
        self.revive().await;
        let settled = async {
            while !self.is_settled() {
                self.replace().await;
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(CALM, settled).await.expect("three voters again");
        for kernel in self.kernels() {
            let barrier = async {
                while kernel.member().read_barrier().await.is_err() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let answers = timeout(CALM, barrier).await;
            answers.expect("everybody answers again");
        }
    }

    /// Whether agents run all tasks, and every member says just that.
    fn are_all_running(&self) -> bool {
        let running = self.market.ledger.running().into_iter();
        let running: Vec<_> = running.map(|task| (task, TaskState::Running)).collect();
        let agrees = |kernel: &Kernel| {
            let state = kernel.state();
            let living = state.tasks.iter().filter(|it| !it.state().is_terminal());
            let living = living.map(|task| (task.id().0, task.state()));
            living.eq(running.iter().copied())
        };
        running.len() == TASKS && self.kernels().iter().all(agrees)
    }

    /// Waits until everybody has the same, and looks whether it is what it must be.
    async fn judge(&self) -> Outcome {
        let kernels = self.kernels();
        self.market.is_over.send_replace(true);
        let all_run = async {
            while !self.are_all_running() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        let all_run = timeout(CALM, all_run).await;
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
        let states = timeout(CALM, equal)
            .await
            .expect("all members apply the same");
        let hashes: Vec<_> = states.iter().map(|state| state.hash()).collect();
        assert!(
            hashes.windows(2).all(|pair| pair[0] == pair[1]),
            "{hashes:?}"
        );
        let judged = self
            .market
            .registers
            .judge()
            .unwrap_or_else(|fault| panic!("{fault}"));
        self.wires.note(hashes[0].to_string());
        check_counter(&states[0]);
        check_writes(&states[0], &self.market.written.lock().unwrap());
        let mut counts = context::take_counts();
        counts.insert("answered".to_owned(), judged.answered as u64);
        Outcome {
            trace: self.wires.trace(),
            counts,
        }
    }
}
