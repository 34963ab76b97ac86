//! Stores and their grants, the field `backup`, and a total loss.

use kelson_model::access::Role;
use kelson_model::agent::AgentState;
use kelson_model::backup_status::CreateBackup;
use kelson_model::backup_store::AcceptRepository;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::{Health, ObjectKey};
use kelson_model::request::SetField;
use kelson_model::task::TaskState;
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::{Command, DeclareAllLost, RecordBackups, RecordRepository};
use kelson_state::record::KnownRepository;
use kelson_state::report::object_status;
use serde_json::{Value, json};

use crate::support::sources::{SHOP, declaring, with_shop};
use crate::support::world::{World, desired, ns, service, spec, with_volume};

/// Samples for the codec's tests.
pub(crate) fn commands() -> [Command; 5] {
    let status = json!({
        "object": service("db"), "volume": "data", "slot": 0, "store": "offsite", "schedule": "@daily",
        "due": 5, "error": "the store is full", "running": {"done": 1, "total": 2}, "late": true, "served": 3,
        "last": {"id": "1", "time": "2026-01-01T00:00:00Z", "duration": "1s", "method": "dump", "size": "2Mi", "added": "1Mi"},
    });
    let series = vec![(
        ("data".to_owned(), Some(0)),
        Some(serde_json::from_value(status).unwrap()),
    )];
    [
        Command::RecordBackups(RecordBackups {
            object: service("db"),
            series,
            repository: Box::default(),
        }),
        Command::CreateBackup(CreateBackup {
            object: service("db"),
        }),
        Command::AcceptRepository(AcceptRepository {
            object: store("default"),
        }),
        Command::RecordRepository(RecordRepository {
            object: store("default"),
            known: Box::new(KnownRepository {
                location: "file:///mnt/backup".to_owned(),
                id: "1f".to_owned(),
                cluster: "one".to_owned(),
                accepted: kelson_model::id::Index(3),
            }),
        }),
        Command::DeclareAllLost(DeclareAllLost {
            agents: vec![AgentId(1)],
        }),
    ]
}

fn store(namespace: &str) -> ObjectKey {
    ObjectKey::new("BackupStore", ns(namespace), "offsite")
}

fn at(url: &str) -> Value {
    json!({"url": url, "password": {"secretRef": "key"}})
}

fn running_db() -> (World, TaskId) {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("db"), with_volume(spec("a", 1), 1));
    let task = world.launch(&service("db"), 0, agent);
    world.report_state(task, TaskState::Running);
    (world, task)
}

#[test]
fn backup_changes_no_template_id_and_never_reaches_an_agent() {
    let ((mut world, task), [_, create, ..]) = (running_db(), commands());
    let mut db = with_volume(spec("a", 1), 1);
    for name in ["", "offsite"] {
        assert_eq!(world.refused(create.clone()).code, Code::BackupRefused);
        db["volumes"][0]["backup"] = json!({"store": name});
        world.serve(&service("db"), db.clone());
        let ids = &world
            .object(&service("db"))
            .history
            .last()
            .unwrap()
            .template_ids
            .clone();
        assert_eq!(*ids, [world.seen(task).template_id()]);
    }
    world.done(create);
    world.report_state(task, TaskState::Failed);
    let next = world.launch(&service("db"), 0, AgentId(1));
    let order = assignment(&world.state, world.seen(next)).order;
    assert!(matches!(order, AssignedAction::Run(run) if run.template.volumes[0].backup.is_none()));
}

#[test]
fn a_failed_backup_degrades_its_store_but_not_its_workload() {
    let ((mut world, _), [failed, ..]) = (running_db(), commands());
    world.commit(
        vec![desired(&store("default"), at("file:///mnt"))],
        Vec::new(),
    );
    let statuses = |world: &World| {
        [store("default"), service("db")].map(|it| object_status(&world.state, &world.object(&it)))
    };
    let before = statuses(&world);
    world.done(failed);
    let after = statuses(&world);
    assert_eq!(
        (before[0].health, after[0].health, after[1].health),
        (Health::Healthy, Health::Degraded, before[1].health)
    );
    for status in after {
        assert_eq!(status.reason.as_deref(), Some("BackupFailed"));
        assert!(
            status
                .message
                .unwrap()
                .ends_with("data of slot 0 failed: the store is full")
        );
    }
}

