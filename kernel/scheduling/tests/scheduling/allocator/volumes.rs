//! Volumes are created with the first task of a slot, and deleted only on a user's request.

use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, TaskId, VolumeId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::quantity::Bytes;
use kelson_model::request::{DeclareGone, DeleteVolume};
use kelson_model::task::{Exit, TaskState, TaskStatus};
use kelson_model::volume::{VolumeLabel, VolumeState};
use kelson_scheduler_api::{Demand, Op, SeatView};
use kelson_scheduling::explain::{explain_demand, explain_object};
use kelson_scheduling::round::RoundMemory;
use kelson_scheduling::view::StateView;
use kelson_state::Reply;
use kelson_state::command::{Command, ProcessAgentDeadlines, RecordVolumes, RegisterAgent};
use kelson_state::record::Volume;
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::leader::{Leader, offered};
use crate::support::world::{
    World, demand, label, launch, node_description, seat, service, spec, status, volume_agent,
    with_volume,
};

const MI: u64 = 1 << 20;

impl World {
    fn volume(&self, id: u64) -> Arc<Volume> {
        self.state.volumes[&VolumeId(id)].clone()
    }

    /// The reason for which a launch of `db` is refused, if any.
    fn refusal(&mut self, slot: u32, agent: AgentId) -> Option<String> {
        let object = self.object(&service("db"));
        let op = launch(object.workload.unwrap(), object.generation, slot, agent);
        let refusals = self.operate("default", vec![op]);
        refusals.into_iter().next().map(|refusal| refusal.reason)
    }

    fn homes(&self, workload: WorkloadId) -> Vec<(u32, Option<AgentId>)> {
        let view = StateView::new(&self.state, &seat("default"));
        let generation = self.object(&service("db")).generation;
        view.volumes(workload, generation, 0)
    }

    fn run_and_end(&mut self, task: TaskId) {
        self.report_state(task, TaskState::Running);
        self.report_state(task, TaskState::Failed);
    }

    fn delete(&mut self, volume: u64) {
        self.done(delete(volume, true));
    }

    /// An agent attaches that was known by its number.
    fn attach_again(&mut self, agent: AgentId) {
        let reply = self.apply(Command::RegisterAgent(RegisterAgent {
            agent: Some(agent),
            token: format!("token-{}", agent.0),
            incarnation: 1,
            description: volume_agent(4, 1024),
            cluster: String::new(),
        }));
        assert!(matches!(reply, Reply::Attached { .. }), "{reply:?}");
    }

    fn report_volumes(&mut self, agent: AgentId, found: Vec<VolumeLabel>, missing: &[u64]) {
        self.done(Command::RecordVolumes(RecordVolumes {
            agent,
            incarnation: 1,
            found,
            missing: missing.iter().copied().map(VolumeId).collect(),
        }));
    }
}

fn delete(volume: u64, owned: bool) -> Command {
    let volume = VolumeId(volume);
    Command::DeleteVolume(DeleteVolume { volume, owned })
}

/// The same with another name for its volume.
fn renamed(mut spec: Value) -> Value {
    spec["volumes"][0]["name"] = json!("store");
    spec
}

fn disk(world: &World, agent: AgentId) -> u64 {
    world.the_agent(agent).used.disk.0 / MI
}

#[test]
fn a_slot_keeps_its_volume_and_its_tasks_go_there_and_nowhere_else() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let workload = world.serve(&service("db"), with_volume(spec("a", 2), 256));
    assert_eq!(world.homes(workload), []);
    let first = world.launch(&service("db"), 0, one);
    assert_eq!(world.volume(1).state, VolumeState::Creating);
    world.launch(&service("db"), 1, other);
    assert_eq!(world.homes(workload), [(0, Some(one)), (1, Some(other))]);
    let held = world.refusal(0, one).unwrap();
    assert!(held.contains("still uses its volume vol_1"), "{held}");
    world.run_and_end(first);
    assert_eq!(world.volume(1).state, VolumeState::Ready);
    assert_eq!(disk(&world, one), 256, "it is kept while no task has it");
    let elsewhere = world.refusal(0, other).unwrap();
    assert_eq!(elsewhere, "its volume vol_1 is on agt_1");
    assert_eq!(world.refusal(0, one), None);
    assert_eq!((world.state.volumes.len(), disk(&world, one)), (2, 256));
}

