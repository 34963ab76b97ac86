use kelson_model::agent::ProxyReport;
use kelson_model::id::AgentId;
use kelson_state::command::{Command, RecordProxy};
use kelson_state::report::network_problems;

use crate::support::world::World;

pub(crate) fn report(problems: &[&str], repairs: u64) -> Command {
    Command::RecordProxy(RecordProxy {
        agent: AgentId(1),
        incarnation: 1,
        report: ProxyReport {
            dns: Some("127.0.0.1:53".to_owned()),
            problems: problems.iter().map(ToString::to_string).collect(),
            repairs,
            ..ProxyReport::default()
        },
    })
}

#[test]
fn each_new_problem_repair_and_recovery_is_one_event() {
    let mut world = World::new();
    world.agent(4, 1024);
    let before = world.state.events.len();
    world.done(report(&["full disk"], 0));
    world.done(report(&["full disk"], 1));
    let problems: Vec<_> = network_problems(&world.state).collect();
    assert!(matches!(problems.as_slice(), [one] if one.ends_with("): full disk")));
    world.done(report(&[], 0));
    assert_eq!(network_problems(&world.state).count(), 0);
    let events = world.state.events.iter().skip(before);
    let reasons: Vec<&str> = events.map(|it| &*it.reason).collect();
    assert_eq!(
        reasons,
        ["NetworkProblem", "FirewallRepaired", "NetworkRecovered"]
    );
}
