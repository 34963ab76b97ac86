//! `kelson simulate`: runs thousands of simulated agents against an existing cluster or a temporary
//! one.
//!
//! *Flow*: start a kernel if a repository is given; join the agents; report ready once all are
//! attached; then print progress until a signal arrives or the time is up.
//!
//! *Guarantees*: a temporary kernel stops with the command, and its data is deleted. In an existing
//! cluster, the agents are declared gone, so that their tasks are rescheduled.
//!
//! *Caveats*: the agents of a killed simulation stay unreachable until the next one reuses their
//! names. Two simulations that start simultaneously choose the same names, and one takes over the
//! other's agents.

use std::collections::BTreeSet;
use std::future::pending;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Args;
use futures_util::{StreamExt as _, stream};
use kelson_api_client::{Address, Client};
use kelson_load_generator::{
    Admission, Class, Fleet, FleetError, FleetSummary, Plan, Script, Share, Span,
};
use kelson_model::access::Role;
use kelson_model::agent::{AgentState, SIMULATED, TAKES_TASKS};
use kelson_model::code::Code;
use kelson_model::id::AgentId;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::request::{DeclareGone, Request};
use kelson_model::token::{TokenAnswer, TokenRequest};
use kelson_model::view::{AgentView, List};
use kelson_state::LEASE;
use kelson_trust::Token;
use rustix::process::Signal;
use serde::Serialize;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use super::dev::{
    ProcessEvent, Reporter, SupervisedProcess, describe_exit, flag, forward_kernel_messages,
    open_source, parse_announced_address, run_event_printer,
};
use super::shutdown::ShutdownSignals;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Tint, now};

/// The prefix of each agent's name.
const NAME_PREFIX: &str = "simulated";
/// The number of agents multiplexed on one connection, as with a rack relay.
const AGENTS_PER_CONNECTION: usize = 20;
/// The lifetime of the join tokens.
const TOKEN_TTL: Millis = Millis(600_000);
/// The polling interval, and the minimum interval between progress lines.
const PROGRESS_INTERVALS: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(1));
/// The number of agents that are declared gone concurrently.
const MAX_CONCURRENT_REMOVALS: usize = 32;
/// How long the kernel may take to notice that an agent has left, and to exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the first agent may take to attach.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay before retrying to declare an agent with fenced tasks gone.
const FENCE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The arguments of `simulate`.
#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Start a dedicated, empty kernel that tracks this repository [default: join --addr or this
    /// repository's `kelson dev`]
    #[arg(value_name = "REPO")]
    repo: Option<PathBuf>,
    /// Number of agents
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    agents: u32,
    /// Accept tasks even on a cluster with real agents; those tasks do not run
    #[arg(long)]
    take_tasks: bool,
    /// CPUs per agent
    #[arg(long, default_value = "8")]
    cpus: MilliCpus,
    /// Memory per agent
    #[arg(long, default_value = "30Gi", value_name = "BYTES")]
    memory: Bytes,
    /// GPUs per agent, up to 255
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    gpus: u8,
    /// Agent classes, such as small=8/30Gi,big=64/256Gi, assigned round-robin as the attribute
    /// class=small
    #[arg(
        long,
        value_delimiter = ',',
        conflicts_with_all = ["cpus", "memory"],
        value_name = "NAME=CPUS/MEMORY"
    )]
    classes: Vec<Class>,
    /// Number of zones, assigned as the attribute zone=zone-1
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    zones: usize,
    /// Task startup time: a duration or a range, such as 50ms..200ms
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    start: Span,
    /// Task run time: a duration or a range [default: until stopped]
    #[arg(long, value_name = "DURATION")]
    run: Option<Span>,
    /// Share of tasks that fail to start, such as 1%
    #[arg(long, default_value = "0%", value_name = "SHARE")]
    fail: Share,
    /// Round-trip time between agent and kernel: a duration or a range
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    latency: Span,
    /// Time until an agent crashes with its tasks: a duration or a range [default: never]
    #[arg(long, value_name = "DURATION")]
    up: Option<Span>,
    /// Downtime after a crash: a duration or a range, at least 1s
    #[arg(long, default_value = "2m", requires = "up", value_name = "DURATION")]
    down: Span,
    /// Random seed for failures and durations
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Exit this long after all agents connect [default: run until interrupted]
    #[arg(long = "for", value_name = "DURATION")]
    span: Option<Millis>,
    /// API listen address of the dedicated kernel; port 0 picks a free port
    #[arg(
        long,
        default_value = "127.0.0.1:0",
        requires = "repo",
        value_name = "HOST:PORT"
    )]
    listen: String,
}

