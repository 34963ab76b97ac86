use kelson_model::access::Role;
use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::enrol::Joining;
use kelson_model::id::{AgentId, Digest, MemberId, TokenId};
use kelson_model::member::{MemberDescription, Supports};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::session::SessionEnd;
use kelson_model::time::WallTime;
use kelson_state::command::{
    Command, CreateToken, RegisterAgent, RemoveMember, RevokeToken, UseToken,
};
use kelson_state::record::MAX_TOKENS;
use kelson_state::{Entry, Reply};

use crate::support::world::{World, node_description, ns, secret_of, session_end};

fn create(role: Role, uses: u32) -> CreateToken {
    CreateToken {
        role,
        namespace: None,
        name: String::new(),
        hash: Digest::of(b"secret"),
        ttl: Millis(60_000),
        uses,
    }
}

fn joining(token: TokenId, key: &str) -> UseToken {
    UseToken {
        token,
        hash: secret_of(token),
        key: Digest::of(key.as_bytes()),
        joining: Joining::Agent {
            name: key.to_owned(),
            directory: format!("directory of {key}"),
        },
    }
}

fn joined(world: &mut World, joining: UseToken) -> AgentId {
    match world.apply(Command::UseToken(joining)) {
        Reply::Joined { id } => AgentId(id),
        other => panic!("not joined: {other:?}"),
    }
}

fn refused(world: &mut World, command: Command) {
    assert_eq!(world.refused(command).code, Code::TokenRefused);
}

#[test]
fn a_single_use_token_admits_one_node_which_may_retry() {
    let mut world = World::new();
    let token = world.token(create(Role::Agent, 1));
    let agent = joined(&mut world, joining(token, "one"));
    assert_eq!(world.the_agent(agent).state, AgentState::Unreachable);
    refused(&mut world, Command::UseToken(joining(token, "two")));
    assert_eq!(joined(&mut world, joining(token, "one")), agent);
    let both = world.token(create(Role::Agent, 2));
    let first = joined(&mut world, joining(both, "three"));
    assert_ne!(first, agent);
    assert_ne!(joined(&mut world, joining(both, "four")), first);
    refused(&mut world, Command::UseToken(joining(both, "five")));
}

#[test]
fn a_name_is_taken_until_its_agent_is_gone() {
    let mut world = World::new();
    let version = kelson_state::command::SetClusterVersion { version: 5 };
    world.apply(Command::SetClusterVersion(version));
    let token = world.token(create(Role::Agent, 2));
    let first = joined(&mut world, joining(token, "one"));
    let clone = UseToken {
        joining: Joining::Agent {
            name: "one".to_owned(),
            directory: "another directory".to_owned(),
        },
        ..joining(token, "another key")
    };
    let refusal = world.refused(Command::UseToken(clone.clone()));
    assert!(
        refusal.hint.contains(&format!("agents gone {first}")),
        "{refusal}"
    );
    let again = world.token(create(Role::Agent, 1));
    assert_eq!(joined(&mut world, joining(again, "one")), first);
    world.set_agent(first, AgentState::Gone);
    assert_ne!(joined(&mut world, clone), first);
}

#[test]
fn a_retried_token_request_returns_the_same_token() {
    let mut world = World::new();
    let asked = Command::CreateToken(create(Role::Agent, 1));
    let first = world.apply(asked.clone());
    assert!(matches!(first, Reply::TokenCreated { .. }), "{first:?}");
    assert_eq!(world.apply(asked), first);
    assert_eq!(world.state.tokens.len(), 1);
}

#[test]
fn several_agents_join_with_one_key_and_the_first_represents_all() {
    let mut world = World::new();
    let token = world.token(create(Role::Agent, 3));
    let of = |directory: &str| UseToken {
        joining: Joining::Agent {
            name: format!("rack-{directory}"),
            directory: directory.to_owned(),
        },
        ..joining(token, "rack")
    };
    let first = joined(&mut world, of("a"));
    let second = joined(&mut world, of("b"));
    assert_ne!(first, second);
    assert_eq!(joined(&mut world, of("b")), second);
    let other = joined(&mut world, joining(token, "another machine"));
    let speakers = [first, second, other].map(|agent| world.the_agent(agent).speaker);
    assert_eq!(speakers, [None, Some(first), None]);
    refused(&mut world, Command::UseToken(of("c")));
}

#[test]
fn an_unknown_expired_revoked_or_mismatched_token_gets_the_same_refusal() {
    let mut world = World::new();
    let mut refusals = Vec::new();
    let mut try_join = |world: &mut World, joining| {
        let refusal = world.refused(Command::UseToken(joining));
        refusals.push(refusal);
    };
    try_join(&mut world, joining(TokenId(4711), "one"));
    let token = world.token(create(Role::Agent, 9));
    let guess = UseToken {
        hash: Digest::of(b"guess"),
        ..joining(token, "one")
    };
    try_join(&mut world, guess);
    world.done(Command::RevokeToken(RevokeToken { token }));
    try_join(&mut world, joining(token, "one"));
    refused(&mut world, Command::RevokeToken(RevokeToken { token }));
    let token = world.token(create(Role::Agent, 9));
    world.wait(60_000);
    try_join(&mut world, joining(token, "one"));
    assert!(
        refusals.iter().all(|refusal| *refusal == refusals[0]),
        "{refusals:?}"
    );
}

