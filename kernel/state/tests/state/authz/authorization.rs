//! Role-based access control, by the rules in the state.

use kelson_model::access::{Role, Subject};
use kelson_model::code::{Code, ToldCode};
use kelson_model::id::{Digest, Index, TokenId};
use kelson_model::member::MemberDescription;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::request::SetNamespace;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::authz::{
    AccessScope, Authorizer, BindingOrigin, CallerCredential, Known, Requester, find_binding,
};
use kelson_state::command::{
    AdmitMember, Command, CreateToken, GrantRole, LockOut, RemoveMember, RevokeRole, RevokeToken,
    SetProvider, Unlock,
};
use kelson_state::record::{KeySource, LOCKOUT_DURATION, MAX_GRANTS, MAX_LOCKOUTS, Provider};
use kelson_state::{Entry, Reply, RequestOrigin, apply};

use crate::support::world::{World, is_unchanged, ns};

const EXPIRES: WallTime = WallTime(1_700_000_900_000);

fn rules(world: &World) -> Authorizer<'_> {
    Authorizer {
        state: &world.state,
        now: world.now,
        wall: WallTime(1_700_000_000_000 + world.now.0),
    }
}

fn known(name: &str, proof: CallerCredential) -> Requester {
    Requester::Known(Known {
        name: name.to_owned(),
        proof,
        from: [10, 0, 0, 1].into(),
    })
}

fn certified(name: &str, role: Role) -> Requester {
    let proof = CallerCredential::Certificate {
        role,
        from: WallTime(1_700_000_000_000),
        until: EXPIRES,
    };
    known(name, proof)
}

/// A caller with a token of this role, optionally limited to a namespace.
fn with_token(
    world: &mut World,
    name: &str,
    role: Role,
    namespace: Option<&str>,
) -> (Requester, TokenId) {
    let create = CreateToken {
        role,
        namespace: namespace.map(ns),
        name: name.to_owned(),
        hash: Digest::of(b"secret"),
        ttl: Millis(60_000),
        uses: 0,
    };
    let token = world.token(create);
    (known(name, CallerCredential::Token(token)), token)
}

fn grant(who: &str, role: Role, namespace: Option<&str>) -> Command {
    Command::GrantRole(GrantRole {
        who: who.parse().unwrap(),
        role,
        namespace: namespace.map(ns),
    })
}

fn revoke(who: &str, namespace: Option<&str>) -> Command {
    Command::RevokeRole(RevokeRole {
        who: who.parse().unwrap(),
        namespace: namespace.map(ns),
    })
}

/// Applies a command that must succeed, without checking the invariants.
fn quickly(world: &mut World, command: Command) {
    let entry = world.entry(Principal::kernel(), command);
    let index = Index(world.state.index.0 + 1);
    let reply = apply(&mut world.state, index, &entry);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
}

/// The error code of a denial; `None` if the request is allowed.
fn refused(world: &World, who: &Requester, role: Role, place: &AccessScope) -> Option<ToldCode> {
    let outcome = rules(world).authorize(who, &[role], place);
    outcome.err().map(|refusal| refusal.code)
}

fn denied() -> Option<ToldCode> {
    Some(Code::Denied.into())
}

fn unauthenticated() -> Option<ToldCode> {
    Some(Code::Unauthenticated.into())
}

#[test]
fn a_role_applies_in_its_namespace_and_descendants() {
    let mut world = World::new();
    let (reader, _) = with_token(&mut world, "alice", Role::Reader, Some("shop"));
    let may = |role, place| refused(&world, &reader, role, &place);
    assert_eq!(
        may(Role::Reader, AccessScope::In(ns("shop/checkout"))),
        None
    );
    assert_eq!(may(Role::Reader, AccessScope::Unscoped), None);
    for elsewhere in [
        AccessScope::In(ns("data")),
        AccessScope::In(ns("shopping")),
        AccessScope::ClusterWide,
    ] {
        assert_eq!(may(Role::Reader, elsewhere), denied());
    }
    assert_eq!(may(Role::Operator, AccessScope::In(ns("shop"))), denied());
    let admin = certified("admin", Role::Admin);
    assert_eq!(
        refused(&world, &admin, Role::Operator, &AccessScope::ClusterWide),
        None
    );
    let anonymous = refused(
        &world,
        &Requester::Anonymous(None),
        Role::Reader,
        &AccessScope::Unscoped,
    );
    assert_eq!(anonymous, unauthenticated());
}

