//! A workload that makes its scheduler fail harms no other workload of the same seat.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::TaskId;
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::quantity::{Bytes, Millis};
use kelson_scheduler_api::TurnOutcome;
use kelson_scheduling::round::{RoundMemory, plan_round};
use kelson_sim_components::{Components, guest};
use kelson_simulator::{Cluster, framework_key, object};
use kelson_state::Reply;
use kelson_state::command::{Command, IsolateWorkload, RecordTaskMessages, TaskMessageUpdate};
use kelson_state::record::Seat;
use kelson_state::report::object_status;
use serde_json::{Value, json};

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("Careless", Namespace::default_namespace(), name)
}

struct World {
    cluster: Cluster,
    state_limit: Option<Bytes>,
    _components: Components,
}

impl World {
    fn new(fails: &str, names: &[&str]) -> Self {
        let components = Components::new().unwrap();
        let mut cluster = Cluster::new(components.host.clone());
        let mut component = guest("kelson-test-careless").unwrap();
        let switch = b"number of kinds: ";
        let at = component.windows(switch.len()).position(|it| it == switch);
        component[at.unwrap() + switch.len()] = b'2';
        cluster.install("careless", &component).unwrap();
        cluster.attach("a", 256).unwrap();
        let mut world = Self {
            cluster,
            state_limit: None,
            _components: components,
        };
        world.configure(fails);
        names.iter().for_each(|name| world.apply(name, "work"));
        world.run(10);
        world
    }

    fn configure(&mut self, fails: &str) {
        let known = self.cluster.state.frameworks[&framework_key("careless")].clone();
        let mut limits = known.limits.clone();
        limits.state = self.state_limit.unwrap_or(limits.state);
        self.cluster.activate(
            "careless",
            known.component.clone().unwrap(),
            known.description.as_deref().unwrap().clone(),
            limits,
            &json!({"fails": fails}),
        );
    }

    fn apply(&mut self, name: &str, command: &str) {
        let object = object(
            "Careless",
            "default",
            name,
            json!({"run": {"command": command}}),
        );
        self.cluster
            .accept(vec![object.unwrap()], Vec::new())
            .unwrap();
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.cluster.run_leader_loops();
            while self.cluster.round(None) > 0 {}
            self.cluster.run_agents();
            self.cluster.pass(Millis(1000));
        }
        self.cluster.check().unwrap();
    }

    /// Has the oldest task of a workload send a message.
    fn send(&mut self, name: &str, body: &str) -> TaskId {
        self.send_from(name, 0, body)
    }

    fn send_from(&mut self, name: &str, nth: usize, body: &str) -> TaskId {
        let state = &self.cluster.state;
        let task = state
            .tasks
            .iter()
            .filter(|it| it.object().name == name)
            .nth(nth)
            .unwrap();
        let (task, agent) = (task.id(), task.agent());
        let tasks = vec![TaskMessageUpdate {
            task,
            first: state.mailbox_of(task).map_or(1, |it| it.last_received + 1),
            messages: vec![json!(body).to_string()],
            acknowledged: 0,
            recorded: 0,
        }];
        self.cluster
            .apply(Command::RecordTaskMessages(RecordTaskMessages {
                agent,
                incarnation: 1,
                tasks,
            }));
        task
    }

    fn limit_state(&mut self, bytes: u64) {
        self.state_limit = Some(Bytes(bytes));
        self.configure("nothing");
    }

    fn repeat(&mut self, times: usize, name: &str, body: &str) {
        for _ in 0..times {
            self.send(name, body);
            self.run(1);
        }
    }

    fn seat(&self) -> &Seat {
        self.cluster.state.seats.values().next().unwrap()
    }

    /// The numbers of the messages that the scheduler has processed for a workload.
    fn heard(&self, name: &str) -> Value {
        let id = self.cluster.state.objects[&key(name)].workload.unwrap().0;
        let value = self.seat().pairs.get(&format!("of/{id}/heard"));
        value.map_or(json!([]), |it| serde_json::from_slice(it).unwrap())
    }

    fn degraded(&self) -> Vec<&str> {
        let objects = self.cluster.state.objects.values();
        let degraded = objects.filter(|it| it.status.health == Health::Degraded);
        degraded.map(|it| it.key.name.as_str()).collect()
    }

    fn message(&self, name: &str) -> &str {
        &self.cluster.state.objects[&key(name)].status.message
    }
}

