//! The loss of one of three zones: how it is healed, and what `kelson plan --lose` predicts.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::{AgentDescription, AgentState, PortRange};
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::member::MemberRow;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::request::{Request, SetLossLimit};
use kelson_model::resources::Resources;
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_state::command::{Command, HealTasks, SetNetworkFault};
use kelson_state::record::NetworkFault;
use kelson_state::{State, TaskRef};
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};
use crate::disruption::deploy;

/// Zones a, b and c, each with two nodes of four CPUs.
pub(crate) fn zones() -> World {
    let mut world = World::new(Way::Warm, 0);
    for (number, zone) in (1..).zip(["a", "a", "b", "b", "c", "c"]) {
        let attributes = [
            ("zone", zone),
            (VOLUMES_ATTRIBUTE, "bind"),
            (Capability::TEMPLATE_V4.attribute, "supported"),
        ];
        let agent = AgentDescription {
            name: format!("n{number}"),
            address: format!("192.0.2.{number}"),
            resources: Resources::new(MilliCpus(4000), Bytes(64 << 30), Bytes(64 << 30)),
            devices: Default::default(),
            ports: PortRange {
                first: 20000,
                last: 20999,
            },
            attributes: attributes
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            pid: 1,
            version: "0.1.0".to_owned(),
        };
        world.cluster.attach_as(agent).unwrap();
    }
    world
}

/// A Service that prefers zone c.
fn spec(instances: u32, cpus: f64, constraints: Value) -> Value {
    json!({"instances": instances, "resources": {"cpus": cpus}, "unreachable": {"replaceAfter": "20s"},
        "placement": {"constraints": constraints, "preferences": [{"attribute": "zone", "is": "c"}]}})
}

fn is_reachable(state: &State, task: TaskRef<'_>) -> bool {
    state.agents[&task.agent()].state == AgentState::Ready
}

fn run(world: &mut World, seconds: u32) {
    for _ in 0..seconds * 4 {
        world.cluster.pass(Millis(250));
        world.cluster.run_leader_loops();
        world.turns();
        world.cluster.run_agents_for(is_reachable);
    }
    world.cluster.check().unwrap();
}

/// Loses zone c, and runs until one second before `replaceAfter`.
fn lose_zone(world: &mut World) {
    for agent in [5, 6] {
        world.set_agent(AgentId(agent), AgentState::Unreachable);
    }
    run(world, 19);
}

/// The live tasks on reachable and on unreachable agents.
fn count(world: &World, name: &str) -> (usize, usize) {
    let (state, tasks) = (&world.cluster.state, world.tasks(name));
    let up = tasks
        .iter()
        .filter(|(_, id)| is_reachable(state, state.tasks.get(*id).unwrap()))
        .count();
    (up, tasks.len() - up)
}

fn predicted(world: &World, selector: &str, members: &[MemberRow]) -> Vec<String> {
    let preview = world.cluster.preview_loss(selector, members).unwrap();
    assert!(!preview.truncated);
    let rows = preview.workloads.iter().map(|it| {
        let down = if it.stays_down {
            "stays down"
        } else if it.down {
            "down"
        } else {
            "up"
        };
        format!(
            "{} {}-{}+{} {down} {}",
            it.name, it.tasks, it.lost, it.replaced, it.reason
        )
    });
    rows.collect()
}

#[test]
fn a_zone_is_healed_at_a_limited_rate_and_first_where_nothing_serves() {
    let world = &mut zones();
    deploy(
        world,
        "Service/web",
        &spec(60, 0.1, json!([{"attribute": "zone", "groupBy": 1}])),
    );
    deploy(world, "Service/solo", &spec(1, 0.1, json!([])));
    assert_eq!(
        predicted(world, "zone=c", &[]),
        ["solo 1-1+1 down Replaced", "web 60-20+20 up Replaced"]
    );
    lose_zone(world);
    let counts = |world: &World| ["Service/solo", "Service/web"].map(|it| count(world, it));
    assert_eq!(counts(world), [(0, 1), (40, 20)]);
    run(world, 1);
    assert_eq!(counts(world).map(|it| it.1), [0, 13]);
    world.cluster.restart();
    run(world, 4);
    assert_eq!(counts(world), [(1, 0), (60, 0)]);
}

