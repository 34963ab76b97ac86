//! Restore tests: an isolated copy of a task judges its backups, with the real restic.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use kelson_testkit::containers::{ImageBuilder, Registry};
use kelson_testkit::{Dev, DevBuilder, Look, TestRepo, containers, http, processes, programs};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::DEADLINE;
use crate::volume_setup::{commit_object, commit_store, create_secret, shell, volume_data};

/// A server that refuses to start on rows that it does not like, and never listens on others.
const SERVER: &str = r#"case "$(cat data/rows 2>/dev/null)" in
    bad) echo "cannot read the rows with $KEY" >&2; exit 3;;
    stuck) exec sleep 86400;;
esac
echo started >>"$OUTSIDE/starts"
exec example-http"#;

struct Site {
    dev: Dev,
    repo: TestRepo,
    outside: TempDir,
}

impl Site {
    fn start(dev: DevBuilder) -> Result<Self> {
        let (repo, outside) = (TestRepo::init()?, TempDir::new()?);
        repo.commit_file("kelson/README.md", "", "first")?;
        let dev = dev.repo(repo.path()).start()?;
        let server = programs::example_http()?;
        shell(
            outside.path(),
            &format!("chmod 777 .; install -D {server:?} bin/example-http"),
        )?;
        for name in ["store-key", "cluster-key"] {
            create_secret(&dev, outside.path(), name)?;
        }
        commit_store(&repo, &outside.path().join("store"), "store-key")?;
        Ok(Self { dev, repo, outside })
    }

    /// The Service `db`, with these further fields of `backup`.
    fn db(&self, script: &str, backup: Value) -> Value {
        let mut all = json!({"store": "offsite", "schedule": "manual"});
        all.as_object_mut()
            .unwrap()
            .extend(backup.as_object().unwrap().clone());
        json!({
            "run": {"command": "sh", "args": ["-c", script.replace('$', "$$")],
                "env": {"KEY": {"secretRef": "store-key"}, "OUTSIDE": self.outside.path(),
                    "PATH": format!("{}/bin:/usr/bin:/bin", self.outside.path().display())}},
            "resources": {"cpus": 0.1, "memory": "64Mi"},
            "ports": [{"name": "http"}],
            "readiness": {"http": {"port": "http", "path": "/"}},
            "update": {"minHealthyTime": "100ms"},
            "volumes": [{"name": "data", "size": "1Mi", "path": "data", "backup": all}],
        })
    }

    fn deploy(&self, spec: Value) -> Result<()> {
        commit_object(&self.repo, "Service", "db", spec)?;
        self.dev.ok(&["wait", "db", "--revision", "HEAD"]).map(drop)
    }

    fn agent(&self) -> PathBuf {
        self.dev.data_dir().join("agent")
    }

    fn back_up(&self, rows: &str) -> Result<()> {
        let data = self
            .agent()
            .join(volume_data(&self.dev, |it| it["name"] == "data")?);
        fs::write(data.join("rows"), rows)?;
        self.dev.ok(&["backup", "create", "db", "--wait"]).map(drop)
    }

    fn has_leftovers(&self) -> bool {
        let places = ["volumes/.test", "tasks/tsk_0", "ended/tsk_0"];
        places.iter().any(|it| self.agent().join(it).exists())
    }

    /// Runs a test, and returns its exit code and the status of its first series.
    fn test(&self, object: &str) -> Result<(Option<i32>, Value)> {
        let ran = self
            .dev
            .run(&["backup", "test", object, "--wait", "-o", "json"])?;
        ensure!(!self.has_leftovers(), "{ran}");
        Ok((ran.code, ran.json()?["items"][0]["test"].clone()))
    }

    fn assert_result(&self, object: &str, result: &str) -> Result<Value> {
        let (code, test) = self.test(object)?;
        assert!(
            code == Some(0) && test["last"]["result"] == result,
            "{test}"
        );
        Ok(test)
    }

    fn assert_fails(&self, object: &str, words: &str) -> Result<()> {
        let (code, test) = self.test(object)?;
        let error = test["error"].as_str().unwrap_or_default();
        assert!(code == Some(1) && error.contains(words), "{test}");
        assert!(!error.contains("value-of"), "{test}");
        Ok(())
    }

    fn until(&self, what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
        self.dev.wait_for(what, DEADLINE, |cli| match holds()? {
            true => Ok(Look::Found(())),
            false => Ok(Look::NotYet(cli.run(&["backup", "status"])?.to_string())),
        })
    }

    /// Changes the first bytes of each pack of a repository. Its size stays the same.
    fn corrupt(&self, folder: &str) -> Result<()> {
        let script = format!(
            "for pack in store/{folder}/data/*/*; do chmod u+w $pack
            printf damaged | dd of=$pack bs=1 seek=20 conv=notrunc; done"
        );
        shell(self.outside.path(), &script).map(drop)
    }
}