#[test]
fn grants_extend_the_role_of_a_token_until_they_are_revoked() {
    let mut world = World::new();
    let (alice, _) = with_token(&mut world, "alice", Role::Reader, None);
    let shop = AccessScope::In(ns("shop/checkout"));
    assert_eq!(refused(&world, &alice, Role::Operator, &shop), denied());
    world.done(grant("alice", Role::Operator, Some("shop")));
    world.done(grant("alice", Role::Operator, Some("data")));
    assert_eq!(refused(&world, &alice, Role::Operator, &shop), None);
    assert_eq!(
        refused(&world, &alice, Role::Operator, &AccessScope::ClusterWide),
        denied()
    );
    world.done(revoke("alice", Some("shop")));
    assert_eq!(refused(&world, &alice, Role::Operator, &shop), denied());
    let data = AccessScope::In(ns("data"));
    assert_eq!(refused(&world, &alice, Role::Operator, &data), None);
    world.done(revoke("alice", None));
    assert_eq!(refused(&world, &alice, Role::Operator, &data), denied());
    assert_eq!(refused(&world, &alice, Role::Reader, &data), None);
    assert_eq!(
        world.refused(revoke("alice", None)).code,
        Code::GrantRefused
    );
}

#[test]
fn a_grant_to_a_tokens_name_does_not_extend_it_beyond_its_namespace() {
    let mut world = World::new();
    world.done(grant("bob", Role::Admin, None));
    world.done(grant("eve", Role::Operator, Some("shop/checkout")));
    world.done(grant("eve", Role::Operator, Some("data")));
    let (bob, _) = with_token(&mut world, "bob", Role::Reader, Some("shop"));
    let (eve, _) = with_token(&mut world, "eve", Role::Reader, Some("shop"));
    let [shop, checkout, data] =
        ["shop", "shop/checkout", "data"].map(|it| AccessScope::In(ns(it)));
    assert_eq!(refused(&world, &bob, Role::Admin, &shop), None);
    assert_eq!(refused(&world, &bob, Role::Reader, &data), denied());
    assert_eq!(
        refused(&world, &bob, Role::Reader, &AccessScope::ClusterWide),
        denied()
    );
    assert_eq!(refused(&world, &eve, Role::Operator, &checkout), None);
    assert_eq!(refused(&world, &eve, Role::Operator, &shop), denied());
    assert_eq!(refused(&world, &eve, Role::Operator, &data), denied());
}

#[test]
fn node_roles_cannot_be_granted_and_nodes_get_no_grants() {
    let mut world = World::new();
    for bad in [
        grant("alice", Role::Agent, None),
        grant("alice", Role::Member, None),
        grant("agt_7", Role::Operator, None),
        grant("mbr_1", Role::Admin, None),
    ] {
        assert_eq!(world.refused(bad).code, Code::GrantRefused);
    }
    // A user of that name cannot bypass it either.
    world.done(grant("web", Role::Operator, None));
    let node = certified("web", Role::Agent);
    assert_eq!(
        refused(&world, &node, Role::Operator, &AccessScope::Unscoped),
        denied()
    );
}

#[test]
fn a_credential_is_validated_on_every_request() {
    let mut world = World::new();
    let (alice, token) = with_token(&mut world, "alice", Role::Admin, None);
    let (bob, _) = with_token(&mut world, "bob", Role::Reader, None);
    let agent = certified("agt_7", Role::Agent);
    world.done(grant("alice", Role::Operator, None));
    world.done(Command::RevokeToken(RevokeToken { token }));
    let place = AccessScope::Unscoped;
    assert_eq!(
        refused(&world, &alice, Role::Reader, &place),
        unauthenticated()
    );
    assert_eq!(refused(&world, &bob, Role::Reader, &place), None);
    assert_eq!(refused(&world, &agent, Role::Agent, &place), None);
    world.now = ClusterTime(1_000_000);
    assert_eq!(
        refused(&world, &bob, Role::Reader, &place),
        unauthenticated()
    );
    assert_eq!(
        refused(&world, &agent, Role::Agent, &place),
        unauthenticated()
    );
}

#[test]
fn a_change_authorized_under_outdated_rules_is_not_applied() {
    let mut world = World::new();
    world.done(grant("alice", Role::Admin, None));
    let weigh = |weight| {
        let namespace = ns("shop");
        Command::SetNamespace(SetNamespace { namespace, weight })
    };
    let asked = |world: &World, rules: u64, command| Entry {
        client: Some(("client".to_owned(), 1)),
        since: Some(ClusterTime(0)),
        asked: Some(RequestOrigin {
            rules_revision: rules,
            from: None,
            ..RequestOrigin::default()
        }),
        ..world.entry(Principal::new("alice", "cli"), command)
    };
    let before = world.state.rules;
    world.done(revoke("alice", None));
    let state = world.state.clone();
    let late = asked(&world, before, weigh(7));
    assert_eq!(world.apply_entry(&late), Reply::RulesChanged);
    assert!(is_unchanged(&state, &world.state));
    // The reply is not cached: once authorized again, it is a new request.
    let again = asked(&world, world.state.rules, weigh(7));
    assert!(matches!(world.apply_entry(&again), Reply::Done { .. }));
}

