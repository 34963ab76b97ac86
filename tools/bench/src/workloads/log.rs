//! `log`: 256 bytes are put by 1,000 clients and by one, into three members of the kernel and into
//! three of etcd.
//!
//! The same program is the client of both, with as many connections, the same TLS and the same
//! disk; they are measured in turns. To the kernel each put is a command: carried out once however
//! often it comes, applied, and answered then; it goes by a call of its own, or all of a client go
//! by one. The reference is etcd, as its package installs it; where there is none on the `PATH`,
//! the kernel is measured alone.

use std::time::Duration;

use crate::{Bar, Measure, Options, Plot, Report, Rivals, Road, Runs, peak_memory};
use anyhow::Result;
use serde_json::{Value, json};

/// How many members each has.
const MEMBERS: usize = 3;

pub(super) fn main() -> Result<()> {
    let options = Options::from_arguments()?;
    let runs = options.pick(5, 1);
    let span = Duration::from_secs(options.pick(5, 1));
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let mut rivals = Rivals::raise(folder, MEMBERS)?;
    let what = format!(
        "repeated 256-byte writes to {MEMBERS} members as processes on loopback, over TLS, all connections to the leader; {runs} runs of {} s each, alternating; peak memory is of one member of the kernel",
        span.as_secs()
    );
    let mut report = Report::new("log", what, options);
    let mut details = Vec::new();
    // Many clients are to get twice what etcd gives them, and one as much.
    for (clients, times) in [(1000, 2.0), (1, 1.0)] {
        let found = |road: &Road| Found {
            clients,
            road: *road,
            runs: Runs::default(),
        };
        let mut all: Vec<Found> = rivals.roads().iter().map(found).collect();
        for _ in 0..runs {
            for found in &mut all {
                found.runs.take(&rivals.put(found.road, clients, span)?);
            }
        }
        let etcd = all.iter().find(|found| found.road == Road::Etcd);
        let etcd = etcd.map(Found::measures);
        for found in &all {
            let [mut each, mut took, cpu] = found.measures();
            report.breakdown.push(cpu);
            if found.road == Road::Etcd {
                report.reference.extend([each, took]);
                continue;
            }
            if let Some([their_each, their_took, _]) = &etcd {
                each = each.against(their_each).ratio_at_most(1.0 / times);
                took = took.p99_at_most(their_took.p99).against(their_took);
            }
            report.measures.extend([each, took]);
        }
        details.extend(all.iter().map(Found::details));
    }
    report.peak_memory = rivals.pids().into_iter().filter_map(peak_memory).max();
    report.details = json!({"etcd": rivals.etcd_version(), "runs": details});
    match rivals.etcd_version() {
        Some(version) => report.note(format!(
            "the reference is {version}, with its default settings"
        )),
        None => {
            let alone = "there is no etcd on the PATH (`apt-get install etcd-server`): the kernel was measured alone";
            eprintln!("{alone}");
            report.note(alone);
        }
    }
    let reference = report.reference.iter().map(|measure| Bar {
        is_reference: true,
        ..Bar::from(measure)
    });
    let bars: Vec<Bar> = report
        .measures
        .iter()
        .map(Bar::from)
        .chain(reference)
        .collect();
    let plot = Plot::new(
        "log: puts of 256 bytes",
        "bar: median; line: 99th percentile; red: goal, from what etcd does; grey: etcd",
    )
    .bars("a put", "ms", &bars);
    report.publish(&plot)
}

/// What came of one road.
struct Found {
    clients: usize,
    road: Road,
    runs: Runs,
}

impl Found {
    fn measures(&self) -> [Measure; 3] {
        let of = if self.clients == 1 {
            "client"
        } else {
            "clients"
        };
        let name = format!("{} {of}, {}", self.clients, self.road.name());
        self.runs.measures(&name, "put")
    }

    fn details(&self) -> Value {
        let each = self.runs.each.values().iter();
        let rates = each.map(|each| (1e3 / each).round());
        json!({
            "clients": self.clients,
            "road": self.road.name(),
            "putsASecond": rates.collect::<Vec<f64>>(),
            "microsecondsOfMembersForEachPut": self.runs.cpu.values(),
        })
    }
}
