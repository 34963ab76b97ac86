//! Moves, restores and holds, with the built-in schedulers. The tests play the leader and the
//! agents.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::task::TaskState;
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeRole, VolumeState};
use kelson_model::volume_transfer::TransferPhase;
use kelson_simulator::object;
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::AdvanceVolumes::{self, Fail, Hold, Loaded, Stop, Switch};
use kelson_state::command::{Command, RecordVolumes};
use kelson_state::endpoints::Readiness;
use kelson_state::record::{TransferSource, Volume};
use serde_json::{Value, json};

use crate::built_in::{Way, World, key};
use crate::disruption::drain;

const DB: &str = "Service/db";
const SET: &str = "Stateful/set";

fn world(way: Way) -> World {
    let mut world = World::new(way, 4);
    (1..=4).for_each(|it| attach(&mut world, AgentId(it)));
    let store = json!({"url": "file:///store", "password": {"secretRef": "key"}});
    let objects = [
        ("BackupStore", "offsite", store),
        ("Volume", "media", json!({"size": "1Mi"})),
    ];
    let objects = objects.map(|(kind, name, spec)| object(kind, "default", name, spec).unwrap());
    world.cluster.accept(objects.into(), Vec::new()).unwrap();
    world
}

fn attach(world: &mut World, agent: AgentId) {
    let mut description = AgentDescription::clone(&world.cluster.state.agents[&agent].description);
    description
        .attributes
        .insert(VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned());
    world.cluster.attach_as(description).unwrap();
}

fn with_volume(mut spec: Value) -> Value {
    spec["volumes"] = json!([{"name": "data", "size": "1Mi", "path": "data"}]);
    spec
}

fn unique() -> Value {
    json!({"constraints": [{"attribute": "machine", "unique": true}]})
}

fn media_user() -> Value {
    json!({"run": {"command": "web", "mounts": [{"sharedVolume": "media", "path": "media"}]}})
}

fn stateful(group: Value) -> Value {
    let server = with_volume(
        json!({"name": "server", "group": "g", "run": {"command": "serve"}, "placement": unique(),
        "ports": [{"name": "sql"}], "readiness": {"tcp": {"port": "sql"}}}),
    );
    json!({"groups": [group], "tasks": [server, {"name": "exporter", "group": "g", "run": {"command": "export"}}]})
}

fn settle(world: &mut World) {
    (0..8).for_each(|_| world.wait(6));
}

fn change(world: &mut World, request: Value) -> Result<Index, String> {
    let reply = world.cluster.apply(Command::ChangeVolumes(
        serde_json::from_value(request).unwrap(),
    ));
    reply
        .refused()
        .map_or(Ok(world.cluster.state.index), |it| Err(it.message.clone()))
}

fn move_to(world: &mut World, volume: VolumeId, to: Option<AgentId>) -> Result<Index, String> {
    change(world, json!({"move": {"volume": volume, "to": to}}))
}

fn restore(world: &mut World, like: &Volume, emptied: &[u32]) -> Result<Index, String> {
    let volume =
        json!({"slot": like.slot, "name": like.name, "store": "offsite", "backup": "0".repeat(64)});
    change(
        world,
        json!({"restore": {"object": like.object, "from": "default", "volumes": [volume], "emptied": emptied, "onlyMissing": false}}),
    )
}

fn advance(world: &mut World, step: AdvanceVolumes) {
    world.cluster.apply(Command::AdvanceVolumes(step));
}

/// Stops and switches as far as the kernel allows, and returns the phase.
fn finish(world: &mut World, id: Index) -> TransferPhase {
    advance(world, Stop(id));
    world.go();
    advance(world, Switch(id));
    world
        .cluster
        .state
        .transfers
        .values()
        .find(|it| it.id == id)
        .unwrap()
        .phase
}

fn volume(world: &World, name: &str, slot: u32) -> Volume {
    Volume::clone(
        world
            .cluster
            .state
            .volumes_of_slot(&key(name), slot)
            .next()
            .unwrap(),
    )
}

/// The agents' disks. A write is a new number, and a copy takes that of its source.
#[derive(Default)]
struct Disks {
    content: BTreeMap<VolumeId, u64>,
    /// The newest content of each slot.
    acknowledged: BTreeMap<(String, u32), u64>,
    finished: BTreeSet<VolumeId>,
    restored: BTreeSet<VolumeId>,
}