#[test]
fn users_of_a_provider_have_only_their_own_and_their_groups_grants() {
    let mut world = World::new();
    let proof = CallerCredential::Provided {
        groups: vec!["group:shop".parse().unwrap()],
        has_unlisted_groups: false,
        until: EXPIRES,
    };
    let alice = known("oidc:alice", proof);
    let set = |provider| Command::SetProvider(Box::new(SetProvider { provider }));
    let provider = Provider {
        issuer: "https://id.example.com".to_owned(),
        audience: "kelson".to_owned(),
        name_claim: "email".to_owned(),
        groups_claim: "groups".to_owned(),
        keys: KeySource::Discovered,
    };
    let plain = Provider {
        issuer: "id.example.com".to_owned(),
        ..provider.clone()
    };
    assert_eq!(world.refused(set(Some(plain))).code, Code::GrantRefused);
    world.done(set(Some(provider)));
    let (shop, data) = (AccessScope::In(ns("shop")), AccessScope::In(ns("data")));
    assert_eq!(refused(&world, &alice, Role::Reader, &shop), denied());
    world.done(grant("group:shop", Role::Operator, Some("shop")));
    world.done(grant("oidc:alice", Role::Reader, Some("data")));
    // That name belongs to another subject.
    world.done(grant("alice", Role::Admin, None));
    assert_eq!(refused(&world, &alice, Role::Operator, &shop), None);
    assert_eq!(refused(&world, &alice, Role::Operator, &data), denied());
    assert_eq!(refused(&world, &alice, Role::Reader, &data), None);
    let who = "group:shop".parse().unwrap();
    world.done(Command::LockOut(LockOut { who }));
    let locked_out = Some(Code::LockedOut.into());
    assert_eq!(refused(&world, &alice, Role::Reader, &data), locked_out);
    let proof = CallerCredential::Provided {
        groups: Vec::new(),
        has_unlisted_groups: true,
        until: EXPIRES,
    };
    let overage = known("oidc:alice", proof);
    assert_eq!(refused(&world, &overage, Role::Reader, &data), locked_out);
    let who = "group:shop".parse().unwrap();
    world.done(Command::Unlock(Unlock { who }));
    assert_eq!(refused(&world, &overage, Role::Reader, &data), None);
    world.done(set(None));
    assert_eq!(
        refused(&world, &alice, Role::Reader, &data),
        unauthenticated()
    );
}

#[test]
fn a_locked_out_subject_is_denied_with_any_credential_until_unlocked() {
    let mut world = World::new();
    let (alice, _) = with_token(&mut world, "alice", Role::Admin, None);
    let same = certified("alice", Role::Admin);
    let agent = certified("agt_7", Role::Agent);
    let lock = |who: &str| {
        let who = who.parse().unwrap();
        Command::LockOut(LockOut { who })
    };
    let before = world.state.rules;
    world.done(lock("alice"));
    world.done(lock("agt_7"));
    assert!(world.state.rules > before);
    let locked_out = Some(Code::LockedOut.into());
    for (who, role) in [
        (&alice, Role::Reader),
        (&same, Role::Reader),
        (&agent, Role::Agent),
    ] {
        assert_eq!(
            refused(&world, who, role, &AccessScope::Unscoped),
            locked_out
        );
    }
    let who = "alice".parse().unwrap();
    world.done(Command::Unlock(Unlock { who }));
    assert_eq!(
        refused(&world, &alice, Role::Admin, &AccessScope::ClusterWide),
        None
    );
    assert_eq!(
        refused(&world, &agent, Role::Agent, &AccessScope::Unscoped),
        locked_out
    );
}

#[test]
fn a_restored_cluster_admits_its_first_administrator_and_its_new_members() {
    let mut world = World::new();
    let who = "admin".parse().unwrap();
    world.done(Command::LockOut(LockOut { who }));
    let admin = certified("admin", Role::Admin);
    assert!(refused(&world, &admin, Role::Admin, &AccessScope::ClusterWide).is_some());
    for name in ["mbr_2", "alice"] {
        let who = name.parse().unwrap();
        world.done(Command::LockOut(LockOut { who }));
    }
    world.state = world.state.restored_as("another", 1000, &[]);
    let locked = world.state.lockouts.keys().map(|name| name.as_str());
    assert_eq!(locked.collect::<Vec<_>>(), ["alice"]);
    assert!(refused(&world, &admin, Role::Admin, &AccessScope::ClusterWide).is_none());
}

