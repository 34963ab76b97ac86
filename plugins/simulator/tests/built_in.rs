//! The built-in frameworks as people meet them: manifests go through their schemas and checks, and
//! each story is told three ways.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

use kelson_state::version::CLUSTER_VERSION;
use std::collections::BTreeMap;

use kelson_model::agent::AgentState;
use kelson_model::framework::{Description, Limits};
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::request::{CallFramework, Request};
use kelson_reconciler_core::manifest::Kinds;
use kelson_scheduler_api::SeatId;
use kelson_scheduling::round::plan_query;
use kelson_sim_components::Components;
use kelson_simulator::{Cluster, Fault, framework_key, object};
use kelson_state::command::{Command, SetAgentState};
use kelson_state::report::object_status;
use serde_json::{Value, json};

/// What befalls the schedulers of a story.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Warm,
    /// Each round is the first of a new leader.
    Restored,
    /// Each turn is lost once before it counts.
    Lost,
}

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    components: Components,
    kinds: Kinds,
    /// The component of each kind.
    digests: BTreeMap<String, Digest>,
    way: Way,
}

/// Tells a story in each way, on so many agents of four cpus.
pub(crate) fn each_way(agents: u32, story: impl Fn(&mut World)) {
    for way in [Way::Warm, Way::Restored, Way::Lost] {
        println!("{way:?}");
        let mut world = World::new(way, agents);
        story(&mut world);
        world.cluster.check().unwrap();
    }
}

/// `Job/backup`.
pub(crate) fn key(name: &str) -> ObjectKey {
    let (kind, name) = name.split_once('/').unwrap();
    ObjectKey::new(kind, Namespace::default_namespace(), name)
}

pub(crate) fn seat(framework: &str) -> SeatId {
    SeatId {
        framework: framework_key(framework),
        namespace: Namespace::default_namespace(),
    }
}

fn described(components: &Components, name: &str) -> (Digest, Description) {
    let component = kelson_plugins_bundle::component(name).unwrap();
    let digest = Digest::of(component);
    let loaded = components.host.load(&digest, component, &Limits::default());
    (digest, loaded.unwrap())
}

impl World {
    pub(crate) fn new(way: Way, agents: u32) -> Self {
        Self::at_version(way, agents, CLUSTER_VERSION)
    }

    pub(crate) fn at_version(way: Way, agents: u32, version: u32) -> Self {
        let components = Components::new().unwrap();
        let mut cluster = Cluster::at_version(components.host.clone(), version);
        let (mut descriptions, mut digests) = (Vec::new(), BTreeMap::new());
        for bundled in kelson_plugins_bundle::ALL {
            cluster.install(bundled.name, bundled.component).unwrap();
            let (digest, description) = described(&components, bundled.name);
            let kinds = description.kinds.iter();
            digests.extend(kinds.map(|kind| (kind.kind.clone(), digest.clone())));
            descriptions.push((bundled.name, description));
        }
        let (kinds, errors) = Kinds::new(descriptions.iter().map(|(name, it)| (*name, it)));
        assert_eq!(errors, []);
        for number in 1..=agents {
            cluster.attach(&format!("m{number}"), 4).unwrap();
        }
        Self {
            cluster,
            components,
            kinds,
            digests,
            way,
        }
    }

    /// Allows a framework so many operations in a turn.
    pub(crate) fn allow_operations(&mut self, name: &str, operations: u32) {
        let (digest, description) = described(&self.components, name);
        let limits = Limits {
            operations,
            ..Limits::default()
        };
        self.cluster
            .activate(name, digest, description, limits, &Value::Null);
    }

    /// A specification with its defaults, and a command where it has none; or what is wrong.
    pub(crate) fn judge(&self, kind: &str, spec: &Value) -> Result<Value, String> {
        let mut spec = spec.clone();
        if kind != "Stateful" {
            let run = json!({"command": "work"});
            spec.as_object_mut().unwrap().entry("run").or_insert(run);
        }
        let spec = self.kinds.normalise(kind, &spec);
        let spec = spec.map_err(|unfit| unfit.message)?;
        let (host, digest) = (&self.components.host, self.digests.get(kind).unwrap());
        match host
            .validate(digest, kind, &spec.to_string())
            .unwrap()
            .first()
        {
            Some(problem) => Err(format!("{}: {}", problem.pointer, problem.message)),
            None => Ok(spec),
        }
    }

    /// Commits manifests, and lets all happen that follows at once.
    pub(crate) fn commit(&mut self, manifests: &[(&str, &Value)]) {
        let objects = manifests.iter().map(|(name, spec)| {
            let key = key(name);
            let spec = self.judge(&key.kind, spec).unwrap();
            object(&key.kind, "default", &key.name, spec).unwrap()
        });
        self.cluster.accept(objects.collect(), Vec::new()).unwrap();
        self.go();
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.cluster.accept(Vec::new(), vec![key(name)]).unwrap();
        self.go();
    }

