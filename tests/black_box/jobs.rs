//! Jobs and CronJobs with real processes, while the kernel is killed.

use std::collections::BTreeSet;
use std::path::Path;

use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Look, wait_for};

use crate::cluster::{Cluster, DEADLINE};
use crate::documents::has_program;

pub(crate) fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec:\n{spec}\n")
}

/// A task that adds a line with one of its variables to a file.
pub(crate) fn writes(variable: &str, file: &Path) -> String {
    let script = format!("echo ${{{variable}}} >> {}", file.display());
    format!("  run: {{command: sh, args: [-c, \"{script}\"]}}")
}

/// The lines of a file, once it has so many.
pub(crate) fn lines(file: &Path, least: usize) -> Vec<String> {
    let look = || {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        Ok(match lines.len() >= least {
            true => Look::Found(lines),
            false => Look::NotYet(text),
        })
    };
    wait_for("tasks have written", DEADLINE, look).unwrap()
}

#[test]
fn no_index_and_no_instant_runs_twice_though_the_kernel_is_killed() {
    let (cluster, folder) = (Cluster::empty(), tempfile::tempdir().unwrap());
    let [indexes, instants] = ["indexes", "instants"].map(|name| folder.path().join(name));
    let job = format!(
        "  completions: 30\n  parallelism: 2\n{}",
        writes("KELSON_INDEX", &indexes)
    );
    let cron = format!(
        "  schedule: \"* * * * * *\"\n{}",
        writes("KELSON_PLANNED", &instants)
    );
    let both = [
        manifest("Job", "count", &job),
        manifest("CronJob", "tick", &cron),
    ];
    cluster
        .repo
        .write("kelson/both.yaml", both.join("---\n"))
        .unwrap();
    cluster.repo.commit("both").unwrap();
    for least in [5, 15] {
        lines(&indexes, least);
        let mut all = cluster.dev.processes().into_iter();
        if let Some(kernel) = all.find(|process| process.is_kelson("kernel")) {
            let _is_sent = processes::signal(kernel.pid, Signal::KILL);
        }
    }
    let ticks = lines(&instants, lines(&instants, 1).len() + 2);
    assert_eq!(ticks.iter().collect::<BTreeSet<_>>().len(), ticks.len());
    lines(&indexes, 30);
    cluster.dev.ok(&["wait", "count"]).unwrap();
    let mut all: Vec<u32> = lines(&indexes, 30)
        .iter()
        .map(|it| it.parse().unwrap())
        .collect();
    all.sort_unstable();
    assert_eq!(all, (0..30).collect::<Vec<u32>>());
    let history = cluster
        .dev
        .cli()
        .json(&["jobs", "history", "count"])
        .unwrap();
    assert_eq!(history["items"][0]["succeeded"], 30, "{history}");
    cluster.dev.ok(&["jobs", "suspend", "tick"]).unwrap();
    cluster.dev.ok(&["wait", "--revision", "HEAD"]).unwrap();
    let before = lines(&instants, 1).len();
    cluster.dev.ok(&["jobs", "resume", "tick"]).unwrap();
    // One may belong to a run that was in progress.
    lines(&instants, before + 2);
}

#[test]
fn the_last_message_of_a_task_reaches_the_next_job_and_a_failure_is_reported() {
    if !has_program("python3") {
        kelson_testkit::skip("there is no python3 to talk over a socket with");
        return;
    }
    let cluster = Cluster::empty();
    let say = "import os, socket\ns = socket.socket(socket.AF_UNIX)\n\
        s.connect(os.environ['KELSON_SOCKET'])\n\
        s.sendall(b'{\"body\": {\"outputs\": {\"CODE\": 42}}}\\n')\ns.recv(100)\n";
    cluster.repo.write("say.py", say).unwrap();
    let first =
        "  run: {command: python3, args: [say.py], files: [{path: say.py, source: say.py}]}";
    let second = "  after: [{workload: Job/first, outputs: [CODE]}]\n  retries: 0\n  \
        run: {command: sh, args: [-c, \"exit ${CODE}\"]}";
    let both = [
        manifest("Job", "first", first),
        manifest("Job", "second", second),
    ];
    cluster
        .repo
        .write("kelson/both.yaml", both.join("---\n"))
        .unwrap();
    cluster.repo.commit("both").unwrap();
    let outcome = cluster
        .dev
        .run(&["wait", "second", "--revision", "HEAD"])
        .unwrap();
    assert_eq!(outcome.code, Some(1), "{outcome}");
    assert!(outcome.to_string().contains("status 42"), "{outcome}");
}
