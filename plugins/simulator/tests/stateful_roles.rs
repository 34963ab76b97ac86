//! Statefuls with role checks, and the hooks before planned stops.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::id::TaskId;
use kelson_model::request::{DeclareGone, DeleteVolume, DrainAgent, Request};
use kelson_model::roles::RoleReport;
use kelson_model::task::TaskStatus;
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_simulator::{object, status};
use kelson_state::command::{AdvanceVolumes, Command, RecordTaskMessages};
use kelson_state::record::TaskMessageUpdate;
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::built_in::{Way, World, each_way, key};

pub(crate) const DB: &str = "Stateful/db";
/// The indexes of the templates in [`spec`].
const SERVER: u32 = 0;
const SWITCH: u32 = 1;
const FLUSH: u32 = 2;
const LEAVE: u32 = 3;

pub(crate) fn with_disks(world: &mut World, count: u32) {
    let plain = world.cluster.state.agents.values().next().cloned().unwrap();
    for number in 0..count {
        let mut agent = AgentDescription::clone(&plain.description);
        agent.name = format!("disk{}", world.cluster.state.index.0);
        agent
            .attributes
            .insert(VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned());
        agent
            .attributes
            .insert("zone".to_owned(), format!("z{}", number / 3));
        world.cluster.attach_as(agent).unwrap();
    }
}

pub(crate) fn server() -> Value {
    json!({"name": "server", "group": "db", "run": {"command": "v1"}, "resources": {"cpus": 3},
        "ports": [{"name": "sql"}], "readiness": {"tcp": {"port": "sql"}},
        "volumes": [{"name": "data", "size": "1Mi", "path": "data"}]})
}

pub(crate) fn drain(world: &mut World, slot: u32) {
    let agent = world
        .cluster
        .state
        .tasks
        .get(task(world, slot, SERVER))
        .unwrap()
        .agent();
    let drain = DrainAgent {
        agent,
        reason: String::new(),
        deadline: None,
    };
    world.cluster.request(Request::DrainAgent(drain)).unwrap();
}

fn spec(has_hooks: bool) -> Value {
    let hook =
        |name| json!({"name": name, "group": "db", "goal": "finish", "run": {"command": name}});
    let group = json!({"name": "db", "count": 3, "primary": {"switchover": "switch"}});
    let mut spec =
        json!({"groups": [group], "tasks": [server(), hook("switch")], "minHealthyTime": "1s"});
    spec["tasks"][0]["roleCheck"] = json!({"command": "role"});
    if has_hooks {
        spec["tasks"]
            .as_array_mut()
            .unwrap()
            .extend(["flush", "leave"].map(hook));
        spec["groups"][0]["beforeStop"] = json!("flush");
        spec["groups"][0]["decommission"] = json!("leave");
    }
    spec
}

fn running(world: &World, template: u32) -> Vec<(u32, TaskId)> {
    let mut all = world.tasks(DB);
    all.retain(|it| world.cluster.state.tasks.get(it.1).unwrap().template() == template);
    all
}

#[track_caller]
fn task(world: &World, slot: u32, template: u32) -> TaskId {
    let found = running(world, template).into_iter().find(|it| it.0 == slot);
    assert!(found.is_some(), "{}", world.status(DB));
    found.unwrap().1
}

/// Ends a hook, and returns one of its variables.
#[track_caller]
fn finish(world: &mut World, (slot, template): (u32, u32), code: i32, variable: &str) -> String {
    let id = task(world, slot, template);
    let value = world
        .cluster
        .state
        .tasks
        .get(id)
        .unwrap()
        .environment()
        .get(variable)
        .unwrap()
        .to_owned();
    world.cluster.exit(id, code);
    world.go();
    world.wait(2);
    value
}

fn report(world: &mut World, slot: u32, line: &str) {
    send_report(world, slot, &json!(RoleReport::parse(line)));
}

