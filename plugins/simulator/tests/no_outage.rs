//! A seeded property of all built-in frameworks: no update, drain or rebalance breaks the
//! disruption budget, leaves a slot down or separates it from its volume.
//!
//! `KELSON_SEEDS=1-1000` runs other seeds.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeSet;

use kelson_model::agent::{AgentDescription, PortRange};
use kelson_model::id::AgentId;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::request::{MoveTasks, Request, ResumeAgent};
use kelson_model::resources::Resources;
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_scheduling::rebalance::{RebalanceOptions, plan_moves};
use kelson_simulator::object;
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};
use crate::disruption::{deploy, drain, manifest, task};

const DAEMON: &str = "Daemon/logs";
const STATEFUL: &str = "Stateful/db";
const JOB: &str = "Job/load";
const KINDS: [&str; 5] = ["Service/web", DAEMON, STATEFUL, JOB, "CronJob/load"];

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % bound
    }
}

#[derive(Debug)]
struct Workload {
    name: &'static str,
    count: u64,
    budget: u64,
    surge: u64,
    has_port: bool,
    has_volume: bool,
}

impl Workload {
    fn new(name: &'static str, random: &mut Random) -> Self {
        Self {
            name,
            count: 1 + random.below(3),
            budget: if name == STATEFUL {
                1
            } else {
                1 + random.below(2)
            },
            surge: random.below(2),
            has_port: random.below(2) == 0,
            has_volume: random.below(3) == 0,
        }
    }

    fn is_batch(&self) -> bool {
        self.name.contains("Job/")
    }

    fn spec(&self, cpus: u64) -> Value {
        let mut task = task(cpus);
        if !self.has_port {
            task["ports"] = json!([]);
        }
        if self.has_volume {
            task["volumes"] = json!([{"name": "data", "size": "1Mi", "path": "data"}]);
        }
        let mut spec = manifest(self.name, self.count, task);
        if self.is_batch() {
            let count = self.count;
            (spec["completions"], spec["parallelism"]) = (json!(count), json!(count));
        } else if self.name != STATEFUL {
            let surge = if self.has_volume { 0 } else { self.surge };
            spec["update"] = json!({"maxUnavailable": self.budget, "maxSurge": surge});
        }
        spec
    }
}

/// Three agents of different sizes that support volumes.
fn cluster(random: &mut Random) -> World {
    let mut world = World::new(Way::Warm, 0);
    for name in ["a", "b", "c"] {
        let cpus = MilliCpus(1000 * (1 + random.below(6)));
        let agent = AgentDescription {
            name: name.to_owned(),
            address: "127.0.0.1".to_owned(),
            resources: Resources::new(cpus, Bytes(4 << 30), Bytes(4 << 30)),
            devices: Default::default(),
            ports: PortRange {
                first: 20000,
                last: 20999,
            },
            attributes: [(VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned())].into(),
            pid: 1,
            version: "0.1.0".to_owned(),
        };
        world.cluster.attach_as(agent).unwrap();
    }
    world
}

fn update(world: &mut World, name: &str, spec: &Value) {
    let key = key(name);
    let spec = world.judge(&key.kind, spec).unwrap();
    let update = object(&key.kind, "default", &key.name, spec).unwrap();
    world.cluster.accept(vec![update], Vec::new()).unwrap();
}

/// Returns the number of tasks that are asked to move.
fn rebalance(world: &mut World, empties: bool) -> usize {
    let moves = plan_moves(
        &world.cluster.state,
        RebalanceOptions {
            consolidates: empties,
            ..RebalanceOptions::default()
        },
    );
    let tasks = moves.iter().map(|it| it.task.parse().unwrap()).collect();
    if !moves.is_empty() {
        world
            .cluster
            .request(Request::MoveTasks(MoveTasks { tasks }))
            .unwrap();
    }
    moves.len()
}

/// Runs 40 s and returns the fewest slots that had a ready task.
fn fewest_up(world: &mut World) -> usize {
    let mut fewest = usize::MAX;
    for _ in 0..40 {
        world.turns();
        world.cluster.run_leader_loops();
        let up = world
            .cluster
            .state
            .tasks
            .iter()
            .filter(|it| it.is_ready() && it.stop().is_none());
        fewest = fewest.min(up.map(|it| it.slot()).collect::<BTreeSet<_>>().len());
        world.cluster.run_agents();
        world.cluster.pass(Millis(1000));
    }
    fewest
}

fn volumes(world: &World) -> Vec<(u32, AgentId)> {
    world
        .cluster
        .state
        .volumes
        .values()
        .map(|it| (it.slot, it.agent))
        .collect()
}

/// Checks one seed, and returns the number of rebalanced tasks.
fn check(seed: u64) -> usize {
    let random = &mut Random(seed);
    let name = KINDS[usize::try_from(seed).unwrap() % KINDS.len()];
    let (workload, world) = (Workload::new(name, random), &mut cluster(random));
    deploy(world, name, &workload.spec(1));
    world.wait(30);
    let (slots, homes) = (world.slots(name), volumes(world));
    assert_eq!(homes.is_empty(), !workload.has_volume, "seed {seed}");
    let (mut drained, mut moved, mut steps) = (None, 0, Vec::new());
    for _ in 0..8 {
        let (before, action) = (world.tasks(name), random.below(4));
        steps.push(match action {
            // A drain is meant to stop a Daemon's task.
            0 if name != DAEMON => {
                let agent = *drained.get_or_insert(AgentId(1 + random.below(3)));
                drain(world, agent);
                format!("drain {agent}")
            }
            0 | 1 => {
                moved += rebalance(world, random.below(4) == 0);
                "rebalance".to_owned()
            }
            _ => {
                let cpus = 1 + random.below(6);
                update(world, name, &workload.spec(cpus));
                format!("{cpus} cpus")
            }
        });
        if random.below(4) == 0 {
            world.cluster.restart();
        }
        let down = u64::try_from(slots.len() - fewest_up(world)).unwrap();
        (0..3).for_each(|_| world.wait(6));
        let context = format!(
            "seed {seed}, {workload:?}, {steps:?}: {}",
            world.status(name)
        );
        let mut up = world.slots(name);
        up.dedup();
        assert!(!up.is_empty(), "{context}");
        assert_eq!(volumes(world), homes, "{context}");
        if !workload.is_batch() {
            assert!(down <= workload.budget, "{down} down; {context}");
            assert_eq!(up, slots, "{context}");
        } else if name == JOB && action < 2 && steps.iter().all(|it| !it.ends_with("cpus")) {
            assert_eq!(world.tasks(name), before, "{context}");
        }
        if let Some(agent) = drained.take_if(|_| random.below(3) > 0) {
            world
                .cluster
                .request(Request::ResumeAgent(ResumeAgent { agent }))
                .unwrap();
            steps.push("resume".to_owned());
        }
    }
    world.cluster.check().unwrap();
    moved
}

#[test]
fn random_updates_drains_and_rebalances_keep_the_budget_and_leave_no_slot_down() {
    let chosen = std::env::var("KELSON_SEEDS").ok();
    let seeds = chosen.as_deref().unwrap_or("0-149");
    let (first, last) = seeds.split_once('-').unwrap_or((seeds, seeds));
    let moved: usize = (first.parse().unwrap()..=last.parse().unwrap())
        .map(check)
        .sum();
    assert!(moved > 0 || chosen.is_some(), "no seed rebalanced a task");
}
