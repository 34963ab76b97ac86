//! The built-in catalog. Every package is linted; the slow suites run their tests.

use std::process::Command;

use kelson_testkit::{Cli, Look, Members, TestRepo, programs, skip, wait_for};
use serde_json::Value;

use crate::cluster::DEADLINE;

fn cli(folder: &std::path::Path) -> Cli {
    Cli::new(env!("CARGO_BIN_EXE_kelson"), None, folder)
}

/// Runs the tests of a built-in package, or all if `tests` is empty, and returns the level.
/// `None`: the test is skipped, because one of `programs` is missing. `|` separates alternatives.
fn run_tests(package: &str, tests: &[&str], programs: &[&str]) -> Option<String> {
    let path = crate::packages::drill::drill_path();
    let exists = |name: &str| std::env::split_paths(&path).any(|it| it.join(name).is_file());
    if let Some(missing) = programs.iter().find(|it| !it.split('|').any(exists)) {
        skip(format!("the package {package} needs {missing}"));
        return None;
    }
    if !rustix::process::geteuid().is_root() && !exists("slirp4netns") {
        skip("cluster DNS needs root or slirp4netns");
        return None;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut command = cli(folder.path()).command(&["package", "test", package, "-o", "json"]);
    command
        .args(tests.iter().flat_map(|it| ["--test", it]))
        .env("PATH", path);
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    Some(report["level"].as_str().unwrap().to_owned())
}

/// Asserts the level that these tests of a package earn.
fn assert_level(package: &str, tests: &[&str], programs: &[&str], level: &str) {
    if let Some(earned) = run_tests(package, tests, programs) {
        assert_eq!(earned, level);
    }
}

const CONDA: &str = "micromamba|mamba|conda";

#[test]
fn every_built_in_package_passes_lint_without_warnings() {
    let folder = tempfile::tempdir().unwrap();
    let cli = cli(folder.path());
    let list = cli.json(&["package", "list"]).unwrap();
    let listed = Vec::from_iter(
        list["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["name"].as_str().unwrap()),
    );
    let entries = std::fs::read_dir(programs::workspace().unwrap().join("catalog")).unwrap();
    let entries = entries.map(Result::unwrap).filter(|it| it.path().is_dir());
    let mut folders = Vec::from_iter(entries.map(|it| it.file_name().into_string().unwrap()));
    folders.sort();
    assert_eq!(listed, folders);
    for name in listed {
        let outcome = cli.run(&["package", "lint", name]).unwrap();
        assert!(outcome.stdout.starts_with("valid: "), "{name}: {outcome}");
    }
}

#[test]
fn valkey_requires_its_password_and_keeps_its_data_through_a_kill() {
    assert_level("valkey", &["smoke"], &[CONDA], "beta");
}

#[test]
fn slow_catalog_valkey() {
    assert_level("valkey", &[], &[CONDA], "beta");
}

#[test]
fn a_kafka_broker_that_has_caught_up_stays_ready_while_it_receives_a_replica() {
    // A Metadata response in which the replicas of t-0 are 1 and 2, and only 1 is in sync.
    let response = [
        "0 0 0 0",                        // correlation ID
        "0 0 0 2",                        // brokers
        "0 0 0 1 0 1 97 0 0 0 9 255 255", // 1 at a:9
        "0 0 0 2 0 1 98 0 0 0 9 255 255", // 2 at b:9
        "0 0 0 1",                        // controller
        "0 0 0 1 0 0 0 1 116 0",          // one topic, t
        "0 0 0 1 0 0 0 0 0 0 0 0 0 1",    // one partition, led by 1
        "0 0 0 2 0 0 0 1 0 0 0 2",        // replicas
        "0 0 0 1 0 0 0 1",                // in-sync replicas
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), response.join("\n")).unwrap();
    let base = programs::workspace().unwrap().join("catalog/kafka/base");
    for (id, caught_up, problem) in [
        ("id=1", "caught_up=0", ""),
        ("id=2", "caught_up=0", "1 partitions are not in sync"),
        ("id=2", "caught_up=1", ""),
        ("id=3", "caught_up=1", "the broker is fenced"),
    ] {
        let output = Command::new("awk")
            .args(["-v", id, "-v", caught_up, "-f", "in-sync.awk"])
            .arg(file.path())
            .current_dir(&base)
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), problem);
        assert_eq!(output.status.success(), problem.is_empty(), "{output:?}");
    }
}

#[test]
fn slow_catalog_kafka() {
    assert_level("kafka", &[], &["java", "mvn", "python3"], "beta");
}

#[test]
fn the_spark_scheduler_is_certified_for_production() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("spark-scheduler.wasm");
    let mut files = kelson_plugins_bundle::CATALOG_FILES.iter();
    let found = files.find(|(path, _)| path.starts_with("spark-scheduler/"));
    std::fs::write(&file, found.unwrap().1).unwrap();
    kelson_testkit::compiled::share_as_cache(home.path()).unwrap();
    let cli = cli(&programs::workspace().unwrap().join("plugins/spark"));
    // Certifying all scenarios takes several times as long.
    let certify = ["certify", "--level", "production", "scenarios/scale.yaml"];
    for words in [&["test"][..], &certify] {
        let mut command = cli.command(&[&["framework"], words].concat());
        command.env("KELSON_COMPONENT", &file);
        let output = command.env("XDG_CACHE_HOME", home.path()).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{said}");
    }
}