fn send_report(world: &mut World, slot: u32, report: &Value) {
    let (task, number) = (task(world, slot, SERVER), world.cluster.state.index.0);
    let agent = world.cluster.state.tasks.get(task).unwrap().agent();
    let messages = vec![json!({"kelson.role": report}).to_string()];
    let update = TaskMessageUpdate {
        task,
        first: number + 1,
        messages,
        acknowledged: 0,
        recorded: number,
    };
    world
        .cluster
        .apply(Command::RecordTaskMessages(RecordTaskMessages {
            agent,
            incarnation: 1,
            tasks: vec![update],
        }));
    world.go();
}

fn subset(world: &World, label: &str) -> Vec<u32> {
    world
        .cluster
        .state
        .services
        .values()
        .next()
        .unwrap()
        .subsets[label]
        .slots
        .clone()
}

fn roll_out(world: &mut World, spec: &Value) {
    world.commit(&[(DB, spec)]);
    (0..4).for_each(|_| world.wait(2));
}

fn deploy(world: &mut World, spec: &Value) {
    with_disks(world, 3);
    roll_out(world, spec);
    for (slot, line) in (0..).zip(["primary 1", "follower", "follower"]) {
        report(world, slot, line);
    }
    world.says(DB, "Healthy");
}

fn call(world: &mut World, verb: &str, member: &str) -> Result<(), String> {
    world.call_of("stateful", verb, json!({"name": "db", "member": member}))
}

#[test]
fn the_highest_epoch_is_the_primary_and_no_server_restarts() {
    each_way(1, |world| {
        deploy(world, &spec(false));
        let before = world.tasks(DB);
        report(world, 2, "primary 3");
        report(world, 0, "primary 2");
        assert_eq!(
            [subset(world, "primary"), subset(world, "followers")],
            [[2], [1]]
        );
        report(world, 0, "follower");
        report(world, 2, "none");
        assert!(subset(world, "primary").is_empty());
        world.says(DB, "Progressing Electing");
        world.wait(300);
        world.says(DB, "Degraded NoPrimary");
        assert_eq!(world.tasks(DB), before);
        world.cluster.crash(before[0].1, 1);
        world.wait(5);
        assert_eq!(
            world.tasks(DB),
            before,
            "the first primary restarts in place"
        );
    });
}

#[test]
fn promote_runs_the_switchover_and_gives_up_after_three_failures() {
    each_way(1, |world| {
        deploy(world, &spec(false));
        let before = world.tasks(DB);
        report(world, 2, "none");
        assert!(
            call(world, "promote", "db-2")
                .unwrap_err()
                .contains("force")
        );
        call(world, "promote", "db-1").unwrap();
        for _ in 0..3 {
            assert_eq!(finish(world, (1, SWITCH), 1, "PRIMARY_MEMBER"), "db-0");
        }
        world.says(DB, "Healthy");
        call(world, "promote", "db-1").unwrap();
        assert_eq!(finish(world, (1, SWITCH), 0, "FORCE"), "false");
        world.says(DB, "Progressing Switchover");
        report(world, 1, "primary 2");
        world.says(DB, "Healthy");
        assert_eq!(world.tasks(DB), before);
    });
}

#[test]
fn a_drain_tries_each_follower_and_then_runs_the_hook_on_another_node() {
    each_way(1, |world| {
        deploy(world, &spec(true));
        let before = world.tasks(DB);
        drain(world, 0);
        world.go();
        finish(world, (1, SWITCH), 1, "MEMBER");
        report(world, 2, "primary 2");
        assert_eq!(running(world, FLUSH), []);
        finish(world, (2, SWITCH), 0, "MEMBER");
        assert_eq!(finish(world, (0, FLUSH), 0, "STOP_REASON"), "drain");
        assert_eq!(world.tasks(DB), before);
    });
}

