//! `wasm-tax`: what the sandbox adds to `basic`, end to end, and to the turns alone.
//!
//! A member with its log on disk and simulated agents, all in this process and over loopback
//! without TLS. The built-in scheduler takes its turns as a component, or compiled natively, which
//! is the reference. Each run has a new cluster; runs come in pairs, in alternating order.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use crate::{Insider, Measure, Native, Options, Placed, Report, Series, Tenant, config_alone};
use anyhow::{Context as _, Result, ensure};
use kelson_kernel::leader::{LeaderLoop, run_leader};
use kelson_kernel::{
    BuiltIn, Kernel, api, run_component_loader, run_heartbeats, run_self_registration,
};
use kelson_load_generator::{Admission, Fleet, Plan};
use kelson_model::framework::{Description, Limits};
use kelson_model::id::Digest;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_scheduler_api::{
    ComponentLoadError, ForkTurns, Problem, SchedulerHost, SeatId, TurnError, TurnOutcome,
    TurnRequest,
};
use parking_lot::Mutex;

/// Tasks of one Service.
const TASKS: u64 = 100;
/// Agents that share a connection.
const EACH: usize = 20;
/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);

/// What a turn came to, and its processor time.
type Taken = (Result<TurnOutcome, TurnError>, Duration);

/// The sandbox, but for turns where there is a native scheduler.
struct Host {
    sandbox: WasmHost,
    native: Option<Sender<(TurnRequest, Sender<Taken>)>>,
    /// The processor time of all turns.
    turns: Mutex<Duration>,
    /// Whether a turn aborted, in which case the two are not comparable.
    is_spoilt: AtomicBool,
}

impl SchedulerHost for Host {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let (outcome, took) = match &self.native {
            Some(native) => {
                let (answer, answered) = channel();
                native.send((request.clone(), answer)).map_err(failed)?;
                answered.recv().map_err(failed)?
            }
            None => take(|| self.sandbox.turn(request)),
        };
        *self.turns.lock() += took;
        self.is_spoilt.fetch_or(outcome.is_err(), Ordering::Relaxed);
        outcome.inspect_err(|fault| eprintln!("a turn was aborted: {fault}"))
    }

    fn load(
        &self,
        digest: &Digest,
        all: &[u8],
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        self.sandbox.load(digest, all, limits)
    }

    fn unload(&self, digest: &Digest) {
        self.sandbox.unload(digest);
    }

    fn validate(&self, digest: &Digest, kind: &str, spec: &str) -> Result<Vec<Problem>, TurnError> {
        self.sandbox.validate(digest, kind, spec)
    }

    fn query(&self, request: &TurnRequest, verb: &str, with: &str) -> Result<String, TurnError> {
        self.sandbox.query(request, verb, with)
    }

    fn drop_instance(&self, seat: &SeatId) {
        self.sandbox.drop_instance(seat);
    }

    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        self.sandbox.fork()
    }
}

fn failed(error: impl std::fmt::Display) -> TurnError {
    TurnError::Failed {
        call: "turn",
        message: error.to_string(),
    }
}

fn take(turn: impl FnOnce() -> Result<TurnOutcome, TurnError>) -> Taken {
    let now = || rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let (begun, outcome) = (now(), turn());
    (outcome, (now() - begun).try_into().unwrap_or_default())
}

