//! The kernel with its agents, for workloads that measure how tasks are placed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_load_generator::Plan;
use kelson_model::object::DesiredObject;
use kelson_testkit::Members;

use crate::client::Client;
use crate::clock::cpu_time_of;
use crate::fleet::Fleet;
use crate::options::Options;
use crate::placed::Placed;

/// The timeout for a lack of progress.
const PATIENCE: Duration = Duration::from_secs(60);
/// The polling interval.
const LOOK: Duration = Duration::from_millis(5);
/// A member's metrics of round planning.
const PLANNED: [&str; 2] = ["kelson_round_seconds_sum", "kelson_round_seconds_count"];

/// Members as processes, over TLS, with their logs on the disk of the build, and simulated
/// agents. The first member leads.
#[derive(Debug)]
pub struct Cluster {
    /// Submits changes.
    pub client: Client,
    /// The agents.
    pub fleet: Fleet,
    /// The members.
    pub members: Members,
}

impl Cluster {
    /// Bootstraps a cluster, and waits until all agents are attached.
    ///
    /// # Errors
    /// When a part of it does not come up.
    pub fn raise(options: Options, plan: Plan) -> Result<Cluster> {
        let folder = tempfile::tempdir_in(options.scratch()?)?;
        Cluster::with(Members::raise_in(folder, options.members)?, plan)
    }

    /// Joins agents to existing members, and waits until all are attached.
    ///
    /// # Errors
    /// They do not attach.
    pub fn with(members: Members, plan: Plan) -> Result<Cluster> {
        crate::compile_cache::fill()?;
        members.lead(0)?;
        let agents = plan.agents;
        let begun = Instant::now();
        let fleet = Fleet::join(&members, plan)?;
        fleet.settle(begun)?;
        eprintln!("{agents} agents are attached after {:?}", begun.elapsed());
        Ok(Cluster {
            client: Client::begin(&members)?,
            fleet,
            members,
        })
    }

    /// `HOST:PORT` of the member.
    ///
    /// # Errors
    /// There is none.
    pub fn address(&self) -> Result<String> {
        Ok(self.members.address(0)?.to_owned())
    }

    /// The process id of the member.
    ///
    /// # Errors
    /// It does not run.
    pub fn pid(&self) -> Result<u32> {
        self.members.pid(0).context("the member does not run")
    }

    /// How many elections the members have won since they started.
    #[must_use]
    pub fn elections(&self) -> usize {
        let running = (0..).take_while(|member| self.members.pid(*member).is_some());
        let won = |member| {
            self.members
                .log_output(member)
                .matches("this member leads")
                .count()
        };
        running.map(won).sum()
    }

    /// For how long the member has planned rounds, in ms, and how many, as it measures that itself.
    ///
    /// # Errors
    /// It does not report that.
    pub fn planned(&self) -> Result<[f64; 2]> {
        let address = self.address()?;
        let [sum, count] = PLANNED.map(|name| self.client.admin_client().measured(&address, name));
        Ok([sum? * 1e3, count?])
    }

    /// Waits until nothing is in progress; a quick run does not wait.
    ///
    /// # Errors
    /// When the member does not answer.
    pub fn rest(&self, options: Options) -> Result<()> {
        if options.is_quick {
            return Ok(());
        }
        self.client.admin_client().rest(&self.address()?)
    }

    /// Submits a revision with these objects, and waits until this many more tasks run.
    ///
    /// # Errors
    /// The revision is refused, or progress stops.
    pub fn place(&mut self, objects: &[DesiredObject], tasks: u64) -> Result<Placed> {
        let address = self.address()?;
        self.wait_for(tasks, |cluster| cluster.client.accept(&address, objects))
    }

    /// Starts an operation, which returns its start time, and waits until the kernel has
    /// acknowledged this many more tasks as running.
    ///
    /// # Errors
    /// It cannot be started, or progress stops.
    pub fn wait_for(
        &mut self,
        tasks: u64,
        begin: impl FnOnce(&mut Cluster) -> Result<Instant>,
    ) -> Result<Placed> {
        let pids: Vec<u32> = (0..).map_while(|one| self.members.pid(one)).collect();
        let cpu = || -> Duration { pids.iter().filter_map(|pid| cpu_time_of(*pid)).sum() };
        let known = |cluster: &Cluster| cluster.fleet.board().tally(Instant::now()).acknowledged;
        let (used, before) = (cpu(), known(self));
        self.fleet.board().time_tasks();
        let since = begin(self)?;
        let (mut last, mut at) = (0, Instant::now());
        while last < tasks {
            let now = known(self) - before;
            if now > last {
                (last, at) = (now, Instant::now());
            }
            ensure!(
                at.elapsed() < PATIENCE,
                "only {last} of {tasks} tasks run after {:?}, and no more for a while",
                since.elapsed()
            );
            std::thread::sleep(LOOK);
        }
        let cpu = cpu().saturating_sub(used);
        let placed = Placed::new(&self.fleet.board().running(since), tasks, cpu);
        eprintln!("{tasks} tasks run after {:?}", placed.took());
        Ok(placed)
    }
}
