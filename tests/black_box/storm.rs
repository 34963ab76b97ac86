//! A short storm; `cargo xtask chaos` has longer ones.

use std::time::Duration;

use kelson_testkit::chaos::{Plan, rage};

#[test]
fn whatever_goes_wrong_nothing_answered_is_lost_and_all_becomes_as_git_says() {
    let folder = tempfile::tempdir().unwrap();
    let plan = Plan {
        seed: 1,
        length: Duration::from_secs(15),
        members: 3,
        agents: 2,
        is_wan: false,
    };
    let report = rage(plan, folder.path(), |line| eprintln!("{line}")).unwrap();
    assert!(report.calls.judged.answered > 100, "{report:?}");
    for (fault, why) in &report.impossible {
        kelson_testkit::skip(format!("the fault {fault} was not injected: {why}"));
    }
    assert!(report.starts >= 6, "{report:?}");
}
