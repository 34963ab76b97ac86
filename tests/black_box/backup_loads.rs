//! Restores that load dumps, mask data or cover several volumes, with the real restic.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, Registry};
use kelson_testkit::programs::{self, Package};
use kelson_testkit::{LocalNodes, two_tier};
use serde_json::{Value, json};

use crate::volume_setup::{commit_object, commit_store, create_secret};

/// Like the official image, it initializes with a temporary server that has only a socket.
const ENTRYPOINT: &str = r#"if [ ! -d "$PGDATA" ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --no-sync --username postgres --pwfile /tmp/password --auth-host scram-sha-256
  postgres -h '' -k /tmp & server=$!
  until pg_isready; do sleep 0.1; done
  psql -U postgres -c 'create table users (id int, email text)' -c 'select pg_sleep(1)'
  kill -INT $server; wait
fi
exec postgres -h 0.0.0.0 -k /tmp -c fsync=off"#;

struct Site(LocalNodes);

impl Site {
    fn start() -> Result<Self> {
        let nodes = LocalNodes::start(&std::env::temp_dir(), &["one"])?;
        create_secret(&nodes, &nodes.path(""), "key")?;
        commit_store(&nodes.repo, &nodes.path("store"), "key")?;
        Ok(Self(nodes))
    }

    fn ok(&self, line: &str) -> Result<String> {
        self.0.ok(&Vec::from_iter(line.split(' ')))
    }

    fn fails(&self, line: &str, message: &str) -> Result<()> {
        let outcome = self.0.run(&Vec::from_iter(line.split(' ')))?;
        ensure!(
            outcome.code != Some(0) && outcome.to_string().contains(message),
            "{line}: {outcome}"
        );
        Ok(())
    }

    fn until_shown(&self, line: &str, part: &str) -> Result<()> {
        self.0.until(part, || {
            let outcome = self.0.run(&Vec::from_iter(line.split(' ')))?;
            Ok(outcome.stdout.contains(part))
        })
    }

    /// Runs a script in a workload's task, once that is healthy.
    fn shell(&self, name: &str, script: &str) -> Result<String> {
        self.ok(&format!("wait {name} --revision HEAD"))?;
        self.0.ok(&["exec", name, "--", "sh", "-ec", script])
    }

    /// Commits the Service `db`, whose table is the file `data/rows`.
    fn declare_db(&self, load: Option<&str>) -> Result<()> {
        let mut dump = json!({"command": "cat", "args": ["data/rows"], "file": "all.sql"});
        if let Some(script) = load {
            dump["load"] = hook(script);
        }
        commit_object(
            &self.0.repo,
            "Service",
            "db",
            service(json!({"dump": dump}), &["data"]),
        )?;
        self.ok("wait db --revision HEAD").map(drop)
    }

    fn with_dump(load: Option<&str>) -> Result<Self> {
        let site = Self::start()?;
        site.declare_db(load)?;
        site.shell("db", "seq 50000 >data/rows")?;
        site.ok("backup create db --wait")?;
        site.shell("db", "echo newer >data/rows")?;
        Ok(site)
    }
}

fn hook(script: &str) -> Value {
    json!({"command": "sh", "args": ["-ec", script]})
}

fn service(mut backup: Value, volumes: &[&str]) -> Value {
    (backup["store"], backup["schedule"]) = ("offsite".into(), "manual".into());
    let volume = |name: &&str| json!({"name": name, "size": "8Mi", "path": name, "backup": backup});
    json!({"run": {"command": "sleep", "args": ["86400"]}, "resources": {"cpus": 0.01},
        "update": {"minHealthyTime": "100ms"}, "volumes": Vec::from_iter(volumes.iter().map(volume))})
}

#[test]
fn a_dump_replaces_the_data_only_if_it_is_loaded_completely() -> Result<()> {
    let site = Site::with_dump(None)?;
    let restore = "backup restore db --yes --wait";
    let printed = site.ok("backup cat db")?;
    assert!(printed.lines().count() == 50_000 && printed.ends_with("\n50000\n"));
    assert!(site.ok("audit")?.contains("readDump"));
    let task = site.0.tasks()?[0]["pid"].clone();
    site.fails(restore, "all.sql, and volume 'data' of")?;
    assert_eq!(site.0.tasks()?[0]["pid"], task);

    site.declare_db(Some("head -n 3 >data/rows"))?;
    site.fails(restore, "before it had read the whole dump")?;
    assert_eq!(site.shell("db", "cat data/rows")?, "newer\n");

    site.declare_db(Some("test -z \"$(ls data/)\"; cat >data/rows"))?;
    site.ok(restore)?;
    assert_eq!(site.shell("db", "cat data/rows")?, printed);
    site.ok("volumes revert vol_1 --yes --wait")?;
    assert_eq!(site.shell("db", "cat data/rows")?, "newer\n");
    Ok(())
}

