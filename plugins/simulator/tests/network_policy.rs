//! Network policy in validation, placement, status, `why` and `plan`.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::AgentDescription;
use kelson_model::capability::Capability;
use kelson_model::discovery::HOST_ID;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::node_health::{ConditionKind, NodeCondition};
use kelson_model::object::DesiredObject;
use kelson_model::policy_check::{Flow, Identity};
use kelson_model::preview::PlanRequest;
use kelson_model::quantity::Millis;
use kelson_model::task_network::{Block, ROUTED};
use kelson_model::template::Protocol;
use kelson_model::time::WallTime;
use kelson_scheduling::explain::connection::explain_connection;
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::preview::Fork;
use kelson_scheduling::preview::connections::PolicyImpact;
use kelson_simulator::object;
use kelson_state::command::{Command, RecordNodeHealth, RecordUnknownTasks};
use kelson_state::policy::{identity_of, unmanaged_identity};
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};

/// `m1` and `m2` are root agents, `m3` is rootless, and `m4` lacks nftables.
fn world() -> World {
    let mut world = World::new(Way::Warm, 4);
    for number in 1..=4 {
        let mut node =
            AgentDescription::clone(&world.cluster.state.agents[&AgentId(number)].description);
        node.address = format!("192.0.2.{number}");
        node.attributes
            .insert(HOST_ID.to_owned(), number.to_string());
        node.attributes
            .extend((number < 3).then(|| (ROUTED.to_owned(), "true".to_owned())));
        node.attributes
            .retain(|name, _| number < 4 || name != Capability::TASK_NETWORK.attribute);
        world.cluster.attach_as(node).unwrap();
    }
    accept(
        &mut world,
        object("Cluster", "default", "main", json!({"network": {}})).unwrap(),
    );
    world
}

fn accept(world: &mut World, object: DesiredObject) {
    world.cluster.accept(vec![object], Vec::new()).unwrap();
    world.go();
    world.wait(10);
}

fn service(
    world: &World,
    namespace: &str,
    name: &str,
    node: &str,
    network: &Value,
) -> DesiredObject {
    let spec = json!({
        "run": {"image": "a"},
        "ports": [{"name": "sql", "containerPort": 5432}],
        "placement": {"constraints": [{"attribute": "machine", "like": node}]},
        "network": network,
    });
    object(
        "Service",
        namespace,
        name,
        world.judge("Service", &spec).unwrap(),
    )
    .unwrap()
}

fn run(world: &mut World, name: &str, node: &str, network: &Value) {
    accept(world, service(world, "default", name, node, network));
}

fn namespace(name: &str, network: &Value) -> DesiredObject {
    object("Namespace", "default", name, json!({"network": network})).unwrap()
}

fn task(world: &World, name: &str) -> Identity {
    let state = &world.cluster.state;
    let mut tasks = state.live_tasks_of(state.objects[&key(name)].workload.unwrap());
    let why = explain_object(state, world.cluster.memory(), &key(name), world.cluster.now);
    let task = tasks.next();
    assert!(task.is_some(), "{name} has no task: {why:?}");
    identity_of(state, task.unwrap()).unwrap()
}

#[track_caller]
fn assert_why(world: &World, from: &str, to: &str, expected: &[&str]) {
    let state = &world.cluster.state;
    let (is_reachable, lines) =
        explain_connection(state, &state.objects[&key(from)], &to.parse().unwrap());
    let text = Vec::from_iter(
        lines
            .iter()
            .map(|it| format!("{}: {}", it.reason, it.message)),
    )
    .join("\n");
    assert!(
        text.starts_with(expected[0]) && expected.iter().all(|it| text.contains(it)),
        "{text}"
    );
    assert_eq!(is_reachable, expected[0] == "Reachable");
}

fn status(world: &World, name: &str) -> String {
    let status = object_status(
        &world.cluster.state,
        &world.cluster.state.objects[&key(name)],
    );
    format!("{} {}", status.health, status.reason.unwrap_or_default())
}

