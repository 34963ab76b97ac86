//! The built-in catalog. Every package is linted; the slow suites run their tests.

use std::process::Command;

use kelson_testkit::{Cli, Look, Members, TestRepo, programs, skip, wait_for};
use serde_json::Value;

use crate::cluster::DEADLINE;

fn cli(folder: &std::path::Path) -> Cli {
    Cli::new(env!("CARGO_BIN_EXE_kelson"), None, folder)
}

/// Asserts that these tests of a built-in package, or else all, earn at least this level.
fn assert_level(package: &str, tests: &[&str], level: &str) {
    let path = crate::packages::drill::drill_path();
    let has_slirp = std::env::split_paths(&path).any(|it| it.join("slirp4netns").is_file());
    let has_tun = std::fs::File::options()
        .write(true)
        .open("/dev/net/tun")
        .is_ok();
    if !rustix::process::geteuid().is_root() && (tests.is_empty() || !has_slirp || !has_tun) {
        return skip("this needs root; a single test also runs with slirp4netns and /dev/net/tun");
    }
    let folder = tempfile::tempdir().unwrap();
    // Only the source has the earlier versions that migration tests install.
    let source = programs::workspace().unwrap().join("catalog").join(package);
    let source = source.to_str().unwrap();
    let mut command = cli(folder.path()).command(&["package", "test", source, "-o", "json"]);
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
    let parse = |it: Value| serde_json::from_value::<kelson_package_manager::Level>(it).unwrap();
    assert!(
        parse(report["level"].clone()) >= parse(level.into()),
        "{report}"
    );
}

/// The level in the manual's table of packages.
fn stated_level(package: &str) -> String {
    let page = programs::workspace()
        .unwrap()
        .join("docs/packages/README.md");
    let page = std::fs::read_to_string(page).unwrap();
    let row = page.split_once(&format!("\n| `{package}` | ")).unwrap().1;
    row.split(' ').next().unwrap().to_owned()
}

macro_rules! suites {
    ($($test:ident)*) => {$(
        #[test]
        fn $test() {
            let package = stringify!($test).replace("slow_catalog_", "").replace('_', "-");
            assert_level(&package, &[], &stated_level(&package));
        }
    )*};
}

suites! {
    slow_catalog_arcadedb slow_catalog_cassandra slow_catalog_etcd slow_catalog_hdfs
    slow_catalog_kafka slow_catalog_kubernetes slow_catalog_mariadb slow_catalog_postgresql
    slow_catalog_prometheus slow_catalog_rabbitmq slow_catalog_seaweedfs slow_catalog_spark
    slow_catalog_spark_scheduler slow_catalog_valkey slow_catalog_yarn slow_catalog_zookeeper
}

#[test]
fn the_manual_states_the_recorded_levels_and_production_only_with_a_record() {
    let catalog = kelson_reconciler_server::built_in_catalog();
    for name in catalog.names() {
        let package = catalog.package(&name, None).unwrap();
        if let Some(results) = package.results() {
            assert_eq!(stated_level(&name), results.level.word(), "{name}");
        } else {
            let is_stale = package
                .files
                .contains_key(kelson_package_manager::RESULTS_FILE);
            assert!(!is_stale, "{name} has changed since its level was recorded");
            assert_ne!(stated_level(&name), "production", "{name}");
        }
    }
}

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
    assert_level("valkey", &["smoke"], "beta");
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
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{printed}");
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
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        let is_refused =
            output.status.code() == Some(5) && printed.contains("run an agent as root");
        Ok(match is_refused {
            true => Look::Found(()),
            false => Look::NotYet(printed),
        })
    })
    .unwrap();
}
