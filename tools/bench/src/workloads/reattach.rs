//! `reattach`: 40,000 agents hold their sessions with three members; the leader is killed, and
//! those that were attached to it come back elsewhere.
//!
//! Three `kelson kernel` processes over TLS on loopback, and simulated agents in this process:
//! they speak the real protocol over mutual TLS. Once 20 of them share a connection, as on a rack
//! with a relay, once each has its own. The clock starts with the kill and stops when every agent
//! has had a heartbeat answered that it sent after the kill, so a majority counts on all of them
//! again. The reference, in the same run: one connection with its handshake, in peace.

use std::time::{Duration, Instant};

use crate::{
    AdminClient, Bar, Fleet, Histogram, Measure, Options, Plot, Report, Series, cpu_time_of,
    memory_of, peak_memory,
};
use anyhow::Result;
use kelson_load_generator::Plan;
use kelson_testkit::Members;
use serde_json::json;

/// How many members there are.
const MEMBERS: usize = 3;
/// How long the idle cost is measured.
const PEACE: Duration = Duration::from_secs(15);

/// What came of one fleet.
struct Found {
    name: String,
    /// From each kill to the last agent.
    kills: Series,
    /// From a kill to each agent that had to attach again.
    agents: Series,
    dials: Series,
    expired_leases: u64,
    peak_memory: Option<u64>,
    details: serde_json::Value,
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("shared", 40_000, 1_000),
        ("separate", 5_000, 200),
        ("kills", 5, 2),
    ];
    let (options, [shared, separate, rounds]) = Options::with_sizes(sizes)?;
    let (shared, alone) = (Plan::new(shared, 20), Plan::new(separate, 1));
    let found = [run(options, shared, rounds)?, run(options, alone, rounds)?];

    let what = format!(
        "{MEMBERS} members as processes on loopback, over TLS, without tasks; the leader is killed {rounds} times with SIGKILL; peak memory is of one member"
    );
    let mut report = Report::new("reattach", what, options);
    for one in &found {
        let reference = Measure::of(
            "a connection and its handshake, without failure",
            &one.dials,
        );
        let all = format!("{}: leader failure to all attached", one.name);
        let all = Measure::of(all, &one.kills).p99_at_most(5_000.0);
        let expired = Series::from_iter([one.expired_leases as f64]);
        let expired = Measure::of_unit(format!("{}: expired", one.name), "leases", &expired);
        let measures = [all.against(&reference), expired.p50_at_most(0.0)];
        report.measures.extend(measures);
        let each = format!("{}: leader failure to each agent's reattachment", one.name);
        report.breakdown.push(Measure::of(each, &one.agents));
        report.reference.push(reference);
    }
    report.peak_memory = found.iter().filter_map(|one| one.peak_memory).max();
    report.details = found.iter().map(|one| one.details.clone()).collect();
    let bars: Vec<Bar> = (report
        .measures
        .iter()
        .filter(|it| it.unit == "ms")
        .map(Bar::from))
    .collect();
    let title = format!("reattach: {MEMBERS} members, {rounds} kills");
    let mut plot =
        Plot::new(&title, "ms from the kill; red: goal").bars("all attached", "ms", &bars);
    for one in &found {
        plot = plot.histogram(&Histogram {
            title: format!("each agent's reattachment, {}", one.name),
            unit: "ms".to_owned(),
            values: one.agents.values().to_vec(),
            marks: Vec::new(),
        });
    }
    report.publish(&plot)
}

fn pids(members: &Members) -> Vec<u32> {
    let members = (0..MEMBERS).map(|member| members.pid(member));
    members.flatten().collect()
}

fn run(options: Options, plan: Plan, rounds: usize) -> Result<Found> {
    let (all_agents, each) = (plan.agents, plan.each);
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let mut members = Members::raise_in(folder, MEMBERS)?;
    let admin_client = AdminClient::new(&members)?;
    let held = |members: &Members| pids(members).into_iter().filter_map(memory_of).sum::<u64>();
    let empty = held(&members);

    let begun = Instant::now();
    let fleet = Fleet::join(&members, plan)?;
    let joined = begun.elapsed();
    fleet.settle(Instant::now())?;
    let attached = begun.elapsed();
    fleet.rest(&members)?;
    eprintln!("{all_agents} agents joined in {joined:?}, attached in {attached:?}");
    let full = held(&members);
    let lapsed = || fleet.board().tally(begun).lapsed;
    let lapsed_while_joining = lapsed();
    eprintln!("{lapsed_while_joining} leases expired while they joined");

    // What it costs while nothing happens.
    let leader = members.settle()?;
    let cpu = |members: &Members| -> Vec<Duration> {
        pids(members).into_iter().filter_map(cpu_time_of).collect()
    };
    let (before, from) = (cpu(&members), Instant::now());
    std::thread::sleep(PEACE);
    let took = from.elapsed();
    let shares = cpu(&members)
        .into_iter()
        .zip(before)
        .map(|(after, before)| {
            let used = after.saturating_sub(before);
            (used.as_secs_f64() / took.as_secs_f64() * 1e4).round() / 1e2
        });
    let shares: Vec<f64> = shares.collect();
    let dials = Series::take(50, |_| admin_client.dial(members.address(leader)?))?;

    let (mut kills, mut agents) = (Series::default(), Series::default());
    let (mut entries, mut moved) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let leader = fleet.rest(&members)?;
        let other = members.address((leader + 1) % MEMBERS)?.to_owned();
        let index = admin_client.applied(&other)?;
        let killed = Instant::now();
        members.kill(leader)?;
        fleet.settle(killed)?;
        kills.push(killed.elapsed());
        let back = fleet.board().attaches(killed);
        eprintln!(
            "{:?} after a kill, {} attached again; {} leases have expired",
            killed.elapsed(),
            back.len(),
            lapsed()
        );
        moved.push(back.len());
        back.into_iter().for_each(|after| agents.push(after));
        entries.push(admin_client.applied(&other)? - index);
        members.run(leader)?;
    }
    let tally = fleet.board().tally(begun);
    let sessions = u64::try_from(all_agents)?;
    let name = match each {
        1 => format!("{all_agents} agents with one connection each"),
        each => format!("{all_agents} agents, {each} per connection"),
    };
    Ok(Found {
        details: json!({
            "workload": name,
            "joinedInMs": joined.as_millis(),
            "attachedInMs": attached.as_millis(),
            "bytesOfMembersForEachSession": full.saturating_sub(empty) / sessions,
            "percentOfACoreOfEachMemberInPeace": shares,
            "leaderInPeace": leader,
            "entriesForEachKill": entries,
            "attachesAfterEachKill": moved,
            "leasesThatLapsed": tally.lapsed,
            "leasesThatLapsedWhileJoining": lapsed_while_joining,
            "discoveryBatches": fleet.board().discovery_batches(),
            "failedSideStreams": fleet.board().failed_streams(),
            "attachesThatWereRefused": tally.refused,
        }),
        name,
        kills,
        agents,
        dials,
        expired_leases: tally.lapsed,
        peak_memory: pids(&members).into_iter().filter_map(peak_memory).max(),
    })
}