#[test]
fn why_names_the_rule_or_the_broken_hop() {
    let (mut world, web) = (world(), "Service/web");
    run(&mut world, "web", "m1", &json!({}));
    run(&mut world, "far", "m3", &json!({}));
    run(&mut world, "idle", "none", &json!({}));
    run(
        &mut world,
        "db",
        "m2",
        &json!({"allowFrom": [{"workload": "Service/far"}, {"workload": web, "ports": ["sql"]}]}),
    );
    assert_why(
        &world,
        web,
        "db:5432",
        &["Reachable", "allowFrom[1] of Service default/db"],
    );
    run(
        &mut world,
        "peer",
        "m2",
        &json!({"resolvableHostname": true}),
    );
    assert_why(&world, web, "peer-0:5432", &["Reachable"]);
    assert_why(
        &world,
        web,
        "0.db.default.kelson-task.internal:sql",
        &["Reachable"],
    );
    assert_why(&world, web, "bd:5432", &["NoSuchName"]);
    assert_why(&world, web, "db:http", &["NoSuchPort", "5432 (sql)"]);
    assert_why(
        &world,
        web,
        "db:5432/udp",
        &["InboundDenied", "UndeclaredPort"],
    );
    assert_why(&world, web, "idle:5432", &["NoEndpoints"]);
    assert_why(
        &world,
        "Service/idle",
        "db:5432",
        &["InboundDenied", "NotRunning"],
    );
    assert_why(
        &world,
        "Service/far",
        "db:5432",
        &["InboundDenied", "agt_3 is not on the tunnel"],
    );
    assert_eq!(status(&world, "Service/db"), "Degraded UnidentifiedClient");

    let open = service(
        &world,
        "shop/eu",
        "api",
        "m2",
        &json!({"allowFrom": [{"namespace": "default"}]}),
    );
    accept(&mut world, open);
    assert_why(&world, web, "api.eu.shop:5432", &["Reachable"]);
    assert_why(
        &world,
        web,
        "api.eu.shop.kelson.internal:9000",
        &["PortClosed"],
    );
    accept(
        &mut world,
        namespace("shop", &json!({"allowFrom": [{"namespace": "shop"}]})),
    );
    assert_why(
        &world,
        web,
        "api.eu.shop:5432",
        &["InboundDenied: no rule in network.allowFrom of Namespace shop"],
    );

    run(
        &mut world,
        "web",
        "m1",
        &json!({"allowTo": [{"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"], "ports": [443]}]}),
    );
    assert_why(
        &world,
        web,
        "198.51.100.1:443",
        &["Reachable", "OutboundAllowed"],
    );
    assert_why(&world, web, "10.0.0.1:443", &["OutboundDenied"]);
    world.cluster.state = world.cluster.state.with_reader(&key(web).namespace);
    assert_why(
        &world,
        web,
        "api.eu.shop:5432",
        &[
            "OutboundDenied",
            "InboundDenied: by a network policy of another",
        ],
    );
}

#[test]
fn a_policy_restarts_no_task_and_places_new_ones_where_it_is_enforced() {
    let (mut world, closed) = (world(), json!({"allowFrom": []}));
    for (node, expected) in [("m1", "Healthy "), ("m4", "Degraded PolicyNotEnforced")] {
        let name = format!("Service/{node}");
        run(&mut world, node, node, &json!({}));
        let before = task(&world, &name);
        run(&mut world, node, node, &closed);
        assert_eq!(
            (task(&world, &name).task, &*status(&world, &name)),
            (before.task, expected)
        );
    }
    run(
        &mut world,
        "any",
        "m1|m3|m4",
        &json!({"allowFrom": [{"workload": "Service/typo"}]}),
    );
    assert_eq!(task(&world, "Service/any").agent, AgentId(1));
    assert_eq!(status(&world, "Service/any"), "Healthy RuleNamesNothing");

    accept(&mut world, namespace("default", &closed));
    run(
        &mut world,
        "named",
        "m3",
        &json!({"allowFrom": [{"ingress": true}]}),
    );
    run(&mut world, "pinned", "m4", &json!({}));
    world.commit(&[("Service/process", &json!({}))]);
    for (name, fix) in [
        ("Service/pinned", "install nftables"),
        ("Service/named", "only a root agent"),
        ("Service/process", "use `run.image`"),
    ] {
        let cluster = &world.cluster;
        let why = format!(
            "{:?}",
            explain_object(&cluster.state, cluster.memory(), &key(name), cluster.now)
        );
        assert!(world.tasks(name).is_empty() && why.contains(fix), "{why}");
    }
    world.cluster.check().unwrap();
}