impl Simulate {
    fn plan(&self) -> Result<Plan> {
        let one = Class {
            name: String::new(),
            cpus: self.cpus,
            memory: self.memory,
        };
        let mode = match self.take_tasks || self.repo.is_some() {
            true => TAKES_TASKS,
            false => "true",
        };
        Ok(Plan {
            attributes: vec![(SIMULATED.to_owned(), mode.to_owned())],
            name: NAME_PREFIX.to_owned(),
            // Later than any earlier simulation for the same cluster.
            incarnation: u64::try_from(now().as_second())?,
            classes: match self.classes.as_slice() {
                [] => vec![one],
                classes => classes.to_vec(),
            },
            gpus: self.gpus,
            zones: self.zones,
            script: Script {
                start: self.start,
                run: self.run,
                failures: self.fail,
                latency: self.latency,
                up: self.up,
                down: self.down,
                seed: self.seed,
            },
            // In an existing cluster, a real agent may have the data.
            keeps_volumes: self.repo.is_some(),
            ..Plan::new(usize::try_from(self.agents)?, AGENTS_PER_CONNECTION)
        })
    }
}

/// The line on stdout that reports that all agents are attached.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Ready {
    event: &'static str,
    /// The kernel's address: `http://127.0.0.1:7460`.
    address: String,
    pid: u32,
    agents: u32,
    version: &'static str,
}

pub(crate) async fn run(arguments: Simulate, context: &Context) -> Result<Exit> {
    let reporter = Arc::new(Reporter::new(context.format())?);
    let mut signals = ShutdownSignals::watch(false)?;
    let temporary = arguments.repo.as_deref();
    let mut temporary = temporary
        .map(|repo| TemporaryKernel::start(repo, &arguments.listen))
        .transpose()?;
    let ended = simulate(
        &arguments,
        context,
        temporary.as_mut(),
        &reporter,
        &mut signals,
    )
    .await;
    if let Some(temporary) = temporary {
        temporary.stop().await;
    }
    ended
}

async fn simulate(
    arguments: &Simulate,
    context: &Context,
    mut temporary: Option<&mut TemporaryKernel>,
    reporter: &Arc<Reporter>,
    signals: &mut ShutdownSignals,
) -> Result<Exit> {
    let mut reporting: JoinSet<()> = JoinSet::new();
    let starting = async {
        let client = match &mut temporary {
            Some(temporary) => temporary.client(reporter, &mut reporting).await?,
            None => Arc::new(context.client().await?),
        };
        let mut plan = arguments.plan()?;
        let mut is_idle = false;
        if arguments.repo.is_none() {
            let agents: List<AgentView> = client.get_as("/v1/agents", &[]).await?;
            let live = agents
                .items
                .iter()
                .filter(|it| it.state == AgentState::Ready);
            let names: Vec<&str> = live.map(|it| it.name.as_str()).collect();
            plan.name = free_name(&names);
            is_idle = !arguments.take_tasks && agents.items.iter().any(is_real);
        }
        let first = format!("{}-0", plan.name);
        let mut fleet = start_fleet(&client, plan).await?;
        if is_idle {
            if let Err(error) = ensure_cordoned(&client, &first).await {
                remove_agents(&client, &mut fleet).await?;
                return Err(error);
            }
            let what =
                "this cluster has real agents, so simulated ones get no tasks without --take-tasks";
            reporter.report(Tint::Warn, "Cordoned", what, Value::Null);
        }
        anyhow::Ok((client, fleet))
    };
    let (client, mut fleet) = tokio::select! {
        started = starting => started?,
        _ = signals.next() => return Ok(Exit::Success),
    };
    let ready = Ready {
        event: "ready",
        address: client.address().to_string(),
        pid: std::process::id(),
        agents: arguments.agents,
        version: kelson_kernel::version(),
    };
    let dies = async {
        match &mut temporary {
            Some(temporary) => temporary.wait_for_crash().await,
            None => pending().await,
        }
    };
    tokio::select! {
        reporting = report_progress(&fleet, reporter, &ready, arguments.span) => reporting?,
        _ = signals.next() => {}
        error = dies => return Err(error),
    }
    let (summary, more) = summarize(&tally(&fleet));
    reporter.report(
        Tint::Plain,
        "Ended",
        &format!("at the end: {summary}"),
        more,
    );
    if temporary.is_some() {
        return Ok(Exit::Success);
    }
    let what = "removing the agents and rescheduling their tasks; interrupt again to skip this";
    reporter.report(Tint::Warn, "Leaving", what, Value::Null);
    tokio::select! {
        left = remove_agents(&client, &mut fleet) => left.map(|()| Exit::Success),
        _ = signals.next() => Ok(Exit::Interrupted),
    }
}