#[test]
fn spark_reports_busy_workers_although_an_application_page_is_unreadable() {
    let script = r#"
import demand, json
worker = {"id": "tsk_7", "state": "ALIVE", "coresused": 1}
state = {"status": "ALIVE", "workers": [worker], "activeapps": [{"id": "a"}], "activedrivers": []}
demand.get = lambda path: json.dumps(state) if path == "/json/" else "<html>"
print(json.dumps(demand.report()))
"#;
    let Ok(output) = Command::new("python3")
        .args(["-B", "-c", script])
        .current_dir(programs::workspace().unwrap().join("catalog/spark/base"))
        .output()
    else {
        skip("the demand reporter needs python3");
        return;
    };
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(report.trim(), r#"{"wanted": 2, "busy": [7]}"#, "{output:?}");
}

#[test]
fn a_demoted_postgresql_primary_is_unready_until_it_has_caught_up() {
    let script = r#"
import sys
from unittest.mock import Mock
sys.modules.update(archive=Mock(), clients=Mock(ERRORS=(OSError,)))
sys.modules["settings"] = Mock(ENV={"HOST": "127.0.0.1", "PORT_METRICS": 0}, OperationError=OSError)
import monitor
server = monitor.Monitor()
monitor.has_caught_up = lambda member: receiver == 7
for is_standby, receiver in [(True, 7), (True, None), (False, None), (True, None), (True, 7)]:
    monitor.sql = lambda *query: [{"is_standby": is_standby, "pid": receiver}]
    try:
        server.check_replication()
        print("ready", end=" ")
    except OSError:
        print("unready", end=" ")
"#;
    let base = programs::workspace().unwrap().join("catalog/postgresql");
    let Ok(output) = Command::new("python3")
        .args(["-B", "-c", script])
        .current_dir(base.join("base/cluster"))
        .output()
    else {
        skip("the readiness check needs python3");
        return;
    };
    let seen = String::from_utf8_lossy(&output.stdout);
    assert_eq!(seen, "ready ready ready unready ready ", "{output:?}");
}

#[test]
fn spark_is_not_installed_without_a_root_agent() {
    let repo = TestRepo::init().unwrap();
    repo.commit_file("kelson/.keep", "", "start").unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    // These override what the agent detects.
    let attributes = [
        "runtime.java=17",
        "runtime.python=3.11",
        "isolation.volumes=link",
    ];
    let flags = attributes.map(|it| ["--attribute", it]).concat();
    members.join_agent(&flags).unwrap();
    let cli = members.cli();
    wait_for("the missing prerequisite", DEADLINE, || {
        let output = cli
            .command(&["package", "install", "spark", "--dry-run"])
            .current_dir(repo.path())
            .output()?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        let is_refused = output.status.code() == Some(5) && said.contains("run an agent as root");
        Ok(match is_refused {
            true => Look::Found(()),
            false => Look::NotYet(said),
        })
    })
    .unwrap();
}

#[test]
fn slow_catalog_spark() {
    assert_level("spark-scheduler", &[], &["python3"], "alpha");
    if rustix::process::geteuid().is_root() {
        assert_level("spark", &[], &["java", "python3"], "beta");
    } else {
        skip("Spark needs root agents");
    }
}

#[test]
fn slow_catalog_zookeeper() {
    assert_level("zookeeper", &[], &["java", "mvn", "python3"], "production");
}

#[test]
fn slow_catalog_hdfs() {
    assert_level("hdfs", &[], &["java", "mvn", "python3"], "beta");
}

#[test]
fn slow_catalog_yarn() {
    if rustix::process::geteuid().is_root() {
        assert_level("yarn", &[], &["javac", "mvn", "python3"], "alpha");
    } else {
        skip("a NodeManager needs root");
    }
}

#[test]
fn slow_catalog_seaweedfs() {
    assert_level("seaweedfs", &[], &[CONDA], "beta");
}

#[test]
fn slow_catalog_etcd() {
    assert_level("etcd", &[], &[CONDA], "production");
}

#[test]
fn slow_catalog_kubernetes() {
    let has_cgroup_v1 = std::path::Path::new("/sys/fs/cgroup/memory/tasks").exists();
    if rustix::process::geteuid().is_root() && has_cgroup_v1 {
        assert_level("kubernetes", &[], &[CONDA, "apt-get"], "beta");
    } else {
        assert_level("kubernetes", &["smoke"], &[CONDA], "alpha");
        skip("a Kubernetes node needs root and cgroup v1");
    }
}

#[test]
fn slow_catalog_prometheus() {
    assert_level("prometheus", &[], &[CONDA, "python3"], "beta");
}

#[test]
fn slow_catalog_postgresql() {
    assert_level("postgresql", &[], &[CONDA], "beta");
}

#[test]
fn slow_catalog_cassandra() {
    assert_level("cassandra", &[], &["java", "mvn", "python3"], "beta");
}