#[test]
fn a_drain_does_not_depose_a_successor_that_only_the_kernel_cannot_reach() {
    each_way(1, |world| {
        deploy(world, &spec(false));
        drain(world, 0);
        world.go();
        let hook = task(world, 1, SWITCH);
        let agent = world.cluster.state.tasks.get(hook).unwrap().agent();
        report(world, 0, "follower");
        world.set_agent(agent, AgentState::Unreachable);
        world.wait(20);
        assert!(running(world, SWITCH).iter().all(|it| it.1 == hook));

        world.set_agent(agent, AgentState::Ready);
        report(world, 1, "primary 2");
        world.wait(20);
        assert!(running(world, SWITCH).iter().all(|it| it.1 == hook));
        assert_eq!(subset(world, "primary"), [1]);
    });
}

#[test]
fn an_update_hands_the_role_over_before_it_stops_the_primary() {
    each_way(1, |world| {
        let mut spec = spec(true);
        deploy(world, &spec);
        let old = task(world, 0, SERVER);
        spec["tasks"][0]["roleCheck"]["interval"] = json!("2s");
        world.commit(&[(DB, &spec)]);
        for slot in [1, 2] {
            assert_eq!(finish(world, (slot, FLUSH), 0, "STOP_REASON"), "update");
            report(world, slot, "follower");
        }
        finish(world, (1, SWITCH), 0, "MEMBER");
        report(world, 1, "primary 2");
        assert_eq!(task(world, 0, SERVER), old);
        finish(world, (0, FLUSH), 0, "MEMBER");
        assert_ne!(task(world, 0, SERVER), old);
        world.says(DB, "Healthy");
    });
}

#[test]
fn a_scale_down_keeps_a_member_until_it_is_decommissioned() {
    each_way(1, |world| {
        let mut spec = spec(true);
        spec["tasks"][LEAVE as usize]["peers"] = json!(["db:sql"]);
        deploy(world, &spec);
        spec["groups"][0]["count"] = json!(2);
        world.commit(&[(DB, &spec)]);
        for _ in 0..3 {
            assert_eq!(finish(world, (2, LEAVE), 1, "STOP_REASON"), "scaleDown");
        }
        world.says(DB, "Degraded CrashLoop");
        let peers = finish(world, (2, LEAVE), 0, "PEERS_DB_SQL");
        assert_eq!(peers.matches(':').count(), 3, "{peers}");
        assert_eq!(running(world, SERVER).len(), 3);
        call(world, "complete", "db-2").unwrap();
        assert_eq!(world.slots(DB), [0, 1]);
        world.says(DB, "Healthy");
    });
}

#[test]
fn the_primary_is_updated_first_on_request_or_to_adopt_a_role_check() {
    let old = json!({"groups": [{"name": "db", "count": 3, "primary": {}}], "tasks": [server()], "minHealthyTime": "1s"});
    let mut ordered = old.clone();
    ordered["groups"][0]["updateOrder"] = json!("primaryFirst");
    ordered["tasks"][0]["run"]["command"] = json!("v2");
    for (new, after_revert) in [
        (ordered, "Healthy"),
        (spec(false), "Degraded ChangeRefused"),
    ] {
        let world = &mut World::new(Way::Warm, 1);
        with_disks(world, 3);
        roll_out(world, &old);
        roll_out(world, &new);
        let servers = running(world, SERVER);
        assert!(
            servers.is_sorted_by_key(|it| it.1) && servers[0].1 > TaskId(3),
            "{servers:?}"
        );
        report(world, 0, "primary 1");
        roll_out(world, &old);
        world.says(DB, after_revert);
    }
}

