//! `reads`: how many reads a second three members answer, by how fresh each has to be.
//!
//! Three `kelson kernel` processes on loopback, over TLS. 100 clients, each with a connection of
//! its own, repeatedly fetch one object, all from the leader or all from a follower: linearizable,
//! which a majority confirms; by the lease of the leader, which trusts clocks (a follower asks a
//! majority then, too); and stale, which is local. The modes alternate. The reference is the stale
//! read at the same member.

use std::time::Duration;

use crate::{Bar, Client, Load, Options, Plot, Reader, Report, Runs, peak_memory, service};
use anyhow::Result;
use kelson_model::object::Namespace;
use kelson_testkit::Members;
use tokio::runtime::Builder;

/// How many members there are.
const MEMBERS: usize = 3;
/// Clients at the same time.
const CLIENTS: usize = 100;
/// What they fetch.
const OBJECT: &str = "/v1/object?kind=Service&namespace=default&name=web";
/// Each consistency level, and its query.
const FRESHNESS: [(&str, &str); 3] = [
    ("stale", "&stale=true"),
    ("by lease", "&lease=true"),
    ("linearizable", ""),
];

pub(super) fn main() -> Result<()> {
    let options = Options::from_arguments()?;
    let runs = options.pick(5, 1);
    let span = Duration::from_secs(options.pick(3, 1));
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let members = Members::raise_in(folder, MEMBERS)?;
    let leader = members.settle()?;
    let (leader, follower) = (
        members.address(leader)?,
        members.address((leader + 1) % MEMBERS)?,
    );
    let mut client = Client::begin(&members)?;
    // Once the follower answers that, both have it.
    client.accept(
        follower,
        &[service(Namespace::default_namespace(), "web", 0)],
    )?;

    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let pids: Vec<u32> = (0..MEMBERS)
        .filter_map(|member| members.pid(member))
        .collect();
    let mut all = Vec::new();
    for (of, address) in [("the leader", leader), ("a follower", follower)] {
        for (fresh, query) in FRESHNESS {
            let name = format!("{fresh}, from {of}");
            all.push((name, address, query, Runs::default()));
        }
    }
    for _ in 0..runs {
        for (_, address, query, found) in &mut all {
            let reader = |_| {
                client
                    .admin_client()
                    .reader(address, &format!("{OBJECT}{query}"))
            };
            let readers = (0..CLIENTS).map(reader).collect::<Result<Vec<Reader>>>()?;
            found.take(&Load::put_on(&runtime, readers, span, &pids)?);
        }
    }

    let what = format!(
        "{CLIENTS} clients repeatedly fetch one object from one of {MEMBERS} members as processes on loopback, over TLS; {runs} runs of {} s each, alternating; peak memory is of one member",
        span.as_secs()
    );
    let mut report = Report::new("reads", what, options);
    for of_member in all.chunks(FRESHNESS.len()) {
        let mut reference = None;
        for (name, _, _, found) in of_member {
            let [each, took, cpu] = found.measures(name, "read");
            report.breakdown.extend([took, cpu]);
            match &reference {
                None => reference = Some(each),
                Some(stale) => report.measures.push(each.against(stale)),
            }
        }
        report.reference.extend(reference);
    }
    report.peak_memory = pids.into_iter().filter_map(peak_memory).max();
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
    let title = format!("reads: {CLIENTS} clients");
    let plot = Plot::new(&title, "bar: median of the runs; grey: stale").bars(
        "time for each read",
        "ms",
        &bars,
    );
    report.publish(&plot)
}