#[test]
fn a_preview_starts_from_the_backup_that_its_fleet_names_unless_that_needs_a_mask() -> Result<()> {
    let site = Site::start()?;
    let repo = &site.0.repo;
    let backup = json!({"mask": hook("sed -i s/ada/anonymous/ data/rows")});
    for name in ["db", "payments"] {
        commit_object(repo, "Service", name, service(backup.clone(), &["data"]))?;
        site.shell(name, "echo ada >data/rows")?;
        site.ok(&format!("backup create {name} --wait"))?;
    }
    let mut copy = service(json!({}), &[]);
    copy["volumes"] = json!([{"name": "data", "size": "8Mi", "path": "data"}]);
    for name in ["db", "payments"] {
        let manifest = json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": name}, "spec": copy});
        repo.write(&format!("kelson/base/{name}.yaml"), manifest.to_string())?;
    }
    commit_object(repo, "Overlay", "app", json!({"bases": ["base"]}))?;
    let from = json!({"namespace": "default", "objects": ["Service/db"]});
    let each = json!({"branches": "preview/*", "restoreFrom": from});
    commit_object(
        repo,
        "Environment",
        "pr",
        json!({"overlay": "app", "each": each}),
    )?;
    repo.git(&["branch", "preview/a"])?;
    site.until_shown("status -A", "pr/a")?;
    site.until_shown("status -A -o json", "has a `backup.mask`")?;
    commit_object(repo, "Service", "db", service(json!({}), &["data"]))?;
    site.0.until("the data is restored", || {
        let read = ["exec", "db", "-n", "pr/a", "--", "cat", "data/rows"];
        Ok(site.0.run(&read)?.stdout == "ada\n")
    })?;
    site.ok("wait --env pr-a")?;
    site.fails("exec payments -n pr/a -- cat data/rows", "No such file")
}

#[test]
fn the_guides_commands_restore_postgresql_and_copy_it_masked_to_another_namespace() -> Result<()> {
    let Some(package) = Package::find("postgresql")?.filter(|_| containers::enter()) else {
        return Ok(());
    };
    let (site, registry) = (Site::start()?, Registry::start()?);
    let clients = ["psql", "pg_dump", "pg_dumpall", "createdb"];
    let image = two_tier::database_image(&package, &clients)?
        .env("PGHOST=/tmp")
        .env("PGDATA=/data/db")
        .entrypoint(&["sh", "-ec", ENTRYPOINT])
        .push(&registry, "postgres:15")?
        .reference;
    let guide = fs::read_to_string(programs::workspace()?.join("docs/guides/backups.md"))?;
    let block = |start: &str| {
        let mut blocks = guide
            .split("```")
            .filter_map(|it| it.strip_prefix("yaml\n"));
        let found = blocks.find(|it| it.starts_with(start));
        found.with_context(|| format!("the guide has no {start}"))
    };
    let backup = format!("{}  {}", block("backup:")?, block("mask:")?).replace('\n', "\n      ");
    for (namespace, store) in [("default", "offsite"), ("staging", "''")] {
        let manifest = format!(
            "apiVersion: kelson/v1
kind: Service
metadata: {{name: db, namespace: {namespace}}}
spec:
  run: {{image: '{image}', env: {{POSTGRES_PASSWORD: of-{namespace}}}}}
  resources: {{cpus: 0.1, memory: 256Mi}}
  readiness: {{command: {{command: pg_isready}}, interval: 200ms}}
  ports: [{{name: sql, containerPort: 5432}}]
  update: {{minHealthyTime: 100ms}}
  volumes:
    - name: data
      size: 256Mi
      path: /data
      {}",
            backup.replace("offsite", &format!("{store}\n        schedule: manual"))
        );
        let file = format!("kelson/{namespace}.yaml");
        site.0.repo.commit_file(&file, manifest, "database")?;
    }
    let sql = |namespace: &str, statement: &str| {
        site.ok(&format!("wait db -n {namespace} --revision HEAD"))?;
        let script = "for _ in $(seq 600); do pg_isready -qh 127.0.0.1 && break; sleep 0.1; done; exec psql -Atc \"$1\" $0";
        let url = format!("postgres://postgres:of-{namespace}@127.0.0.1");
        site.0.ok(&[
            "exec", "db", "-n", namespace, "--", "sh", "-c", script, &url, statement,
        ])
    };
    sql(
        "default",
        "create role ada login; insert into users values (1, 'ada@mail.example')",
    )?;
    site.ok("backup create db --wait")?;
    sql("default", "drop table users; drop role ada")?;
    site.ok("backup restore db --yes --wait")?;
    assert_eq!(
        sql("default", "set role ada; reset role; table users")?,
        "SET\nRESET\n1|ada@mail.example\n"
    );

    site.ok("backup restore db -n staging --from-namespace default --yes --wait")?;
    assert_eq!(sql("staging", "table users")?, "1|1@example.org\n");
    Ok(())
}