#[test]
fn a_token_expires_by_whichever_clock_reaches_its_limit_first() {
    let mut world = World::new();
    let token = world.token(create(Role::Agent, 9));
    joined(&mut world, joining(token, "one"));
    let record = world.state.tokens[&token].clone();
    let (made, wall) = (record.created, record.created_wall);
    let late = WallTime(wall.0 + 60_000);
    assert!(!record.has_expired(made.after(Millis(59_999)), WallTime(0)));
    assert!(record.has_expired(made.after(Millis(60_000)), WallTime(0)));
    assert!(record.has_expired(made, late));
    let entry = world.entry(
        Principal::kernel(),
        Command::UseToken(joining(token, "two")),
    );
    let reply = world.apply_entry(&Entry {
        wall: late,
        ..entry
    });
    assert!(matches!(reply, Reply::Refused(_)), "{reply:?}");
}

#[test]
fn invalid_tokens_are_not_created() {
    let mut world = World::new();
    let in_namespace = CreateToken {
        namespace: Some(ns("shop")),
        ..create(Role::Agent, 1)
    };
    let named = |name: &str| CreateToken {
        name: name.to_owned(),
        ..create(Role::Reader, 0)
    };
    let with_ttl = |ttl| CreateToken {
        ttl: Millis(ttl),
        ..create(Role::Reader, 0)
    };
    for wrong in [
        create(Role::Agent, 0),
        create(Role::Agent, 1001),
        create(Role::Reader, 1),
        in_namespace,
        CreateToken {
            namespace: Some(ns("shop")),
            ..named("admin")
        },
        named("al ice"),
        named(&"x".repeat(65)),
        with_ttl(0),
        with_ttl(367 * 24 * 3600 * 1000),
    ] {
        refused(&mut world, Command::CreateToken(wrong));
    }
    world.token(named("alice"));
    // A user's token admits no node.
    let person = world.token(create(Role::Admin, 0));
    refused(&mut world, Command::UseToken(joining(person, "one")));
}

#[test]
fn the_number_of_valid_tokens_is_limited_and_expired_ones_are_evicted() {
    let mut world = World::new();
    for _ in 0..MAX_TOKENS {
        world.token(create(Role::Reader, 0));
    }
    let one_more = Command::CreateToken(create(Role::Reader, 0));
    let refusal = world.refused(one_more.clone());
    assert_eq!(refusal.code, Code::RequestLimitExceeded);
    world.wait(60_000);
    world.token(create(Role::Reader, 0));
    assert_eq!(world.state.tokens.len(), 1);
}

#[test]
fn one_namespace_cannot_exhaust_the_token_limit() {
    let mut world = World::new();
    let within = |namespace: &str| CreateToken {
        namespace: Some(ns(namespace)),
        ..create(Role::Reader, 0)
    };
    let exceeds_limit = |world: &mut World, namespace: &str| {
        let refusal = world.refused(Command::CreateToken(within(namespace)));
        assert_eq!(refusal.code, Code::RequestLimitExceeded);
    };
    for top in ["a", "b", "c", "d"] {
        for _ in 0..200 {
            world.token(within(top));
        }
        exceeds_limit(&mut world, &format!("{top}/below"));
    }
    exceeds_limit(&mut world, "e");
    world.token(create(Role::Agent, 1));
}

#[test]
fn a_removed_member_cannot_reuse_its_join_token() {
    let mut world = World::new();
    let token = world.token(create(Role::Member, 3));
    let of = |name: &str| UseToken {
        joining: Joining::Member(MemberDescription {
            name: name.to_owned(),
            address: format!("{name}.example:7460"),
            version: "1".to_owned(),
            supports: Supports {
                oldest: 0,
                newest: u32::MAX,
            },
        }),
        ..joining(token, name)
    };
    joined(&mut world, of("one"));
    let member = MemberId(joined(&mut world, of("two")).0);
    assert_eq!(joined(&mut world, of("two")).0, member.0);
    world.done(Command::RemoveMember(RemoveMember { member }));
    refused(&mut world, Command::UseToken(of("two")));
    refused(&mut world, Command::UseToken(of("anew")));
}

#[test]
fn an_agent_that_has_joined_attaches_from_its_own_directory_only() {
    let mut world = World::new();
    let token = world.token(create(Role::Agent, 1));
    let agent = joined(&mut world, joining(token, "one"));
    let attach = |directory: &str| {
        Command::RegisterAgent(RegisterAgent {
            agent: Some(agent),
            token: directory.to_owned(),
            incarnation: 1,
            description: node_description(4, 1024),
            cluster: String::new(),
        })
    };
    let end = session_end(world.apply(attach("another")));
    assert_eq!(end, SessionEnd::OtherDirectory);
    let reply = world.apply(attach("directory of one"));
    assert!(matches!(reply, Reply::Attached { agent: id, .. } if id == agent));
    assert_eq!(world.the_agent(agent).state, AgentState::Ready);
}
