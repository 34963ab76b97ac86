//! Placement by the attributes that the agent of `kelson dev` reports.

use kelson_testkit::manifest::{Service, service};
use kelson_testkit::{Cli, Look};

use crate::cluster::{Cluster, DEADLINE};

/// A service whose tasks go only where this holds: `isolation.disk, is: none`.
fn only_where(name: &str, rule: &str) -> Service {
    service(name).spec_line(&format!(
        "placement: {{constraints: [{{attribute: {rule}}}]}}"
    ))
}

#[test]
fn a_task_starts_where_its_constraint_holds_and_why_names_one_that_holds_nowhere() {
    let (cluster, _) = Cluster::with(&[("web", only_where("web", "isolation.disk, is: none"))]);
    assert_eq!(cluster.answers("Service/web"), ["web 1"]);
    cluster.commit("fast", &only_where("fast", "disk, is: ssd"));
    let look = |cli: &Cli| {
        let why = cli.run(&["why", "Service/fast", "-n", "shop"])?;
        let mut lines = why.stdout.lines().map(str::trim);
        let line = lines.find(|line| line.starts_with("Constraints: "));
        Ok(match line {
            Some(line) => Look::Found(line.to_owned()),
            None => Look::NotYet(why.to_string()),
        })
    };
    let dev = &cluster.dev;
    let line = dev.wait_for("why says so", DEADLINE, look).unwrap();
    assert!(line.contains("disk") && line.contains("ssd"), "{line}");
    assert!(dev.running("Service/fast").unwrap().is_empty());
    let commit = cluster.commit("fast", &service("fast"));
    dev.settle(&commit).unwrap();
    assert_eq!(cluster.answers("Service/fast"), ["fast 1"]);
}