#[test]
fn a_service_that_is_removed_leaves_its_volumes_to_the_next_one_of_its_name() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service("db");
    world.serve(&key, with_volume(spec("a", 1), 100));
    let task = world.launch(&key, 0, agent);
    world.report_state(task, TaskState::Running);
    world.commit(Vec::new(), vec![key.clone()]);
    assert!(world.volume(1).orphaned.is_some());
    let workload = world.serve(&key, with_volume(spec("a", 1), 50));
    assert_eq!(world.homes(workload), [(0, None)], "the old task has it");
    world.report_state(task, TaskState::Killed);
    assert_eq!(world.homes(workload), [(0, Some(agent))]);
    world.launch(&key, 0, agent);
    let refusal = world.refused(delete(1, false));
    assert_eq!(refusal.code, Code::VolumeOwned, "it was an orphan before");
    let volume = world.volume(1);
    assert_eq!((volume.orphaned, volume.size), (None, Bytes(100 * MI)));
    assert_eq!(world.state.volumes.len(), 1);
}

#[test]
fn a_volume_is_deleted_only_by_name_and_its_slot_starts_again() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let workload = world.serve(&service("db"), with_volume(spec("a", 1), 256));
    let task = world.launch(&service("db"), 0, one);
    world.report_state(task, TaskState::Running);
    world.delete(1);
    assert!(world.task(task).stop.is_some(), "whoever has it ends first");
    assert_eq!(world.volume(1).state, VolumeState::Going);
    assert_eq!(world.homes(workload), []);
    world.report_state(task, TaskState::Killed);
    assert_eq!(disk(&world, one), 256, "it is there until it is deleted");
    world.report_volumes(one, Vec::new(), &[1]);
    assert_eq!(disk(&world, one), 0);
    assert_eq!(world.refusal(0, other), None);
    assert_eq!(world.volume(2).agent, other);
    let refusal = world.refused(delete(1, true));
    assert_eq!(refusal.code, Code::NoSuchVolume);
}

#[test]
fn a_task_keeps_running_when_a_volume_of_only_earlier_tasks_is_deleted() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service("db");
    world.serve(&key, with_volume(spec("a", 1), 100));
    let task = world.launch(&key, 0, agent);
    world.run_and_end(task);
    world.serve(&key, renamed(with_volume(spec("a", 1), 100)));
    let task = world.launch(&key, 0, agent);
    world.report_state(task, TaskState::Running);
    world.delete(1);
    assert!(world.task(task).stop.is_none());
    world.delete(2);
    assert!(world.task(task).stop.is_some());
}

#[test]
fn a_new_volume_is_made_beside_the_old_one_where_its_task_may_go_there() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service("db");
    world.serve(&key, with_volume(spec("a", 1), 100));
    let task = world.launch(&key, 0, agent);
    world.run_and_end(task);
    let mut spec = renamed(with_volume(spec("a", 1), 100));
    let workload = world.serve(&key, spec.clone());
    assert_eq!(world.homes(workload), [(0, Some(agent))]);
    spec["placement"] = json!({"constraints": [{"attribute": "zone", "is": "z3"}]});
    world.serve(&key, spec);
    assert_eq!(world.homes(workload), []);
}

#[test]
fn an_unclaimed_orphan_does_not_bind_a_slot() {
    let mut world = World::new();
    let (agent, key) = (world.agent(4, 1024), service("db"));
    let before = with_volume(spec("a", 1), 100);
    world.serve(&key, before.clone());
    let task = world.launch(&key, 0, agent);
    world.run_and_end(task);
    world.commit(Vec::new(), vec![key.clone()]);
    let workload = world.serve(&key, renamed(before.clone()));
    assert_eq!(world.homes(workload), []);
    world.serve(&key, before);
    assert_eq!(world.homes(workload), [(0, Some(agent))]);
}