/// Whether an agent has attached, is not gone, and is not part of a simulation of any release.
fn is_real(agent: &AgentView) -> bool {
    let is_simulated =
        agent.attributes.contains_key(SIMULATED) || agent.name.starts_with(NAME_PREFIX);
    agent.state != AgentState::Gone && agent.incarnation > 0 && !is_simulated
}

/// Waits for a simulated agent to attach.
///
/// # Errors
/// The kernel has not cordoned it.
async fn ensure_cordoned(client: &Client, name: &str) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < ATTACH_TIMEOUT {
        let agents: List<AgentView> = client.get_as("/v1/agents", &[]).await?;
        match agents
            .items
            .iter()
            .find(|it| it.name == name && it.state == AgentState::Ready)
        {
            Some(agent) if agent.cordon.is_some() => return Ok(()),
            Some(_) => {
                let message = "this cluster would place real tasks on simulated agents";
                let hint = "finish its upgrade, run `kelson simulate .` for a separate cluster, or pass --take-tasks";
                return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
            }
            None => sleep(PROGRESS_INTERVALS.0).await,
        }
    }
    Err(Failure::new(Exit::TimedOut, format!("{name} did not attach")).into())
}

/// A fleet name that no live agent uses, since a fleet takes over agents with its names.
fn free_name(live: &[&str]) -> String {
    let fleets = live.iter().filter_map(|name| name.rsplit_once('-'));
    let taken: BTreeSet<&str> = fleets.map(|(fleet, _)| fleet).collect();
    let (mut name, mut number) = (NAME_PREFIX.to_owned(), 1_u64);
    while taken.contains(name.as_str()) {
        number += 1;
        name = format!("{NAME_PREFIX}{number}");
    }
    name
}

/// Starts the agents and joins them to the cluster.
///
/// # Errors
/// The kernel is unreachable or rejects them.
async fn start_fleet(client: &Client, plan: Plan) -> Result<Fleet> {
    let dialer = client.address().dialer();
    let addresses = dialer.addresses();
    let admission = if dialer.is_secure() {
        let (count, uses) = plan.tokens();
        let request = TokenRequest {
            role: Role::Agent,
            namespace: None,
            name: String::new(),
            ttl: TOKEN_TTL,
            uses: u32::try_from(uses)?,
        };
        let mut tokens: Vec<Token> = Vec::new();
        for _ in 0..count {
            let answer: TokenAnswer = client.post_as("/v1/tokens", &request).await?;
            tokens.push(answer.token.parse()?);
        }
        Admission::ByToken { addresses, tokens }
    } else {
        Admission::Open(addresses)
    };
    let fleet = Fleet::start(plan, admission).await;
    fleet.map_err(|error| {
        let exit = match &error {
            FleetError::Unreachable(_) | FleetError::Io(_) => Exit::CannotConnect,
            FleetError::Refused(_) => Exit::Refused,
            FleetError::NoAgents
            | FleetError::Trust(_)
            | FleetError::Answer(_)
            | FleetError::Id(_) => Exit::Usage,
        };
        Failure::new(exit, error.to_string()).into()
    })
}

