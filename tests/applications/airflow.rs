//! A migration, a scheduler and a Celery worker share two directories of the project.

use anyhow::{Result, ensure};
use kelson_testkit::containers::{self, LanCluster, Registry};
use kelson_testkit::{Dev, programs};

use crate::backups::lose_every_disk;
use crate::images::Recipe;
use crate::project::{enter, prepare, up};

const IMAGES: &[Recipe] = &[
    Recipe {
        name: "postgres",
        packages: "postgresql",
        configure: |it| {
            it.cmd(&["postgres"])
                .volume("/var/lib/postgresql/data")
                .stop_signal("SIGINT")
        },
    },
    Recipe {
        name: "redis",
        packages: "redis-server",
        configure: |it| it.cmd(&["redis-server"]).volume("/data"),
    },
    Recipe {
        name: "airflow",
        packages: "python3 python3-pip libstdc++6",
        configure: |it| {
            it.user("50000")
                .workdir("/opt/airflow")
                .env("AIRFLOW_HOME=/opt/airflow")
                .env("PYTHONPATH=/opt/python")
        },
    },
];

#[test]
#[ignore = "slow: cargo xtask test --suite applications"]
fn slow_application_completes_a_dag() -> Result<()> {
    if !enter(IMAGES)? {
        return Ok(());
    }
    let registry = Registry::start()?;
    let project = prepare("airflow", "compose.yaml", IMAGES, &registry)?;
    let dev = up(&project, &containers::unprivileged_dev(true)?)?;
    await_run(&dev)
}

#[test]
#[ignore = "slow: cargo xtask test --suite applications"]
fn slow_application_keeps_its_history_through_the_loss_of_every_disk() -> Result<()> {
    if !enter(IMAGES)? {
        return Ok(());
    }
    let registry = Registry::start()?;
    let project = prepare("airflow", "compose.yaml", IMAGES, &registry)?;
    let dev = up(&project, &programs::kelson()?)?;
    await_run(&dev)?;
    let airflow = |dev: &Dev, arguments: &[&str]| {
        dev.ok(&[&["exec", "scheduler", "--", "/entrypoint"], arguments].concat())
    };
    // An empty database would run the DAG again, but not have this.
    airflow(&dev, &["variables", "set", "region", "north-by-northwest"])?;
    let recovered = lose_every_disk(dev, &project, "metadata", &["files-dags", "files-logs"])?;
    let value = airflow(&recovered.dev, &["variables", "get", "region"])?;
    assert!(value.contains("north-by-northwest"), "{value}");
    await_run(&recovered.dev)
}

/// Waits until the DAG has run once, and checks its log.
fn await_run(dev: &Dev) -> Result<()> {
    let shell = |name: &str, script: &str| dev.ok(&["exec", name, "--", "sh", "-c", script]);
    LanCluster::eventually("the DAG has run", || {
        let state = shell("postgres", "psql -U flows -Atc 'SELECT state FROM dag_run'")?;
        let log = |name| dev.ok(&["logs", name, "--tail", "30"]);
        ensure!(
            state.trim() == "success",
            "{state}\n{}\n{}",
            log("scheduler")?,
            log("worker")?
        );
        Ok(())
    })?;
    let from_worker = shell("scheduler", "cat logs/dag_id=orders/*/task_id=double/*")?;
    assert!(from_worker.contains("total=42"), "{from_worker}");
    Ok(())
}
