//! AdmitMember, RecordMember and RemoveMember.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::enrol::Joining;
use kelson_model::id::{Digest, MemberId, TokenId};
use kelson_model::member::{MemberDescription, Supports};
use kelson_model::quantity::Millis;
use kelson_state::Reply;
use kelson_state::command::{
    AdmitMember, Command, CreateToken, RecordMember, RemoveMember, UseToken,
};
use kelson_state::version::CLUSTER_VERSION;

use crate::support::world::{World, refused, secret_of, through_snapshot};

fn describe(name: &str, port: u16) -> MemberDescription {
    MemberDescription {
        name: name.to_owned(),
        address: format!("10.0.0.1:{port}"),
        version: "1".to_owned(),
        supports: Supports {
            oldest: 1,
            newest: CLUSTER_VERSION,
        },
    }
}

/// A node with this key joins with a token.
fn join(world: &mut World, key: &str, name: &str, port: u16) -> Reply {
    let token = by_token(world, Role::Member);
    world.apply(Command::UseToken(UseToken {
        token,
        hash: secret_of(token),
        key: Digest::of(key.as_bytes()),
        joining: Joining::Member(describe(name, port)),
    }))
}

fn by_token(world: &mut World, role: Role) -> TokenId {
    let create = CreateToken {
        role,
        namespace: None,
        name: String::new(),
        hash: Digest::of(b"secret"),
        ttl: Millis(60_000),
        uses: 1,
    };
    world.token(create)
}

/// An administrator admits a member.
fn admit_member(world: &mut World, name: &str, port: u16) -> Reply {
    let description = MemberDescription {
        version: String::new(),
        ..describe(name, port)
    };
    world.apply(Command::AdmitMember(AdmitMember { description }))
}

fn record(world: &mut World, id: u64, name: &str, port: u16) -> Reply {
    world.apply(Command::RecordMember(RecordMember {
        member: MemberId(id),
        description: describe(name, port),
    }))
}

fn remove_member(world: &mut World, id: u64) -> Reply {
    let member = MemberId(id);
    world.apply(Command::RemoveMember(RemoveMember { member }))
}

fn admitted(reply: Reply) -> u64 {
    match reply {
        Reply::Admitted { member } => member.0,
        Reply::Joined { id } => id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_member_has_an_id_of_its_own_and_is_given_it_again_for_its_key() {
    let mut world = World::new();
    assert!(matches!(record(&mut world, 1, "a", 1), Reply::Done { .. }));
    assert_eq!(admitted(join(&mut world, "x", "b", 2)), 2);
    assert_eq!(admitted(join(&mut world, "y", "c", 3)), 3);
    assert_eq!(admitted(join(&mut world, "x", "b", 20)), 2);
    let names: Vec<String> = world
        .state
        .active_members()
        .map(|member| member.description.name.clone())
        .collect();
    assert_eq!(names, ["a", "b", "c"]);
    for (name, port) in [("b", 9), ("d", 20)] {
        let refusal = refused(join(&mut world, "z", name, port));
        assert_eq!(refusal.code, Code::MemberRefused);
    }
}

#[test]
fn a_member_id_is_never_reused_and_a_removed_member_is_notified() {
    let mut world = World::new();
    record(&mut world, 1, "a", 1);
    join(&mut world, "x", "b", 2);
    assert!(matches!(remove_member(&mut world, 2), Reply::Done { .. }));
    assert!(
        matches!(remove_member(&mut world, 2), Reply::Done { .. }),
        "once more"
    );
    world.state = through_snapshot(&world.state);
    let refusal = refused(join(&mut world, "x", "b", 2));
    assert!(refusal.message.contains("mbr_2 was removed"), "{refusal}");
    assert!(
        refused(record(&mut world, 2, "b", 2))
            .message
            .contains("removed")
    );
    // Its name and address are free.
    assert_eq!(admitted(join(&mut world, "y", "b", 2)), 3);
    assert_eq!(
        refused(remove_member(&mut world, 7)).code,
        Code::MemberRefused
    );
    assert!(matches!(remove_member(&mut world, 3), Reply::Done { .. }));
    assert!(
        refused(remove_member(&mut world, 1))
            .message
            .contains("only member")
    );
}

#[test]
fn an_admission_is_claimed_by_the_first_node_that_joins_from_its_address() {
    let mut world = World::new();
    record(&mut world, 1, "a", 1);
    assert_eq!(admitted(admit_member(&mut world, "b", 2)), 2);
    assert_eq!(admitted(admit_member(&mut world, "b", 2)), 2, "once more");
    assert_eq!(admitted(join(&mut world, "x", "b", 2)), 2);
    let refusal = refused(join(&mut world, "y", "b", 2));
    assert!(
        refusal.message.contains("mbr_2 has the name b"),
        "{refusal}"
    );
}

#[test]
fn a_member_whose_binary_is_too_old_is_refused_and_its_admission_remains() {
    let mut world = World::new();
    record(&mut world, 1, "a", 1);
    world.raise(CLUSTER_VERSION + 1);
    assert_eq!(admitted(admit_member(&mut world, "b", 2)), 2);
    for reply in [join(&mut world, "x", "b", 2), record(&mut world, 1, "a", 1)] {
        assert_eq!(refused(reply).code, Code::BinaryTooOld);
    }
    assert!(world.state.members.get(&MemberId(2)).unwrap().key.is_none());
}

#[test]
fn a_cluster_admits_nine_members_at_a_time() {
    let mut world = World::new();
    record(&mut world, 1, "a", 1);
    for number in 2..=9 {
        admitted(join(
            &mut world,
            &format!("t{number}"),
            &format!("m{number}"),
            number,
        ));
    }
    assert_eq!(
        refused(join(&mut world, "x", "x", 99)).code,
        Code::MemberRefused
    );
    remove_member(&mut world, 5);
    assert_eq!(admitted(join(&mut world, "x", "x", 99)), 10);
}

#[test]
fn naming_the_address_of_a_running_member_does_not_yield_its_id() {
    let mut world = World::new();
    record(&mut world, 1, "a", 1);
    let refusal = refused(join(&mut world, "x", "b", 1));
    assert!(
        refusal.message.contains("mbr_1 has the address"),
        "{refusal}"
    );
    assert_eq!(admitted(join(&mut world, "x", "b", 2)), 2);
}

#[test]
fn a_token_for_agents_makes_no_member_and_one_for_members_no_agent() {
    let mut world = World::new();
    record(&mut world, 1, "a", 1);
    let agent = Joining::Agent {
        name: "b".to_owned(),
        directory: "x".to_owned(),
    };
    let joining = [
        (Role::Agent, Joining::Member(describe("b", 2))),
        (Role::Member, agent),
    ];
    for (role, joining) in joining {
        let token = by_token(&mut world, role);
        let refusal = refused(world.apply(Command::UseToken(UseToken {
            token,
            hash: secret_of(token),
            key: Digest::of(b"key"),
            joining,
        })));
        assert_eq!(refusal.code, Code::TokenRefused, "{refusal}");
    }
}
