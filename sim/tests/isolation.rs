//! A workload that makes its scheduler fail harms no other workload of the same seat.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::TaskId;
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_scheduler_api::TurnOutcome;
use kelson_scheduling::round::{RoundMemory, plan_round};
use kelson_sim::{Cluster, framework_key, object};
use kelson_sim_components::{Components, guest};
use kelson_state::Reply;
use kelson_state::command::{Command, IsolateWorkload, RecordWords, SetClusterVersion, TaskWords};
use kelson_state::record::Seat;
use serde_json::{Value, json};

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("Careless", Namespace::default_namespace(), name)
}

struct World {
    cluster: Cluster,
    _components: Components,
}

impl World {
    fn new(fails: &str, names: &[&str]) -> Self {
        let components = Components::new().unwrap();
        let mut cluster = Cluster::new(components.host.clone());
        let version = IsolateWorkload::SINCE;
        cluster.apply(Command::SetClusterVersion(SetClusterVersion { version }));
        cluster
            .install("careless", &guest("kelson-test-careless").unwrap())
            .unwrap();
        cluster.attach("a", 256).unwrap();
        let mut world = Self {
            cluster,
            _components: components,
        };
        world.configure(fails);
        names.iter().for_each(|name| world.apply(name, "work"));
        world.run(10);
        world
    }

    fn configure(&mut self, fails: &str) {
        let known = self.cluster.state.frameworks[&framework_key("careless")].clone();
        self.cluster.put_in_force(
            "careless",
            known.component.clone().unwrap(),
            known.description.as_deref().unwrap().clone(),
            known.limits.clone(),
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
            self.cluster.tend();
            while self.cluster.round(None) > 0 {}
            self.cluster.agents_obey();
            self.cluster.pass(Millis(1000));
        }
        self.cluster.check().unwrap();
    }

    /// Has the oldest task of a workload send a message.
    fn send(&mut self, name: &str, body: &str) -> TaskId {
        let state = &self.cluster.state;
        let task = state
            .tasks
            .iter()
            .find(|it| it.object().name == name)
            .unwrap();
        let (task, agent) = (task.id(), task.agent());
        let tasks = vec![TaskWords {
            task,
            first: state.talk_of(task).map_or(1, |it| it.said + 1),
            said: vec![json!(body).to_string()],
            taken: 0,
            recorded: 0,
        }];
        self.cluster.apply(Command::RecordWords(RecordWords {
            agent,
            incarnation: 1,
            tasks,
        }));
        task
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