#[test]
fn a_plan_asks_only_affected_agents_and_counts_each_connection_once() {
    let mut world = world();
    run(&mut world, "web", "m1", &json!({}));
    run(&mut world, "db", "m2", &json!({}));
    let (web, db) = (task(&world, "Service/web"), task(&world, "Service/db"));
    let flow = Flow {
        source: web.address.unwrap(),
        source_node: None,
        tasks_behind: None,
        is_ingress: false,
        destination: (db.address.unwrap(), 5432).into(),
        protocol: Protocol::Tcp,
    };
    let plan = |objects, prune| {
        let state = &world.cluster.state;
        let request = PlanRequest {
            source: state.sources.keys().next().unwrap().clone(),
            objects,
            prune,
        };
        let impact = PolicyImpact::new(
            Fork::new(state, world.cluster.now, WallTime(0)),
            &request,
            None,
        )
        .unwrap();
        let flows = Vec::from_iter(impact.agents().into_iter().map(|it| (it, flow, 3)));
        (
            flows.len(),
            String::from_iter(impact.cuts(&flows).iter().map(ToString::to_string)),
        )
    };
    let cut = |why| {
        format!("3 connections from Service default/web to port 5432 of Service default/db: {why}")
    };
    let with = |network| {
        plan(
            vec![service(&world, "default", "db", "m2", &network)],
            Vec::new(),
        )
    };
    assert_eq!(with(json!({"aliases": ["pg"]})), (0, String::new()));
    assert_eq!(
        with(json!({"allowFrom": [{"workload": "Service/web"}]})),
        (1, String::new())
    );
    assert_eq!(
        with(json!({"allowFrom": []})),
        (
            1,
            cut("no rule in network.allowFrom of Service default/db matches")
        )
    );
    assert_eq!(
        plan(
            vec![namespace(
                "default",
                &json!({"allowFrom": [], "allowTo": []})
            )],
            Vec::new()
        ),
        (
            2,
            cut("no rule in network.allowTo of Namespace default matches")
        )
    );
    assert_eq!(
        plan(Vec::new(), vec![db.workload]),
        (1, cut("the change deletes it"))
    );
}

#[test]
fn an_invalid_rule_is_reported_with_its_place_and_the_fix() {
    let world = World::new(Way::Warm, 0);
    for (rule, fix) in [
        (json!({}), "names nothing"),
        (json!({"workload": "web"}), "such as Service/web"),
        (json!({"cidr": "10.0.0.1/8"}), "use 10.0.0.0/8"),
        (json!({"cidr": "10.0.0.0/8", "namespace": "a"}), "split it"),
        (
            json!({"cidr": "10.0.0.0/8", "except": ["11.0.0.0/9"]}),
            "part of 10.0.0.0/8",
        ),
        (
            json!({"cidr": "10.0.0.0/8", "ports": ["http"]}),
            "use numbers",
        ),
        (json!({"namespace": "a", "ports": [70_000]}), "1 to 65535"),
    ] {
        let spec = json!({"run": {"image": "a"}, "network": {"allowTo": [rule]}});
        let error = world.judge("Service", &spec).unwrap_err();
        assert!(
            error.starts_with("/network/allowTo/0") && error.contains(fix),
            "{error}"
        );
    }
    let error = world
        .judge("Service", &json!({"network": {"allowFrom": []}}))
        .unwrap_err();
    assert!(error.contains("needs a container"), "{error}");
    let spec = json!({"run": {"image": "a"}, "network": {"allowFrom": [{"ingress": true, "ports": ["htp"]}]}});
    let error = world.judge("Service", &spec).unwrap_err();
    assert!(
        error.starts_with("/network/allowFrom/0/ports/0: the workload has no port"),
        "{error}"
    );
}