#[test]
fn a_tenants_store_needs_a_grant_and_a_directory_needs_host_paths() {
    let mut world = with_shop(json!({}));
    let declare = |world: &mut World, url| {
        world.stage(SHOP, vec![desired(&store("shop"), at(url))], Vec::new())
    };
    for (granted, url, refusal) in [
        (vec![], "file:///mnt/shop", Some(Code::BeyondRights)),
        (
            vec!["file:///mnt/shop"],
            "file:///mnt/shopping",
            Some(Code::BeyondRights),
        ),
        (
            vec!["file:///mnt/shop"],
            "file:///mnt/shop/../bank",
            Some(Code::BadValue),
        ),
        (vec!["*"], "s3://bucket", Some(Code::BadValue)),
        (vec!["file:///mnt/shop/"], "file:///mnt/shop", None),
    ] {
        let may = json!({"may": {"namespaces": ["shop"], "backupUrls": granted}});
        world.commit(vec![declaring("Source", "shop", may)], Vec::new());
        let command = declare(&mut world, url);
        match refusal {
            Some(code) => assert_eq!(world.refused(command).code, code, "{url}"),
            None => world.done(command),
        }
    }
    let edit = json!({"object": store("shop"), "path": "/spec/url", "value": "file:///etc"});
    let edit = Command::SetField(serde_json::from_value::<SetField>(edit).unwrap());
    assert_eq!(edit.required_role(&world.state).unwrap().0, Role::Admin);

    world.state.backup_store(&ns("shop"), "offsite").unwrap();
    let rules = json!({"weight": 1, "security": {"sandbox": "isolated"}});
    world.commit(
        vec![desired(
            &ObjectKey::new("Namespace", ns("default"), "shop"),
            rules,
        )],
        Vec::new(),
    );
    assert!(
        world
            .state
            .backup_store(&ns("shop"), "offsite")
            .unwrap_err()
            .contains("allowHostPaths")
    );
}

#[test]
fn after_a_total_loss_a_slot_starts_on_a_new_agent() {
    let ((mut world, task), [.., all_lost]) = (running_db(), commands());
    assert_eq!(world.refused(all_lost.clone()).code, Code::AgentReachable);
    world.state = world.state.restored_as("new", 1000, &[]);
    world.done(all_lost);
    assert_eq!(
        (world.the_agent(AgentId(1)).state, world.seen(task).state()),
        (AgentState::Gone, TaskState::Lost)
    );
    assert!(world.state.volumes.is_empty());
    let agent = world.agent(4, 1024);
    world.launch(&service("db"), 0, agent);
    assert_eq!(world.state.volumes_on(agent).count(), 1);
}

#[test]
fn an_acceptance_is_not_undone_by_a_backup_that_began_before_it() {
    let (mut world, key) = (World::new(), store("default"));
    let accept = Command::AcceptRepository(AcceptRepository {
        object: key.clone(),
    });
    assert_eq!(world.refused(accept.clone()).code, Code::BackupRefused);
    world.commit(vec![desired(&key, at("file:///mnt"))], Vec::new());
    world.done(accept);
    let accepted = world.state.backups[&key].known.accepted;
    for (location, accepted, id) in [
        ("file:///mnt", Default::default(), ""),
        ("file:///former", accepted, ""),
        ("file:///mnt", accepted, "1f"),
    ] {
        let known = Box::new(KnownRepository {
            location: location.to_owned(),
            id: "1f".to_owned(),
            cluster: "one".to_owned(),
            accepted,
        });
        let object = key.clone();
        world.done(Command::RecordRepository(RecordRepository {
            object,
            known,
        }));
        assert_eq!(world.state.backups[&key].known.id, id);
    }
}