#[test]
fn a_slot_whose_volumes_are_on_two_agents_waits_until_one_is_deleted() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let key = service("db");
    let mut both = with_volume(spec("a", 1), 100);
    world.serve(&key, both.clone());
    let task = world.launch(&key, 0, one);
    world.run_and_end(task);
    world.serve(&key, renamed(both.clone()));
    let task = world.launch(&key, 0, other);
    world.run_and_end(task);
    let store = json!({"name": "store", "size": "100Mi", "path": "store"});
    both["volumes"].as_array_mut().unwrap().push(store);
    let workload = world.serve(&key, both);
    assert_eq!(world.homes(workload), [(0, None)]);
    let memory = RoundMemory::default();
    let why = explain_object(&world.state, &memory, &key, world.now).unwrap();
    let apart = why.iter().find(|line| line.reason == "VolumesApart");
    let message = "vol_1 (data) of slot 0 is on agt_1, and vol_2 (store) of slot 0 on agt_2: no task can have both; `kelson volumes delete vol_1` (or vol_2) deletes one and its data";
    assert_eq!(apart.unwrap().message, message);
    world.delete(2);
    assert_eq!(world.homes(workload), [(0, Some(one))]);
}

#[test]
fn no_agent_is_eligible_while_the_next_task_of_a_slot_would_not_fit_after_the_last_one() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service("db");
    let workload = world.serve(&key, with_volume(spec("a", 1), 100));
    let task = world.launch(&key, 0, agent);
    world.report_state(task, TaskState::Running);
    let mut home_with = |memory: &str| {
        let mut spec = with_volume(spec("a", 1), 100);
        spec["resources"]["memory"] = json!(memory);
        world.serve(&key, spec);
        world.homes(workload)
    };
    assert_eq!(home_with("1Gi"), [(0, Some(agent))]);
    assert_eq!(home_with("1025Mi"), [(0, None)]);
    // Then it is requested, and waits for capacity.
    world.report_state(task, TaskState::Failed);
    assert_eq!(world.homes(workload), [(0, Some(agent))]);
}

#[test]
fn a_slot_may_leave_an_agent_on_which_its_first_task_never_ran() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let workload = world.serve(&service("db"), with_volume(spec("a", 1), 256));
    let mut end = |slot_on: AgentId, code: Option<i32>| {
        let task = world.launch(&service("db"), 0, slot_on);
        world.report(TaskStatus {
            pid: None,
            exit: Some(Exit {
                code,
                ..Exit::default()
            }),
            ..status(task, 1, TaskState::Failed)
        });
        (world.volume(task.0).state, world.homes(workload))
    };
    assert_eq!(end(one, None), (VolumeState::Going, vec![]));
    // Its agent was away while it ran and ended.
    let home = vec![(0, Some(other))];
    assert_eq!(end(other, Some(1)), (VolumeState::Ready, home));
}

#[test]
fn a_task_with_a_volume_is_not_replaced_until_the_volume_is_deleted() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let workload = world.serve(&service("db"), with_volume(spec("a", 1), 256));
    let task = world.launch(&service("db"), 0, one);
    world.report_state(task, TaskState::Running);
    world.set_agent(one, AgentState::Unreachable);
    world.wait(24 * 60 * 60 * 1000);
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents: vec![one],
    }));
    assert_eq!(world.task(task).state, TaskState::Running);
    world.delete(1);
    assert_eq!(world.task(task).state, TaskState::Lost);
    assert_eq!(world.homes(workload), []);
    assert_eq!(world.refusal(0, other), None);
}

#[test]
fn a_deleted_volume_can_be_recreated_once_its_agent_is_gone() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("db"), with_volume(spec("a", 1), 256));
    world.launch(&service("db"), 0, agent);
    world.set_agent(agent, AgentState::Unreachable);
    world.delete(1);
    world.delete(1);
    assert_eq!(
        world.volume(1).state,
        VolumeState::Going,
        "it may come back"
    );
    world.done(Command::DeclareGone(DeclareGone { agent }));
    world.delete(1);
    assert_eq!(world.state.volumes.len(), 0);
}

