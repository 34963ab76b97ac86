//! The report of workloads that place tasks: what came of them here, and in the yardstick.

use anyhow::Result;
use kelson_model::object::DesiredObject;
use serde_json::{Value, json};

use crate::clock::peak_memory;
use crate::cluster::Cluster;
use crate::measure::Measure;
use crate::mesos::{Amounts, Launched};
use crate::options::Options;
use crate::placed::Placed;
use crate::report::Report;
use crate::series::Series;
use crate::tenant::Tenant;

/// What came of the tasks of some tenants.
#[derive(Debug)]
pub struct Trial {
    name: String,
    placed: Placed,
    peak_memory: Option<u64>,
    /// The same tasks, offered by Mesos.
    mesos: Launched,
    tasks: u64,
    longest_message: u64,
}

impl Trial {
    /// Has all tasks of these tenants placed, asked for at once, on so many agents that have this
    /// each; Mesos offers as many to the same tenants.
    ///
    /// # Errors
    /// The revision is refused, or nothing more comes of it.
    pub fn place(
        name: &str,
        cluster: &mut Cluster,
        tenants: &[Tenant],
        agents: (usize, Amounts),
    ) -> Result<Trial> {
        let objects: Vec<DesiredObject> = tenants.iter().flat_map(Tenant::objects).collect();
        let tasks = tenants.iter().map(Tenant::all_tasks).sum();
        let placed = cluster.place(&objects, tasks)?;
        Trial::new(name, cluster, placed, tenants, agents)
    }

    /// Notes what came of it, and lets Mesos offer so many agents that have this each to the same
    /// tenants.
    ///
    /// # Errors
    /// When the member is gone.
    pub fn new(
        name: &str,
        cluster: &Cluster,
        placed: Placed,
        tenants: &[Tenant],
        agents: (usize, Amounts),
    ) -> Result<Trial> {
        let (agents, amounts) = agents;
        Ok(Trial {
            name: name.to_owned(),
            placed,
            peak_memory: peak_memory(cluster.pid()?),
            mesos: Tenant::in_mesos(tenants, agents, amounts),
            tasks: tenants.iter().map(Tenant::all_tasks).sum(),
            longest_message: cluster.fleet.board().longest(),
        })
    }

    /// For each task that Mesos has launched.
    fn yardstick(&self) -> Measure {
        let took = self.mesos.took.as_secs_f64() * 1e3;
        let each = took / self.mesos.tasks.max(1) as f64;
        let name = format!("{}: time for each task in the model of Mesos", self.name);
        Measure::of(name, &Series::from_iter([each]))
    }

    fn details(&self) -> Value {
        let cycles = &self.mesos.cycles;
        json!({
            "trial": self.name,
            "tasks": self.tasks,
            "allRunAfterMs": self.placed.took().as_millis(),
            "peakMemoryBytes": self.peak_memory,
            "longestMessageBytes": self.longest_message,
            "mesos": {
                "launched": self.mesos.tasks,
                "allLaunchedAfterMs": self.mesos.took.as_millis(),
                "cycles": cycles.values().len(),
                "cycleMsP50": cycles.p50(),
                "cycleMsMax": cycles.max(),
            },
        })
    }

    /// Writes the results of a workload; its goal is the time for each task, in ms.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn publish(
        workload: &'static str,
        what: impl Into<String>,
        options: Options,
        trials: &[Trial],
        goal: f64,
    ) -> Result<()> {
        let mut report = Report::new(workload, what, options);
        for trial in trials {
            let yardstick = trial.yardstick();
            let mut measures = trial.placed.measures(&trial.name, goal).into_iter();
            let whole = measures.next().map(|whole| whole.against(&yardstick));
            report.measures.extend(whole);
            report.breakdown.extend(measures);
            report.reference.push(yardstick);
        }
        report.peak_memory = trials.iter().filter_map(|trial| trial.peak_memory).max();
        report.details = trials.iter().map(Trial::details).collect();
        report.note("a task runs when the kernel has acknowledged to its agent that it does");
        report.note("the model of Mesos computes its allocator alone, and waits for its next second: nothing is stored, sent or started there");
        report.publish_times()
    }
}
