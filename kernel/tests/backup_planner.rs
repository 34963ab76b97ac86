//! When backups, retention and scrubs run, on virtual time.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests"
)]

use kelson_kernel::{BackupJob, BackupPlanner, BackupWork, TestJob};
use kelson_model::backup_spec::Retention;
use kelson_model::backup_status::{Backup, BackupStatus, CreateBackup};
use kelson_model::backup_test::{RestoreResult, TestBackup};
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::object::{Health, ObjectKey, RolloutState};
use kelson_model::task::TaskState;
use kelson_model::time::WallTime;
use kelson_restic::{Operation, TestVerdict};
use kelson_scheduler_api::Op;
use kelson_state::command::{AdvanceVolumes, Command};
use serde_json::json;

use self::world::{World, desired, ns, service, spec, volume_agent, with_volume};

#[path = "../state/tests/state/support/world.rs"]
#[expect(dead_code, reason = "shared with the tests of the state")]
mod world;

const DAY: u64 = 24 * 60;
const NODE: [Capability; 3] = [
    Capability::TEMPLATE_V4,
    Capability::TEMPLATE_V5,
    Capability::SANDBOX,
];

struct Leader {
    world: World,
    planner: BackupPlanner,
    now: WallTime,
    key: &'static str,
    stored: Vec<Backup>,
}

impl Leader {
    /// A Service whose two slots are backed up hourly.
    fn new() -> Self {
        let (mut world, mut node) = (World::new(), volume_agent(4, 1024));
        node.attributes.extend(NODE.map(|it| it.advertised()));
        let (agent, mut db) = (world.attach(node), with_volume(spec("a", 2), 1));
        world.serve(&service("db"), db.clone());
        for slot in 0..2 {
            let task = world.launch(&service("db"), slot, agent);
            world.report_state(task, TaskState::Running);
        }
        db["volumes"][0]["backup"] = json!({"store": "offsite", "schedule": "@hourly"});
        world.serve(&service("db"), db);
        let mut leader = Self {
            world,
            planner: BackupPlanner::default(),
            now: WallTime(0),
            key: "first",
            stored: Vec::new(),
        };
        leader.declare_store(false);
        assert_eq!(leader.run_at(0, &[]), "probe");
        leader
    }

    fn declare_store(&mut self, is_read_only: bool) {
        let spec = json!({"url": "file:///mnt", "password": {"secretRef": "key"}, "readOnly": is_read_only});
        self.world.commit(
            vec![desired(
                &ObjectKey::new("BackupStore", ns("default"), "offsite"),
                spec,
            )],
            Vec::new(),
        );
    }

    fn pass(&mut self) -> Option<BackupJob> {
        let mut jobs = self.planner.plan(&self.world.state, self.now, self.key);
        for change in self.planner.changes(&self.world.state) {
            self.world.done(Command::RecordBackups(change));
        }
        assert!(
            jobs.len() <= 1,
            "a repository has one job at a time: {jobs:?}"
        );
        jobs.pop()
    }

    /// Runs the jobs that are due at a minute, and names them. A backup is named by its slot.
    fn run_at(&mut self, minute: u64, failing: &[&str]) -> String {
        self.now = WallTime(minute * 60_000);
        let mut names = Vec::new();
        while let Some(job) = self.pass() {
            let name = match &job.work {
                BackupWork::Backup { name, .. } => {
                    name.1.map_or("cluster".to_owned(), |it| it.to_string())
                }
                BackupWork::LookUp(_) => "lookup".to_owned(),
                BackupWork::Maintain(Operation::Expire(..)) => "expire".to_owned(),
                BackupWork::Maintain(other) => format!("{other:?}").to_lowercase(),
            };
            let backup = json!({"id": "1", "time": self.now.to_string(), "duration": "1s", "method": "live", "size": "1Mi", "added": "1Mi"});
            let result = match (failing.contains(&&*name), &job.work) {
                (true, _) => Err("it failed".to_owned()),
                (false, BackupWork::LookUp(it)) => {
                    Ok(it.last_backup(&self.world.state, &job.repository, &self.stored))
                }
                (false, _) => Ok(serde_json::from_value(backup).unwrap()),
            };
            self.planner.finish(&job, result, self.now);
            names.push(name);
            assert!(names.len() < 20, "{names:?}");
        }
        names.join(" ")
    }