fn with_port(world: &World, port: &Value, network: &Value) -> DesiredObject {
    let mut db = service(world, "default", "db", "m2", &json!({}));
    let mut spec = db.spec.value();
    (spec["ports"], spec["network"]) = (json!([port]), network.clone());
    db.spec = spec.into();
    db
}

#[test]
fn a_plan_covers_changed_ports_and_ignores_stopped_tasks() {
    let (mut world, open) = (world(), json!({}));
    run(&mut world, "web", "m1", &open);
    let port = json!({"name": "sql", "containerPort": 5432, "publish": "node"});
    let published = with_port(&world, &port, &open);
    accept(&mut world, published);
    let (web, db) = (
        task(&world, "Service/web").address.unwrap(),
        task(&world, "Service/db"),
    );
    let sources = [web, Block::of(web).address(99), [198, 51, 100, 1].into()];
    let destination = (db.address.unwrap(), 5432).into();
    let flows = sources.map(|source| {
        (
            db.agent,
            Flow {
                source,
                source_node: None,
                is_ingress: false,
                destination,
                tasks_behind: None,
                protocol: Protocol::Tcp,
            },
            1,
        )
    });
    let by_name = json!({"allowFrom": [{"workload": "Service/web", "ports": ["pg"]}]});
    for (port, network, expected) in [
        (
            json!({"name": "sql", "containerPort": 5432}),
            &open,
            "198.51.100.1",
        ),
        (
            json!({"name": "sql", "containerPort": 5433, "publish": "node"}),
            &open,
            "Service default/web",
        ),
        (
            json!({"name": "sql", "containerPort": 5433, "servicePort": 5432, "publish": "node"}),
            &open,
            "",
        ),
        // The running task still calls that port `sql`.
        (
            json!({"name": "pg", "containerPort": 5432, "publish": "node"}),
            &by_name,
            "198.51.100.1",
        ),
    ] {
        let state = &world.cluster.state;
        let request = PlanRequest {
            source: state.sources.keys().next().unwrap().clone(),
            objects: vec![with_port(&world, &port, network)],
            prune: Vec::new(),
        };
        let impact = PolicyImpact::new(
            Fork::new(state, world.cluster.now, WallTime(0)),
            &request,
            None,
        )
        .unwrap();
        assert_eq!(impact.agents(), [db.agent].into());
        assert_eq!(
            String::from_iter(impact.cuts(&flows).into_iter().map(|it| it.from)),
            expected,
            "{port}"
        );
    }
}

#[test]
fn a_task_keeps_its_policy_when_its_template_moves_and_changes_or_is_removed() {
    let mut world = world();
    let db = |image| json!({"name": "db", "group": "g", "run": {"image": image}, "network": {"allowFrom": []}});
    let other = |name| json!({"name": name, "group": "g", "run": {"image": name}});
    let stateful = |world: &World, tasks: Value| {
        let spec = world
            .judge(
                "Stateful",
                &json!({"groups": [{"name": "g"}], "tasks": tasks}),
            )
            .unwrap();
        object("Stateful", "default", "a", spec).unwrap()
    };
    let first = stateful(&world, json!([db("old")]));
    accept(&mut world, first);
    for tasks in [
        json!([other("x"), db("new")]),
        json!([other("x"), other("y")]),
    ] {
        let next = stateful(&world, tasks);
        world.cluster.accept(vec![next], Vec::new()).unwrap();
        assert!(task(&world, "Stateful/a").is_protected);
    }
}