#[test]
fn a_copy_passes_on_good_rows_and_a_rejected_backup_alerts() -> Result<()> {
    let site = Site::start(Dev::builder())?;
    let dev = &site.dev;
    site.deploy(site.db(SERVER, json!({})))?;
    let task = dev.tasks()?[0]["pid"].clone();
    site.back_up("good")?;
    site.assert_result("db", "passed")?;
    assert!(dev.ok(&["status"])?.contains("last restore "));

    site.back_up("bad")?;
    site.assert_fails("db", "status 3; stderr: cannot read the rows with ***")?;
    assert!(dev.ok(&["status", "offsite"])?.contains("Degraded"));
    let metrics = http::get(&format!("{}/metrics", dev.address()), DEADLINE)?.body;
    let labels = r#"{namespace="default",kind="Service",name="db",volume="data",slot="0"}"#;
    assert!(metrics.contains(&format!("backup_test_failed{labels} 1")));
    assert!(metrics.contains(&format!("backup_last_restore_timestamp_seconds{labels} 1")));
    assert_eq!(fs::read(site.outside.path().join("starts"))?, b"started\n");
    assert_eq!(dev.tasks()?[0]["pid"], task);
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_corrupt_content_fails_the_test_of_a_volume_and_of_the_control_plane() -> Result<()> {
    let site = Site::start(Dev::builder())?;
    let backup =
        json!({"store": "offsite", "schedule": "manual", "password": {"secretRef": "cluster-key"}});
    commit_object(&site.repo, "Cluster", "main", json!({"backup": backup}))?;
    site.deploy(site.db(SERVER, json!({})))?;
    site.back_up("good")?;
    site.dev.ok(&["backup", "create", "main", "--wait"])?;
    for (object, folder) in [("db", "default/volumes/*"), ("main", "_control-plane")] {
        site.assert_result(object, "passed")?;
        site.corrupt(folder)?;
        site.assert_fails(object, "cannot be restored")?;
    }
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_only_a_task_that_starts_on_an_empty_volume_is_failed_by_its_checks() -> Result<()> {
    let site = Site::start(Dev::builder())?;
    let short = json!({"test": {"timeout": "6s"}});
    // The original answers on the same address and port meanwhile.
    site.deploy(site.db(SERVER, short.clone()))?;
    site.back_up("stuck")?;
    site.assert_fails("db", "does not pass on backup")?;

    site.back_up("good")?;
    let address = site.dev.address().trim_start_matches("http://");
    let (host, port) = address.rsplit_once(':').unwrap();
    let needs_network = format!("bash -c ': </dev/tcp/{host}/{port}' || exit 4\n{SERVER}");
    site.deploy(site.db(&needs_network, short))?;
    let test = site.assert_result("db", "filesOnly")?;
    let note = test["last"]["note"].as_str().unwrap();
    assert!(
        note.contains("without a network: it exited with status 4"),
        "{note}"
    );
    assert_eq!(site.dev.run(&["backup", "status"])?.code, Some(0));
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_dump_is_loaded_and_a_command_judges_it() -> Result<()> {
    let site = Site::start(Dev::builder())?;
    let mut dump = json!({"command": "cat", "args": ["data/rows"], "file": "sql"});
    site.deploy(site.db(SERVER, json!({"dump": dump})))?;
    site.back_up("good")?;
    site.assert_result("db", "filesOnly")?;

    dump["load"] =
        json!({"command": "sh", "args": ["-c", "cat >data/rows; ! grep broken data/rows"]});
    let test = json!({"command": "grep", "args": ["good", "data/rows"], "timeout": "5s"});
    site.deploy(site.db(SERVER, json!({"dump": dump, "test": test})))?;
    site.assert_result("db", "passed")?;
    site.back_up("other")?;
    site.assert_fails("db", "'grep' exited with status 1")?;
    site.back_up("broken")?;
    site.assert_fails("db", "the `load` command failed")
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_test_is_removed_and_repeated_after_a_crash_of_the_agent() -> Result<()> {
    let site = Site::start(Dev::builder())?;
    let waits = json!({"test": {"command": "test", "args": ["-e", "data/go"]}});
    site.deploy(site.db(SERVER, waits))?;
    site.back_up("good")?;
    site.dev.ok(&["backup", "test", "db"])?;
    let copy = || {
        let record = fs::read(site.agent().join("tasks/tsk_0/running.json")).ok()?;
        serde_json::from_slice::<Value>(&record).ok()?["task"]["pid"].as_u64()
    };
    site.until("the copy", || Ok(copy().is_some()))?;
    let first = copy().unwrap();
    assert!(processes::signal(
        site.dev.agent().unwrap().pid,
        Signal::KILL
    ));
    site.until("another copy", || Ok(copy().is_some_and(|it| it != first)))?;
    assert!(
        fs::read(format!("/proc/{first}/cmdline"))
            .unwrap_or_default()
            .is_empty()
    );
    fs::write(site.agent().join("volumes/.test/0/data/go"), "")?;
    site.until("the result", || {
        let status = site.dev.json(&["backup", "status"])?;
        Ok(status["items"][0]["test"]["last"]["result"] == "passed")
    })?;
    assert!(!site.has_leftovers());
    assert_eq!(site.dev.tasks()?.len(), 1);
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_container_is_tested_with_all_its_volumes_and_no_host_path() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    containers::share_checkout()?;
    let registry = Registry::start()?;
    let image = ImageBuilder::busybox()?.push(&registry, "db:1")?.reference;
    let rootless = Dev::builder().program(containers::unprivileged_dev(true)?);
    for dev in [Dev::builder(), rootless] {
        let site = Site::start(dev)?;
        let script = "echo started >>/outside/starts; exec httpd -f -p 80 -h /data";
        let mut db = site.db(script, json!({}));
        db["run"]["image"] = json!(image);
        db["run"]["mounts"] = json!([{"hostPath": site.outside.path(), "path": "/outside"}]);
        db["ports"][0]["containerPort"] = json!(80);
        db["stop"] = json!({"signal": "SIGKILL"});
        db["readiness"] = json!({"tcp": {"port": "http"}});
        db["volumes"][0]["path"] = json!("/data");
        let mut log = db["volumes"][0].clone();
        (log["name"], log["path"]) = (json!("log"), json!("/log"));
        db["volumes"].as_array_mut().unwrap().push(log);
        site.deploy(db.clone())?;
        let write = "echo good >/data/rows; echo good >/log/rows";
        site.dev.ok(&["exec", "db", "--", "sh", "-c", write])?;
        site.dev.ok(&["backup", "create", "db", "--wait"])?;
        site.assert_result("db", "passed")?;

        let judge = "cmp /data/rows /log/rows && ! grep eth0 /proc/net/dev && test -n \"$KEY\"";
        db["volumes"][0]["backup"]["test"] =
            json!({"command": "sh", "args": ["-c", judge], "timeout": "10s"});
        site.deploy(db)?;
        site.assert_result("db", "passed")?;
        assert_eq!(fs::read(site.outside.path().join("starts"))?, b"started\n");
    }
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_rootless_agent_and_a_task_user_test_a_process() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    containers::share_checkout()?;
    let rootless = Dev::builder().program(containers::unprivileged_dev(true)?);
    for dev in [rootless, Dev::builder().env("KELSON_TASK_USER", "4321")] {
        let site = Site::start(dev)?;
        site.deploy(site.db(SERVER, json!({})))?;
        site.back_up("good")?;
        site.assert_result("db", "passed")?;
    }
    Ok(())
}

/// Runs a test whose copy outlasts several inspections by the proxy, and fails if it gets a route.
fn assert_the_proxy_ignores_a_copy(dev: DevBuilder) -> Result<()> {
    let watch = r#"if [ "$(cat data/rows 2>/dev/null)" = watch ]; then for _ in $(seq 15); do
        sleep 1; tail -n +2 /proc/net/route | grep . >&2 && exit 5
    done; fi"#;
    let site = Site::start(dev)?;
    let mut spec = site.db(&format!("{watch}\n{SERVER}"), json!({}));
    // The proxy serves no task until one asks for cluster names.
    spec["run"]["dns"] = "cluster".into();
    site.deploy(spec)?;
    site.back_up("watch")?;
    site.assert_result("db", "passed")?;
    let events = site.dev.ok(&["events", "-A"])?;
    assert!(!events.contains("ContainerNetworkBlocked"), "{events}");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_rootless_agent_gives_a_copy_no_route_to_virtual_ips() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    containers::share_checkout()?;
    assert_the_proxy_ignores_a_copy(Dev::builder().program(containers::unprivileged_dev(true)?))
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_copy_without_a_network_raises_no_node_condition() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    assert_the_proxy_ignores_a_copy(Dev::builder())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_first_backup_and_its_test_run_unasked_at_low_priority() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    containers::share_checkout()?;
    let site = Site::start(Dev::builder().program(containers::unprivileged_dev(true)?))?;
    let is_nice = "grep -sx 19 data/nice";
    let test = json!({"schedule": "@every 2s", "command": "sh", "args": ["-c", is_nice]});
    let script = format!("nice >data/nice\n{SERVER}");
    site.deploy(site.db(&script, json!({"schedule": "@yearly", "test": test})))?;
    // The lowest priority is slow on a busy host.
    site.dev.wait_for("a test", DEADLINE * 10, |cli| {
        let status = cli.json(&["backup", "status"])?;
        Ok(
            match status["items"][0]["test"]["last"]["result"] == "passed" {
                true => Look::Found(()),
                false => Look::NotYet(status.to_string()),
            },
        )
    })
}