#[test]
fn a_mask_runs_within_a_namespace_only_on_request() -> Result<()> {
    let site = Site::start()?;
    let backup = json!({"mask": hook("echo masked >data/rows")});
    commit_object(&site.0.repo, "Service", "db", service(backup, &["data"]))?;
    site.shell("db", "echo personal >data/rows")?;
    site.ok("backup create db --wait")?;
    site.fails("backup restore db", "is not masked")?;
    site.ok("backup restore db --mask --yes --wait")?;
    assert_eq!(site.shell("db", "cat data/rows")?, "masked\n");
    Ok(())
}

#[test]
fn the_volumes_of_a_task_and_its_own_dependency_are_a_unit() -> Result<()> {
    let site = Site::start()?;
    let hooks = json!({"before": hook("echo run | tee -a data/runs >>log/runs"), "after": hook("echo end >>data/runs")});
    commit_object(
        &site.0.repo,
        "Service",
        "db-names",
        service(json!({}), &["data"]),
    )?;
    let owner = json!({"apiVersion": "kelson/v1", "kind": "Service", "spec": service(hooks, &["data", "log"]),
        "metadata": {"name": "db", "lifecycle": {"dependsOn": [{"kind": "Service", "name": "db-names"}]}}});
    let vendored = "kelson/packages/db/base/db.yaml";
    site.0
        .repo
        .commit_file(vendored, owner.to_string(), "owner")?;
    site.shell("db-names", "echo first >data/names")?;
    site.ok("wait db --revision HEAD")?;
    assert!(site.ok("backup create db --wait")?.contains("db-names"));
    let list = site.0.json(&["backup", "list"])?;
    let [names, data, log] = [0, 1, 2].map(|it| &list["items"][it]);
    assert_eq!(names["object"]["name"], "db-names");
    assert!(
        data["run"]["volumes"] == 2 && data["run"] == log["run"],
        "{list}"
    );
    // These names refer to data that the backup of `db` lacks.
    site.shell("db-names", "echo later >data/names")?;
    site.ok("backup create db-names --wait")?;

    site.shell("db", "rm data/runs log/runs")?;
    site.ok("backup restore db --yes --wait")?;
    assert_eq!(site.shell("db", "cat data/runs log/runs")?, "run\nrun\n");
    assert_eq!(site.shell("db-names", "cat data/names")?, "first\n");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_run_that_lacks_a_volume_is_passed_over() -> Result<()> {
    let site = Site::start()?;
    commit_object(
        &site.0.repo,
        "Service",
        "db",
        service(json!({}), &["data", "log"]),
    )?;
    for number in 1..=2 {
        site.shell("db", &format!("echo {number} | tee data/run >log/run"))?;
        site.ok("backup create db --wait")?;
    }
    let list = site.0.json(&["backup", "list"])?;
    let [kept, lost] = [2, 3].map(|it| list["items"][it]["id"].as_str().unwrap());
    let volume = list["items"][3]["volume"].as_str().unwrap();
    let snapshot = format!("store/default/volumes/Service.db.{volume}.0/snapshots/{lost}");
    fs::remove_file(site.0.path(&snapshot))?;
    site.fails(
        &format!("backup restore db --backup {kept} --yes"),
        "taken together with",
    )?;
    site.ok("backup restore db --yes --wait")?;
    assert_eq!(site.shell("db", "cat data/run log/run")?, "1\n1\n");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_load_outlasts_the_leader_but_not_its_agent() -> Result<()> {
    let load = "cat >>data/rows; touch data/waiting; until [ -e data/go ]; do sleep 0.1; done";
    let mut site = Site::with_dump(Some(load))?;
    for (victim, volume, rows) in [("one", "vol_2", "1\n"), ("kernel", "vol_3", "50000\n")] {
        site.ok("backup restore db --yes")?;
        let data = site.0.path("one/volumes").join(volume).join("data");
        site.0
            .until("the load", || Ok(data.join("waiting").exists()))?;
        site.0.restart(victim)?;
        if victim == "kernel" {
            site.until_shown("volumes transfers", "loading")?;
            fs::write(data.join("go"), "")?;
            site.until_shown("volumes transfers", "complete")?;
        } else {
            site.until_shown("volumes transfers", "failed")?;
        }
        assert_eq!(site.shell("db", "wc -l <data/rows")?, rows);
    }
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_lost_volume_waits_again_after_a_failed_load() -> Result<()> {
    let site = Site::with_dump(Some("cat >/dev/null; echo syntax error >&2; exit 3"))?;
    let restore = "backup restore --all --yes --wait";
    site.ok("volumes delete vol_1 --yes")?;
    site.until_shown("status", "RestoreAwaited")?;
    site.fails(restore, "status 3: syntax error")?;
    site.until_shown("status", "RestoreAwaited")?;
    site.0.repo.commit_edit(
        "kelson/db.yaml",
        "cat >/dev/null;",
        "exec cat >data/rows;",
        "load",
    )?;
    site.until_shown("get db -o json", "exec cat")?;
    site.ok(restore)?;
    assert_eq!(site.shell("db", "wc -l <data/rows")?, "50000\n");
    Ok(())
}
