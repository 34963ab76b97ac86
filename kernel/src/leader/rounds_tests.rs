//! Tests of the scheduling loop on paused time, with an in-memory state and closures as schedulers.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{Receiver, Sender, channel};

use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{Index, Revision};
use kelson_model::object::{
    DesiredObject, Health, Lifecycle, Namespace, ObjectKey, Origin, RolloutState,
};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::request::{Accept, Stage};
use kelson_model::time::WallTime;
use kelson_scheduler_api::{
    ComponentLoadError, ForkTurns, Op, Operation, Problem, SeatId, StandbyInstance, TurnRequest,
};
use kelson_scheduling::round::overlooked_seats;
use kelson_state::codec::CodecError;
use kelson_state::command::{BootstrapCluster, InstallFramework};
use kelson_state::{Entry, apply};
use parking_lot::Mutex;
use serde_json::json;

use super::*;
use crate::leader::standby::Standbys;
use kelson_kernel_runtime::watchdog::Watchdog;

type Scheduler = dyn Fn(&TurnRequest, usize) -> Result<TurnOutcome, TurnError> + Send + Sync;

/// Calls a closure with each request and how many turns its seat has had before.
struct Host {
    scheduler: Box<Scheduler>,
    turns: Mutex<BTreeMap<SeatId, usize>>,
}

impl SchedulerHost for Host {
    fn load(&self, _: &Digest, _: &[u8], _: &Limits) -> Result<Description, ComponentLoadError> {
        Err(ComponentLoadError::NotAComponent(
            "there is none".to_owned(),
        ))
    }
    fn unload(&self, _: &Digest) {}
    fn validate(&self, _: &Digest, _: &str, _: &str) -> Result<Vec<Problem>, TurnError> {
        Ok(Vec::new())
    }
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let before = {
            let mut turns = self.turns.lock();
            let count = turns.entry(request.seat.clone()).or_default();
            *count += 1;
            *count - 1
        };
        (self.scheduler)(request, before)
    }
    fn query(&self, _: &TurnRequest, _: &str, _: &str) -> Result<String, TurnError> {
        Ok(String::new())
    }
    fn standby(
        &self,
        request: &TurnRequest,
    ) -> Result<(TurnOutcome, Box<dyn StandbyInstance>), TurnError> {
        Ok((self.turn(request)?, Box::new(NoInstance)))
    }
    fn drop_instance(&self, _: &SeatId) {}
    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        Box::new(OnFork(self))
    }
}

struct NoInstance;

impl StandbyInstance for NoInstance {
    fn activate(self: Box<Self>) {}
}

struct OnFork<'a>(&'a Host);

impl ForkTurns for OnFork<'_> {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        self.0.turn(request)
    }
}

#[derive(Clone)]
struct World {
    inner: Arc<Inner>,
}

struct Inner {
    view: watch::Sender<State>,
    pokes: watch::Sender<u64>,
    memory: Mutex<RoundMemory>,
    components: Mutex<BTreeSet<Digest>>,
    turns: Arc<Host>,
    host: Arc<dyn SchedulerHost>,
    began: Instant,
    refusals: Mutex<VecDeque<SubmitError>>,
    revisions: Mutex<u32>,
    hearts: Watchdog,
    metrics: Metrics,
}

impl RoundContext for World {
    fn watch(&self) -> watch::Receiver<State> {
        self.inner.view.subscribe()
    }
    fn watch_round_requests(&self) -> watch::Receiver<u64> {
        self.inner.pokes.subscribe()
    }
    fn now(&self) -> ClusterTime {
        let elapsed = u64::try_from(self.inner.began.elapsed().as_millis()).unwrap();
        ClusterTime(1000 + elapsed)
    }
    fn memory(&self) -> MutexGuard<'_, RoundMemory> {
        self.inner.memory.lock()
    }
    fn host(&self) -> &Arc<dyn SchedulerHost> {
        &self.inner.host
    }
    fn components(&self) -> Arc<BTreeSet<Digest>> {
        Arc::new(self.inner.components.lock().clone())
    }
    fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }
    async fn propose(&self, command: Command) -> Result<Reply, SubmitError> {
        let refusal = self.inner.refusals.lock().pop_front();
        match refusal {
            Some(error) => Err(error),
            None => Ok(self.apply(command)),
        }
    }
}