/// Prints the ready line once all agents are attached, and progress whenever it changes, until the
/// time is up.
///
/// # Errors
/// Writing to stdout fails.
async fn report_progress(
    fleet: &Fleet,
    reporter: &Reporter,
    ready: &Ready,
    span: Option<Millis>,
) -> Result<()> {
    let mut ticks = interval(PROGRESS_INTERVALS.0);
    let mut last: Option<(Instant, String)> = None;
    let mut ready_since: Option<Instant> = None;
    loop {
        ticks.tick().await;
        let (now, tally) = (Instant::now(), tally(fleet));
        // With simulated crashes, all agents may never be attached at the same time.
        let board = fleet.metrics();
        if ready_since.is_none() && board.tally(board.begun()).renewed == tally.agents {
            ready_since = Some(now);
            reporter.ready(ready)?;
            let what = format!("all agents are attached to {}", ready.address);
            reporter.report(Tint::Good, "Attached", &what, Value::Null);
        }
        let (summary, more) = summarize(&tally);
        let previous = last.as_ref();
        if previous.is_none_or(|(at, last)| *last != summary && now - *at >= PROGRESS_INTERVALS.1) {
            reporter.report(Tint::Plain, "Progress", &summary, more);
            last = Some((now, summary));
        }
        let mut times = ready_since.zip(span).into_iter();
        if times.any(|(since, span)| now - since >= Duration::from_millis(span.0)) {
            return Ok(());
        }
    }
}

/// The fleet's statistics. An agent counts as attached if it was renewed within one lease duration.
fn tally(fleet: &Fleet) -> FleetSummary {
    let (now, lease) = (Instant::now(), Duration::from_millis(LEASE.0));
    fleet.metrics().tally(now.checked_sub(lease).unwrap_or(now))
}

/// Formats the statistics as text and as JSON.
fn summarize(tally: &FleetSummary) -> (String, Value) {
    let FleetSummary {
        agents,
        renewed,
        running,
        started,
        failed,
        finished,
        stopped,
        ..
    } = tally;
    let summary = format!(
        "{renewed} of {agents} agents attached; tasks: {running} running, {started} started, {failed} failed, {finished} finished, {stopped} stopped"
    );
    let tasks = json!({"running": running, "started": started, "failed": failed, "finished": finished, "stopped": stopped});
    (summary, json!({"attached": renewed, "tasks": tasks}))
}

/// Removes the agents from the cluster.
///
/// # Errors
/// The first failure to declare an agent gone.
async fn remove_agents(client: &Client, fleet: &mut Fleet) -> Result<()> {
    fleet.leave();
    let ids = fleet.metrics().ids().into_iter();
    let leaving = stream::iter(ids.map(|agent| declare_gone(client, agent)));
    let mut leaving = leaving.buffer_unordered(MAX_CONCURRENT_REMOVALS);
    let mut all = Ok(());
    while let Some(left) = leaving.next().await {
        all = all.and(left);
    }
    // Any remaining sessions close with this process.
    fleet.ended(SHUTDOWN_TIMEOUT).await;
    all
}

/// Declares an agent gone, retrying until the kernel has noticed that it left.
async fn declare_gone(client: &Client, agent: AgentId) -> Result<()> {
    let begun = Instant::now();
    loop {
        let request = Request::DeclareGone(DeclareGone { agent });
        match client.submit(request).await {
            Ok(_) => return Ok(()),
            Err(failure) => {
                let code = failure.code.as_ref();
                let is_early = code.is_some_and(|code| *code == Code::AgentReachable);
                // The kernel cannot know that nothing runs there, so it waits for fencing.
                let is_fenced = code.is_some_and(|code| *code == Code::FenceOpen);
                if is_fenced {
                    // Each attempt costs a log entry and an audit record.
                    sleep(FENCE_RETRY_DELAY).await;
                } else if !is_early || begun.elapsed() > SHUTDOWN_TIMEOUT {
                    return Err(failure.into());
                }
            }
        }
        sleep(PROGRESS_INTERVALS.0).await;
    }
}

/// A kernel that exists only for this simulation.
struct TemporaryKernel {
    kernel: SupervisedProcess,
    /// Its data and its log.
    _directory: TempDir,
}

impl TemporaryKernel {
    /// Prepares a kernel that tracks a repository.
    ///
    /// # Errors
    /// The repository does not exist, or the temporary directory cannot be created.
    fn start(repo: &Path, listen: &str) -> Result<Self> {
        let source = open_source(repo, None, None)?;
        let directory = tempfile::Builder::new()
            .prefix("kelson-simulate-")
            .tempdir()
            .context("no temporary folder")?;
        let binary = std::env::current_exe().context("cannot find the path of this binary")?;
        let mut arguments = vec!["kernel".into(), "--dev".into(), "--supervised".into()];
        let data = directory.path().join("kernel");
        flag(&mut arguments, "--data-dir", data);
        flag(&mut arguments, "--repo", source.path());
        flag(&mut arguments, "--branch", source.branch());
        flag(&mut arguments, "--listen", listen);
        let mut kernel =
            SupervisedProcess::new("kernel", &binary, directory.path().join("kernel.log"));
        kernel.set_arguments(arguments);
        Ok(Self {
            kernel,
            _directory: directory,
        })
    }