impl Disks {
    /// Checks that each slot has one current volume with its newest data, then lets tasks write.
    fn check_and_write(&mut self, world: &World, number: u64) {
        let (state, mut seen) = (&world.cluster.state, BTreeSet::new());
        for volume in state.volumes.values().filter(|it| it.is_current()) {
            let slot = (volume.object.name.clone(), volume.slot);
            assert!(
                seen.insert(slot.clone()),
                "{slot:?} has two current volumes"
            );
            let acknowledged = self.acknowledged.entry(slot).or_default();
            if self.restored.remove(&volume.id) {
                let mut kept = state
                    .volumes
                    .values()
                    .filter(|it| it.role == VolumeRole::Replaced && it.state == VolumeState::Ready);
                assert!(
                    kept.any(
                        |it| it.object == volume.object && self.content[&it.id] == *acknowledged
                    ),
                    "the replaced data is gone"
                );
                *acknowledged = 0;
            }
            let content = self.content.entry(volume.id).or_default();
            assert_eq!(content, acknowledged, "{volume:?}");
            if state
                .users_of(volume)
                .any(|it| it.state() == TaskState::Running)
            {
                (*content, *acknowledged) = (number, number);
            }
        }
        assert_eq!(seen.len(), self.acknowledged.len(), "a slot has no volume");
        for task in state.tasks.iter() {
            if let AssignedAction::Run(run) = assignment(state, task).order {
                assert_eq!(
                    run.volumes.len(),
                    run.template.volumes.len() + run.template.shared_volumes().count()
                );
                let mut own = state.volumes_of_slot(task.object(), task.slot());
                assert!(
                    own.all(|it| it.agent == task.agent()),
                    "{} is apart from its data",
                    task.name()
                );
            }
        }
    }

    /// One pass of a transfer, as the leader orders it. Returns whether all volumes are finished.
    fn copy(&mut self, world: &World, id: Index) -> bool {
        let state = &world.cluster.state;
        let Some(transfer) = state.active_transfer(id) else {
            return false;
        };
        let is_final = transfer.phase == TransferPhase::Switching
            && state.tasks_of_slots(&transfer.slots).is_empty();
        let Some(part) = transfer
            .parts
            .iter()
            .find(|it| !self.finished.contains(&it.volume))
        else {
            return true;
        };
        match part.source {
            TransferSource::Volume(source) => {
                self.content.insert(part.volume, self.content[&source]);
            }
            TransferSource::Backup(..) | TransferSource::Replaced(_) => {
                self.restored.insert(part.volume);
            }
        }
        self.finished
            .extend((is_final || !transfer.is_move()).then_some(part.volume));
        false
    }
}