impl World {
    /// A cluster with a framework for `Flock`, and the loop on it.
    fn begin(
        scheduler: impl Fn(&TurnRequest, usize) -> Result<TurnOutcome, TurnError>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let host = Arc::new(Host {
            scheduler: Box::new(scheduler),
            turns: Mutex::default(),
        });
        let inner = Inner {
            view: watch::Sender::new(State::default()),
            pokes: watch::Sender::new(0),
            memory: Mutex::default(),
            components: Mutex::new(BTreeSet::from([Digest::of(b"birds")])),
            turns: host.clone(),
            host,
            began: Instant::now(),
            refusals: Mutex::default(),
            revisions: Mutex::default(),
            hearts: Watchdog::default(),
            metrics: Metrics::default(),
        };
        let world = Self {
            inner: Arc::new(inner),
        };
        world.apply(Command::BootstrapCluster(BootstrapCluster {
            cluster: "test".to_owned(),
        }));
        let flock = KindDescription {
            kind: "Flock".to_owned(),
            schema: json!({}),
            templates: vec![String::new()],
            count: None,
        };
        world.apply(Command::InstallFramework(Box::new(InstallFramework {
            key: ObjectKey::new("Framework", Namespace::default_namespace(), "birds"),
            component: Digest::of(b"birds"),
            description: Description {
                name: "birds".to_owned(),
                version: "1".to_owned(),
                kinds: vec![flock],
                config_schema: None,
            },
            namespaces: Vec::new(),
            limits: Limits::default(),
            config: "null".to_owned(),
            is_built_in: true,
            ceiling: None,
            generation: None,
        })));
        let loop_handle = world.inner.hearts.register("rounds");
        tokio::spawn(run_rounds_on(world.clone(), loop_handle, 2));
        world
    }

    fn apply(&self, command: Command) -> Reply {
        let mut reply = None;
        let now = self.now();
        self.inner.view.send_modify(|state| {
            let entry = Entry {
                principal: Principal::kernel(),
                at: now,
                wall: WallTime(now.0),
                term: 1,
                client: None,
                since: None,
                asked: None,
                command,
            };
            reply = Some(apply(state, Index(state.index.0 + 1), &entry));
        });
        reply.unwrap()
    }

    /// Accepts a flock of a namespace, as a new specification.
    fn serve(&self, namespace: &str) {
        let number = {
            let mut revisions = self.inner.revisions.lock();
            *revisions += 1;
            *revisions
        };
        let revision: Revision = format!("{number:040x}").parse().unwrap();
        let state = self.state();
        let previous = state
            .sources
            .get("dev")
            .and_then(|known| known.applied.clone());
        let object = DesiredObject {
            key: ObjectKey::new("Flock", namespace.parse().unwrap(), "flock"),
            labels: BTreeMap::new(),
            lifecycle: Lifecycle::default(),
            spec: json!({"birds": number, "run": {"command": "bird"},
                "resources": {"cpus": "1", "memory": "64Mi", "disk": "0"}, "ports": []})
            .into(),
            origin: Origin {
                file: "flock.yaml".to_owned(),
                line: 1,
                column: None,
            },
            written: None,
            commits: Vec::new(),
        };
        self.apply(Command::Stage(Stage {
            source: "dev".to_owned(),
            revision: revision.clone(),
            part: 0,
            objects: vec![object],
            prune: Vec::new(),
        }));
        let accepted = self.apply(Command::Accept(Accept {
            source: "dev".to_owned(),
            revision,
            previous,
            parts: 1,
            prune: Vec::new(),
            objects: 1,
            released: Vec::new(),
            hands: None,
            consent: None,
            transfers: 0,
            unfinished: None,
            going: 0,
        }));
        assert!(matches!(accepted, Reply::Done { .. }), "{accepted:?}");
    }

    fn state(&self) -> State {
        self.inner.view.borrow().clone()
    }

