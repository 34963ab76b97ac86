//! The limits and the order of eviction, on real files.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use kelson_agent_core::TaskOrder;
use kelson_model::id::TaskId;
use kelson_model::task::RUN_VARIABLE;
use kelson_model::template::TaskTemplate;
use serde_json::json;
use tempfile::TempDir;

use super::index::{Class, Group, Index};
use super::{LogRetention, RetainedLogs};
use crate::record::{EXITED, LOGS, RECORD_VERSION, RUNNING};

fn order(task: u64, name: &str) -> TaskOrder {
    let spec = json!({"run": {"command": "true"}});
    TaskOrder {
        task: TaskId(task),
        generation: 1,
        name: name.to_owned(),
        namespace: "default".to_owned(),
        kind: "Service".to_owned(),
        workload: "web".to_owned(),
        template: TaskTemplate::from_spec(&spec, "").unwrap(),
        ports: BTreeMap::new(),
        environment: BTreeMap::new(),
        devices: BTreeMap::new(),
        enforce_drift: true,
        forbids_root: false,
        workload_generation: None,
        task_address: None,
        readiness_port: None,
        copy_of: None,
        priority: Default::default(),
        restart: None,
        volumes: Vec::new(),
    }
}

struct Node {
    root: TempDir,
    logs: RetainedLogs,
}

impl Node {
    fn new(tasks: Option<u32>, bytes: u64) -> Self {
        let root = tempfile::tempdir().unwrap();
        let logs = RetainedLogs::open(root.path().join("ended"), LogRetention { tasks, bytes });
        Self { root, logs }
    }

    fn restart(&mut self, tasks: Option<u32>, bytes: u64) {
        let limit = LogRetention { tasks, bytes };
        self.logs = RetainedLogs::open(self.root.path().join("ended"), limit);
    }

    fn finish(&self, task: u64, order: Option<&TaskOrder>, code: i32, size: usize) {
        let directory = self.root.path().join(format!("tasks/tsk_{task}"));
        fs::create_dir_all(directory.join(LOGS)).unwrap();
        fs::write(directory.join(RUNNING), "{}").unwrap();
        let exit = json!({"version": RECORD_VERSION, "code": code, "oom": false, "byAgent": false,
            "orphans": 0, "userMs": 0, "systemMs": 0, "endedAtMs": 0});
        fs::write(directory.join(EXITED), exit.to_string()).unwrap();
        fs::write(directory.join(LOGS).join("stdout.log"), vec![b'x'; size]).unwrap();
        fs::write(directory.join(LOGS).join("stderr.log"), "").unwrap();
        self.logs.retain(&directory, TaskId(task), order);
    }

    /// Finishes a task of a run.
    fn run(&self, task: u64, name: &str, code: i32, size: usize) {
        let mut order = order(task, name);
        order
            .environment
            .insert(RUN_VARIABLE.to_owned(), "1".to_owned());
        self.finish(task, Some(&order), code, size);
    }

    fn kept(&self) -> Vec<u64> {
        let entries = fs::read_dir(self.root.path().join("ended")).unwrap();
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        let mut kept = Vec::from_iter(names.map(|it| it.parse::<TaskId>().unwrap().0));
        kept.sort_unstable();
        kept
    }

    fn why(&self, task: u64) -> String {
        self.logs.explain_absence(TaskId(task))
    }
}

#[test]
fn each_slots_latest_logs_and_its_failures_are_retained_across_restarts() {
    let mut node = Node::new(Some(2), 1 << 20);
    for (task, name, code) in [
        (1, "web.0", 3),
        (2, "web.0", 0),
        (3, "web.1", 0),
        (4, "web.0", 0),
        (5, "web.0", 0),
    ] {
        node.finish(task, Some(&order(task, name)), code, 10);
    }
    assert_eq!(node.kept(), [1, 3, 4, 5]);
    assert!(node.why(2).contains("the last 2 such logs"));
    fs::create_dir(node.root.path().join("ended/tsk_9")).unwrap();
    node.restart(Some(1), 1 << 20);
    assert_eq!(node.kept(), [1, 3, 5]);
}

#[test]
fn tasks_with_an_unknown_slot_share_a_separate_one() {
    let node = Node::new(Some(2), 1 << 20);
    node.finish(1, Some(&order(1, "web.0")), 0, 10);
    for task in [2, 3] {
        node.finish(task, None, 0, 10);
    }
    // Another task's specification does not identify this task's slot.
    node.finish(4, Some(&order(1, "web.0")), 0, 10);
    assert_eq!(node.kept(), [1, 3, 4]);
}

#[test]
fn the_runs_of_a_history_keep_their_logs_by_default() {
    let node = Node::new(None, 1 << 20);
    for task in 1..=12 {
        node.run(task, "cron.0", 0, 10);
    }
    assert_eq!(node.kept().len(), 12);
}

#[test]
fn small_logs_count_their_blocks_and_inodes_and_evict_no_failure() {
    const LIMIT: u64 = 256 << 10;
    let node = Node::new(None, LIMIT);
    node.run(1, "backup.0", 3, 10);
    for task in 2..60 {
        node.run(task, &format!("batch.{task}"), 0, 5);
    }
    let kept = node.kept();
    assert_eq!((kept.first(), kept.last()), (Some(&1), Some(&59)));
    let directories = fs::read_dir(node.root.path().join("ended")).unwrap();
    let paths = directories
        .map(|it| it.unwrap().path())
        .flat_map(|directory| {
            let files = fs::read_dir(&directory).unwrap();
            files.map(|it| it.unwrap().path()).chain([directory])
        });
    let blocks = Vec::from_iter(paths.map(|it| fs::metadata(it).unwrap().blocks()));
    assert!(blocks.iter().sum::<u64>() * 512 <= LIMIT && blocks.len() <= 64);
    assert!(node.why(2).contains("--kept-output-bytes"));
    node.run(60, "huge.0", 0, 300 << 10);
    assert_eq!(node.kept(), kept, "a log over the limit evicts no other");
    node.logs.shrink_to(24 << 10);
    assert_eq!(node.kept(), [1]);
    assert!(node.why(59).contains("low on disk"));
}

#[test]
fn a_crash_loop_evicts_neither_another_failure_nor_every_new_log() {
    let node = Node::new(None, 512 << 10);
    node.run(1, "backup.0", 3, 10);
    for task in 2..30 {
        node.run(task, "loop.0", 1, 20_000);
    }
    node.run(30, "report.0", 0, 20_000);
    let kept = node.kept();
    assert!(
        [1, 29, 30].iter().all(|it| kept.contains(it)) && !kept.contains(&2),
        "{kept:?}"
    );
}

#[test]
fn eviction_does_not_scan_the_retained_logs() {
    let (mut index, begun, mut evicted) = (Index::default(), Instant::now(), 0);
    for task in 0..60_000 {
        let slot = format!("default Job job-{}.{task}", task % 20_000);
        let class = if task % 10 == 0 {
            Class::Failed
        } else {
            Class::Run
        };
        index.add(TaskId(task), Group { slot, class }, 1);
        while let Some(victim) = index.over_size(30_000) {
            index.remove(victim);
            evicted += 1;
        }
    }
    assert_eq!(evicted, 30_000);
    // A scan for each task would visit over a billion entries.
    assert!(begun.elapsed() < Duration::from_secs(20));
}
