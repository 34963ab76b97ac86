#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;

use kelson_model::id::{Index, MemberId};
use kelson_model::member::MemberDescription;
use kelson_model::principal::Principal;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::authz::{CallerCredential, Known};
use kelson_state::command::{AdmitMember, Command, RemoveMember};
use kelson_state::{Entry, Reply, apply};

use super::*;

const PROTOS: &[&str] = &[
    include_str!("../../../../crates/proto/kelson/v1/agents.proto"),
    include_str!("../../../../crates/proto/kelson/v1/discovery.proto"),
    include_str!("../../../../crates/proto/kelson/v1/kernel.proto"),
    include_str!("../../../../crates/proto/kelson/v1/members.proto"),
    include_str!("../../../../crates/proto/kelson/v1/relay.proto"),
];

fn certified(role: Role) -> Requester {
    certified_as("somebody", role)
}

fn certified_as(name: &str, role: Role) -> Requester {
    let proof = CallerCredential::Certificate {
        role,
        from: WallTime(0),
        until: WallTime(1),
    };
    Requester::Known(Known {
        name: name.to_owned(),
        proof,
        from: [127, 0, 0, 1].into(),
    })
}

fn rules(state: &State) -> Authorizer<'_> {
    Authorizer {
        state,
        now: ClusterTime(1),
        wall: WallTime(1),
    }
}

/// A state whose second member was removed.
fn state_with_removed_member() -> State {
    let admit = |name: &str| {
        Command::AdmitMember(AdmitMember {
            description: MemberDescription {
                name: name.to_owned(),
                address: format!("{name}:1"),
                ..MemberDescription::default()
            },
        })
    };
    let member = MemberId(2);
    let dismiss = Command::RemoveMember(RemoveMember { member });
    let mut state = State::default();
    for (place, command) in (1..).zip([admit("b"), admit("c"), dismiss]) {
        let entry = Entry {
            principal: Principal::kernel(),
            at: ClusterTime(place),
            wall: WallTime(place),
            term: 1,
            client: None,
            since: None,
            asked: None,
            command,
        };
        let reply = apply(&mut state, Index(place), &entry);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
    state
}

/// The routes that a caller may use in a scope.
fn allowed_routes(who: &Requester, place: &AccessScope) -> Vec<&'static str> {
    let state = State::default();
    let rules = rules(&state);
    let open = |route: &&Route| rules.authorize(who, route.roles, place).is_ok();
    ROUTES.iter().filter(open).map(|route| route.path).collect()
}

fn place(text: &str) -> AccessScope {
    AccessScope::In(text.parse().unwrap())
}

#[test]
fn the_access_table_lists_exactly_the_http_and_grpc_routes() {
    let paths = crate::api::routes::routes().map(|it| it.operation.path.to_owned());
    let mut served: BTreeSet<String> = paths.collect();
    for proto in PROTOS {
        for service in proto.split("\nservice ").skip(1) {
            let name = service.split([' ', '{']).next().unwrap();
            let body = service.split("\n}").next().unwrap();
            for rpc in body.split("rpc ").skip(1) {
                let method = rpc.split(['(', ' ']).next().unwrap();
                served.insert(format!("/kelson.v1.{name}/{method}"));
            }
        }
    }
    assert!(served.len() > 20, "{served:?}");
    let listed: BTreeSet<String> = ROUTES.iter().map(|route| route.path.to_owned()).collect();
    assert_eq!(listed, served);
    assert_eq!(ROUTES.len(), listed.len(), "a route stands there twice");
}

#[test]
fn nodes_can_call_node_routes_but_not_user_routes() {
    let open = allowed_routes(&certified(Role::Agent), &AccessScope::ClusterWide);
    let own = [
        "/healthz",
        "/readyz",
        "/v1/authorities",
        "/v1/authorities/followed",
        "/v1/cluster/replacement",
        "/v1/cluster/program",
        "/v1/renew",
        "/v1/enrol",
        "/kelson.v1.Kernel/GetBlob",
        "/kelson.v1.Agents/Session",
        "/kelson.v1.Agents/Rack",
        "/kelson.v1.Discovery/Watch",
        "/kelson.v1.Discovery/AwaitRemoval",
        "/kelson.v1.Configuration/Poll",
        "/kelson.v1.Secrets/Get",
        "/kelson.v1.Certificates/Issue",
        "/kelson.v1.Certificates/Poll",
    ];
    assert_eq!(open, own);
}

#[test]
fn anonymous_callers_can_call_only_public_routes() {
    assert_eq!(
        allowed_routes(&Requester::Anonymous(None), &AccessScope::Unscoped),
        ["/healthz", "/readyz", "/v1/authorities", "/v1/enrol"]
    );
}

#[test]
fn only_members_can_forward_a_caller_identity() {
    let alice = certified(Role::Operator);
    let mut headers = HeaderMap::new();
    set_forwarded_caller(&alice, &mut headers);
    let state = state_with_removed_member();
    let vouched = |who, headers: &HeaderMap| super::forwarded_caller(&rules(&state), who, headers);
    let third = certified_as("mbr_3", Role::Member);
    assert_eq!(vouched(third.clone(), &headers), alice);
    for other in [
        certified_as("mbr_2", Role::Member),
        certified(Role::Admin),
        certified(Role::Agent),
        Requester::Anonymous(None),
    ] {
        assert_eq!(vouched(other.clone(), &headers), other);
    }
    headers.insert(CALLER_HEADER, HeaderValue::from_static("{"));
    assert_eq!(vouched(third, &headers), Requester::Anonymous(None));
}

#[test]
fn a_member_that_was_removed_opens_no_session_and_reads_nothing() {
    let (state, removed) = (
        state_with_removed_member(),
        certified_as("mbr_2", Role::Member),
    );
    let open = ROUTES.iter().filter(|route| {
        let (roles, place) = required_access(&Method::GET, &Uri::from_static(route.path), &state);
        !roles.is_empty() && rules(&state).authorize(&removed, roles, &place).is_ok()
    });
    let open = open.map(|route| route.path);
    let (of_log, others): (Vec<_>, Vec<_>) = open.partition(|path| path.contains(".Members/"));
    assert!(!of_log.is_empty(), "it is told that it was removed");
    assert_eq!(others, ["/kelson.v1.Relay/Hold"]);
}

#[test]
fn the_uri_determines_the_authorization_scope() {
    let state = State::default();
    let at = |scope, uri: &str| resolve_scope(scope, &uri.parse().unwrap(), &state);
    assert_eq!(at(Scope::Namespace, "/x?namespace=shop"), place("shop"));
    assert_eq!(at(Scope::Namespace, "/x"), AccessScope::ClusterWide);
    assert_eq!(at(Scope::Object, "/x?name=web"), place("default"));
    assert_eq!(at(Scope::MaybeObject, "/x"), AccessScope::ClusterWide);
    assert_eq!(at(Scope::MaybeObject, "/x?namespace=shop"), place("shop"));
    assert_eq!(
        at(Scope::MaybeObject, "/x?namespace=shop&name=web"),
        place("shop")
    );
    // An unparsable or missing target belongs to no namespace.
    assert_eq!(
        at(Scope::Namespace, "/x?namespace=%2F"),
        AccessScope::ClusterWide
    );
    assert_eq!(at(Scope::Task, "/x?task=tsk_9"), AccessScope::ClusterWide);
}