    /// How many turns the seat of a namespace has had.
    fn turns(&self, namespace: &str) -> usize {
        let turns = self.inner.turns.turns.lock();
        turns.get(&seat(namespace)).copied().unwrap_or(0)
    }

    /// Waits until this holds.
    async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let reached = async {
            while !holds(self) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let in_time = tokio::time::timeout(Duration::from_secs(600), reached).await;
        assert!(in_time.is_ok(), "never: {what}");
    }

    /// Waits until no turn is running or due soon, and checks that no seat was missed.
    async fn wait_until_idle(&self) {
        sleep(Duration::from_secs(2)).await;
        self.until("a rest", |world| {
            world.memory().in_flight().next().is_none()
        })
        .await;
        let mut memory = self.memory();
        let (state, now) = (self.state(), self.now());
        let round = plan_round(&state, &mut memory, now);
        assert!(round.turns.is_empty(), "the loop has left turns undone");
        let overlooked = overlooked_seats(&state, &memory, &round, now);
        assert_eq!(overlooked, [] as [String; 0]);
    }
}

fn seat(namespace: &str) -> SeatId {
    SeatId {
        framework: ObjectKey::new("Framework", Namespace::default_namespace(), "birds"),
        namespace: namespace.parse().unwrap(),
    }
}

fn wake(at: ClusterTime) -> TurnOutcome {
    TurnOutcome {
        wake_at: Some(at),
        ..TurnOutcome::default()
    }
}

/// A status with something new in it in every turn.
fn changing_status(request: &TurnRequest, number: usize) -> TurnOutcome {
    let rows = request.view.all_rows().workloads;
    let reports = rows.iter().map(|row| Operation {
        group: 0,
        op: Op::SetStatus {
            workload: row.id,
            generation: row.generation,
            health: Health::Progressing,
            rollout: RolloutState::Progressing,
            reason: String::new(),
            message: format!("turn {number}"),
        },
    });
    TurnOutcome {
        operations: reports.collect(),
        ..TurnOutcome::default()
    }
}