    /// Puts a backup in the store. Its ID repeats the digit of its minute.
    fn store(&mut self, minute: u64, cluster: &str, name: &str, slot: u32) {
        let backup = json!({"id": minute.to_string().repeat(64), "cluster": cluster, "slot": slot,
            "time": WallTime(minute * 60_000).to_string(), "object": service(name),
            "volume": self.first().volume, "method": "live", "store": "offsite"});
        self.stored.push(serde_json::from_value(backup).unwrap());
    }

    /// Restores slot 0.
    fn restore(&mut self, digit: &str) {
        let volume = json!({"slot": 0, "name": self.first().volume, "store": "offsite",
            "backup": digit.repeat(64)});
        let request = json!({"restore": {"object": service("db"), "from": "default",
            "volumes": [volume], "emptied": [], "onlyMissing": false}});
        let world = &mut self.world;
        world.done(Command::ChangeVolumes(
            serde_json::from_value(request).unwrap(),
        ));
        let id = world.state.index;
        world.done(Command::AdvanceVolumes(AdvanceVolumes::Stop(id)));
        let tasks = world.state.tasks_of_slots(&[(service("db"), 0)]);
        for task in Vec::from_iter(tasks.into_iter().map(|it| it.id())) {
            world.report_state(task, TaskState::Killed);
        }
        world.done(Command::AdvanceVolumes(AdvanceVolumes::Switch(id)));
    }

    fn set_backup(&mut self, backup: serde_json::Value) {
        let mut db = self.world.object(&service("db")).spec.value();
        db["volumes"][0]["backup"] = backup;
        self.world.serve(&service("db"), db);
    }

    /// Runs the backups that are due at a minute, and starts a test if one is.
    fn test_at(&mut self, minute: u64) -> Option<TestJob> {
        self.run_at(minute, &[]);
        let job = self.planner.plan_tests(&self.world.state, self.now).pop();
        self.pass();
        job
    }

    /// Ends all tests that are due at a minute with this outcome, and counts them.
    fn tests_at(&mut self, minute: u64, outcome: Result<TestVerdict, String>) -> usize {
        let mut count = 0;
        while let Some(job) = self.test_at(minute) {
            self.planner.finish_test(&job, outcome.clone(), self.now);
            count += 1;
        }
        count
    }

    /// Starts a task on the first agent that takes nearly all of its processors.
    fn fill_node(&mut self) {
        let free = self.world.the_agent(AgentId(1)).free().cpus.0;
        let mut big = world::template("b", free - 1, 1);
        big["instances"] = json!(1);
        self.world.serve(&service("big"), big);
        self.world.launch(&service("big"), 0, AgentId(1));
    }

    fn first(&self) -> &BackupStatus {
        self.world.state.backup_statuses().next().unwrap()
    }
}

#[test]
fn missed_backups_collapse_into_one_and_retention_follows_each() {
    let mut leader = Leader::new();
    assert_eq!(leader.run_at(59, &[]), "");
    assert_eq!(leader.run_at(60, &[]), "0 expire 1 expire");
    assert_eq!(leader.run_at(610, &[]), "0 expire 1 expire");
    let index = leader.world.state.index;
    assert_eq!(leader.run_at(659, &[]), "");
    assert_eq!(
        leader.world.state.index, index,
        "an idle pass writes nothing"
    );
}

