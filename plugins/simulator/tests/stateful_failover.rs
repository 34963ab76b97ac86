//! Stateful's own election, against a model of a database with synchronous replication.
//!
//! The model is the weakest that the manual allows: a follower discards its data when it starts,
//! and a primary stops waiting for a missing follower after [`DROP_AFTER`].

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_model::quantity::Millis;
use kelson_model::request::{DeclareGone, Request};
use kelson_model::task::{Exit, ExitCause, TaskState, TaskStatus};
use kelson_model::time::WallTime;
use kelson_simulator::status;
use kelson_state::command::{Command, SetClock};
use serde_json::json;

use crate::built_in::{Way, World};
use crate::stateful_roles::{DB, drain, server, with_disks};

/// In seconds, which are the steps of the simulation.
const DROP_AFTER: u32 = 50;
const LEASE: u32 = 10;

#[derive(Default)]
struct Node {
    is_off: bool,
    /// From the kernel and the other nodes, but not from all clients.
    is_cut: bool,
    /// From the other nodes only.
    is_lagging: bool,
    /// Seconds without contact, as the node and as the kernel count them.
    alone: u32,
    missed: u32,
    /// Its task, whether that is a primary, and its epoch.
    process: Option<(TaskId, bool, String)>,
    unreported_exit: Option<(TaskId, Option<ExitCause>)>,
    /// The number of acknowledged writes that it has.
    data: u64,
    /// Seconds for which commits still wait for it.
    awaited: u32,
    is_ready: bool,
}

struct Database {
    world: World,
    nodes: Vec<Node>,
    is_fenced: bool,
    is_kernel_up: bool,
    outage: u64,
    acknowledged: u64,
}

impl Database {
    fn new(count: u32, is_fenced: bool) -> Self {
        let (mut world, mut server) = (World::new(Way::Warm, 1), server());
        with_disks(&mut world, count);
        world
            .cluster
            .apply(Command::SetClock(SetClock { epoch: WallTime(1) }));
        server["unreachable"] = json!({"tasks": if is_fenced { "fence" } else { "keep" }});
        let group = json!({"name": "db", "count": count, "primary": {"staleAfter": "25s"}});
        world.commit(&[(
            DB,
            &json!({"groups": [group], "tasks": [server], "minHealthyTime": "0s"}),
        )]);
        let nodes = (0..count).map(|_| Node::default()).collect();
        let mut this = Self {
            world,
            nodes,
            is_fenced,
            is_kernel_up: true,
            outage: 0,
            acknowledged: 0,
        };
        this.run(60);
        this.world.says(DB, "Healthy");
        this
    }

    fn agent(&self, slot: usize) -> AgentId {
        self.world
            .cluster
            .state
            .volumes
            .values()
            .find(|it| it.slot as usize == slot)
            .unwrap()
            .agent
    }

    fn primary(&self) -> Option<usize> {
        let mut all = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, it)| it.process.as_ref().is_some_and(|it| it.1));
        let first = all.next().map(|it| it.0);
        assert!(all.next().is_none(), "two primaries are running");
        first
    }

    fn end(&mut self, slot: usize, cause: Option<ExitCause>) {
        if let Some((task, ..)) = self.nodes[slot].process.take() {
            self.nodes[slot].unreported_exit = Some((task, cause));
        }
    }

    fn power_off(&mut self, slot: usize) {
        self.nodes[slot].is_off = true;
        self.end(slot, Some(ExitCause::MachineRestarted));
    }

    fn declare_gone(&mut self, slot: usize) {
        self.power_off(slot);
        let agent = self.agent(slot);
        self.world
            .cluster
            .request(Request::DeclareGone(DeclareGone { agent }))
            .unwrap();
    }

    fn replicate(&mut self) {
        self.nodes.iter_mut().for_each(|it| it.is_ready = false);
        let Some(primary) = self.primary() else {
            return;
        };
        assert_eq!(
            self.nodes[primary].data, self.acknowledged,
            "db-{primary} lacks acknowledged writes"
        );
        let link = |it: &Node| {
            it.process
                .as_ref()
                .filter(|_| !it.is_cut && !it.is_lagging)
                .map(|it| it.2.clone())
        };
        let source = link(&self.nodes[primary]);
        for (slot, node) in self.nodes.iter_mut().enumerate() {
            node.is_ready = slot == primary || source.is_some() && link(node) == source;
            node.awaited = if node.is_ready {
                DROP_AFTER
            } else {
                node.awaited.saturating_sub(1)
            };
        }
        self.acknowledged += u64::from(self.nodes.iter().all(|it| it.is_ready || it.awaited == 0));
        for node in self.nodes.iter_mut().filter(|it| it.is_ready) {
            node.data = self.acknowledged;
        }
    }

    fn run_agent(&mut self, slot: usize) {
        let (agent, node) = (self.agent(slot), &mut self.nodes[slot]);
        let known = self
            .world
            .cluster
            .state
            .agents
            .get(&agent)
            .map(|it| it.state);
        if node.is_off || node.is_cut || !self.is_kernel_up {
            node.alone += 1;
            node.missed = if self.is_kernel_up {
                node.missed + 1
            } else {
                0
            };
            if node.missed > LEASE && known == Some(AgentState::Ready) {
                self.world.set_agent(agent, AgentState::Unreachable);
            }
            if self.is_fenced && node.alone >= LEASE {
                self.end(slot, Some(ExitCause::Fenced));
            }
            return;
        }
        (node.alone, node.missed) = (0, 0);
        if known == Some(AgentState::Unreachable) {
            self.world.set_agent(agent, AgentState::Ready);
        }
        let cluster = &mut self.world.cluster;
        if let Some((task, cause)) = node.unreported_exit.take() {
            cluster.report(status(
                task,
                0,
                Some((
                    TaskState::Failed,
                    Exit {
                        cause,
                        ..Exit::default()
                    },
                )),
            ));
        }
        let Some(task) = cluster
            .state
            .tasks_on(agent)
            .find(|it| !it.state().is_terminal())
        else {
            return;
        };
        let id = task.id();
        if task.stop().is_some() {
            node.process = None;
            cluster.run_agents_for(|_, it| it.id() == id);
        } else if node.process.is_none() {
            let is_primary = task.environment()["ROLE"] == "primary";
            node.process = Some((id, is_primary, task.environment()["PRIMARY_EPOCH"].clone()));
            node.data *= u64::from(is_primary);
        } else if task.state() != TaskState::Running || task.is_ready() != node.is_ready {
            cluster.report(TaskStatus {
                ready: node.is_ready,
                ..status(id, 0, None)
            });
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            if self.is_kernel_up && self.outage > 0 {
                let epoch =
                    WallTime(self.world.cluster.state.epoch.0 + std::mem::take(&mut self.outage));
                self.world
                    .cluster
                    .apply(Command::SetClock(SetClock { epoch }));
                self.world.cluster.restart();
                self.world.turns();
            }
            self.replicate();
            (0..self.nodes.len()).for_each(|it| self.run_agent(it));
            if self.is_kernel_up {
                self.world.cluster.pass(Millis(1000));
                self.world.turns();
            } else {
                self.outage += 1000;
            }
        }
    }

    fn without_kernel(&mut self, seconds: u64) {
        self.is_kernel_up = false;
        self.run(seconds);
        self.is_kernel_up = true;
    }

    /// Calls `promote` without running the simulator's own agents.
    fn promote(&mut self, slot: usize) {
        let call = json!({"framework": "stateful", "namespace": "default", "verb": "promote", "arguments": {"name": "db", "member": format!("db-{slot}")}});
        self.world
            .cluster
            .request(Request::CallFramework(
                serde_json::from_value(call).unwrap(),
            ))
            .unwrap();
    }
}