#[test]
fn a_total_loss_runs_the_deploy_plan_only_on_request() {
    for (plan, formats, slots) in [("deploy", 1, vec![0]), ("recover", 0, vec![0, 1])] {
        let world = &mut World::new(Way::Warm, 1);
        with_disks(world, 2);
        let format = json!({"name": "format", "group": "db", "goal": "once", "run": {"command": "x"}, "volumes": server()["volumes"]});
        let phase = |tasks: Value| json!([{"name": "all", "group": "db", "tasks": tasks}]);
        let plans = json!([{"name": "deploy", "phases": phase(json!(["format", "server"]))}, {"name": "recover", "phases": phase(json!(["server"]))}]);
        roll_out(
            world,
            &json!({"groups": [{"name": "db", "count": 2}], "tasks": [server(), format], "plans": plans, "minHealthyTime": "1s", "onTotalLoss": plan}),
        );
        (0..2).for_each(|slot| drop(finish(world, (slot, 1), 0, "MEMBER")));
        let volumes = Vec::from_iter(world.cluster.state.volumes.values().cloned());
        for volume in &volumes {
            world.set_agent(volume.agent, AgentState::Unreachable);
        }
        // The new nodes are there before the volumes are deleted, one at a time.
        with_disks(world, 2);
        for volume in volumes {
            world
                .cluster
                .request(Request::DeclareGone(DeclareGone {
                    agent: volume.agent,
                }))
                .unwrap();
            world
                .cluster
                .request(Request::DeleteVolume(DeleteVolume {
                    volume: volume.id,
                    owned: true,
                }))
                .unwrap();
            world.wait(2);
        }
        assert_eq!((running(world, 1).len(), world.slots(DB)), (formats, slots));
    }
}