#[test]
fn a_server_is_degraded_while_a_failed_tunnel_hides_its_clients() {
    let mut world = world();
    run(&mut world, "web", "m1", &json!({}));
    run(
        &mut world,
        "db",
        "m2",
        &json!({"allowFrom": [{"namespace": "default"}]}),
    );
    for (reason, is_denied) in [
        ("ProbesFail", true),
        ("RangeOverlap", false),
        ("UsingFallbackPort", false),
    ] {
        let agent = AgentId(1);
        let report = RecordNodeHealth {
            agent,
            incarnation: world.cluster.state.agents[&agent].incarnation,
            conditions: vec![NodeCondition {
                kind: ConditionKind::TunnelUnavailable,
                reason: reason.to_owned(),
                message: String::new(),
                remedy: String::new(),
            }],
            probes: None,
        };
        world.cluster.apply(Command::RecordNodeHealth(report));
        assert_eq!(
            status(&world, "Service/db") == "Degraded UnidentifiedClient",
            is_denied
        );
        assert_why(
            &world,
            "Service/web",
            "db:5432",
            &[if is_denied {
                "InboundDenied"
            } else {
                "Reachable"
            }],
        );
    }
    assert_why(
        &world,
        "Service/web",
        "db:5432",
        &["Reachable", "UsingFallbackPort"],
    );
}

/// `web` with some fields replaced, and with access to these Services.
fn client(world: &World, fields: &Value, servers: &[&str]) -> DesiredObject {
    let rules = Value::from_iter(
        servers
            .iter()
            .map(|it| json!({"workload": format!("Service/{it}")})),
    );
    let mut web = service(world, "default", "web", "m1", &json!({"allowTo": rules}));
    let mut spec = web.spec.value();
    spec.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    web.spec = world.judge("Service", &spec).unwrap().into();
    web
}

/// Accepts a version without letting its rollout start.
fn stall(world: &mut World, fields: &Value, servers: &[&str]) {
    let web = client(world, fields, servers);
    world.cluster.accept(vec![web], Vec::new()).unwrap();
}

fn client_of_a(fields: &Value) -> World {
    let mut world = world();
    for name in ["a", "b", "c"] {
        run(&mut world, name, "m2", &json!({}));
    }
    let web = client(&world, fields, &["a"]);
    accept(&mut world, web);
    world.wait(60);
    world
}

fn reachable(world: &World) -> String {
    let state = &world.cluster.state;
    let web = &state.objects[&key("Service/web")];
    let is_open =
        |it: &&str| explain_connection(state, web, &format!("{it}:5432").parse().unwrap()).0;
    ["a", "b", "c"].into_iter().filter(is_open).collect()
}

#[test]
fn old_tasks_keep_their_rules_until_they_are_replaced() {
    let main = |image: &str| json!({"run": {"image": image}});
    let sidecar = |image: &str| json!({"sidecars": [{"name": "pool", "run": {"image": image}}]});
    for [old, new] in [["v1", "v2"].map(main), ["v1", "v2"].map(sidecar)] {
        let mut world = client_of_a(&old);
        stall(&mut world, &new, &["b"]);
        assert_eq!(reachable(&world), "ab");
        assert_why(
            &world,
            "Service/web",
            "a:5432",
            &["Reachable", "of the old tasks", "RevocationPending"],
        );
        assert_eq!(
            status(&world, "Service/web"),
            "Progressing RevocationPending"
        );
        (0..4).for_each(|_| world.wait(30));
        assert_eq!(reachable(&world), "b");
        assert_eq!(status(&world, "Service/web"), "Healthy ");
    }
}

#[test]
fn a_stuck_rollout_reports_the_kept_rules_and_a_change_of_the_lists_revokes_them_for_good() {
    let mut world = client_of_a(&json!({}));
    let before = world.tasks("Service/web");
    let mut new = json!({"resources": {"cpus": 100}});
    stall(&mut world, &new, &["b"]);
    (0..3).for_each(|_| world.wait(600));
    let said = world.status("Service/web");
    assert!(
        said.starts_with("Progressing NoOffers") && said.contains("to revoke it now"),
        "{said}"
    );
    for (servers, expected) in [(&["b"][..], "ab"), (&["c", "b"], "abc"), (&["b"], "b")] {
        // More generations than the history retains.
        for instances in 1..15 {
            new["instances"] = instances.into();
            stall(&mut world, &new, servers);
            assert_eq!(reachable(&world), expected);
        }
    }
    assert!(!world.status("Service/web").contains("revoke"));
    assert_eq!(world.tasks("Service/web"), before);
    world.cluster.check().unwrap();
}