#[test]
fn the_new_volume_of_one_slot_is_not_capacity_for_that_of_another() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    let key = service("db");
    let mut spec = with_volume(spec("a", 2), 100);
    leader.world.serve(&key, spec.clone());
    let tasks = [0, 1].map(|slot| leader.world.launch(&key, slot, agent));
    let cache = json!({"name": "cache", "size": "500Mi", "path": "cache"});
    spec["volumes"].as_array_mut().unwrap().push(cache);
    let workload = leader.world.serve(&key, spec);
    for task in tasks {
        leader.world.report_state(task, TaskState::Failed);
    }
    leader.world.launch(&key, 0, agent);
    let turn = leader.one();
    let pinned = Demand {
        agent: Some(agent),
        ..demand(1, workload, 2, 1)
    };
    leader.count(&turn, |request| request.demand = Some(vec![pinned]));
    let turns = leader.plan().turns;
    assert!(turns.iter().all(|turn| turn.request.offers.is_empty()));
}

#[test]
fn a_lost_volume_is_reported_and_an_unknown_one_is_kept() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let workload = world.serve(&service("db"), with_volume(spec("a", 1), 256));
    let task = world.launch(&service("db"), 0, agent);
    world.run_and_end(task);
    assert_eq!(world.state.diff_volumes(agent, Vec::new()).1, [VolumeId(1)]);
    world.report_volumes(agent, Vec::new(), &[1]);
    assert_eq!(world.volume(1).state, VolumeState::Missing);
    assert_eq!(world.homes(workload), [(0, None)]);
    let lost = world.refusal(0, agent).unwrap();
    assert!(lost.contains("no longer has its volume vol_1"), "{lost}");
    let held = vec![label(1, 0), label(9, 1)];
    let (found, missing) = world.state.diff_volumes(agent, held.clone());
    assert_eq!((&found, missing.len()), (&held, 0));
    world.report_volumes(agent, found, &[]);
    assert_eq!(world.state.diff_volumes(agent, held), (vec![], vec![]));
    let homes = [(0, Some(agent)), (1, Some(agent))];
    assert_eq!(world.homes(workload), homes);
    assert!(world.volume(9).orphaned.is_some());
    assert_eq!(world.state.last_volume, VolumeId(9), "no id is there twice");
}

#[test]
fn a_foreign_volume_with_the_same_id_is_not_mistaken_for_it() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("db"), with_volume(spec("a", 1), 256));
    let task = world.launch(&service("db"), 0, agent);
    world.run_and_end(task);
    let anothers = VolumeLabel {
        object: service("web"),
        ..label(1, 0)
    };
    let (found, missing) = world.state.diff_volumes(agent, vec![anothers.clone()]);
    assert_eq!((found, missing), (vec![], vec![VolumeId(1)]));
    world.report_volumes(agent, vec![anothers], &[1]);
    assert_eq!(world.volume(1).state, VolumeState::Missing);
}

#[test]
fn after_a_restore_a_slot_waits_for_each_agent_that_may_have_its_volume() {
    let mut leader = Leader::new();
    let (one, other) = (leader.world.agent(4, 1024), leader.world.agent(4, 1024));
    let key = service("db");
    let workload = leader.world.serve(&key, with_volume(spec("a", 1), 1));
    // Its first task was launched after the backup, so this cluster does not know it.
    leader.world.state = leader.world.state.restored_as("another", 1000, &[]);
    let wanted = demand(1, workload, 1, 1);
    let turn = leader.one();
    leader.count(&turn, |request| request.demand = Some(vec![wanted.clone()]));

    leader.world.attach_again(one);
    leader.world.report_volumes(one, Vec::new(), &[]);
    assert!(leader.is_quiet(), "nothing is offered for it");
    let refused = leader.world.refusal(0, one).unwrap();
    assert!(
        refused.starts_with("agt_2 may have its volumes"),
        "{refused}"
    );
    let why = explain_demand(&leader.world.state, &wanted);
    assert_eq!(why.reason, "AgentAwaited");
    assert!(why.message.contains("`kelson agents gone agt_2`"));

    leader.world.attach_again(other);
    let world = &mut leader.world;
    assert!(world.refusal(0, other).is_some(), "it has said nothing yet");
    world.report_volumes(other, vec![label(9, 0)], &[]);
    world.report_volumes(other, Vec::new(), &[]);
    assert_eq!(world.homes(workload), [(0, Some(other))]);
    assert_eq!(world.refusal(0, other), None);
    assert_eq!(world.state.volumes.len(), 1);
}

