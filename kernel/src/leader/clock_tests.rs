//! Clocks that are set, and a leader whose clock is wrong.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::Index;
use kelson_model::principal::Principal;
use kelson_state::command::SetClusterVersion;
use kelson_state::{Entry, apply};

use super::*;
use crate::Kernel;
use crate::leader::{Duty, run_leader};
use crate::support::trio::{Start, leader, until};
use crate::support::{self, NoHost};

const HOUR: i64 = 3_600_000;

/// Members whose clocks are ahead by so many seconds; `None` has not shown its own. The first one
/// judges.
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
fn a_leader_gives_way_only_to_one_whose_clock_a_majority_agrees_with() {
    use Verdict::{Open, Right, Wrong};
    assert_eq!(verdict(&[Some(0)]), Right);
    assert_eq!(verdict(&[Some(0), None, None]), Open);
    assert_eq!(verdict(&[Some(0), Some(5), None]), Right);
    assert_eq!(verdict(&[Some(0), Some(-3600), Some(2)]), Right);
    assert_eq!(
        verdict(&[Some(0), Some(-3600), Some(-3598)]),
        Wrong(Some(2))
    );
    assert_eq!(verdict(&[Some(0), Some(6), None]), Wrong(None));
    assert_eq!(verdict(&[Some(0), Some(6)]), Wrong(None));
    assert_eq!(verdict(&[Some(0), Some(-60), Some(60)]), Wrong(None));
    let five = [Some(0), Some(60), Some(60), Some(0), Some(0)];
    assert_eq!(verdict(&five), Right);
    let five = [Some(0), Some(0), Some(60), Some(60), Some(60)];
    assert_eq!(verdict(&five), Wrong(Some(3)));
}

#[test]
fn the_log_is_told_when_a_clock_was_set_and_not_that_time_passes() {
    let mut state = State::default();
    let mut tell = |command: Command| {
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
    tell(Command::SetClusterVersion(SetClusterVersion { version: 2 }));
    let start = 1_700_000_000_000;
    let set = due(&State::default(), ClusterTime(500), WallTime(start)).unwrap();
    let state = tell(Command::SetClock(set));
    let later = |cluster: u64, wall: u64| {
        let now = ClusterTime(500 + cluster);
        due(&state, now, WallTime(start + wall)).is_some()
    };
    assert!(!later(0, 0) && !later(900_000_000, 900_000_000));
    assert!(!later(5000, 5999), "it is right to a second");
    assert!(later(5000, 8000), "nobody has led for three seconds");
    assert!(later(7_200_000, 3_600_000), "it was set back");
}

/// What time it is by the log, counted from what the clock of this machine shows in truth.
fn off(kernel: &Kernel) -> i64 {
    let logged = kernel.state().wall_at(kernel.now()).0;
    let truth = crate::WallClock::default().now().0;
    i64::try_from(logged).unwrap() - i64::try_from(truth).unwrap()
}

#[tokio::test]
async fn the_log_follows_a_clock_that_is_set_forth_and_back() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    assert!(
        off(&kernel).abs() < HOUR / 2,
        "it knows before anybody asks"
    );
    tokio::spawn(run_leader(kernel.clone(), Duty::common()));
    for forth in [HOUR, -HOUR, 0] {
        kernel.set_clock_forth(forth);
        until("followed", async || (off(&kernel) - forth).abs() < HOUR / 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_is_wrong_gives_way_and_the_log_keeps_its_time() {
    let start = Start {
        lease: Duration::from_secs(10),
        host: Arc::new(|| Arc::new(NoHost)),
    };
    let peers = Vec::from(start.trio().await);
    let wrong = leader(&peers).await;
    peers[wrong].kernel.set_clock_forth(HOUR);
    let next = || {
        let others = peers
            .iter()
            .enumerate()
            .filter(|(place, _)| *place != wrong);
        let mut kernels = others.map(|(_, peer)| &peer.kernel);
        kernels.find(|kernel| kernel.watch_tenure().borrow().is_some())
    };
    until("another leads", async || next().is_some()).await;
    let off = off(next().unwrap());
    assert!(off.abs() < HOUR / 2, "the log was told of it: {off}");
}