#[test]
fn a_task_that_starts_after_a_rollback_has_the_rules_of_its_version() {
    let (mut world, web) = (client_of_a(&json!({})), "Service/web");
    let old = world.task(web, 0);
    let new = json!({"run": {"image": "v2"}, "update": {"progressDeadline": "1m"}});
    stall(&mut world, &new, &["b"]);
    // No agent starts the new task before the deadline.
    for _ in 0..10 {
        world.cluster.pass(Millis(20_000));
        world.turns();
    }
    world.go();
    assert!(
        world.cluster.state.objects[&key(web)].quarantine.is_some(),
        "{}",
        world.status(web)
    );
    world.exit(web, 0, 1);
    world.wait(600);
    assert_ne!(world.task(web, 0), old);
    assert_eq!(reachable(&world), "ab");
    assert!(world.status(web).contains("to revoke it now"));
}

#[test]
fn an_old_server_stays_open_on_its_old_port() {
    let mut world = world();
    let only = |port: u16| json!({"allowFrom": [{"workload": "Service/web", "ports": [port]}]});
    run(&mut world, "web", "m1", &json!({}));
    run(&mut world, "db", "m2", &only(5432));
    let next = with_port(
        &world,
        &json!({"name": "pg", "containerPort": 6432}),
        &only(6432),
    );
    world.cluster.accept(vec![next], Vec::new()).unwrap();
    assert_why(
        &world,
        "Service/web",
        "db:5432",
        &["Reachable", "RevocationPending"],
    );
    assert_why(&world, "Service/web", "db:9000", &["InboundDenied"]);
}

#[test]
fn a_plan_tells_an_immediate_cut_from_one_that_follows_the_rollout() {
    let (old, new) = (json!({}), json!({"run": {"image": "v2"}}));
    let mut world = client_of_a(&old);
    let flow = Flow {
        source: task(&world, "Service/web").address.unwrap(),
        source_node: None,
        tasks_behind: None,
        is_ingress: false,
        destination: (task(&world, "Service/a").address.unwrap(), 5432).into(),
        protocol: Protocol::Tcp,
    };
    let plan = |world: &World, fields: &Value| {
        let state = &world.cluster.state;
        let request = PlanRequest {
            source: state.sources.keys().next().unwrap().clone(),
            objects: vec![client(world, fields, &["b"])],
            prune: Vec::new(),
        };
        let fork = Fork::new(state, world.cluster.now, WallTime(0));
        let impact = PolicyImpact::new(fork, &request, None).unwrap();
        let flows = Vec::from_iter(impact.agents().into_iter().map(|it| (it, flow, 1)));
        let cuts = impact.cuts(&flows).into_iter().map(|it| it.message);
        Vec::from_iter(cuts.chain(impact.warnings().into_iter().map(|it| it.reason)))
    };
    let denial = "no rule in network.allowTo of Service default/web matches";
    let later = format!("once the old tasks are replaced, {denial}");
    assert_eq!(plan(&world, &old), [denial]);
    assert_eq!(plan(&world, &new), [later.as_str(), "RevocationPending"]);
    stall(&mut world, &new, &["b"]);
    assert_eq!(plan(&world, &old), [denial]);
}

#[test]
fn an_unmanaged_task_is_identified_only_at_an_address_that_is_its_alone() {
    let mut world = client_of_a(&json!({}));
    let [own, other] = ["Service/web", "Service/a"].map(|it| task(&world, it).address.unwrap());
    let (agent, ids) = (AgentId(1), [901, 902, 903].map(TaskId));
    let addresses = [
        Block::of(own).address(99),
        own,
        Block::of(other).address(99),
    ];
    let report = RecordUnknownTasks {
        agent,
        incarnation: world.cluster.state.agents[&agent].incarnation,
        tasks: ids
            .map(|it| (it, "b.1 of Service default/b".to_owned()))
            .into(),
        addresses: ids.into_iter().zip(addresses).collect(),
    };
    world.cluster.apply(Command::RecordUnknownTasks(report));
    let found = ids.map(|it| unmanaged_identity(&world.cluster.state, it));
    assert_eq!(
        found.map(|it| it.map(|it| (it.workload, it.ports[0].bound))),
        [Some((key("Service/b"), 5432)), None, None]
    );
}