#[test]
fn a_lockout_is_deleted_once_its_credentials_have_expired() {
    let mut world = World::new();
    let lock = |who: &str| {
        let who = who.parse().unwrap();
        Command::LockOut(LockOut { who })
    };
    world.done(lock("oidc:bob"));
    for number in 1..MAX_LOCKOUTS {
        quickly(&mut world, lock(&format!("person-{number}")));
    }
    assert_eq!(
        world.refused(lock("one-more")).code,
        Code::RequestLimitExceeded
    );
    world.now = ClusterTime(LOCKOUT_DURATION.0 + 10_000);
    world.done(lock("carol"));
    let left: Vec<&str> = world.state.lockouts.keys().map(Subject::as_str).collect();
    assert_eq!(left, ["carol", "oidc:bob"]);
}

#[test]
fn a_removed_member_learns_of_its_removal_and_is_denied_everything_else() {
    let mut world = World::new();
    let mut admitted = |name: &str| {
        let description = MemberDescription {
            name: name.to_owned(),
            address: format!("{name}:7460"),
            ..MemberDescription::default()
        };
        match world.apply(Command::AdmitMember(AdmitMember { description })) {
            Reply::Admitted { member } => member,
            other => panic!("not admitted: {other:?}"),
        }
    };
    let (_, member) = (admitted("first"), admitted("second"));
    let second = certified(&member.to_string(), Role::Member);
    let who: Subject = member.to_string().parse().unwrap();
    let lock = Command::LockOut(LockOut { who });
    assert_eq!(world.refused(lock).code, Code::GrantRefused);
    assert_eq!(
        refused(&world, &second, Role::Member, &AccessScope::ClusterWide),
        None
    );
    world.done(Command::RemoveMember(RemoveMember { member }));
    let may = |place| refused(&world, &second, Role::Member, &place);
    assert_eq!(may(AccessScope::ClusterWide), Some(Code::LockedOut.into()));
    assert_eq!(may(AccessScope::Unscoped), None);
}

#[test]
fn a_role_binding_is_reported_with_its_origin() {
    let mut world = World::new();
    let (_, token) = with_token(&mut world, "alice", Role::Reader, None);
    world.done(grant("alice", Role::Operator, Some("shop")));
    let who: Subject = "alice".parse().unwrap();
    let rights = rules(&world).rights_of(&who);
    let by = |role, place| {
        let binding = find_binding("alice", &rights, &[role], &place);
        binding.map(|right| right.map(|right| right.origin.clone()))
    };
    assert_eq!(
        by(Role::Reader, AccessScope::ClusterWide),
        Ok(Some(BindingOrigin::Token(token)))
    );
    let granted = Ok(Some(BindingOrigin::Grant(who.clone())));
    assert_eq!(by(Role::Operator, AccessScope::In(ns("shop"))), granted);
    let refusal = by(Role::Operator, AccessScope::In(ns("data"))).unwrap_err();
    assert_eq!(
        refusal.message,
        r#"permission denied: "alice" has no access to namespace "data" (role: operator in shop)"#
    );
    let refusal = by(Role::Admin, AccessScope::Unscoped).unwrap_err();
    assert_eq!(
        refusal.message,
        r#"permission denied: "alice" is reader and operator in shop, but the role admin is required"#
    );
}

#[test]
fn the_number_of_grants_is_limited() {
    let mut world = World::new();
    for number in 0..MAX_GRANTS {
        let who = format!("person-{number}");
        quickly(&mut world, grant(&who, Role::Reader, None));
    }
    let refusal = world.refused(grant("one-more", Role::Reader, None));
    assert_eq!(refusal.code, Code::RequestLimitExceeded);
    world.done(grant("person-7", Role::Operator, None));
    assert_eq!(world.state.grants.len(), MAX_GRANTS);
}

#[test]
fn a_user_is_identified_by_the_connection_and_a_member_forwards_the_principal() {
    let claimed = Principal::new("mallory", "cli");
    let named = certified("alice", Role::Operator).principal(claimed.clone());
    assert_eq!(named, Principal::new("alice", "cli"));
    assert_eq!(
        certified("mbr_1", Role::Member).principal(claimed.clone()),
        claimed
    );
}

#[test]
fn the_principal_includes_the_token_id_whatever_its_bearer_claims() {
    let bearer = known("alice", CallerCredential::Token(TokenId(7)));
    let named = bearer.principal(Principal::new("alice", "cli"));
    assert_eq!(named.to_string(), "alice (tok_7, cli)");
    for via in ["tok_3", "git", &"x".repeat(200)] {
        let named = bearer.principal(Principal::new("alice", via));
        assert!(named.via.starts_with("tok_7, "), "{named}");
    }
}
