//! Routes: host ownership, the grant, manual edits, and frameworks with a kind of that name.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::object::{DesiredObject, Health, ObjectKey};
use kelson_model::request::SetField;
use kelson_model::time::WallTime;
use kelson_state::command::{Command, RecordAcme, RecordRouteStatuses, activation_error};
use kelson_state::object::Status;
use kelson_state::record::{AcmeRecord, IssuedCertificate};
use kelson_state::report::object_status;
use kelson_state::version::CLUSTER_VERSION;
use serde_json::json;

use crate::support::frameworks::{activate_framework, from_git, world_with};
use crate::support::sources::{SHOP, accept, declaring, shop_in, with_shop};
use crate::support::world::{World, desired, ns, refused};

fn key(namespace: &str) -> ObjectKey {
    ObjectKey::new("Route", ns(namespace), "web")
}

fn route(namespace: &str, host: &str) -> DesiredObject {
    let rule = json!({"path": "/", "service": "web", "port": "http"});
    desired(&key(namespace), json!({"hosts": [host], "rules": [rule]}))
}

fn upgraded(mut world: World) -> World {
    world.raise(CLUSTER_VERSION);
    world
}

fn healthy(generation: u64) -> Command {
    let status = Status {
        generation,
        health: Health::Healthy,
        ..Status::default()
    };
    Command::RecordRouteStatuses(RecordRouteStatuses {
        statuses: vec![(key("shop"), status)],
    })
}

/// Samples for the codec's tests.
pub(crate) fn commands() -> [Command; 2] {
    let record = AcmeRecord {
        directory: "https://ca.test/dir".to_owned(),
        thumbprint: "thumbprint".to_owned(),
        encrypted: "ciphertext".to_owned(),
        key_id: "0123456789abcdef".to_owned(),
        failure: None,
        certificate: Some(IssuedCertificate {
            hosts: vec!["shop.test".to_owned()],
            not_before: WallTime(1),
            not_after: WallTime(2),
        }),
    };
    [
        healthy(1),
        Command::RecordAcme(RecordAcme {
            owner: key("shop"),
            record: Some(Arc::new(record)),
        }),
    ]
}

#[test]
fn a_namespace_cannot_take_the_host_of_another() {
    for (first, second, conflicts) in [
        ("a.test", "a.test", true),
        ("*.a.test", "www.a.test", true),
        ("www.a.test", "*.a.test", true),
        ("*", "*", true),
        ("*", "localhost", false),
        ("*.a.test", "a.test", false),
        ("*.a.test", "x.y.a.test", false),
    ] {
        let mut world = World::new();
        world.commit(vec![route("bank", first)], Vec::new());
        let command = world.stage("other", vec![route("shop", second)], Vec::new());
        if conflicts {
            let refusal = world.refused(command);
            assert_eq!(refusal.code, Code::BadRoute);
            assert!(!refusal.message.contains("bank"));
            world.commit(vec![route("shop", second)], vec![key("bank")]);
        } else {
            world.done(command);
        }
    }
}

#[test]
fn a_declared_source_needs_a_grant_for_routes() {
    let mut world = with_shop(json!({}));
    let command = world.stage(SHOP, vec![route("shop", "a.test")], Vec::new());
    assert_eq!(world.refused(command).code, Code::BeyondRights);
    let granted = json!({"may": {"kinds": ["*", "Route"]}});
    world.commit(vec![declaring("Source", "shop", granted)], Vec::new());
    accept(&mut world, SHOP, vec![route("shop", "a.test")]);
    assert_eq!(world.state.routes().count(), 1);
}

#[test]
fn an_environment_without_permissions_has_the_route_grants_of_its_declarer() {
    let is_accepted = |mut world: World, declarer: &str, spec| {
        accept(
            &mut world,
            declarer,
            vec![declaring("Environment", "qa", spec)],
        );
        let command = world.stage("Environment/qa", vec![route("shop", "a.test")], Vec::new());
        !matches!(world.apply(command), kelson_state::Reply::Refused(_))
    };
    let plain = || json!({"overlay": "qa"});
    let shop = |kinds| with_shop(json!({"may": {"kinds": kinds}}));
    assert!(is_accepted(World::new(), "dev", plain()));
    assert!(is_accepted(
        shop(json!(["*", "Environment", "Route"])),
        SHOP,
        plain()
    ));
    assert!(!is_accepted(
        shop(json!(["*", "Environment"])),
        SHOP,
        plain()
    ));
    assert!(!is_accepted(World::at(4), "dev", plain()));
    let limited = json!({"overlay": "qa", "may": {"namespaces": ["shop"]}});
    assert!(!is_accepted(World::new(), "dev", limited));
    let foreign = json!({"overlay": "qa", "source": "shop"});
    assert!(!is_accepted(with_shop(json!({})), "dev", foreign));
}

