#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;

use kelson_model::id::{Index, MemberId};
use kelson_model::member::MemberDescription;
use kelson_model::principal::Principal;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::command::{AdmitMember, Command, DismissMember};
use kelson_state::{Entry, Reply, apply};

use super::*;

const HTTP: &str = include_str!("routes.rs");
const PROTOS: &[&str] = &[
    include_str!("../../../proto/kelson/v1/agents.proto"),
    include_str!("../../../proto/kelson/v1/discovery.proto"),
    include_str!("../../../proto/kelson/v1/kernel.proto"),
    include_str!("../../../proto/kelson/v1/members.proto"),
    include_str!("../../../proto/kelson/v1/relay.proto"),
];

fn certified(role: Role) -> Who {
    certified_as("somebody", role)
}

fn certified_as(name: &str, role: Role) -> Who {
    let proof = Proof::Certificate {
        role,
        from: WallTime(0),
        until: WallTime(1),
    };
    Who::Known(Known {
        name: name.to_owned(),
        proof,
        from: [127, 0, 0, 1].into(),
    })
}

fn rules(state: &State) -> Rules<'_> {
    Rules {
        state,
        now: ClusterTime(1),
        wall: WallTime(1),
    }
}

/// A state whose second member was removed.
fn without_the_second() -> State {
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
    let dismiss = Command::DismissMember(DismissMember { member });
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

/// The routes that let somebody through to what is in one place.
fn open_to(who: &Who, place: &Place) -> Vec<&'static str> {
    let state = State::default();
    let rules = rules(&state);
    let open = |route: &&Route| rules.allow(who, route.roles, place).is_ok();
    ROUTES.iter().filter(open).map(|route| route.path).collect()
}

fn place(text: &str) -> Place {
    Place::In(text.parse().unwrap())
}

#[test]
fn every_route_of_the_router_and_of_the_services_stands_in_the_table_and_nothing_else() {
    let quoted = HTTP.split(".route(").skip(1);
    let mut served: BTreeSet<String> = quoted
        .map(|rest| rest.split('"').nth(1).unwrap().to_owned())
        .collect();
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
fn a_machine_asks_for_what_is_its_own_and_for_nothing_of_people() {
    let open = open_to(&certified(Role::Agent), &Place::Everywhere);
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
        "/kelson.v1.Secrets/Get",
    ];
    assert_eq!(open, own);
}

#[test]
fn who_has_shown_nothing_learns_that_a_member_lives_and_nothing_else() {
    assert_eq!(
        open_to(&Who::Stranger(None), &Place::Nowhere),
        ["/healthz", "/readyz", "/v1/authorities", "/v1/enrol"]
    );
}

#[test]
fn a_member_is_believed_who_has_asked_it_and_nobody_else_is() {
    let alice = certified(Role::Operator);
    let mut headers = HeaderMap::new();
    vouch(&alice, &mut headers);
    let state = without_the_second();
    let vouched = |who, headers: &HeaderMap| super::vouched(&rules(&state), who, headers);
    let third = certified_as("mbr_3", Role::Member);
    assert_eq!(vouched(third.clone(), &headers), alice);
    for other in [
        certified_as("mbr_2", Role::Member),
        certified(Role::Admin),
        certified(Role::Agent),
        Who::Stranger(None),
    ] {
        assert_eq!(vouched(other.clone(), &headers), other);
    }
    headers.insert(ASKER, HeaderValue::from_static("{"));
    assert_eq!(vouched(third, &headers), Who::Stranger(None));
}

#[test]
fn a_member_that_was_removed_opens_no_session_and_reads_nothing() {
    let (state, removed) = (without_the_second(), certified_as("mbr_2", Role::Member));
    let open = ROUTES.iter().filter(|route| {
        let (roles, place) = wanted(&Method::GET, &Uri::from_static(route.path), &state);
        !roles.is_empty() && rules(&state).allow(&removed, roles, &place).is_ok()
    });
    let open = open.map(|route| route.path);
    let (of_log, others): (Vec<_>, Vec<_>) = open.partition(|path| path.contains(".Members/"));
    assert!(!of_log.is_empty(), "it is told that it was removed");
    assert_eq!(others, ["/kelson.v1.Relay/Hold"]);
}

#[test]
fn what_an_address_names_decides_where_a_route_looks() {
    let state = State::default();
    let at = |scope, uri: &str| place_of(scope, &uri.parse().unwrap(), &state);
    assert_eq!(at(Scope::Namespace, "/x?namespace=shop"), place("shop"));
    assert_eq!(at(Scope::Namespace, "/x"), Place::Everywhere);
    assert_eq!(at(Scope::Object, "/x?name=web"), place("default"));
    assert_eq!(at(Scope::MaybeObject, "/x"), Place::Everywhere);
    assert_eq!(at(Scope::MaybeObject, "/x?namespace=shop"), place("shop"));
    assert_eq!(
        at(Scope::MaybeObject, "/x?namespace=shop&name=web"),
        place("shop")
    );
    // What cannot be read, or is not there, is nobody's own.
    assert_eq!(at(Scope::Namespace, "/x?namespace=%2F"), Place::Everywhere);
    assert_eq!(at(Scope::Task, "/x?task=tsk_9"), Place::Everywhere);
}
