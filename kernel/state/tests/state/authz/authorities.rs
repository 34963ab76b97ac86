//! RotateCa and AcknowledgeCaRotation.

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::MemberId;
use kelson_model::member::{MemberDescription, Supports};
use kelson_state::command::{AcknowledgeCaRotation, AdmitMember, Command, RemoveMember, RotateCa};

use crate::support::world::{World, through_snapshot};

fn begin(next: &str) -> Command {
    let (present, next) = ("first ".to_owned(), format!("{next} "));
    Command::RotateCa(Box::new(RotateCa::Begin {
        current: present,
        next,
    }))
}

fn certify(anyway: bool) -> Command {
    Command::RotateCa(Box::new(RotateCa::Switch {
        skip_agents: anyway,
    }))
}

fn drop_old(anyway: bool) -> Command {
    Command::RotateCa(Box::new(RotateCa::Drop {
        skip_agents: anyway,
    }))
}

/// A world with the members 2 and 3.
fn world() -> World {
    let mut world = World::new();
    for name in ["b", "c"] {
        let description = MemberDescription {
            name: name.to_owned(),
            address: format!("{name}:7460"),
            version: "1".to_owned(),
            supports: Supports {
                oldest: 1,
                newest: world.state.cluster_version,
            },
        };
        world.apply(Command::AdmitMember(AdmitMember { description }));
    }
    world
}

fn trusted_cas(world: &World) -> String {
    world.state.authorities.as_ref().unwrap().trusted.concat()
}

/// A node acknowledges the latest step.
fn acknowledge(world: &World, node: &str) -> Command {
    Command::AcknowledgeCaRotation(AcknowledgeCaRotation {
        node: node.parse().unwrap(),
        since: world.state.authorities.as_ref().unwrap().since,
    })
}

#[test]
fn a_ca_rotation_advances_only_after_all_nodes_acknowledge_the_previous_step() {
    let mut world = world();
    let agent = world.agent(1, 64).to_string();
    assert_eq!(world.refused(certify(false)).code, Code::CaRotationRefused);
    world.done(begin("second"));
    assert_eq!(trusted_cas(&world), "first second ");
    for step in [certify, drop_old] {
        for node in [agent.as_str(), "mbr_2", "mbr_3"] {
            assert_eq!(world.refused(step(false)).code, Code::CaRotationRefused);
            let acknowledge = acknowledge(&world, node);
            world.done(acknowledge);
        }
        let restored = through_snapshot(&world.state);
        assert_eq!(restored.followers, world.state.followers);
        assert_eq!(restored.authorities, world.state.authorities);
        world.done(step(false));
    }
    assert_eq!(trusted_cas(&world), "second ");
    // The next CA replaces it, whichever CA the proposing member names.
    world.done(begin("third"));
    assert_eq!(trusted_cas(&world), "second third ");
}

#[test]
fn a_ca_rotation_can_skip_agents_but_not_members() {
    let mut world = world();
    let (gone, away) = (world.agent(1, 64), world.agent(1, 64));
    world.done(begin("second"));
    world.set_agent(gone, AgentState::Gone);
    world.set_agent(away, AgentState::Unreachable);
    let second = acknowledge(&world, "mbr_2");
    world.done(second);
    let refused = world.refused(certify(true));
    assert!(refused.message.contains("mbr_3"), "{refused}");
    // A removed member is no longer awaited.
    let member = MemberId(3);
    world.done(Command::RemoveMember(RemoveMember { member }));
    let refused = world.refused(certify(false));
    assert!(refused.message.contains(&away.to_string()), "{refused}");
    world.done(certify(true));
}

#[test]
fn a_new_ca_whose_key_was_lost_is_replaced_before_it_issues_certificates() {
    let mut world = world();
    world.done(begin("lost"));
    let late = acknowledge(&world, "mbr_2");
    world.done(late.clone());
    world.done(begin("second"));
    assert_eq!(trusted_cas(&world), "first second ");
    let unknown_agent = acknowledge(&world, "agt_99");
    for command in [late, unknown_agent, certify(true)] {
        assert_eq!(world.refused(command).code, Code::CaRotationRefused);
    }
    for node in ["mbr_2", "mbr_3"] {
        let acknowledge = acknowledge(&world, node);
        world.done(acknowledge);
    }
    world.done(certify(false));
    assert_eq!(world.refused(begin("third")).code, Code::CaRotationRefused);
}
