//! With the default timers, neither a slow network nor a busy host causes an election.

use std::thread;
use std::time::{Duration, Instant};

use kelson_testkit::chaos::{Plan, run_storm};
use kelson_testkit::{Look, Members, latency, wait_for};

use crate::cluster::DEADLINE;

const TEN_MINUTES: Duration = Duration::from_secs(600);

/// Three members that reach each other with a round trip of 200 ± 50 ms.
fn distant() -> Members {
    let mut members = Members::raise(3).unwrap();
    for member in 0..3 {
        let address = members.address(member).unwrap().to_owned();
        let relay = latency::relay(address, 150..251).unwrap();
        members.kill(member).unwrap();
        members.run_with(member, &["--advertise", &relay]).unwrap();
        members.wait_listening(member).unwrap();
        wait_for("the member is reached through its relay", DEADLINE, || {
            let seen = members.cli().run(&["members"])?;
            Ok(
                match seen.stdout.contains(&relay) && !seen.stdout.contains("unreachable") {
                    true => Look::Found(()),
                    false => Look::NotYet(seen.to_string()),
                },
            )
        })
        .unwrap();
    }
    members
}

/// Alternates between writes and idle periods, in which only heartbeats sustain the leader.
fn assert_no_election(members: &Members, length: Duration) {
    let elections = || -> usize {
        let won = |member| {
            members
                .log_output(member)
                .matches("this member leads")
                .count()
        };
        (0..3).map(won).sum()
    };
    let write = || {
        members
            .cli()
            .ok(&["token", "create", "--role", "agent"])
            .unwrap()
    };
    write();
    let (before, began) = (elections(), Instant::now());
    assert!(before > 0, "the log must record elections");
    while began.elapsed() < length {
        thread::sleep(Duration::from_secs(5));
        write();
        assert_eq!(elections(), before, "after {:?}", began.elapsed());
    }
}

#[test]
fn distant_members_keep_their_leader() {
    assert_no_election(&distant(), Duration::from_secs(10));
}

#[test]
#[ignore = "slow suite: stability"]
fn for_ten_minutes_distant_members_hold_no_election() {
    assert_no_election(&distant(), TEN_MINUTES);
}

#[test]
#[ignore = "slow suite: stability"]
fn for_ten_minutes_two_busy_loops_per_core_cause_no_election() {
    let members = Members::raise(3).unwrap();
    let end = Instant::now() + TEN_MINUTES;
    for _ in 0..2 * thread::available_parallelism().unwrap().get() {
        thread::spawn(move || {
            while Instant::now() < end {
                std::hint::spin_loop();
            }
        });
    }
    assert_no_election(&members, TEN_MINUTES);
}

#[test]
#[ignore = "slow suite: stability"]
fn for_twenty_minutes_chaos_with_latency_loses_and_duplicates_nothing() {
    let folder = tempfile::tempdir().unwrap().keep();
    eprintln!("a failure leaves the logs in {}", folder.display());
    let plan = Plan {
        seed: 1,
        length: 2 * TEN_MINUTES,
        members: 3,
        agents: 3,
        is_wan: true,
    };
    let report = run_storm(plan, &folder, |line| eprintln!("{line}")).unwrap();
    eprintln!("{report:?}");
    assert!(report.calls.judged.answered > 500 && report.starts > 20);
    std::fs::remove_dir_all(folder).unwrap();
}
