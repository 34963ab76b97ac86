//! The state that a restore from backup starts with.

use kelson_model::id::{AgentId, MemberId};
use kelson_state::Reply;
use kelson_state::command::{Command, LockOut, RegisterAgent};
use kelson_state::version::CLUSTER_VERSION;

use crate::support::world::{World, service, spec, through_snapshot};

#[test]
fn a_restored_state_can_be_encoded_at_every_cluster_version() {
    for version in 0..=CLUSTER_VERSION {
        let mut world = World::at(version);
        let agent = world.agent(4, 1024);
        world.serve(&service("web"), spec("a", 1));
        world.launch(&service("web"), 0, agent);
        let restored = world.state.restored_as("another", 1000, &[]);
        assert_eq!(*through_snapshot(&restored), *restored, "version {version}");
        let recovered = world.state.recovered_by(MemberId(1), 1000, &[]);
        assert_eq!(
            *through_snapshot(&recovered),
            *recovered,
            "version {version}"
        );
        assert_eq!(restored.last_volume.0, if version < 2 { 0 } else { 1000 });
    }
}

#[test]
fn a_recovered_cluster_keeps_its_locks_and_admits_only_agents_with_skipped_ids() {
    let mut world = World::new();
    let known = world.agent(4, 1024);
    world.done(Command::LockOut(LockOut {
        who: "admin".parse().unwrap(),
    }));
    let description = (*world.the_agent(known).description).clone();
    let attaches = |world: &mut World, id: u64, token: &str| {
        let reply = world.apply(Command::RegisterAgent(RegisterAgent {
            agent: Some(AgentId(id)),
            token: token.to_owned(),
            incarnation: 3,
            description: description.clone(),
            cluster: world.state.cluster.clone(),
        }));
        matches!(reply, Reply::Attached { agent, .. } if agent == AgentId(id))
    };
    assert!(!attaches(&mut world, 2, "late"));
    world.state = world.state.recovered_by(MemberId(1), 1000, &[]);
    assert!(world.state.lockouts.contains_key("admin"));
    assert!(world.state.unfinished_restore.is_some());
    assert!(!attaches(&mut world, 2, "token-1"));
    assert!(!attaches(&mut world, 1002, "late"));
    assert!(attaches(&mut world, 2, "late"));
    assert_eq!(world.agent(4, 1024), AgentId(1002));
}