#[test]
fn a_primary_that_dies_with_the_control_plane_is_succeeded() {
    for outage in [15, 600] {
        let mut db = Database::new(2, true);
        db.power_off(0);
        db.without_kernel(outage);
        db.run(45);
        assert_eq!(db.primary(), Some(1), "{}", db.world.status(DB));
    }
}

#[test]
fn an_unfenced_primary_is_succeeded_only_if_it_cannot_have_written_alone() {
    for (outage, cut, successor) in [(0, 15, Some(1)), (0, 85, None), (85, 15, None)] {
        let mut db = Database::new(2, false);
        db.nodes[0].is_cut = true;
        db.without_kernel(outage);
        db.run(cut);
        db.declare_gone(0);
        db.run(30);
        assert_eq!(db.primary(), successor, "{outage} s and {cut} s");
    }
}

#[test]
fn a_drain_or_a_promotion_stops_the_primary_only_for_a_ready_follower() {
    for is_drain in [true, false] {
        let mut db = Database::new(2, true);
        db.nodes[1].is_lagging = true;
        db.run(3);
        match is_drain {
            true => drain(&mut db.world, 0),
            false => db.promote(1),
        }
        db.run(10);
        assert_eq!(db.primary(), Some(0));
        db.nodes[1].is_lagging = false;
        db.run(8);
        assert_eq!(db.primary(), Some(1));
    }
}

#[test]
fn random_faults_never_promote_a_member_that_lacks_a_write() {
    let (mut promotions, seeds) = (
        0,
        std::env::var("KELSON_SEEDS").unwrap_or("1-16".to_owned()),
    );
    let (first, last) = seeds.split_once('-').unwrap();
    for seed in first.parse::<u32>().unwrap()..=last.parse().unwrap() {
        let mut db = Database::new(2 + seed % 2, seed % 4 < 2);
        for step in 0..30 {
            let pick = |what: &str, of: usize| {
                Digest::of(format!("{seed} {step} {what}").as_bytes()).number() as usize % of
            };
            let (slot, seconds, before) = (
                pick("slot", db.nodes.len()),
                [1, 4, 15, 30, 70][pick("time", 5)],
                db.primary(),
            );
            let fault = pick("fault", 9);
            println!(
                "seed {seed}: fault {fault} on db-{slot}, {seconds} s; {}",
                db.world.status(DB)
            );
            match fault {
                0 => db.power_off(slot),
                1 => db.nodes[slot].is_cut = true,
                2 => db.nodes[slot].is_lagging = true,
                3 => db.end(slot, None),
                4 => db.without_kernel([3, 15, 90][pick("outage", 3)]),
                5 => db.promote(slot),
                _ => heal(&mut db),
            }
            db.run(seconds);
            promotions += u32::from(before.zip(db.primary()).is_some_and(|it| it.0 != it.1));
        }
        heal(&mut db);
        db.run(120);
        db.world.says(DB, "Healthy");
        db.world.cluster.check().unwrap();
    }
    assert!(promotions > 0);
}

fn heal(db: &mut Database) {
    for node in &mut db.nodes {
        (node.is_off, node.is_cut, node.is_lagging) = (false, false, false);
    }
}