/// A scheduler cannot go from thread to thread, so it has its own, which ends with the sender.
fn spawn_native() -> Sender<(TurnRequest, Sender<Taken>)> {
    let (ask, asked) = channel::<(TurnRequest, Sender<Taken>)>();
    std::thread::spawn(move || {
        let mut native = Native::default();
        for (request, answer) in asked {
            drop(answer.send(take(|| native.turn(&request).map_err(failed))));
        }
    });
    ask
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 5_000, 200),
        ("services", 100, 10),
        ("pairs", 40, 2),
    ];
    let (options, [agents, services, pairs]) = Options::with_sizes(sizes)?;
    let cache = tempfile::tempdir_in(options.scratch()?)?;
    let [mut sandboxed, mut native] = <[[Series; 2]; 2]>::default();
    for number in 0..2 * pairs {
        let is_native = matches!(number % 4, 1 | 2);
        let host = Arc::new(Host {
            sandbox: WasmHost::new(HostConfig::new(cache.path()))?,
            native: is_native.then(spawn_native),
            turns: Mutex::default(),
            is_spoilt: AtomicBool::new(false),
        });
        let took = tokio::runtime::Runtime::new()?.block_on(run(options, &host, agents, services));
        let [whole, turns] = if is_native {
            &mut native
        } else {
            &mut sandboxed
        };
        ensure!(
            !host.is_spoilt.load(Ordering::Relaxed),
            "a turn was aborted"
        );
        whole.push(took?);
        turns.push(*host.turns.lock());
    }
    let what = format!(
        "{services} Services of {TASKS} tasks on {agents} simulated agents, {EACH} per connection, until all run; {pairs} pairs of runs; one process, a log on disk, loopback without TLS"
    );
    let mut report = Report::new("wasm-tax", what, options);
    let ([whole, _], [natively, _]) = (&sandboxed, &native);
    let both = whole.values().iter().zip(natively.values());
    let more: Series = both.map(|(it, base)| 100.0 * (it / base - 1.0)).collect();
    let (low, high) = (more.percentile(25), more.percentile(75));
    report.note(format!(
        "half of the pairs lie between {low:.1} and {high:.1} %"
    ));
    report.measures = vec![Measure::of_unit("sandbox overhead", "%", &more).p50_at_most(5.0)];
    let names = ["until all run", "the turns alone"];
    for ((name, sandboxed), native) in names.into_iter().zip(sandboxed).zip(native) {
        let native = Measure::of(format!("{name}, natively"), &native);
        (report.breakdown).push(Measure::of(name, &sandboxed).against(&native));
        report.reference.push(native);
    }
    report.publish_times()
}

/// How long it takes a new cluster until the tasks of so many Services run.
async fn run(options: Options, host: &Arc<Host>, agents: usize, count: usize) -> Result<Duration> {
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let mut config = config_alone(folder.path());
    let component = kelson_plugins_bundle::component("service").context("no service")?;
    config.built_in.push(BuiltIn::new("service", component));
    let kernel = Kernel::start(config, Arc::<Host>::clone(host)).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let listener = kelson_trust::Listener::plain(listener)?;
    tokio::spawn(api::serve_api(kernel.clone(), listener, None, pending()));
    tokio::spawn(api::run_dispatch(kernel.clone()));
    tokio::spawn(run_heartbeats(kernel.clone()));
    tokio::spawn(run_component_loader(kernel.clone()));
    tokio::spawn(run_self_registration(kernel.clone()));
    tokio::spawn(run_leader(kernel.clone(), LeaderLoop::defaults()));
    let begun = Instant::now();
    let fleet = Fleet::start(Plan::new(agents, EACH), Admission::Open(address.parse()?)).await?;
    let tally = || fleet.metrics().tally(begun);
    until(|| tally().renewed == tally().agents).await?;
    until(|| (kernel.state().frameworks.values()).any(|it| it.component.is_some())).await?;
    let (mut insider, mut took) = (Insider::new(&kernel, "bench".to_owned()), Duration::ZERO);
    for (number, name, count) in [(1, "there", count.div_ceil(10)), (2, "new", count)] {
        let (tenant, before) = (Tenant::new(name, count, TASKS)?, tally().acknowledged);
        let objects = Vec::from_iter(tenant.objects());
        *host.turns.lock() = Duration::ZERO;
        fleet.metrics().time_tasks();
        let since = insider.accept(number, &objects).await?;
        until(|| tally().acknowledged >= before + tenant.all_tasks()).await?;
        let running = fleet.metrics().running(since);
        took = Placed::new(&running, tenant.all_tasks(), Duration::ZERO).took();
    }
    kernel.member().shutdown().await;
    Ok(took)
}

async fn until(is_so: impl Fn() -> bool) -> Result<()> {
    let looks = async {
        while !is_so() {
            tokio::time::sleep(LOOK).await;
        }
    };
    Ok(tokio::time::timeout(PATIENCE, looks).await?)
}