#[test]
fn a_scheduled_backup_follows_that_of_its_own_dependency() {
    let mut leader = Leader::new();
    let (world, names) = (&mut leader.world, service("db-names"));
    let mut dependency = with_volume(spec("a", 3), 1);
    world.serve(&names, dependency.clone());
    let agent = *world.state.agents.keys().next().unwrap();
    let task = world.launch(&names, 2, agent);
    world.report_state(task, TaskState::Running);
    dependency["volumes"][0]["backup"] = json!({"store": "offsite", "schedule": "manual"});
    world.serve(&names, dependency);
    let mut owner = desired(&service("db"), world.object(&service("db")).spec.value());
    let declared = json!([{"kind": "Service", "name": "db-names"}]);
    owner.lifecycle.depends_on = serde_json::from_value(declared).unwrap();
    world.commit(vec![owner.clone()], Vec::new());
    assert_eq!(world.state.own_dependencies(&service("db")), []);
    owner.origin.file = "kelson/packages/db/base/db.yaml".to_owned();
    world.commit(vec![owner], Vec::new());
    assert_eq!(leader.run_at(59, &[]), "");
    assert_eq!(leader.run_at(60, &[]), "2 expire 0 expire 1 expire");
    // The data is backed up even if its names cannot be.
    assert_eq!(leader.run_at(120, &["2"]), "2 0 expire 1 expire");
    assert_eq!(leader.run_at(180, &[]), "2 expire 0 expire 1 expire");
}

#[test]
fn a_failing_backup_is_retried_becomes_late_and_expires_nothing() {
    let mut leader = Leader::new();
    assert_eq!(leader.run_at(60, &["0"]), "0 1 expire");
    assert_eq!(leader.run_at(61, &["0"]), "0");
    assert!(leader.first().error.is_some() && !leader.first().late);
    assert_eq!(leader.run_at(121, &["0"]), "0 1 expire");
    assert!(leader.first().late);
    assert_eq!(leader.run_at(140, &[]), "0 expire");
    assert!(leader.first().error.is_none() && !leader.first().late);
}

#[test]
fn a_request_outlives_its_leader_and_is_not_answered_by_an_earlier_backup() {
    let mut leader = Leader::new();
    leader.now = WallTime(3_600_000);
    let earlier = leader.pass().unwrap();
    leader.world.done(Command::CreateBackup(CreateBackup {
        object: service("db"),
    }));
    let request = leader.world.state.index;
    leader
        .planner
        .finish(&earlier, Err("it failed".to_owned()), leader.now);
    assert!(leader.pass().is_some() && leader.first().served < request);
    leader.planner = BackupPlanner::new(&leader.world.state);
    assert_eq!(leader.run_at(60, &[]), "0 1 expire expire");
    assert_eq!(
        (leader.first().served, leader.first().running),
        (request, None)
    );
}

#[test]
fn a_failed_request_is_repeated_only_after_a_change() {
    let mut leader = Leader::new();
    leader.world.done(Command::CreateBackup(CreateBackup {
        object: service("db"),
    }));
    assert_eq!(leader.run_at(1, &["0"]), "0 1 expire");
    assert_eq!(leader.run_at(30, &[]), "");
    leader.world.set_manually(
        &service("db"),
        "/spec/volumes/0/backup/timeout",
        json!("9h"),
    );
    assert_eq!(leader.run_at(31, &[]), "0 expire");
}

#[test]
fn nothing_is_deleted_from_a_damaged_or_read_only_repository() {
    let mut leader = Leader::new();
    leader.run_at(60, &[]);
    assert!(leader.run_at(DAY + 60, &["scrub(0)"]).ends_with("scrub(0)"));
    assert_eq!(leader.run_at(DAY + 120, &["scrub(0)"]), "scrub(0) 0 1");
    leader.declare_store(true);
    assert_eq!(leader.run_at(2 * DAY, &[]), "probe");
    assert!(leader.first().paused.is_some() && !leader.first().late);
    leader.declare_store(false);
    assert_eq!(leader.run_at(2 * DAY, &[]), "scrub(0) expire expire");
}

#[test]
fn the_control_plane_is_backed_up_immediately_and_after_a_key_rotation() {
    let (mut leader, key) = (
        Leader::new(),
        ObjectKey::new("Cluster", ns("default"), "backup"),
    );
    let spec = json!({"backup": {"store": "offsite", "schedule": "@daily", "password": {"secretRef": "own"}}});
    leader.world.commit(vec![desired(&key, spec)], Vec::new());
    assert_eq!(leader.run_at(1, &[]), "probe cluster expire");
    leader.key = "second";
    assert_eq!(leader.run_at(2, &[]), "cluster expire");
    leader.world.commit(Vec::new(), vec![key.clone()]);
    assert_eq!(leader.run_at(3, &[]), "");
    assert!(!leader.world.state.backups.contains_key(&key));
}