    /// Starts it and returns a client once it listens. Its messages and source changes are
    /// reported.
    ///
    /// # Errors
    /// It exits instead.
    async fn client(
        &mut self,
        reporter: &Arc<Reporter>,
        reporting: &mut JoinSet<()>,
    ) -> Result<Arc<Client>> {
        reporting.spawn(forward_kernel_messages(
            self.kernel.more_lines(),
            Arc::clone(reporter),
        ));
        self.kernel.start()?;
        let mut line = self.kernel.first_line();
        let announcement = async {
            let line = line.wait_for(Option::is_some).await;
            line.map(|line| line.clone())
        };
        let address: SocketAddr = tokio::select! {
            announcement = announcement => parse_announced_address(announcement?.as_deref().unwrap_or_default())?,
            error = self.wait_for_crash() => return Err(error),
        };
        let client = Arc::new(Client::new(Address::from(address))?);
        // Events are omitted: thousands of tasks would flood the output.
        let source = run_event_printer(Arc::clone(&client), "source", Arc::clone(reporter), now());
        reporting.spawn(source);
        Ok(client)
    }

    /// Waits for it to exit unexpectedly.
    async fn wait_for_crash(&mut self) -> anyhow::Error {
        loop {
            match self.kernel.next().await {
                ProcessEvent::Died(status, _) => {
                    let what = format!("the temporary kernel {}", describe_exit(status));
                    let last = self.kernel.log_tail(5);
                    return Failure::usage(what).with_hint(last).into();
                }
                ProcessEvent::RestartDue => {}
            }
        }
    }

    async fn stop(mut self) {
        self.kernel.signal(Signal::TERM);
        self.kernel.wait_or_kill(SHUTDOWN_TIMEOUT).await;
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        simulate: Simulate,
    }

    fn plan(line: &str) -> Result<Plan, clap::Error> {
        let summary = ["simulate"].into_iter().chain(line.split_whitespace());
        TestCli::try_parse_from(summary).map(|typed| typed.simulate.plan().unwrap())
    }

    #[test]
    fn the_flags_determine_the_fleet() {
        let typed = "--agents 5000 --classes small=8/30Gi,big=64/256Gi --zones 3 --gpus 2 --start 50ms..200ms --fail 1% --run 10m --latency 20ms --up 1h..2h --down 30s --seed 7";
        let plan = plan(typed).unwrap();
        assert_eq!((plan.agents, plan.zones, plan.gpus), (5000, 3, 2));
        let names: Vec<&str> = plan.classes.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["small", "big"]);
        let script = Script {
            start: "50ms..200ms".parse().unwrap(),
            run: Some("10m".parse().unwrap()),
            failures: "1%".parse().unwrap(),
            latency: "20ms".parse().unwrap(),
            up: Some("1h..2h".parse().unwrap()),
            down: "30s".parse().unwrap(),
            seed: 7,
        };
        assert_eq!(plan.script, script);
    }

    #[test]
    fn a_simulation_avoids_the_names_of_a_running_one() {
        assert_eq!(free_name(&["laptop", "web-1"]), "simulated");
        assert_eq!(free_name(&["simulated-7"]), "simulated2");
        assert_eq!(free_name(&["simulated-0", "simulated2-0"]), "simulated3");
        assert_eq!(free_name(&["simulated2-0"]), "simulated");
    }

    #[test]
    fn agents_default_to_eight_cpus() {
        let gives = |line: &str| {
            let plan = plan(line).unwrap();
            plan.classes.first().map(|one| (one.cpus, one.memory))
        };
        assert_eq!(gives(""), Some((MilliCpus(8000), Bytes(30 << 30))));
        let small = gives("--cpus 0.5 --memory 1Gi");
        assert_eq!(small, Some((MilliCpus(500), Bytes(1 << 30))));
        for nonsense in [
            "--agents 0",
            "--cpus 4 --classes small=8/30Gi",
            "--fail 200%",
            "--start soon",
            "--down 1m",
            "--listen 127.0.0.1:0",
        ] {
            assert!(plan(nonsense).is_err(), "{nonsense}");
        }
    }
}