#[test]
fn only_the_failing_workloads_are_degraded_and_no_message_is_lost() {
    for (body, cause) in [
        ("trap", "trapped"),
        ("loop", "out of fuel"),
        ("large", "bytes"),
    ] {
        let mut world = World::new("nothing", &["a", "b", "c", "d", "e"]);
        for (name, body) in [("a", "1"), ("b", body), ("c", "1"), ("e", body)] {
            world.send(name, body);
        }
        world.run(1);
        assert_eq!(world.degraded(), ["b", "e"], "{body}");
        assert!(world.message("b").contains(cause), "{}", world.message("b"));
        assert_eq!(
            [world.heard("a"), world.heard("c")],
            [json!([1]), json!([1])]
        );
        world.cluster.restart();
        for name in ["a", "b"] {
            let task = world.send(name, "2");
            world.cluster.exit(task, 1);
        }
        world.run(200);
        assert_eq!(world.degraded(), ["b", "e"], "{body}");
        assert_eq!(
            [world.heard("a"), world.heard("b")],
            [json!([1, 2]), json!([])]
        );
        let running = |world: &World| ["a", "b"].map(|it| world.cluster.running(&key(it)).len());
        assert_eq!(running(&world), [20, 19]);
        world.configure("fixed");
        world.run(10);
        assert_eq!(world.degraded(), [""; 0], "{body}");
        assert_eq!(
            [world.heard("a"), world.heard("b")],
            [json!([1, 2]), json!([1, 2])]
        );
        assert_eq!(running(&world), [20, 20]);
    }
}

#[test]
fn an_isolated_workload_is_tried_again_when_it_changes_and_can_be_removed() {
    let mut world = World::new("poison", &["a", "poison", "z"]);
    assert_eq!(world.degraded(), ["poison"]);
    assert_eq!(world.cluster.running(&key("z")).len(), 20);
    world.apply("poison", "other");
    world.run(1);
    let isolation = world.seat().isolated.values().next().unwrap();
    assert_eq!(isolation.failure.generation, 2);
    world
        .cluster
        .accept(Vec::new(), vec![key("poison")])
        .unwrap();
    world.run(2);
    assert!(world.seat().isolated.is_empty() && world.degraded().is_empty());
}

#[test]
fn a_workload_that_stalls_its_scheduler_is_isolated_with_the_limits_named() {
    let mut world = World::new("stall", &["poison"]);
    world.run(60);
    assert!(world.message("poison").contains("limits.stateWrites"));
    let turns = world.seat().turn_no;
    world.run(600);
    assert_eq!(world.seat().turn_no, turns);
}

#[test]
fn a_turn_in_flight_cannot_consume_the_messages_of_a_released_workload() {
    let mut world = World::new("nothing", &["a", "b"]);
    world.send("b", "trap");
    world.run(1);
    world.send("a", "1");
    let mut memory = RoundMemory::default();
    let round = plan_round(&world.cluster.state, &mut memory, world.cluster.now);
    world
        .cluster
        .apply(Command::IsolateWorkload(IsolateWorkload {
            seat: world.seat().id.clone(),
            workload: *world.seat().isolated.keys().next().unwrap(),
            failure: None,
        }));
    let commit = round.turns[0].commit(TurnOutcome::default(), &memory);
    assert!(matches!(world.cluster.apply(commit), Reply::Void { .. }));
    assert_eq!(world.seat().messages.len(), 2);
}