#[test]
fn manual_edits_are_validated_and_only_an_administrator_changes_hosts() {
    let mut world = World::new();
    world.commit(
        vec![route("bank", "b.test"), route("shop", "s.test")],
        Vec::new(),
    );
    world.set_manually(&key("bank"), "/spec/hosts/0", json!("c.test"));
    for (path, value, role) in [
        ("/spec/hosts/0", json!("b.test"), Role::Admin),
        ("/spec/hosts", json!(["c.test"]), Role::Admin),
        ("/spec/hosts/0", json!("B.test."), Role::Admin),
        ("/spec/rules", json!(7), Role::Operator),
    ] {
        assert_eq!(
            refused(world.set_manually(&key("shop"), path, value.clone())).code,
            Code::BadRoute
        );
        let edit = Command::SetField(SetField {
            object: key("shop"),
            path: path.to_owned(),
            value,
        });
        assert_eq!(edit.required_role(&world.state).unwrap().0, role);
    }
}

#[test]
fn a_route_waits_for_version_3_and_for_a_status_of_its_generation() {
    let mut world = shop_in(World::at(2), json!({}));
    world.commit(vec![route("shop", "a.test")], Vec::new());
    let status = |world: &World| object_status(&world.state, &world.object(&key("shop")));
    assert_eq!(status(&world).reason.as_deref(), Some("ClusterVersion"));
    assert_eq!(world.state.routes().count(), 0);
    let mut world = upgraded(world);
    world.commit(vec![route("shop", "b.test")], Vec::new());
    for (generation, health) in [(1, Health::Progressing), (2, Health::Healthy)] {
        world.done(healthy(generation));
        assert_eq!(status(&world).health, health);
    }
}

#[test]
fn a_framework_keeps_its_kind_route_but_cannot_displace_routes_in_use() {
    let framework = from_git("buses", "Route");
    let mut world = World::at(2);
    world.commit(vec![desired(&framework.key, json!({}))], Vec::new());
    activate_framework(&mut world, &framework);
    let mut world = upgraded(world);
    world.commit(vec![declaring("Source", "shop", json!({}))], Vec::new());
    accept(&mut world, SHOP, vec![route("shop", "Not a host")]);
    assert!(world.object(&key("shop")).workload.is_some());
    assert_eq!(world.state.routes().count(), 0);
    assert_eq!(activation_error(&world.state, &framework), None);

    let mut world = world_with(&[&framework]);
    world.commit(vec![route("bank", "b.test")], Vec::new());
    let (_, why) = activation_error(&world.state, &framework).unwrap();
    assert!(why.contains("built-in kind"), "{why}");

    let tenant = json!({"may": {"namespaces": ["shop"], "kinds": ["Framework"]}});
    let mut world = shop_in(World::at(2), tenant);
    accept(&mut world, SHOP, vec![desired(&framework.key, json!({}))]);
    assert_eq!(activation_error(&world.state, &framework), None);
    let (_, why) = activation_error(&upgraded(world).state, &framework).unwrap();
    assert!(why.contains("all namespaces"), "{why}");
}

#[test]
fn tcp_ports_and_foreign_authentication_need_version_4_and_a_grant() {
    let tcp = |port: u16| json!({"tcp": [{"listen": port, "service": "db", "port": "sql"}]});
    let auth = |url: &str| {
        let rule = json!({"path": "/", "service": "web", "port": "http"});
        json!({"hosts": ["a.test"], "rules": [rule], "access": {"forwardAuth": {"url": url}}})
    };
    let edit = |path: &str, value| {
        Command::SetField(SetField {
            object: key("shop"),
            path: path.to_owned(),
            value,
        })
    };
    let mut world = shop_in(World::at(3), json!({"may": {"kinds": ["*", "Route"]}}));
    accept(&mut world, SHOP, vec![route("shop", "a.test")]);
    let early = kelson_state::codec::check_cluster_version(
        &edit("/spec/ingressPool", json!("edge")),
        &world.state,
    );
    assert_eq!(early.unwrap_err().code, Code::ClusterVersionTooLow);
    world.raise(CLUSTER_VERSION);
    for (url, role) in [
        ("http://sso/", Role::Operator),
        ("https://sso.test/", Role::Admin),
    ] {
        let command = edit("/spec/access", json!({"forwardAuth": {"url": url}}));
        assert_eq!(command.required_role(&world.state).unwrap().0, role);
    }
    let may =
        json!({"kinds": ["*", "Route"], "tcpPorts": [5432], "authUrls": ["https://sso.test/auth"]});
    world.commit(
        vec![declaring("Source", "shop", json!({"may": may}))],
        Vec::new(),
    );
    for (spec, refusal) in [
        (auth("http://sso.shop.kelson.internal/"), None),
        (auth("https://sso.test/auth?group=a"), None),
        (
            auth("http://sso.bank.kelson.internal/"),
            Some(Code::BeyondRights),
        ),
        (auth("https://sso.test/authors"), Some(Code::BeyondRights)),
        (auth("https://sso.test/auth/../x"), Some(Code::BadRoute)),
        (tcp(5433), Some(Code::BeyondRights)),
        (tcp(5432), None),
    ] {
        let command = world.stage(SHOP, vec![desired(&key("shop"), spec)], Vec::new());
        if let Some(code) = refusal {
            assert_eq!(world.refused(command).code, code);
        } else {
            world.done(command);
        }
    }
    let moved = edit("/spec/tcp/0/listen", json!(5433));
    assert_eq!(moved.required_role(&world.state).unwrap().0, Role::Admin);
    let taken = world.stage("other", vec![desired(&key("bank"), tcp(5432))], Vec::new());
    assert!(world.refused(taken).message.contains("TCP port 5432"));
}