#[test]
fn an_interruption_at_any_step_leaves_one_authoritative_copy() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..12_u64 {
        println!("seed {seed}");
        let (mut world, mut disks, mut random) = (
            world([Way::Warm, Way::Restored, Way::Lost][seed as usize % 3]),
            Disks::default(),
            seed,
        );
        let mut below = |bound: usize| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) as usize % bound.max(1)
        };
        let sidecars = json!([{"name": "logs", "run": {"command": "ship"}}]);
        let all = [
            (
                DB,
                with_volume(json!({"instances": 2, "sidecars": sidecars})),
            ),
            (SET, stateful(json!({"name": "g", "count": 2}))),
            ("Service/web", media_user()),
            ("Service/cache", with_volume(media_user())),
        ];
        world.commit(&all.each_ref().map(|it| (it.0, &it.1)));
        settle(&mut world);
        for number in 1..400 {
            disks.check_and_write(&world, number);
            let state = world.cluster.state.clone();
            let volumes = Vec::from_iter(state.volumes.values().filter(|it| it.is_current()));
            let (volume, agent) = (volumes[below(volumes.len())], AgentId(1 + below(4) as u64));
            // One of the choices has ended, like a step from a deposed leader.
            let id = state
                .transfers
                .values()
                .nth(below(state.active_transfers().count() + 1))
                .map_or(Index(0), |it| it.id);
            match below(32) {
                0..=2 => drop(move_to(
                    &mut world,
                    volume.id,
                    (below(2) == 0).then_some(agent),
                )),
                3 if state.is_agent_ready(volume.agent) => drop(restore(&mut world, volume, &[])),
                4..=7 => advance(&mut world, Stop(id)),
                8..=15 if disks.copy(&world, id) => advance(&mut world, Switch(id)),
                16..=19 => world.turns(),
                20..=23 => drop(world.cluster.run_agents_for(|state, it| {
                    state.is_agent_ready(it.agent()) && (it.id().0 + number) % 3 > 0
                })),
                24 if below(2) == 0 => advance(&mut world, Fail(id, "the disk is full".to_owned())),
                24 => drop(change(&mut world, json!({"cancel": volume.id}))),
                25 => world.set_agent(agent, AgentState::Unreachable),
                26 | 27 => (1..=4)
                    .map(AgentId)
                    .filter(|it| !state.is_agent_ready(*it))
                    .for_each(|it| attach(&mut world, it)),
                28 => state
                    .users_of(volume)
                    .take(1)
                    .for_each(|it| world.cluster.exit(it.id(), 1)),
                29 => {
                    let missing = Vec::from_iter(
                        state
                            .volumes_on(agent)
                            .filter(|it| it.state == VolumeState::Going)
                            .map(|it| it.id),
                    );
                    disks.content.retain(|id, _| !missing.contains(id));
                    world.cluster.apply(Command::RecordVolumes(RecordVolumes {
                        agent,
                        incarnation: 1,
                        found: Vec::new(),
                        missing,
                    }));
                }
                30 => world.cluster.restart(),
                31 => world.wait(6),
                _ => {}
            }
        }
        outcomes.extend(
            world
                .cluster
                .state
                .transfers
                .values()
                .filter(|it| it.phase.is_terminal())
                .map(|it| (it.operation(), it.phase.as_str(), it.stopped.is_some())),
        );
        for transfer in world.cluster.state.clone().active_transfers() {
            advance(&mut world, Fail(transfer.id, String::new()));
        }
        (1..=4).for_each(|it| attach(&mut world, AgentId(it)));
        (0..4).for_each(|_| world.wait(300));
        settle(&mut world);
        disks.check_and_write(&world, 400);
        all.iter().for_each(|it| world.says(it.0, "Healthy"));
        world.cluster.check().unwrap();
    }
    assert_eq!(
        outcomes.len(),
        6,
        "each kind completes, and fails before and after the stop: {outcomes:?}"
    );
}

#[test]
fn a_move_obeys_placement_rules_and_stops_one_replica_at_a_time() {
    let mut world = world(Way::Warm);
    world.commit(&[(
        DB,
        &with_volume(json!({"instances": 2, "placement": unique()})),
    )]);
    settle(&mut world);
    let [first, second] = [0, 1].map(|it| volume(&world, DB, it));
    assert!(
        move_to(&mut world, first.id, Some(second.agent))
            .unwrap_err()
            .contains("unique")
    );
    [first.agent, second.agent]
        .into_iter()
        .for_each(|it| drain(&mut world, it));
    let [one, other] = [first.id, second.id].map(|it| move_to(&mut world, it, None).unwrap());
    assert!(
        move_to(&mut world, first.id, None)
            .unwrap_err()
            .contains("in progress")
    );
    advance(&mut world, Stop(one));
    assert_eq!(finish(&mut world, other), TransferPhase::Copying);
    world.says(DB, "Progressing VolumeMoving");
    for id in [one, other] {
        assert_eq!(finish(&mut world, id), TransferPhase::Complete);
        world.go();
        assert_eq!(world.tasks(DB).len(), 2, "it restarts without a backoff");
    }
    assert_ne!(volume(&world, DB, 0).agent, volume(&world, DB, 1).agent);
}

#[test]
fn a_target_that_closes_during_the_copy_stops_no_task() {
    let mut world = world(Way::Warm);
    world.commit(&[(DB, &with_volume(json!({})))]);
    let (tasks, id) = (
        world.tasks(DB),
        move_to(&mut world, VolumeId(1), None).unwrap(),
    );
    let target = world.cluster.state.volumes[&VolumeId(2)].agent;
    // A snapshot from this time must not delete the copy, which may since have become current.
    let restored = world.cluster.state.restored_as("new", 1000, &[]);
    assert_eq!(
        (restored.volumes.len(), restored.active_transfers().count()),
        (1, 0)
    );
    drain(&mut world, target);
    assert_eq!(finish(&mut world, id), TransferPhase::Failed);
    assert_eq!(world.tasks(DB), tasks);
}