    /// Lets schedulers take their turns, and no agent do anything.
    pub(crate) fn turns(&mut self) {
        for _ in 0..1000 {
            let before = self.cluster.state.index;
            match self.way {
                Way::Warm => {}
                Way::Restored => self.cluster.restart(),
                Way::Lost => drop(self.cluster.round(Some(Fault::LostProposal))),
            }
            self.cluster.round(None);
            let pauses = self.cluster.memory().pauses();
            assert!(pauses.is_empty(), "{pauses:?}");
            if self.cluster.state.index == before {
                return;
            }
        }
        panic!("the schedulers come to no rest");
    }

    /// Lets schedulers and agents go on until nothing has happened for 200 ms.
    pub(crate) fn go(&mut self) {
        let mut quiet = 0;
        for _ in 0..10_000 {
            let before = self.cluster.state.index;
            self.turns();
            self.cluster.run_leader_loops();
            self.cluster.run_agents();
            quiet = if self.cluster.state.index == before {
                quiet + 1
            } else {
                0
            };
            if quiet > 4 {
                return;
            }
            self.cluster.pass(Millis(50));
        }
        panic!("the cluster comes to no rest");
    }

    /// Lets so many seconds go by at once.
    pub(crate) fn wait(&mut self, seconds: u64) {
        self.cluster.pass(Millis(seconds * 1000));
        self.go();
    }

    /// The tasks that have not ended, by slot.
    pub(crate) fn tasks(&self, name: &str) -> Vec<(u32, TaskId)> {
        let key = key(name);
        let tasks = self.cluster.state.tasks.iter();
        let tasks = tasks.filter(|task| *task.object() == key && !task.state().is_terminal());
        let mut tasks: Vec<_> = tasks.map(|task| (task.slot(), task.id())).collect();
        tasks.sort();
        tasks
    }

    pub(crate) fn slots(&self, name: &str) -> Vec<u32> {
        self.tasks(name).iter().map(|(slot, _)| *slot).collect()
    }

    /// The only task of a slot.
    pub(crate) fn task(&self, name: &str, slot: u32) -> TaskId {
        let mut tasks = self.tasks(name);
        tasks.retain(|(own, _)| *own == slot);
        assert_eq!(tasks.len(), 1, "{name}.{slot}: {}", self.status(name));
        tasks.first().unwrap().1
    }

    /// A variable that the task of a slot was launched with.
    pub(crate) fn variable(&self, name: &str, slot: u32, variable: &str) -> String {
        let task = self.cluster.state.tasks.get(self.task(name, slot)).unwrap();
        task.environment().get(variable).unwrap().clone()
    }

    pub(crate) fn exit(&mut self, name: &str, slot: u32, code: i32) {
        self.cluster.exit(self.task(name, slot), code);
        self.go();
    }

    /// `Healthy Complete: run 1 has succeeded`.
    pub(crate) fn status(&self, name: &str) -> String {
        let state = &self.cluster.state;
        let status = object_status(state, state.objects.get(&key(name)).unwrap());
        let (reason, message) = (status.reason, status.message.unwrap_or_default());
        let reason = reason.map(|it| format!(" {it}")).unwrap_or_default();
        format!("{}{reason}: {message}", status.health)
    }

    #[track_caller]
    pub(crate) fn says(&self, name: &str, begin: &str) {
        let status = self.status(name);
        assert!(status.starts_with(begin), "{name} says: {status}");
    }

    pub(crate) fn set_agent(&mut self, agent: AgentId, state: AgentState) {
        self.cluster.apply(Command::SetAgentState(SetAgentState {
            agent,
            incarnation: 1,
            session: None,
            state,
            is_leaving: false,
        }));
    }

    /// Calls a verb of `batch`.
    pub(crate) fn call(&mut self, verb: &str, arguments: Value) -> Result<(), String> {
        self.call_of("batch", verb, arguments)
    }

    pub(crate) fn call_of(
        &mut self,
        framework: &str,
        verb: &str,
        arguments: Value,
    ) -> Result<(), String> {
        let call = CallFramework {
            framework: framework.to_owned(),
            namespace: Namespace::default_namespace(),
            verb: verb.to_owned(),
            arguments,
        };
        self.cluster.request(Request::CallFramework(call)).unwrap();
        let id = self.cluster.state.index;
        self.go();
        let seat = self.cluster.state.seats.get(&seat(framework)).unwrap();
        let answer = seat.calls.get(&id).unwrap().answer.clone().unwrap();
        answer.is_done.then_some(()).ok_or(answer.text)
    }

    /// The states in the history of a Job or CronJob.
    pub(crate) fn history(&self, name: &str) -> Vec<String> {
        self.history_of(name, "state")
    }

    /// One field of each record in the history.
    pub(crate) fn history_of(&self, name: &str, field: &str) -> Vec<String> {
        let request = plan_query(&self.cluster.state, &seat("batch"), self.cluster.now).unwrap();
        let asked = json!({"name": name}).to_string();
        let answer = self.components.host.query(&request, "history", &asked);
        let answer: Value = serde_json::from_str(&answer.unwrap()).unwrap();
        let items = answer.get("items").unwrap().as_array().unwrap().iter();
        let text = |item: &Value| item.get(field).unwrap().as_str().unwrap().to_owned();
        items.map(text).collect()
    }
}

