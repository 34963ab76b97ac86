//! Tests of clock steps and of a leader with a skewed clock.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::Index;
use kelson_model::principal::Principal;
use kelson_state::command::SetClusterVersion;
use kelson_state::{Entry, apply};

use super::*;
use crate::leader::{LeaderLoop, run_leader};
use crate::support::NoHost;
use crate::support::trio::{Start, leader, until};
use crate::{Kernel, support};

const HOUR: i64 = 3_600_000;

/// The first member's verdict for these clock offsets in seconds. `None` has not reported.
fn verdict(clocks: &[Option<i64>]) -> Verdict {
    let member = |(id, ahead): (u64, &Option<i64>)| MemberView {
        id,
        address: String::new(),
        role: Role::Voter,
        matched: Some(100 - id),
        is_leader: id == 1,
        is_reachable: Some(ahead.is_some()),
        clock_ahead: ahead.map(|seconds| seconds * 1000),
    };
    let members: Vec<MemberView> = (1..).zip(clocks).map(member).collect();
    judge(&members)
}

#[test]
fn a_leader_steps_down_only_for_a_clock_with_a_majority() {
    use Verdict::{Agreed, Skewed, Undecided};
    assert_eq!(verdict(&[Some(0)]), Agreed);
    assert_eq!(verdict(&[Some(0), None, None]), Undecided);
    assert_eq!(verdict(&[Some(0), Some(5), None]), Agreed);
    assert_eq!(verdict(&[Some(0), Some(-3600), Some(2)]), Agreed);
    assert_eq!(
        verdict(&[Some(0), Some(-3600), Some(-3598)]),
        Skewed(Some(2))
    );
    assert_eq!(verdict(&[Some(0), Some(6), None]), Skewed(None));
    assert_eq!(verdict(&[Some(0), Some(6)]), Skewed(None));
    assert_eq!(verdict(&[Some(0), Some(-60), Some(60)]), Skewed(None));
    let five = [Some(0), Some(60), Some(60), Some(0), Some(0)];
    assert_eq!(verdict(&five), Agreed);
    let five = [Some(0), Some(0), Some(60), Some(60), Some(60)];
    assert_eq!(verdict(&five), Skewed(Some(3)));
}

#[test]
fn a_clock_step_writes_an_entry_and_passing_time_does_not() {
    let mut state = State::default();
    let mut submit = |command: Command| {
        let entry = Entry {
            principal: Principal::kernel(),
            at: ClusterTime(500),
            wall: WallTime(0),
            term: 1,
            client: None,
            since: None,
            asked: None,
            command,
        };
        let index = Index(state.index.0 + 1);
        apply(&mut state, index, &entry);
        state.clone()
    };
    submit(Command::SetClusterVersion(SetClusterVersion { version: 2 }));
    let start = 1_700_000_000_000;
    let set = epoch_update(&State::default(), ClusterTime(500), WallTime(start)).unwrap();
    let state = submit(Command::SetClock(set));
    let later = |cluster: u64, wall: u64| {
        let now = ClusterTime(500 + cluster);
        epoch_update(&state, now, WallTime(start + wall)).is_some()
    };
    assert!(!later(0, 0) && !later(900_000_000, 900_000_000));
    assert!(!later(5000, 5999), "it is right to a second");
    assert!(later(5000, 8000), "nobody has led for three seconds");
    assert!(later(7_200_000, 3_600_000), "it was set back");
}

/// The offset of the log's wall time from the real system clock.
fn log_offset(kernel: &Kernel) -> i64 {
    let logged = kernel.state().wall_at(kernel.now()).0;
    let truth = crate::WallClock::default().now().0;
    i64::try_from(logged).unwrap() - i64::try_from(truth).unwrap()
}

#[tokio::test]
async fn the_log_tracks_forward_and_backward_clock_steps() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    assert!(
        log_offset(&kernel).abs() < HOUR / 2,
        "it knows before anybody asks"
    );
    tokio::spawn(run_leader(kernel.clone(), LeaderLoop::defaults()));
    for forth in [HOUR, -HOUR, 0] {
        kernel.advance_wall_clock(forth);
        until("followed", async || {
            (log_offset(&kernel) - forth).abs() < HOUR / 2
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skewed_leader_steps_down_and_the_log_keeps_its_time() {
    let start = Start {
        lease: Duration::from_secs(10),
        host: Arc::new(|| Arc::new(NoHost)),
    };
    let peers = Vec::from(start.trio().await);
    let wrong = leader(&peers).await;
    peers[wrong].kernel.advance_wall_clock(HOUR);
    let next = || {
        let others = peers
            .iter()
            .enumerate()
            .filter(|(place, _)| *place != wrong);
        let mut kernels = others.map(|(_, peer)| &peer.kernel);
        kernels.find(|kernel| kernel.watch_leader_term().borrow().is_some())
    };
    until("another leads", async || next().is_some()).await;
    let off = log_offset(next().unwrap());
    assert!(off.abs() < HOUR / 2, "the log was told of it: {off}");
}