#[test]
fn a_held_group_starts_from_one_members_backup_and_can_be_restored_again() {
    let mut world = world(Way::Warm);
    let mut spec = stateful(json!({"name": "g", "count": 3, "primary": {}}));
    spec["tasks"][0]["volumes"][0]["backup"] = json!({"store": "offsite", "role": "primary"});
    let spec = world.judge("Stateful", &spec).unwrap();
    world
        .cluster
        .accept(
            vec![object("Stateful", "default", "set", spec).unwrap()],
            Vec::new(),
        )
        .unwrap();
    for _ in 0..10 {
        world.turns();
        world.cluster.pass(kelson_model::quantity::Millis(100));
    }
    let held = volume(&world, SET, 0);
    let state = &world.cluster.state;
    assert!(
        state.tasks.iter().all(|it| state.volume_hold(it).is_some()) && state.is_backup_held(&held)
    );
    advance(
        &mut world,
        Hold(held.id, Some("the store has a backup".to_owned())),
    );
    world.says(SET, "Degraded RestoreAwaited");
    for orphans in [0, 3] {
        let id = restore(&mut world, &held, &[0, 1, 2]).unwrap();
        settle(&mut world);
        assert_eq!(world.tasks(SET).len(), orphans * 2);
        assert_eq!(finish(&mut world, id), TransferPhase::Complete);
        assert!(
            world.cluster.state.has_data(&key(SET), 2, "data"),
            "followers are not held"
        );
        settle(&mut world);
        world.says(SET, "Healthy");
        let state = &world.cluster.state;
        let server = state
            .users_of(state.volumes_of_slot(&key(SET), 0).next().unwrap())
            .next()
            .unwrap();
        assert_eq!(server.environment()["ROLE"], "primary");
        assert_eq!(
            state
                .volumes
                .values()
                .filter(|it| it.orphaned.is_some())
                .count(),
            orphans
        );
    }
    world.cluster.check().unwrap();
}

#[test]
fn a_group_gets_no_traffic_during_a_load_and_its_old_primary_back_after_a_failure() {
    let mut world = world(Way::Warm);
    let mut spec = stateful(json!({"name": "g", "count": 3, "primary": {}}));
    spec["tasks"][0]["volumes"][0]["backup"] = json!({"store": "", "dump": {"command": "dump", "file": "sql", "load": {"command": "load"}}});
    world.commit(&[(SET, &spec)]);
    settle(&mut world);
    world
        .call_of(
            "stateful",
            "promote",
            json!({"name": "set", "member": "g-2", "force": true}),
        )
        .unwrap();
    settle(&mut world);
    let volumes = |world: &World| [0, 1, 2].map(|slot| volume(world, SET, slot).id);
    let serving = |world: &World| {
        let state = &world.cluster.state;
        let endpoints = state
            .tasks
            .iter()
            .filter_map(|it| Readiness::for_task(state, it));
        endpoints.filter(|it| it.gets_traffic()).count()
    };
    let role = |world: &World, slot| {
        let (state, volume) = (&world.cluster.state, volume(world, SET, slot));
        state.users_of(&volume).next().unwrap().environment()["ROLE"].clone()
    };
    let before = volumes(&world);
    assert_eq!((serving(&world), role(&world, 2)), (3, "primary".into()));
    for succeeds in [false, true] {
        let origin = json!({"object": key(SET), "volume": "data", "dump": "sql"});
        let part = json!({"slot": 0, "name": "data", "store": "offsite", "backup": "0".repeat(64), "origin": origin});
        let request = json!({"object": key(SET), "from": "default", "volumes": [part], "emptied": [0, 1, 2], "onlyMissing": false});
        let id = change(&mut world, json!({"restore": request})).unwrap();
        assert_eq!(finish(&mut world, id), TransferPhase::Loading);
        settle(&mut world);
        // A repeated step does not stand in for the load.
        assert_eq!(finish(&mut world, id), TransferPhase::Loading);
        assert_eq!((serving(&world), role(&world, 0)), (0, "primary".into()));
        assert!(world.cluster.state.is_backup_held(&volume(&world, SET, 0)));
        if succeeds {
            advance(&mut world, Loaded(id));
        } else {
            advance(&mut world, Fail(id, "a syntax error".to_owned()));
            advance(&mut world, Loaded(id));
            settle(&mut world);
            advance(&mut world, Fail(id, String::new()));
        }
        settle(&mut world);
        let primary = if succeeds { 0 } else { 2 };
        assert_eq!(
            (serving(&world), role(&world, primary)),
            (3, "primary".into())
        );
        assert_eq!(volumes(&world) == before, !succeeds);
        world.cluster.check().unwrap();
    }
}

