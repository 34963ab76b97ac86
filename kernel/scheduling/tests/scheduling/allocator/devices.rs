//! Devices: how whole ones and shares are assigned, and what is refused.

use kelson_model::agent::{AgentDescription, Devices};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::resources::Amount;
use kelson_model::task::TaskState;
use kelson_scheduler_api::SeatView;
use kelson_scheduling::explain::explain_demand;
use kelson_scheduling::view::StateView;
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::{Command, RegisterAgent};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::allocator::gangs::{offers, want_such};
use crate::allocator::priorities::allow;
use crate::leader::Leader;
use crate::support::world::{
    World, demand, launch, node_description, seat, service, service_in, spec, through_snapshot,
};

/// An agent with these GPUs.
fn with_gpus(ids: &[&str]) -> AgentDescription {
    let ids = ids.iter().map(|id| (*id).to_owned()).collect();
    let devices = Devices::from([("gpus".to_owned(), ids)]);
    let plain = node_description(8, 1024);
    AgentDescription {
        resources: plain.resources.clone().with_devices(&devices),
        devices,
        ..plain
    }
}

/// A Service whose tasks take so many gpus.
fn wanting(gpus: &str) -> Value {
    let mut spec = spec("a", 1);
    spec["resources"]["gpus"] = json!(gpus);
    spec
}

/// The GPUs that are assigned to a task.
fn given(world: &World, task: TaskId) -> Vec<String> {
    match assignment(&world.state, world.seen(task)).order {
        AssignedAction::Run(run) => run.devices.get("gpus").cloned().unwrap_or_default(),
        other => panic!("{other:?}"),
    }
}

/// Why a task of a Service does not go to an agent.
fn refusal(world: &mut World, name: &str, agent: AgentId) -> String {
    let object = world.object(&service(name));
    let op = launch(object.workload.unwrap(), object.generation, 9, agent);
    world.operate("default", vec![op])[0].reason.clone()
}

#[test]
fn shares_of_others_leave_a_device_that_is_reserved_whole() {
    let mut leader = Leader::new();
    let agent = leader.world.attach(with_gpus(&["a", "b", "c"]));
    let reserved = json!({"name": "gpu", "agents": 1, "resources": {"gpus": "1"}});
    allow(&mut leader.world, "ml", json!({"reservations": [reserved]}));
    want_such(&mut leader, "default", wanting("0.6"), 3, None);
    assert_eq!(offers(&mut leader), "default: 2");
    let world = &mut leader.world;
    world.launch(&service("web"), 0, agent);
    world.launch(&service("web"), 1, agent);
    assert!(refusal(world, "web", agent).contains("gpus"));
    world.serve(&service_in("ml", "train"), wanting("1"));
    let task = world.launch(&service_in("ml", "train"), 0, agent);
    assert_eq!(given(world, task), ["c"]);
}

#[test]
fn a_device_belongs_to_one_task_until_that_has_ended() {
    let mut world = World::new();
    let agent = world.attach(with_gpus(&["a", "b", "c"]));
    world.serve(&service("one"), wanting("1"));
    world.serve(&service("two"), wanting("2"));
    let first = world.launch(&service("one"), 0, agent);
    let pair = world.launch(&service("two"), 0, agent);
    assert_eq!(given(&world, first), ["a"]);
    assert_eq!(given(&world, pair), ["b", "c"]);
    assert_eq!(
        refusal(&mut world, "one", agent),
        "not enough free capacity on the agent"
    );
    world.report_state(pair, TaskState::Failed);
    let next = world.launch(&service("one"), 1, agent);
    assert_eq!(given(&world, next), ["b"]);
}

#[test]
fn a_seat_receives_device_ids_ordered_by_free_capacity() {
    let mut world = World::new();
    let agent = world.attach(with_gpus(&["2", "10"]));
    world.serve(&service("small"), wanting("0.3"));
    let small = world.launch(&service("small"), 0, agent);
    assert_eq!(given(&world, small), ["10"]);
    let view = StateView::new(&world.state, &seat("default"));
    assert_eq!(view.device_ids(agent, "gpus"), ["10", "2"]);
    assert_eq!(view.devices(agent, "gpus"), [Amount(700), Amount(1000)]);
    assert!(view.device_ids(agent, "tapes").is_empty());
}

