//! `takeover`: whether a new leader places its first task as soon with a million tasks in one
//! namespace as with 400. Both clusters have three members and the same agents.

use anyhow::Result;
use kelson_load_generator::Plan;

use crate::leader_kills::{Cluster, Found};
use crate::{Measure, Options, Report, Series};

const BASELINE_TASKS: usize = 400;
const SERVICE_TASKS: usize = 1_000;
const AGENTS_PER_CONNECTION: usize = 20;

pub(super) fn main() -> Result<()> {
    let (options, [agents, tasks, kills]) = Options::with_sizes([
        ("agents", 5_000, 100),
        ("tasks", 1_000_000, 12_000),
        ("kills", 5, 2),
    ])?;
    let run = |tasks: usize| {
        let plan = Plan::new(agents, AGENTS_PER_CONNECTION);
        let mut cluster = Cluster::start(options, plan, 1, SERVICE_TASKS)?;
        cluster.raise(tasks, kills)?;
        let mut found = Found::default();
        for round in 0..kills {
            cluster.kill(round, &mut found)?;
        }
        let placed = format!("leader kill to a new task: {tasks} tasks");
        let lapsed = Series::from_iter([cluster.tally().lapsed as f64]);
        let lapsed = Measure::of_unit(format!("expired with {tasks} tasks"), "leases", &lapsed);
        anyhow::Ok((Measure::of(placed, &found.placed), lapsed.p50_at_most(0.0)))
    };
    let ((small, small_lapsed), (large, large_lapsed)) = (run(BASELINE_TASKS)?, run(tasks)?);
    let what = format!(
        "{tasks} tasks in one namespace, on {agents} simulated agents; three members as processes, over TLS; the leader is killed {kills} times with SIGKILL"
    );
    let mut report = Report::new("takeover", what, options);
    report.measures = vec![large.against(&small).ratio_at_most(1.3), large_lapsed];
    report.breakdown = vec![small_lapsed];
    report.reference = vec![small];
    report.publish_times()
}