#[test]
fn a_full_namespace_can_move_and_restore_but_not_collect_copies() {
    let mut world = world(Way::Warm);
    world.commit(&[(DB, &with_volume(json!({})))]);
    let spec = json!({"limit": {"disk": world.cluster.state.usage_of("default").disk}});
    let namespace = object("Namespace", "default", "default", spec).unwrap();
    world.cluster.accept(vec![namespace], Vec::new()).unwrap();
    let first = volume(&world, DB, 0);
    for is_move in [true, false] {
        let id = match is_move {
            true => move_to(&mut world, first.id, None),
            false => restore(&mut world, &first, &[]),
        };
        assert_eq!(finish(&mut world, id.unwrap()), TransferPhase::Complete);
        settle(&mut world);
        assert_eq!(world.tasks(DB).len(), 1);
    }
    for (slot, cause) in [(0, "replaced volumes"), (1, "the new volumes add")] {
        let refusal = restore(
            &mut world,
            &Volume {
                slot,
                ..first.clone()
            },
            &[],
        )
        .unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
    }
    assert_eq!(world.cluster.state.active_transfers().count(), 0);
    world.cluster.check().unwrap();
}

fn replicated(count: u32) -> Value {
    stateful(json!({"name": "g", "count": count, "primary": {}}))
}

#[test]
fn a_revert_makes_the_replaced_volume_the_primary_and_a_failed_one_keeps_it() {
    let mut world = world(Way::Warm);
    world.commit(&[(SET, &replicated(3))]);
    settle(&mut world);
    let [first, second] = [0, 1].map(|it| volume(&world, SET, it));
    let revert = |world: &mut World| change(world, json!({"revert": second.id}));
    assert!(revert(&mut world).unwrap_err().contains("not a replaced"));
    let id = restore(&mut world, &first, &[0, 1, 2]).unwrap();
    assert_eq!(finish(&mut world, id), TransferPhase::Complete);
    settle(&mut world);
    let id = revert(&mut world).unwrap();
    advance(&mut world, Fail(id, String::new()));
    let id = revert(&mut world).unwrap();
    assert_eq!(finish(&mut world, id), TransferPhase::Complete);
    settle(&mut world);
    world.says(SET, "Healthy");
    let (state, current) = (&world.cluster.state, volume(&world, SET, 1));
    assert_eq!((current.id, current.orphaned), (second.id, None));
    assert_eq!(
        state.users_of(&current).next().unwrap().environment()["ROLE"],
        "primary"
    );
    assert_eq!(
        state
            .volumes
            .values()
            .filter(|it| it.state == VolumeState::Ready)
            .count(),
        8,
        "no copy is deleted"
    );
    world.cluster.check().unwrap();
}

#[test]
fn the_volume_of_a_removed_member_is_no_replica() {
    let mut world = world(Way::Warm);
    for count in [2, 1] {
        world.commit(&[(SET, &replicated(count))]);
        settle(&mut world);
    }
    let lost = volume(&world, SET, 0);
    world.cluster.apply(Command::RecordVolumes(RecordVolumes {
        agent: lost.agent,
        incarnation: 1,
        found: Vec::new(),
        missing: vec![lost.id],
    }));
    assert_eq!(volume(&world, SET, 1).state, VolumeState::Ready);
    assert!(!world.cluster.state.has_data(&key(SET), 0, "data"));
}