#[test]
fn a_hook_or_role_check_that_cannot_work_is_rejected() {
    let world = World::new(Way::Warm, 0);
    for (pointer, value, error) in [
        ("/groups/0/beforeStop", json!("other"), "no task named"),
        ("/groups/0/beforeStop", json!("server"), "the goal finish"),
        ("/groups/0/beforeStop", json!("leave"), "a separate task"),
        ("/groups/0", json!({"name": "db"}), "a group with `primary`"),
        (
            "/groups/0/primary",
            json!({"catchUp": "switch"}),
            "use `switchover`",
        ),
        ("/tasks/0", server(), "needs a `roleCheck`"),
        (
            "/tasks/0/roleCheck",
            json!({"command": "x", "timeout": "0s"}),
            "greater than zero",
        ),
        (
            "/tasks/0/roleCheck",
            json!({"command": "x", "args": ["${ROLE}"]}),
            "/roleCheck/args/0",
        ),
    ] {
        let mut spec = spec(true);
        *spec.pointer_mut(pointer).unwrap() = value;
        let found = world.judge("Stateful", &spec).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn a_decommission_and_an_update_exclude_each_other() {
    each_way(1, |world| {
        let mut spec = spec(true);
        spec["groups"][0]["updateOrder"] = json!("primaryFirst");
        deploy(world, &spec);
        spec["groups"][0]["count"] = json!(2);
        world.commit(&[(DB, &spec)]);
        spec["tasks"][0]["run"]["command"] = json!("v2");
        roll_out(world, &spec);
        assert_eq!(running(world, FLUSH), []);
        finish(world, (2, LEAVE), 1, "MEMBER");
        for slot in [0, 1] {
            world.says(DB, "Progressing Stopping");
            assert_eq!(running(world, LEAVE), []);
            assert_eq!(finish(world, (slot, FLUSH), 0, "STOP_REASON"), "update");
        }
        finish(world, (2, LEAVE), 0, "MEMBER");
    });
}

#[test]
fn the_built_in_switchover_waits_for_catch_up_unless_it_is_forced() {
    each_way(1, |world| {
        let mut spec = spec(false);
        spec["tasks"][0] = server();
        spec["groups"][0]["primary"] = json!({"catchUp": "switch"});
        with_disks(world, 3);
        roll_out(world, &spec);
        let before = running(world, SERVER);
        call(world, "promote", "db-1").unwrap();
        assert_ne!(finish(world, (0, SWITCH), 1, "SUCCESSOR_PORT_SQL"), "");
        assert!(call(world, "promote", "db-2").unwrap_err().contains("hook"));
        assert_eq!(running(world, SERVER), before);
        finish(world, (0, SWITCH), 0, "SUCCESSOR_HOST");
        assert_eq!(subset(world, "primary"), [1]);

        world.wait(5);
        let forced = json!({"name": "db", "member": "db-0", "force": true});
        world.call_of("stateful", "promote", forced).unwrap();
        world.wait(5);
        assert_eq!(subset(world, "primary"), [0]);

        drain(world, 0);
        world.go();
        finish(world, (0, SWITCH), 0, "MEMBER");
        assert_eq!(subset(world, "primary"), [1]);
    });
}

fn a_plan_stops_after(failures: usize, mut declared: Value) {
    declared["name"] = json!("restore");
    declared["phases"] =
        json!([{"name": "load", "group": "db", "role": "primary", "tasks": ["switch"]}]);
    each_way(1, |world| {
        let mut spec = spec(false);
        spec["groups"][0]["primary"] = json!({});
        spec["plans"] = json!([declared]);
        deploy(world, &spec);
        let plan = json!({"name": "db", "plan": "restore"});
        for _ in 0..2 {
            world.call_of("stateful", "start", plan.clone()).unwrap();
            for _ in 0..failures {
                finish(world, (0, SWITCH), 1, "MEMBER");
            }
            world.wait(600);
            assert_eq!(running(world, SWITCH), []);
            world.says(DB, "Degraded PlanFailed");
        }
        world.call_of("stateful", "stop", plan).unwrap();
        world.says(DB, "Healthy");
    });
}

#[test]
fn a_plan_stops_when_its_retries_are_used_up() {
    a_plan_stops_after(2, json!({"retries": 1}));
}

#[test]
fn a_manual_plan_has_three_retries_by_default() {
    a_plan_stops_after(4, json!({}));
}

#[test]
fn an_unready_member_shows_its_check_and_becomes_degraded() {
    each_way(1, |world| {
        deploy(world, &spec(false));
        let id = task(world, 1, SERVER);
        world.cluster.report(TaskStatus {
            ready: false,
            message: "readiness: 9 GB behind".into(),
            ..status(id, 0, None)
        });
        world.go();
        world.says(DB, "Progressing NotReady");
        world.wait(121);
        world.says(DB, "Degraded NotReady");
        let state = &world.cluster.state;
        let shown = object_status(state, state.objects.get(&key(DB)).unwrap())
            .message
            .unwrap();
        assert!(shown.ends_with("db.1: readiness: 9 GB behind)"), "{shown}");
        world.cluster.report(status(id, 0, None));
        world.wait(2);
        world.says(DB, "Healthy");
    });
}

#[test]
fn proxies_follow_the_kernel_while_another_process_holds_the_role_port() {
    each_way(1, |world| {
        deploy(world, &spec(false));
        for port in [Some(31_999), None] {
            send_report(
                world,
                1,
                &json!({"role": "follower", "epoch": 0, "takenPort": port}),
            );
            let service = world.cluster.state.services.values().next().unwrap();
            assert_eq!(
                service.subsets["primary"].election.is_none(),
                port.is_some()
            );
            assert_eq!(subset(world, "primary"), [0]);
            assert_eq!(world.status(DB).contains("free port 31999"), port.is_some());
        }
    });
}

/// The placement of the Valkey package's servers and Sentinels.
#[test]
fn two_groups_that_start_together_each_spread_over_the_zones() {
    let world = &mut World::new(Way::Warm, 1);
    with_disks(world, 9);
    let placement = json!({
        "constraints": [{"attribute": "machine", "unique": true}],
        "preferences": [{"attribute": "zone", "without": DB}],
    });
    let names = ["db", "arbiter"];
    let groups = names.map(|it| json!({"name": it, "count": 3}));
    let phases =
        names.map(|it| json!({"name": it, "group": it, "tasks": [it], "strategy": "parallel"}));
    let mut tasks = names.map(|it| {
        json!({"name": it, "group": it, "run": {"command": it}, "ports": [{"name": it}],
            "peers": [format!("{it}:{it}")], "placement": placement,
            "volumes": [{"name": it, "size": "1Mi", "path": "data"}]})
    });
    tasks[1]["placement"]["strategy"] = json!("pack");
    tasks[1]["placement"]["preferences"] =
        json!([{"attribute": "machine", "with": DB}, placement["preferences"][0]]);
    let plan = json!({"name": "deploy", "strategy": "parallel", "phases": phases});
    roll_out(
        world,
        &json!({"groups": groups, "tasks": tasks, "plans": [plan]}),
    );
    for template in [0, 1] {
        assert_eq!(zones(world, template), ["z0", "z1", "z2"]);
    }
}

/// The placement of the Kafka package's controllers and brokers.
#[test]
fn a_group_spreads_evenly_over_zones_that_an_earlier_group_has_filled() {
    let world = &mut World::new(Way::Warm, 1);
    with_disks(world, 9);
    let names = ["controller", "broker"];
    let tasks = names.map(|it| {
        json!({"name": it, "group": it, "run": {"command": it},
            "placement": {"preferences": [{"attribute": "zone", "without": DB}]},
            "volumes": [{"name": it, "size": "1Mi", "path": "data"}]})
    });
    let groups = names.map(|it| json!({"name": it, "count": 3}));
    let phases = names.map(|it| json!({"name": it, "group": it, "tasks": [it]}));
    let plan = json!({"name": "deploy", "phases": phases});
    roll_out(
        world,
        &json!({"groups": groups, "tasks": tasks, "plans": [plan]}),
    );
    (0..12).for_each(|_| world.wait(5));
    assert_eq!(zones(world, 1), ["z0", "z1", "z2"]);
}

fn zones(world: &World, template: u32) -> Vec<String> {
    let state = &world.cluster.state;
    let mut zones = Vec::from_iter(running(world, template).iter().map(|it| {
        let agent = state.tasks.get(it.1).unwrap().agent();
        state.agents[&agent].description.attributes["zone"].clone()
    }));
    zones.sort();
    zones
}

/// The deployment of the etcd package.
#[test]
fn members_that_start_together_avoid_each_other_and_the_zone_of_a_prepared_volume() {
    let world = &mut World::new(Way::Warm, 1);
    with_disks(world, 9);
    let mut server = server();
    server["placement"] = json!({"preferences": [{"attribute": "zone", "without": DB}]});
    let create = json!({"name": "create", "group": "db", "goal": "finish",
        "run": {"command": "create"}, "volumes": server["volumes"]});
    let phases = json!([
        {"name": "create", "group": "db", "only": [0], "tasks": ["create"]},
        {"name": "start", "group": "db", "tasks": ["server"], "strategy": "parallel"},
    ]);
    let spec = json!({"groups": [{"name": "db", "count": 3}], "tasks": [server, create],
        "plans": [{"name": "deploy", "phases": phases}]});
    roll_out(world, &spec);
    let creation = task(world, 0, 1);
    world.cluster.exit(creation, 0);
    world.go();
    world.wait(2);
    assert_eq!(zones(world, SERVER), ["z0", "z1", "z2"]);
}

#[test]
fn after_a_restore_a_finish_task_waits_for_the_server() {
    let (world, mut spec) = (&mut World::new(Way::Warm, 1), spec(false));
    spec["tasks"][0] = server();
    spec["groups"][0] = json!({"name": "db", "primary": {}});
    with_disks(world, 1);
    let store = json!({"url": "file:///store", "password": {"secretRef": "key"}});
    let store = object("BackupStore", "default", "offsite", store).unwrap();
    world.cluster.accept(vec![store], Vec::new()).unwrap();
    roll_out(world, &spec);
    finish(world, (0, SWITCH), 0, "MEMBER");

    let volume = json!({"slot": 0, "name": "data", "store": "offsite", "backup": "0".repeat(64)});
    let request = json!({"restore": {"object": key(DB), "from": "default", "volumes": [volume], "emptied": [], "onlyMissing": false}});
    world.cluster.apply(Command::ChangeVolumes(
        serde_json::from_value(request).unwrap(),
    ));
    let id = world.cluster.state.index;
    for step in [AdvanceVolumes::Stop(id), AdvanceVolumes::Switch(id)] {
        world.cluster.apply(Command::AdvanceVolumes(step));
        world.go();
    }
    assert_eq!(running(world, SWITCH), []);
    (0..2).for_each(|_| world.wait(2));
    finish(world, (0, SWITCH), 0, "MEMBER");
    world.says(DB, "Healthy");
}