#[test]
fn the_largest_consumer_of_state_is_isolated_whoever_reaches_the_limit() {
    for (body, times) in [("hoard", 4), ("hoard", 6), ("withhold", 4), ("withhold", 6)] {
        let mut world = World::new("nothing", &["a", "big", "z"]);
        world.limit_state(45_000);
        world.repeat(times, "big", body);
        world.repeat(2, "a", body);
        assert_eq!(world.degraded(), ["big"], "{body} {times}");
        assert!(world.message("big").contains("limits.state ("));
        world.cluster.restart();
        world.run(100);
        assert_eq!(world.degraded(), ["big"], "{body} {times}");
        assert_eq!(world.heard("a"), json!([1, 2]));
        world.limit_state(200_000);
        world.run(5);
        assert_eq!(world.degraded(), [""; 0]);
        assert_eq!(world.heard("big"), json!(Vec::from_iter(1..=times)));
    }
}

#[test]
fn removing_the_largest_consumer_frees_its_state_and_loses_no_write() {
    let mut world = World::new("nothing", &["a", "big"]);
    world.limit_state(45_000);
    world.repeat(5, "big", "hoard");
    world.cluster.accept(Vec::new(), vec![key("big")]).unwrap();
    world.repeat(3, "a", "hoard");
    assert_eq!(world.heard("a"), json!([1, 2, 3]));
    assert_eq!(world.degraded(), [""; 0]);
    assert!(world.seat().pairs_size < 31_000);
}

#[test]
fn exempt_state_is_bounded() {
    let names = ["a", "b", "c", "d", "e"];
    let mut world = World::new("nothing", &names);
    world.limit_state(45_000);
    for name in names {
        world.repeat(5, name, "hoard");
    }
    assert!((120_000..=135_000).contains(&world.seat().pairs_size));
}

#[test]
fn a_workload_that_reads_no_messages_does_not_block_those_of_others() {
    let mut world = World::new("nothing", &["a", "big"]);
    let mut flooded = Vec::new();
    for nth in 0..9 {
        flooded.push(world.send_from("big", nth, "flood"));
        world.run(1);
    }
    assert_eq!(world.seat().waiting_size, 1 << 20);
    assert_eq!(world.degraded(), [""; 0]);
    let task = world.send("a", "flood");
    world.run(30);
    assert_eq!(world.seat().mailboxes[&task].waiting.len(), 32);
    assert_eq!(world.degraded(), ["big"]);
    assert!(world.message("big").contains("messages to tasks"));
    for task in flooded {
        world.cluster.exit(task, 1);
    }
    world.run(100);
    assert!(world.seat().isolated.is_empty());
}

#[test]
fn a_failing_removal_is_isolated_and_resumes_when_fixed_or_reverted() {
    for is_reverted in [false, true] {
        let mut world = World::new("nothing", &["a"]);
        let spec = json!({"run": {"command": "work"}});
        let db = object("Ordered", "default", "db", spec).unwrap();
        world.cluster.accept(vec![db.clone()], Vec::new()).unwrap();
        world.run(5);
        world
            .cluster
            .accept(Vec::new(), vec![db.key.clone()])
            .unwrap();
        world.repeat(1, "a", "1");
        assert_eq!(world.heard("a"), json!([1]));
        world.cluster.restart();
        world.run(60);
        let state = &world.cluster.state;
        let status = object_status(state, &state.objects[&db.key]);
        assert_eq!((status.health, status.tasks.running), (Health::Degraded, 2));
        assert!(status.message.unwrap().contains("trapped"));
        let has_state = |it: &World| it.seat().pairs.keys().any(|key| key.ends_with("/seen"));
        assert!(has_state(&world));
        if is_reverted {
            world.cluster.accept(vec![db.clone()], Vec::new()).unwrap();
        } else {
            world.configure("fixed");
        }
        world.run(10);
        assert!(world.seat().isolated.is_empty());
        assert_eq!(
            world.cluster.state.objects.contains_key(&db.key),
            is_reverted
        );
        assert_eq!(has_state(&world), is_reverted);
    }
}