#[test]
fn a_volume_grows_under_its_task_within_capacity_and_never_shrinks() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service("db");
    world.serve(&key, with_volume(spec("a", 1), 256));
    let task = world.launch(&key, 0, agent);
    world.report_state(task, TaskState::Running);
    let order = world.task(task).assignment;
    let mut size_with = |mebibytes: u64| {
        world.serve(&key, with_volume(spec("a", 1), mebibytes));
        (world.volume(1).size.0 / MI, world.task(task).assignment)
    };
    assert_eq!(size_with(512), (512, order + 1));
    assert_eq!(size_with(128), (512, order + 1));
    assert_eq!(size_with(4096), (512, order + 1), "the agent has 1Gi");
    assert_eq!(disk(&world, agent), 512);
    world.serve(&key, with_volume(spec("a", 1), 128));
    let memory = kelson_scheduling::round::RoundMemory::default();
    let lines = kelson_scheduling::explain::explain_object(&world.state, &memory, &key, world.now);
    assert!(lines.unwrap().iter().any(|it| it.reason == "VolumeLarge"));
}

#[test]
fn the_status_of_a_healthy_object_names_a_volume_that_could_not_grow() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let key = service("db");
    let workload = world.serve(&key, with_volume(spec("a", 1), 256));
    world.launch(&key, 0, agent);
    let small = "vol_1 (data) of slot 0 has 512Mi but 4Gi is requested";
    for (mebibytes, reported) in [(512, None), (4096, Some(small)), (128, None)] {
        world.serve(&key, with_volume(spec("a", 1), mebibytes));
        let healthy = Op::SetStatus {
            workload,
            generation: world.object(&key).generation,
            health: Health::Healthy,
            rollout: RolloutState::Complete,
            reason: String::new(),
            message: String::new(),
        };
        assert!(world.operate("default", vec![healthy]).is_empty());
        let row = object_status(&world.state, &world.object(&key));
        assert_eq!(row.health, Health::Healthy);
        assert_eq!(row.message.as_deref(), reported);
        assert_eq!(row.reason.as_deref(), reported.map(|_| "VolumeSmall"));
    }
}

#[test]
fn an_agent_that_knows_no_volumes_is_neither_shown_nor_given_a_task_that_has_some() {
    let mut leader = Leader::new();
    let earlier = leader.world.attach(node_description(4, 1024));
    let key = service("db");
    let workload = leader.world.serve(&key, with_volume(spec("a", 1), 100));
    let wanted = demand(1, workload, 1, 1);
    let turn = leader.one();
    leader.count(&turn, |request| request.demand = Some(vec![wanted.clone()]));
    assert!(leader.is_quiet());
    let why = explain_demand(&leader.world.state, &wanted);
    assert_eq!(why.reason, "Constraints");
    assert!(why.message.contains("isolation.volumes"), "{}", why.message);
    let later = leader.world.agent(4, 1024);
    assert_eq!(offered(&leader.one()), [(later, 1)]);
    let refused = leader.world.refusal(0, earlier);
    assert_eq!(refused.as_deref(), Some("agt_1 does not support volumes"));
}

#[test]
fn a_demand_for_one_agent_is_shown_that_one_and_waits_while_it_is_away() {
    let mut leader = Leader::new();
    let agents = [0; 3].map(|_| leader.world.agent(4, 1024));
    let workload = leader
        .world
        .serve(&service("db"), with_volume(spec("a", 1), 900));
    let pinned = Demand {
        agent: Some(agents[1]),
        ..demand(1, workload, 1, 2)
    };
    let turn = leader.one();
    leader.count(&turn, |request| request.demand = Some(vec![pinned.clone()]));
    let offers = leader.one().request.offers;
    let shown: Vec<_> = offers.iter().map(|it| (it.agent, it.count)).collect();
    assert_eq!(shown, [(agents[1], 1)], "there is room for one volume");
    leader.world.set_agent(agents[1], AgentState::Unreachable);
    let why = explain_demand(&leader.world.state, &pinned);
    assert_eq!(why.reason, "AgentAwaited");
    assert!(why.message.contains("agt_2, which cannot be reached"));
}