#[test]
fn the_descriptions_are_the_golden_ones() {
    let components = Components::new().unwrap();
    for name in ["batch", "daemon", "stateful"] {
        let folder = format!("{}/../{name}/golden", env!("CARGO_MANIFEST_DIR"));
        let path = format!("{folder}/description.json");
        let (_, description) = described(&components, name);
        let text = format!("{}\n", serde_json::to_string_pretty(&description).unwrap());
        if std::env::var_os("KELSON_BLESS").is_some() {
            std::fs::create_dir_all(folder).unwrap();
            std::fs::write(&path, &text).unwrap();
        }
        assert!(
            text == std::fs::read_to_string(path).unwrap(),
            "the manifests of {name} have changed; if that is meant, run this test with KELSON_BLESS=1"
        );
    }
}

/// `cargo xtask test` runs this one first: all others find compiled what it loads.
#[test]
fn the_bundle_has_the_description_of_each_component() {
    let components = Components::new().unwrap();
    for bundled in kelson_plugins_bundle::ALL {
        let said: Description = serde_json::from_str(bundled.description).unwrap();
        assert!(
            said == described(&components, bundled.name).1,
            "{}",
            bundled.name
        );
    }
}

#[test]
fn what_cannot_work_is_refused_at_its_place() {
    let world = World::new(Way::Warm, 0);
    let daily = |more: Value| {
        let mut spec = json!({"schedule": "@daily"});
        let more = more.as_object().unwrap().clone();
        spec.as_object_mut().unwrap().extend(more);
        spec
    };
    let unique = json!({"constraints": [{"attribute": "rack", "unique": true}]});
    let typo = json!({"command": "work", "args": ["${KELSON_INDEXX}"]});
    for (kind, spec, said) in [
        ("Job", json!({"retrys": 1}), "retrys"),
        ("Job", json!({"completions": 100_000}), "50000"),
        ("Job", json!({"parallelism": 4000}), "2000"),
        (
            "Job",
            json!({"completions": 1001, "parallelism": 1001, "together": true}),
            "/parallelism: at most 1000",
        ),
        (
            "Job",
            json!({"together": true, "volumes": [{"name": "data", "size": "1Gi", "path": "data"}]}),
            "/together",
        ),
        ("Job", json!({"run": typo}), "/run/args/0"),
        (
            "Job",
            json!({"success": {"atLeast": 2}}),
            "/success/atLeast",
        ),
        (
            "Job",
            json!({"success": {"indexes": [1]}}),
            "/success/indexes/0",
        ),
        (
            "Job",
            json!({"onFailure": [{"then": "ignore"}]}),
            "/onFailure/0",
        ),
        ("Job", json!({"timeout": "0s"}), "/timeout"),
        (
            "Job",
            json!({"unreachable": {"replaceAfter": "1m"}}),
            "fence",
        ),
        (
            "Job",
            json!({"after": [{"workload": "Service/db"}]}),
            "/after/0/workload",
        ),
        ("CronJob", json!({}), "schedule"),
        (
            "CronJob",
            json!({"schedule": "61 * * * *"}),
            "/schedule: is not a cron expression",
        ),
        (
            "CronJob",
            json!({"schedule": "0 0 30 2 *"}),
            "/schedule: never matches",
        ),
        ("CronJob", daily(json!({"timeZone": "Mars"})), "/timeZone"),
        ("CronJob", daily(json!({"missed": "all"})), "/missed"),
        (
            "CronJob",
            daily(json!({"after": [{"workload": "Job/a"}]})),
            "/after",
        ),
        (
            "Daemon",
            json!({"placement": unique}),
            "/placement/constraints/0",
        ),
    ] {
        let fault = world.judge(kind, &spec).unwrap_err();
        assert!(fault.contains(said), "{spec}: {fault}");
    }
}

#[test]
fn a_change_that_a_stateful_cannot_make_is_a_problem_before_it_is_accepted() {
    let world = World::new(Way::Warm, 0);
    let spec = |group: &str, count: u32| {
        let task = json!({"name": "server", "group": group, "run": {"command": "serve"}});
        let spec = json!({"groups": [{"name": group, "count": count}], "tasks": [task]});
        let spec = world.kinds.normalise("Stateful", &spec);
        spec.map_err(|unfit| unfit.message).unwrap().to_string()
    };
    let pointers = |new: &str, before: &str| -> Vec<String> {
        let (host, digest) = (&world.components.host, world.digests.get("Stateful"));
        let problems = host.validate_change(digest.unwrap(), "Stateful", new, Some(before));
        let problems = problems.unwrap().into_iter();
        problems.map(|it| it.pointer).collect()
    };
    assert_eq!(pointers(&spec("ring", 1), &spec("node", 1)), ["/groups"]);
    assert!(pointers(&spec("node", 3), &spec("node", 1)).is_empty());
    assert!(pointers(&spec("node", 1), "{}").is_empty());
}