#[test]
fn a_share_is_of_the_fullest_device_that_has_it_and_never_of_two() {
    let mut world = World::new();
    let agent = world.attach(with_gpus(&["a", "b"]));
    world.serve(&service("large"), wanting("0.6"));
    world.serve(&service("small"), wanting("0.3"));
    let large = world.launch(&service("large"), 0, agent);
    let small = world.launch(&service("small"), 0, agent);
    assert_eq!(
        (given(&world, large), given(&world, small)),
        (vec!["a".to_owned()], vec!["a".to_owned()])
    );
    let other = world.launch(&service("large"), 1, agent);
    assert_eq!(given(&world, other), ["b"]);
    let view = StateView::new(&world.state, &seat("default"));
    assert_eq!(view.devices(agent, "gpus"), [Amount(100), Amount(400)]);
    assert!(view.devices(agent, "tapes").is_empty());
    // 0.5 are left in all, and 0.4 in the one that has the most.
    let workload = world.serve(&service("half"), wanting("0.5"));
    let why = "the agent's gpus with 0.5 free: 0, needed: 1";
    assert_eq!(refusal(&mut world, "half", agent), why);
    let explanation = explain_demand(&world.state, &demand(1, workload, 1, 1));
    assert_eq!(explanation.reason, "NoDevices");
    assert!(
        explanation.message.ends_with(why),
        "{}",
        explanation.message
    );
}

#[test]
fn why_names_what_is_missing() {
    let mut world = World::new();
    let workload = world.serve(&service("one"), wanting("1"));
    let wanted = demand(1, workload, 1, 1);
    let is_reported = |world: &World, why: &str| {
        let explanation = explain_demand(&world.state, &wanted);
        assert_eq!(explanation.reason, "NoRoom");
        assert!(explanation.message.contains(why), "{}", explanation.message);
    };
    world.attach(node_description(8, 1024));
    is_reported(
        &world,
        "waits: no agent has gpus; add an agent that has gpus",
    );
    let agent = world.attach(with_gpus(&["a", "b"]));
    world.launch(&service("one"), 0, agent);
    let mut large = spec("a", 1);
    large["resources"]["cpus"] = json!("7");
    world.serve(&service("large"), large);
    let large = world.launch(&service("large"), 0, agent);
    is_reported(
        &world,
        "none of 2 agents has enough free capacity; the most free has 0 cpus",
    );
    world.report_state(large, TaskState::Finished);
    world.launch(&service("one"), 1, agent);
    is_reported(&world, "waits: no gpus are free: 2 of 2 are taken");
}

#[test]
fn whole_ones_and_a_share_of_another_are_refused_with_what_to_ask_for() {
    let mut world = World::new();
    let agent = world.attach(with_gpus(&["a", "b"]));
    world.serve(&service("odd"), wanting("1.5"));
    let why = refusal(&mut world, "odd", agent);
    assert!(why.ends_with("request 1 or 2"), "{why}");
}

#[test]
fn who_has_which_device_outlives_a_snapshot() {
    let mut world = World::new();
    let agent = world.attach(with_gpus(&["a"]));
    world.serve(&service("web"), wanting("0.5"));
    let task = world.launch(&service("web"), 0, agent);
    let state = through_snapshot(&world.state);
    assert!(state == world.state);
    world.state = state;
    assert_eq!(given(&world, task), ["a"]);
}

#[test]
fn an_agent_reports_only_what_the_cluster_version_supports() {
    let register = RegisterAgent {
        agent: None,
        token: "a".to_owned(),
        incarnation: 1,
        description: with_gpus(&["a"]),
        cluster: String::new(),
    };
    assert!(register.is_supported_by(2) && !register.is_supported_by(1));
    assert_eq!(register.clone().restricted_to(2), register);
    assert_eq!(
        register.restricted_to(1).description,
        node_description(8, 1024)
    );
}

/// Attaches an agent again, with these gpus.
fn attach_again(world: &mut World, agent: AgentId, gpus: &[&str]) {
    let known = world.the_agent(agent);
    world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(agent),
        token: known.token.to_string(),
        incarnation: known.incarnation + 1,
        description: with_gpus(gpus),
        cluster: String::new(),
    }));
}

proptest! {
    /// The world looks after each entry whether a device is given more than once, or kept.
    #[test]
    fn whatever_comes_and_goes_each_device_is_given_once(
        steps in prop::collection::vec((0usize..8, 0u16..100), 1..50),
    ) {
        let mut world = World::new();
        let agent = world.attach(with_gpus(&["a", "b", "c"]));
        let names = ["p", "q", "r", "s"];
        for (name, gpus) in names.iter().zip(["0.3", "0.5", "1", "2"]) {
            world.serve(&service(name), wanting(gpus));
        }
        for (kind, pick) in steps {
            if let Some(name) = names.get(kind) {
                let object = world.object(&service(name));
                let (workload, generation) = (object.workload.unwrap(), object.generation);
                // It may be refused.
                let op = launch(workload, generation, u32::from(pick), agent);
                world.operate("default", vec![op]);
            } else if kind < 7 {
                let live = world.state.tasks_on(agent);
                let live = live.filter(|task| !task.state().is_terminal());
                let live: Vec<TaskId> = live.map(|task| task.id()).collect();
                if let Some(place) = usize::from(pick).checked_rem(live.len()) {
                    world.report_state(live[place], TaskState::Failed);
                }
            } else {
                let some = &["a", "b", "c"][..usize::from(pick % 4)];
                attach_again(&mut world, agent, some);
            }
        }
    }
}