#[test]
fn a_restored_cluster_ranks_its_predecessors_above_other_clusters() {
    let mut leader = Leader::new();
    for cluster in ["first", "second", "third"] {
        leader.world.state = leader.world.state.restored_as(cluster, 0, &[]);
    }
    let store = ObjectKey::new("BackupStore", ns("default"), "offsite");
    let ranks = ["staging", "first", "second", "third"]
        .map(|it| leader.world.state.backup_origin_rank(&store, it));
    assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
}

#[test]
fn a_restored_volume_shows_the_newest_backup_of_its_own_series() {
    let mut leader = Leader::new();
    let own = leader.world.state.cluster.clone();
    leader.store(1, "unrelated", "db", 0);
    leader.store(7, "unrelated", "db", 0);
    leader.store(8, &own, "other", 0);
    leader.store(9, &own, "db", 1);
    leader.restore("8");
    assert_eq!(leader.run_at(10, &[]), "lookup");
    assert_eq!(leader.first().last, None);

    leader.restore("1");
    assert_eq!(leader.run_at(11, &["lookup"]), "lookup");
    assert_eq!(leader.run_at(12, &[]), "lookup");
    assert_eq!(leader.first().last.as_ref().unwrap().id, "11111111");

    for minute in 2..5 {
        leader.store(minute, &own, "db", 0);
    }
    leader.stored.last_mut().unwrap().unverified = true;
    leader.restore("2");
    assert_eq!(leader.run_at(13, &[]), "lookup");
    assert_eq!(leader.first().last.as_ref().unwrap().id, "33333333");
    assert_eq!(leader.run_at(60, &[]), "0 expire 1 expire");
}

const PASSED: Result<TestVerdict, String> = Ok(TestVerdict::Passed(None));

#[test]
fn an_omitted_count_keeps_its_default() {
    let mut leader = Leader::new();
    leader.set_backup(json!({"store": "offsite", "keep": {"yearly": 5, "hourly": 0}}));
    leader.run_at(0, &[]);
    leader.now = WallTime(DAY * 60_000);
    let backup = leader.pass().unwrap();
    leader.planner.finish(&backup, Ok(None), leader.now);
    let BackupWork::Maintain(Operation::Expire(_, keep)) = leader.pass().unwrap().work else {
        panic!("no retention follows");
    };
    assert_eq!(
        keep,
        Retention {
            yearly: 5,
            hourly: 0,
            ..Retention::STANDARD
        }
    );
}

#[test]
fn a_backup_is_first_taken_when_healthy_and_then_daily_unless_it_is_manual() {
    let mut leader = Leader::new();
    leader.set_backup(json!({"store": "offsite"}));
    assert_eq!(leader.run_at(1, &[]), "");
    let object = leader.world.object(&service("db"));
    let (workload, generation) = (object.workload.unwrap(), object.generation);
    leader.world.operate(
        "default",
        vec![Op::SetStatus {
            workload,
            generation,
            health: Health::Healthy,
            rollout: RolloutState::Complete,
            reason: String::new(),
            message: String::new(),
        }],
    );
    assert_eq!(leader.run_at(2, &[]), "");
    assert_eq!(leader.run_at(3, &[]), "0 expire 1 expire");
    assert_eq!(leader.run_at(DAY - 1, &[]), "");
    assert_eq!(leader.run_at(DAY, &[]), "0 expire 1 expire");
    leader.set_backup(json!({"store": "offsite", "schedule": "manual"}));
    assert_eq!(leader.run_at(3 * DAY, &[]), "scrub(0)");
    assert_eq!(leader.first().due, None);
}

