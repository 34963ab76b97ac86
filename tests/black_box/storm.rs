//! A short storm; `cargo xtask chaos` has longer ones.

use std::time::Duration;

use kelson_testkit::chaos::{Plan, run_storm};

#[test]
fn under_random_faults_no_acknowledged_write_is_lost_and_the_cluster_converges_to_git() {
    let folder = tempfile::tempdir().unwrap();
    let plan = Plan {
        seed: 1,
        length: Duration::from_secs(15),
        members: 3,
        agents: 2,
        is_wan: false,
    };
    let report = run_storm(plan, folder.path(), |line| eprintln!("{line}")).unwrap();
    assert!(report.calls.judged.answered > 100, "{report:?}");
    for (fault, why) in &report.impossible {
        kelson_testkit::skip(format!("the fault {fault} was not injected: {why}"));
    }
    assert!(report.starts >= 6, "{report:?}");
}
