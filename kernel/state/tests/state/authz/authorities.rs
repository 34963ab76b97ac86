//! ReplaceAuthority, FollowAuthorities.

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

fn believed(world: &World) -> String {
    world.state.authorities.as_ref().unwrap().trusted.concat()
}

/// A machine has followed the last step.
fn follow(world: &World, machine: &str) -> Command {
    Command::AcknowledgeCaRotation(AcknowledgeCaRotation {
        node: machine.parse().unwrap(),
        since: world.state.authorities.as_ref().unwrap().since,
    })
}

#[test]
fn no_step_is_taken_before_all_machines_have_followed_the_one_before() {
    let mut world = world();
    let agent = world.agent(1, 64).to_string();
    assert_eq!(world.refused(certify(false)).code, Code::CaRotationRefused);
    world.done(begin("second"));
    assert_eq!(believed(&world), "first second ");
    for step in [certify, drop_old] {
        for machine in [agent.as_str(), "mbr_2", "mbr_3"] {
            assert_eq!(world.refused(step(false)).code, Code::CaRotationRefused);
            let follow = follow(&world, machine);
            world.done(follow);
        }
        let restored = through_snapshot(&world.state);
        assert_eq!(restored.followers, world.state.followers);
        assert_eq!(restored.authorities, world.state.authorities);
        world.done(step(false));
    }
    assert_eq!(believed(&world), "second ");
    // The next one takes the place of that, whatever CA the member names that asks.
    world.done(begin("third"));
    assert_eq!(believed(&world), "second third ");
}

#[test]
fn agents_can_be_left_behind_and_members_cannot() {
    let mut world = world();
    let (gone, away) = (world.agent(1, 64), world.agent(1, 64));
    world.done(begin("second"));
    world.set_agent(gone, AgentState::Gone);
    world.set_agent(away, AgentState::Unreachable);
    let second = follow(&world, "mbr_2");
    world.done(second);
    let refused = world.refused(certify(true));
    assert!(refused.message.contains("mbr_3"), "{refused}");
    // One that was removed is awaited no more.
    let member = MemberId(3);
    world.done(Command::RemoveMember(RemoveMember { member }));
    let refused = world.refused(certify(false));
    assert!(refused.message.contains(&away.to_string()), "{refused}");
    world.done(certify(true));
}

#[test]
fn a_new_ca_whose_key_was_lost_is_replaced_before_it_certifies() {
    let mut world = world();
    world.done(begin("lost"));
    let late = follow(&world, "mbr_2");
    world.done(late.clone());
    world.done(begin("second"));
    assert_eq!(believed(&world), "first second ");
    let stranger = follow(&world, "agt_99");
    for command in [late, stranger, certify(true)] {
        assert_eq!(world.refused(command).code, Code::CaRotationRefused);
    }
    for machine in ["mbr_2", "mbr_3"] {
        let follow = follow(&world, machine);
        world.done(follow);
    }
    world.done(certify(false));
    assert_eq!(world.refused(begin("third")).code, Code::CaRotationRefused);
}