#[test]
fn a_test_follows_the_first_backup_and_then_each_week_and_sooner_after_a_failure() {
    let mut leader = Leader::new();
    assert_eq!(leader.tests_at(60, PASSED) + leader.tests_at(69, PASSED), 0);
    assert_eq!(leader.tests_at(70, PASSED), 2);
    let passed = leader.first().test.last.clone();
    assert_eq!(passed.as_ref().unwrap().result, RestoreResult::Passed);
    assert_eq!(leader.tests_at(7 * DAY + 69, PASSED), 0);
    let failed = Ok(TestVerdict::Failed("rejected".to_owned()));
    let starved = leader.test_at(7 * DAY + 70).unwrap();
    leader
        .planner
        .finish_test(&starved, failed.clone(), leader.now);
    let second = leader.test_at(7 * DAY + 70).unwrap();
    assert!(starved.is_low_priority && !second.is_low_priority);
    assert_eq!(leader.first().test.error, None);
    leader
        .planner
        .finish_test(&second, failed.clone(), leader.now);
    assert_eq!(leader.tests_at(7 * DAY + 70, failed), 2);
    assert!(leader.first().test.error.is_some() && leader.first().test.last == passed);
    assert_eq!(leader.tests_at(7 * DAY + 70 + 6 * 60, PASSED), 2);
    assert_eq!(leader.first().test.error, None);
    leader.set_backup(json!({"store": "offsite", "test": {"schedule": "manual"}}));
    assert_eq!(leader.tests_at(30 * DAY, PASSED), 0);
}

#[test]
fn a_real_restore_counts_as_one() {
    let mut leader = Leader::new();
    leader.restore("1");
    leader.run_at(1, &[]);
    let last = leader.first().test.last.as_ref().unwrap();
    assert_eq!(
        (&*last.backup, last.result),
        ("11111111", RestoreResult::Restored)
    );
}

#[test]
fn a_test_pauses_retention_but_no_backup_and_outlives_its_leader() {
    let mut leader = Leader::new();
    leader.run_at(60, &[]);
    let object = service("db");
    leader
        .world
        .done(Command::TestBackup(TestBackup { object }));
    let request = leader.world.state.index;
    assert!(leader.test_at(61).is_some());
    assert_eq!(leader.run_at(120, &[]), "0 1");
    leader.planner = BackupPlanner::new(&leader.world.state);
    let again = leader.test_at(121).unwrap();
    leader
        .planner
        .finish_test(&again, Err("the session ended".to_owned()), leader.now);
    assert!(leader.pass().is_none() && leader.first().test.served < request);
    assert_eq!(leader.first().test.error, None);
    assert_eq!(leader.tests_at(122, PASSED), 2);
    assert_eq!(leader.first().test.served, request);
}

#[test]
fn a_test_yields_its_capacity_and_after_a_day_restores_only_the_files() {
    let mut leader = Leader::new();
    leader.run_at(60, &[]);
    let job = leader.test_at(70).unwrap();
    assert_eq!(
        leader.planner.preempts_test(&leader.world.state, &job),
        None
    );
    leader.fill_node();
    let why = leader.planner.preempts_test(&leader.world.state, &job);
    leader
        .planner
        .finish_test(&job, Err(why.unwrap()), leader.now);
    assert!(leader.test_at(70 + 179).is_none());
    assert!(
        leader
            .first()
            .test
            .waiting
            .as_ref()
            .unwrap()
            .contains("needs the capacity")
    );
    assert!(leader.test_at(70 + 180).is_none());
    assert!(
        leader
            .first()
            .test
            .waiting
            .as_ref()
            .unwrap()
            .contains("no agent has room")
    );
    let job = leader.test_at(DAY + 70).unwrap();
    assert!(job.plan.copy.is_err() && !leader.first().test.late);
    leader
        .planner
        .finish_test(&job, Err("the disk is full".to_owned()), leader.now);
    leader.run_at(DAY + 131, &[]);
    assert!(leader.first().test.late);
}

#[test]
fn another_agent_gets_the_secrets_of_a_task_only_while_it_tests() {
    let mut leader = Leader::new();
    leader.run_at(60, &[]);
    leader.fill_node();
    let mut node = volume_agent(4, 1024);
    node.name = "spare".to_owned();
    node.attributes.extend(NODE.map(|it| it.advertised()));
    let spare = leader.world.attach(node);
    let job = leader.test_at(70).unwrap();
    let task = job.plan.copy.as_ref().unwrap().task;
    let may_fetch = |it: &Leader| it.world.state.runs_task_or_copy(spare, it.world.seen(task));
    assert!(job.plan.agent == Some(spare) && may_fetch(&leader));
    leader.planner.finish_test(&job, PASSED, leader.now);
    leader.pass();
    assert!(!may_fetch(&leader));
}