#[tokio::test(start_paused = true)]
async fn immediate_wake_ups_run_to_completion() {
    // Each turn asks for the next one at the very time at which it begins.
    let world = World::begin(|request, before| match before {
        0..50 => Ok(wake(request.now)),
        _ => Ok(TurnOutcome::default()),
    });
    world.serve("default");
    world
        .until("51 turns", |world| world.turns("default") == 51)
        .await;
    world.wait_until_idle().await;
    assert_eq!(world.turns("default"), 51);
    world.serve("default");
    world
        .until("a turn for the change", |world| {
            world.turns("default") == 52
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_wake_up_fires_on_time() {
    let world = World::begin(|request, before| match before {
        0 => Ok(wake(request.now.after(Millis(50_000)))),
        1 => Ok(wake(request.now.after(Millis(1)))),
        _ => Ok(TurnOutcome::default()),
    });
    world.serve("default");
    world
        .until("the first turn", |world| world.turns("default") == 1)
        .await;
    sleep(Duration::from_secs(49)).await;
    assert_eq!(world.turns("default"), 1);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(world.turns("default"), 3);
    world.wait_until_idle().await;
}

/// Blocks one seat's turns until it is released.
fn gate(namespace: &str) -> (Sender<()>, impl Fn(&TurnRequest) + Send + Sync + use<>) {
    let (let_go, held): (Sender<()>, Receiver<()>) = channel();
    let (held, slow) = (Mutex::new(held), seat(namespace));
    let hold = move |request: &TurnRequest| {
        if request.seat == slow {
            held.lock().recv().unwrap();
        }
    };
    (let_go, hold)
}

#[tokio::test(start_paused = true)]
async fn a_long_turn_does_not_block_other_seats() {
    let (let_go, hold) = gate("slow");
    let world = World::begin(move |request, _| {
        hold(request);
        Ok(TurnOutcome::default())
    });
    world.serve("slow");
    while world.turns("slow") < 1 {
        tokio::task::yield_now().await;
    }
    for number in 1..=20 {
        world.serve("quick");
        // Time is paused while the slow turn runs.
        while world.turns("quick") < number {
            tokio::task::yield_now().await;
        }
    }
    world.serve("slow");
    assert_eq!(world.turns("slow"), 1, "it has one turn at a time");
    let_go.send(()).unwrap();
    let_go.send(()).unwrap();
    world
        .until("its next turn", |world| world.turns("slow") == 2)
        .await;
    world.wait_until_idle().await;
}

#[tokio::test(start_paused = true)]
async fn failing_seats_leave_the_pool_to_healthy_ones() {
    let (let_go, held) = channel::<()>();
    let held = Mutex::new(held);
    let world = World::begin(move |request, before| {
        if request.seat == seat("healthy") {
            return Ok(TurnOutcome::default());
        }
        if before > 0 {
            // It returns when the test ends.
            let _ = held.lock().recv();
        }
        Err(TurnError::TimedOut { call: "turn" })
    });
    let failing = ["one", "two", "three"];
    failing.iter().for_each(|it| world.serve(it));
    let all_paused = |world: &World| world.memory().pauses().len() == failing.len();
    world.until("a pause of each", all_paused).await;
    tokio::time::advance(Duration::from_secs(2)).await;
    while world.memory().in_flight().count() < failing.len() {
        tokio::task::yield_now().await;
    }
    world.serve("healthy");
    while world.turns("healthy") < 1 {
        tokio::task::yield_now().await;
    }
    assert!(failing.iter().map(|it| world.turns(it)).sum::<usize>() <= failing.len() + 1);
    drop(let_go);
}

#[tokio::test(start_paused = true)]
async fn only_a_stopped_log_ends_the_loop() {
    let world = World::begin(|request, before| Ok(changing_status(request, before)));
    let errors = [
        ProposeError::DiskFull,
        ProposeError::NoLeaderInTime,
        ProposeError::Unknown {
            reason: "no answer".to_owned(),
        },
        ProposeError::TermOver { expected: 1 },
        ProposeError::NotLeader {
            leader: None,
            address: None,
        },
        ProposeError::TooLarge { bytes: 1 },
    ];
    let count = errors.len();
    let errors = errors.map(SubmitError::Propose);
    world.inner.refusals.lock().extend(errors);
    world.serve("default");
    let counted = |world: &World| world.state().seats.values().any(|seat| seat.turn_no == 1);
    world.until("a turn that counts", counted).await;
    assert_eq!(world.turns("default"), count + 1, "each was tried again");
    world.wait_until_idle().await;
    assert!(world.inner.hearts.unhealthy().is_empty());
    let stopped = ProposeError::Stopped {
        reason: "the disk is gone".to_owned(),
    };
    let refusals = &world.inner.refusals;
    refusals.lock().push_back(stopped.into());
    world.serve("default");
    let has_ended = |world: &World| !world.inner.hearts.unhealthy().is_empty();
    world
        .until("the end of the loop, told by its heart", has_ended)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_turn_that_the_cluster_version_cannot_encode_pauses_only_its_seat() {
    let world = World::begin(|request, before| Ok(changing_status(request, before)));
    let unknown = crate::storage::codec::CodecError::from(CodecError::NotYet {
        what: "a new operation",
        since: 9,
        version: 1,
    });
    let refusals = &world.inner.refusals;
    refusals.lock().push_back(unknown.into());
    world.serve("new");
    let fault = |world: &World| {
        let memory = world.memory();
        let pause = memory.pauses().get(&seat("new"));
        pause.map(|pause| pause.error.clone())
    };
    world.until("a pause", |world| fault(world).is_some()).await;
    let fault = fault(&world).unwrap();
    assert!(fault.contains("requires cluster version 9"), "{fault}");
    world.serve("old");
    while world.turns("old") < 1 {
        tokio::task::yield_now().await;
    }
    world.wait_until_idle().await;
    assert!(world.memory().pauses().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_sandbox_failure_pauses_only_its_seat() {
    let world = World::begin(|request, before| {
        assert!(
            request.seat != seat("bad") || before > 2,
            "the sandbox breaks"
        );
        Ok(TurnOutcome::default())
    });
    world.serve("bad");
    world.serve("good");
    world
        .until("a good turn", |world| world.turns("good") == 1)
        .await;
    world
        .until("a pause", |world| {
            world.memory().pauses().contains_key(&seat("bad"))
        })
        .await;
    world
        .until("its recovery", |world| world.turns("bad") == 4)
        .await;
    world.wait_until_idle().await;
    assert!(world.memory().pauses().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_turn_of_an_unloaded_component_pauses_no_seat() {
    let (let_go, hold) = gate("default");
    let world = World::begin(move |request, before| {
        hold(request);
        match before {
            0 => Err(TurnError::Failed {
                call: "turn",
                message: "the component is not loaded".to_owned(),
            }),
            _ => Ok(TurnOutcome::default()),
        }
    });
    world.serve("default");
    while world.turns("default") < 1 {
        tokio::task::yield_now().await;
    }
    world.inner.components.lock().clear();
    let_go.send(()).unwrap();
    world
        .until("its end", |world| {
            world.memory().in_flight().next().is_none()
        })
        .await;
    assert!(world.memory().pauses().is_empty());
    let_go.send(()).unwrap();
    let again = Digest::of(b"birds");
    world.inner.components.lock().insert(again);
    world.inner.pokes.send_modify(|pokes| *pokes += 1);
    world
        .until("its next turn", |world| world.turns("default") == 2)
        .await;
    world.wait_until_idle().await;
}

#[tokio::test(start_paused = true)]
async fn a_seat_is_not_woken_by_its_own_status() {
    let world = World::begin(|request, before| Ok(changing_status(request, before)));
    world.serve("default");
    world
        .until("a turn", |world| world.turns("default") == 1)
        .await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.turns("default"), 1);
    world.wait_until_idle().await;
}

#[tokio::test(start_paused = true)]
async fn a_seat_that_keeps_changing_its_status_is_throttled() {
    let world = World::begin(|request, before| {
        let wake_at = Some(request.now);
        Ok(TurnOutcome {
            wake_at,
            ..changing_status(request, before)
        })
    });
    world.serve("default");
    sleep(Duration::from_secs(100)).await;
    let turns = world.turns("default");
    assert!((1000..=2300).contains(&turns), "{turns} turns in 100 s");
    let entries = world.state().index.0;
    assert!(entries < 2400, "{entries} entries");
    // A throttled seat still receives external changes immediately.
    let before = world.turns("default");
    world.serve("default");
    while world.turns("default") == before {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_is_prepared_once_for_each_rest_of_a_large_seat() {
    // A status for each new generation, and nothing in other turns.
    let reported = Mutex::new(0);
    let world = World::begin(move |request, before| {
        let generation = request.view.all_rows().workloads.pop().unwrap().generation;
        match std::mem::replace(&mut *reported.lock(), generation) < generation {
            true => Ok(changing_status(request, before)),
            false => Ok(TurnOutcome::default()),
        }
    });
    for (min_rows, expected) in [(2, [0, 0, 0]), (1, [0, 1, 0])] {
        let mut standbys = Standbys::default();
        for _ in 0..2 {
            world.serve("default");
            world.wait_until_idle().await;
            let mut prepared = Vec::new();
            for _ in 0..3 {
                let (state, before) = (world.state(), world.turns("default"));
                standbys
                    .scan(&state, world.host(), min_rows, |_| true)
                    .await;
                prepared.push(world.turns("default") - before);
            }
            assert_eq!(prepared, expected);
        }
    }
}

#[test]
fn large_turns_are_serialized_and_small_ones_overtake_them() {
    use futures_util::FutureExt;
    let pool = TurnPool::new(1);
    let admit = |operations: u32| pool.admit(operations as usize).now_or_never();
    let large = admit(2 * MAX_IN_FLIGHT_OPERATIONS).unwrap();
    assert!(admit(SMALL_TURN_OPERATIONS + 1).is_none());
    assert!(admit(SMALL_TURN_OPERATIONS).is_some());
    drop(large);
    let halves = [MAX_IN_FLIGHT_OPERATIONS / 2; 2].map(|operations| admit(operations).unwrap());
    assert!(admit(SMALL_TURN_OPERATIONS + 1).is_none(), "{halves:?}");
}