#[test]
fn a_task_is_kept_and_preempts_nothing_until_there_is_free_capacity() {
    let world = &mut zones();
    deploy(world, "Service/big", &spec(2, 4.0, json!([])));
    let mut filler = spec(3, 4.0, json!([]));
    filler["priority"] = json!(-1);
    deploy(world, "Service/filler", &filler);
    let fillers = world.tasks("Service/filler");
    assert_eq!(
        predicted(world, "zone=c", &[]),
        ["big 2-2+1 down NoCapacity"]
    );
    lose_zone(world);
    run(world, 120);
    assert_eq!(count(world, "Service/big"), (1, 1));
    // The capacity that a batch counted on can be gone when its scheduler asks for it.
    let tasks = world.tasks("Service/big").iter().map(|it| it.1).collect();
    world.cluster.apply(Command::HealTasks(HealTasks { tasks }));
    run(world, 60);
    assert_eq!(count(world, "Service/big"), (1, 0));
    assert_eq!(world.tasks("Service/filler"), fillers);
    world
        .cluster
        .accept(Vec::new(), vec![key("Service/filler")])
        .unwrap();
    run(world, 3);
    assert_eq!(count(world, "Service/big"), (2, 0));
}

#[test]
fn no_task_is_given_up_without_a_replacement_when_sizes_compete() {
    for sizes in [
        [0.5, 2.0, 1.0],
        [2.0, 0.5, 1.5],
        [1.0, 1.0, 2.0],
        [1.5, 1.5, 0.5],
    ] {
        let world = &mut zones();
        let names = ["Service/a", "Service/b", "Service/c"];
        for (name, cpus) in names.into_iter().zip(sizes) {
            deploy(world, name, &spec(2, cpus, json!([])));
        }
        deploy(world, "Service/wide", &spec(3, 3.0, json!([])));
        deploy(world, "Service/half", &spec(1, 2.0, json!([])));
        lose_zone(world);
        run(world, 10);
        let counts = names.map(|it| count(world, it));
        assert_eq!(counts.map(|it| it.0 + it.1), [2; 3], "{sizes:?}");
        assert!(
            counts.iter().filter(|it| it.0 > 0).count() >= 2,
            "{sizes:?}: {counts:?}"
        );
    }
}

#[test]
fn constraints_sidecars_and_volumes_decide_what_moves_as_predicted() {
    let world = &mut zones();
    deploy(
        world,
        "Service/apart",
        &spec(3, 0.1, json!([{"attribute": "zone", "maxPer": 1}])),
    );
    let mut paired = spec(1, 1.0, json!([]));
    paired["sidecars"] = json!([{"name": "proxy", "run": {"command": "proxy"}}]);
    deploy(world, "Service/paired", &paired);
    // It goes to the fullest zone that fits.
    deploy(
        world,
        "Service/close",
        &spec(10, 0.5, json!([{"attribute": "zone", "cluster": true}])),
    );
    let mut db = spec(1, 0.1, json!([]));
    db["volumes"] = json!([{"name": "data", "size": "1Mi", "path": "data"}]);
    db["update"] = json!({"maxSurge": 0, "maxUnavailable": 1});
    deploy(world, "Service/db", &db);
    deploy(world, "Daemon/logs", &json!({}));
    assert_eq!(
        predicted(world, "zone=c", &[]),
        [
            "db 1-1+0 stays down VolumeLost",
            "close 10-10+10 down Replaced",
            "paired 1-1+1 down Replaced",
            "apart 3-1+0 up NoCapacity",
            "logs 6-2+0 up PerAgent"
        ]
    );
    let preview = world.cluster.preview_loss("zone=c", &[]).unwrap();
    assert_eq!(
        Vec::from_iter(preview.volumes.iter().map(|it| &it.workload)),
        ["db"]
    );
    lose_zone(world);
    run(world, 5);
    let counts =
        ["db", "close", "paired", "apart"].map(|it| count(world, &format!("Service/{it}")));
    assert_eq!(counts, [(0, 1), (10, 0), (2, 1), (2, 1)]);
    // The old sidecar has its own, longer timeout.
    run(world, 40);
    assert_eq!(count(world, "Service/paired"), (2, 0));
}

