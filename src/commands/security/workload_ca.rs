//! `kelson workload-ca`: show and rotate the CA that issues the certificates of tasks.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::{Client, ErrorKind, user};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::text;
use kelson_model::workload_ca::{WorkloadCaReport, WorkloadCaRole, WorkloadCaRotation};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, print, sanitize};

const PATH: &str = "/v1/workload-ca";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_LISTED_AGENTS: usize = 5;

/// The arguments of `workload-ca`.
#[derive(Debug, Args)]
pub(crate) struct WorkloadCa {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the certificates of the trusted CAs as PEM
    ///
    /// The phase of a rotation goes to stderr, and `-o json` adds fingerprints and expiry. It exits
    /// with 5 if the cluster has no such CA yet.
    Show,
    /// Replace the CA, with an overlap in which tasks trust both
    ///
    /// It creates the first CA if there is none, and needs the admin role cluster-wide. If the wait
    /// times out, the rotation continues.
    Rotate {
        /// The time that servers get to load their files before each further phase
        #[arg(long, default_value = "10s", value_name = "DURATION")]
        overlap: Millis,
        /// Wait until all tasks have certificates of the new CA, and trust no other
        #[arg(long)]
        wait: bool,
        /// Maximum time to wait, in addition to the two overlaps
        #[arg(long, default_value = "5m", value_name = "DURATION", requires = "wait")]
        timeout: Millis,
    },
}

pub(crate) async fn run(arguments: &WorkloadCa, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let Command::Rotate {
        overlap,
        wait,
        timeout,
    } = arguments.command
    else {
        return show(&client, context).await;
    };
    let request = WorkloadCaRotation {
        principal: Principal::new(&user(), "cli"),
        overlap_ms: overlap.0,
    };
    let mut report = client.post_as(PATH, &request).await?;
    if wait {
        let limit = timeout.0.saturating_add(overlap.0.saturating_mul(2));
        report = await_end(&client, report, Duration::from_millis(limit)).await?;
    }
    print(context.format(), &report, |_| {
        match report.items.as_slice() {
            [only] => format!("the workload CA is now {}\n", only.fingerprint),
            _ => {
                "the rotation has started; `kelson workload-ca show` reports its phase\n".to_owned()
            }
        }
    })?;
    Ok(Exit::Success)
}

async fn show(client: &Client, context: &Context) -> Result<Exit> {
    let report: WorkloadCaReport = client.get_as(PATH, &[]).await?;
    if report.items.is_empty() {
        let failure = Failure::new(Exit::Refused, "the cluster has no workload CA yet");
        let hint = "start a task with `run.certificate`, or run `kelson workload-ca rotate`";
        return Err(failure.with_hint(hint).into());
    }
    print(context.format(), &report, |_| {
        let lines = report.items.iter().flat_map(|it| it.certificate.lines());
        lines.map(|line| format!("{}\n", sanitize(line))).collect()
    })?;
    if report.items.len() > 1 {
        eprint_line(&format!("rotating: {}", progress(&report)));
    }
    Ok(Exit::Success)
}

async fn await_end(
    client: &Client,
    mut report: WorkloadCaReport,
    limit: Duration,
) -> Result<WorkloadCaReport> {
    let (start, mut shown) = (Instant::now(), "");
    while report.items.len() > 1 || report.awaited_count > 0 {
        if std::mem::replace(&mut shown, phase(&report)) != shown {
            eprint_line(shown);
        }
        if start.elapsed() > limit {
            let message = format!("the rotation has not finished: {}", progress(&report));
            let hint = "it continues; declare a lost node with `kelson agents gone`";
            return Err(Failure::new(Exit::TimedOut, message).with_hint(hint).into());
        }
        sleep(POLL_INTERVAL).await;
        match client.get_as(PATH, &[]).await {
            Ok(current) => report = current,
            // A rotation outlasts a change of the leader.
            Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::TimedOut) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(report)
}

fn phase(report: &WorkloadCaReport) -> &'static str {
    match report.items.get(1).map(|it| it.role) {
        Some(WorkloadCaRole::Next) => "adding the new CA to each task's ca.crt",
        Some(WorkloadCaRole::Previous) => "issuing certificates from the new CA",
        Some(WorkloadCaRole::Issuing) | None => "removing the old CA from each task's ca.crt",
    }
}

fn progress(report: &WorkloadCaReport) -> String {
    let listed = report.awaited.iter().take(MAX_LISTED_AGENTS);
    let listed = sanitize(&Vec::from_iter(listed.map(String::as_str)).join(", "));
    match report.awaited_count {
        0 => format!("{}; waiting for the overlap to end", phase(report)),
        count => {
            let count = text::pluralize(count, "agent");
            format!("{}; waiting for {count}, including {listed}", phase(report))
        }
    }
}