#[test]
fn an_explicit_limit_suspends_replacement_until_it_is_removed() {
    let world = &mut zones();
    deploy(world, "Service/solo", &spec(1, 1.0, json!([])));
    world
        .cluster
        .request(Request::SetLossLimit(SetLossLimit { percent: 25 }))
        .unwrap();
    assert_eq!(
        predicted(world, "zone=c", &[]),
        ["solo 1-1+0 stays down LossLimit"]
    );
    lose_zone(world);
    run(world, 120);
    assert_eq!(count(world, "Service/solo"), (0, 1));
    world
        .cluster
        .request(Request::ResetLossLimit(Default::default()))
        .unwrap();
    run(world, 2);
    assert_eq!(count(world, "Service/solo"), (1, 0));
}

#[test]
fn a_preview_includes_preemption_and_the_quorum() {
    let world = &mut zones();
    deploy(world, "Service/big", &spec(2, 4.0, json!([])));
    assert!(
        world
            .cluster
            .preview_loss("machine=n5", &[])
            .unwrap()
            .tolerated
    );
    let members = [1, 5, 6].map(|node| {
        let member = json!({"id": "", "name": "", "address": format!("192.0.2.{node}:7460"),
            "role": "voter", "state": "follower"});
        serde_json::from_value(member).unwrap()
    });
    assert_eq!(
        predicted(world, "zone=c", &members),
        ["big 2-2+0 stays down NoQuorum"]
    );
    let mut filler = spec(4, 4.0, json!([]));
    filler["priority"] = json!(-1);
    deploy(world, "Service/filler", &filler);
    assert_eq!(
        predicted(world, "machine=n5", &members),
        ["filler 4-1+0 up Preempted", "big 2-1+1 up Replaced"]
    );
}

#[test]
fn a_member_without_an_agent_makes_the_quorum_uncertain_and_can_be_selected() {
    let member = json!({"id": "", "name": "control", "address": "192.0.2.9:7460",
        "role": "voter", "state": "leader"});
    let (world, members) = (zones(), [serde_json::from_value(member).unwrap()]);
    let preview = |selector| world.cluster.preview_loss(selector, &members);
    assert!(preview("zone=c").unwrap().quorum.uncertain);
    for selector in ["member=control", "machine=control"] {
        let preview = preview(selector).unwrap();
        assert!(preview.quorum.lost && !preview.quorum.uncertain && !preview.tolerated);
    }
    assert!(preview("member=other").is_err());
}

#[test]
fn a_stateful_is_down_without_its_primary() {
    let world = &mut zones();
    let server = json!({"name": "server", "group": "db", "run": {"command": "serve"},
        "ports": [{"name": "sql", "port": 5432}], "readiness": {"tcp": {"port": "sql"}},
        "volumes": [{"name": "data", "size": "1Mi", "path": "data"}]});
    let spec = json!({"groups": [{"name": "db", "count": 3, "primary": {}}], "tasks": [server]});
    deploy(world, "Stateful/db", &spec);
    let outages = [0, 1].map(|slot| {
        let task = world
            .cluster
            .state
            .tasks
            .get(world.task("Stateful/db", slot));
        predicted(world, &format!("machine=n{}", task.unwrap().agent().0), &[])
    });
    assert_eq!(
        outages,
        [
            ["db 3-1+0 stays down VolumeLost"],
            ["db 3-1+0 up VolumeLost"]
        ]
    );
}

#[test]
fn a_survivor_that_other_nodes_cannot_reach_does_not_serve() {
    let world = &mut zones();
    let mut web = spec(2, 4.0, json!([]));
    web["ports"] = json!([{"name": "http"}]);
    deploy(world, "Service/web", &web);
    assert_eq!(
        predicted(world, "machine=n5", &[]),
        ["web 2-1+1 up Replaced"]
    );
    let condition =
        json!({"type": "NetworkUnreachable", "reason": "", "message": "", "remedy": ""});
    let fault = Some(NetworkFault {
        condition: serde_json::from_value(condition).unwrap(),
        tasks: None,
    });
    world
        .cluster
        .apply(Command::SetNetworkFault(SetNetworkFault {
            agent: AgentId(6),
            fault,
        }));
    assert_eq!(
        predicted(world, "machine=n5", &[]),
        ["web 2-1+1 down Replaced"]
    );
}

#[test]
fn a_task_whose_successor_already_runs_is_not_missed() {
    let world = &mut zones();
    deploy(world, "Service/web", &spec(2, 4.0, json!([])));
    crate::disruption::drain(world, AgentId(5));
    run(world, 1);
    assert_eq!(
        predicted(world, "machine=n5", &[]),
        ["web 3-1+1 up Replaced"]
    );
}
