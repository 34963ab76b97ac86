//! Restarts in place on each driver, while the kernel has no quorum and the registry is down.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::restart::RestartStage;
use kelson_model::task::TaskState;
use kelson_proto::v1::{self, assignment};
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::processes::{self, Signal};
use serde_json::json;

use crate::support::host::{Host, block_on, sh};
use crate::support::{Seen, wait_for, wait_gone};

const KEPT: &str = "agent/volumes/vol_1/data/kept";

#[test]
fn processes_restart_in_place() {
    if containers::enter() {
        block_on(restarts(None, None));
    }
}

#[test]
fn containers_restart_in_place() {
    if containers::enter() {
        block_on(restarts(Some(Registry::start().unwrap()), None));
    }
}

#[test]
fn rootless_containers_restart_in_place() {
    if containers::enter() {
        crate::containers::provide_tun();
        containers::share_checkout().unwrap();
        block_on(restarts(Some(Registry::start().unwrap()), Some(65_534)));
    }
}

#[test]
fn a_restart_repeats_no_finished_init_step() {
    if containers::enter() {
        let registry = Registry::start().unwrap();
        let image = ImageBuilder::busybox().unwrap();
        let image = image.push(&registry, "shell:1").unwrap().reference;
        block_on(resumes(Some(&image), None));
        block_on(resumes(None, None));
        block_on(resumes(None, Some("nobody")));
    }
}

async fn resumes(image: Option<&str>, user: Option<&str>) {
    let mut host = Host::start(image, None).await;
    let program = |script: &str| {
        let mut template = host.script(script);
        if image.is_some() {
            let mounts = template["run"]["mounts"].as_array_mut().unwrap();
            mounts.push(json!({"scratch": "site", "path": "site"}));
        }
        template
    };
    let mut template = program("cat site/page key data/kept; echo kept > data/kept; sleep 999");
    let step = program("echo step; mkdir -p site; echo page >> site/page; touch data/kept");
    template["init"] = json!([{"name": "fetch", "run": step["run"]}]);
    template["run"]["files"] =
        json!([{"path": "key", "secretRef": "b"}, {"path": "a", "content": ""}]);
    template["volumes"] = json!([{"name": "data", "size": "1Gi", "path": "data"}]);
    if let Some(user) = user {
        template["run"]["user"] = user.into();
        template["run"]["sandbox"] = "isolated".into();
    }
    let task = host.run_with(&template, |it| {
        it.restart = Some(v1::RestartPolicy::default())
    });
    let (mut pid, mut expected) = (host.ready(task).await, "step\npage\nvalue of b".to_owned());
    host.kernel.acknowledge(false);
    for count in 1..=2 {
        let has_run = || host.log(task, "stdout") == expected && host.read(KEPT) == "kept\n";
        wait_for("the output of a run", || has_run().then_some(())).await;
        assert!(processes::signal(pid, Signal::KILL));
        pid = restarted(&host, task, count).await;
        expected += "page\nvalue of bkept\n";
    }
    wait_for("the last run", || {
        (host.log(task, "stdout") == expected).then_some(())
    })
    .await;
}

/// Waits until a task is ready after this many restarts, and returns its process ID.
async fn restarted(host: &Host, task: u64, count: u32) -> u32 {
    let ready = |seen: &Seen| {
        let status = seen.last(task)?;
        (status.ready && status.restarts.as_ref()?.count == count).then_some(status.pid?)
    };
    host.kernel.wait("a restart", ready).await
}

async fn reboot(host: &mut Host) {
    host.kill_agent();
    let tasks = host.path("agent/tasks");
    for pid in sh(&format!(
        "grep -oh '\"pid\":[0-9]*' {tasks:?}/*/running.json | cut -d: -f2"
    ))
    .lines()
    {
        let _was_alive = processes::signal(pid.parse().unwrap(), Signal::KILL);
        wait_gone(pid.parse().unwrap()).await;
    }
    sh(&format!(
        "sed -i 's/\"bootId\":\"/&earlier/' {tasks:?}/*/*.json"
    ));
    host.start_agent().await;
}

async fn restarts(registry: Option<Registry>, user: Option<u32>) {
    let push = |it| {
        ImageBuilder::busybox()
            .unwrap()
            .push(it, "shell:1")
            .unwrap()
            .reference
    };
    let mut host = Host::start(registry.as_ref().map(push).as_deref(), user).await;
    let replica = v1::RestartPolicy {
        replica: true,
        ..v1::RestartPolicy::default()
    };

    let mut template = host.script("exec busybox httpd -f -p $PORT");
    template["run"]["files"] = json!([{"path": "index.html", "content": "up"}]);
    template["ports"] = json!([{"name": "http"}]);
    template["health"] = json!({"http": {"port": "http"}, "interval": "100ms", "failures": 1});
    template["stop"] = json!({"grace": "100ms"});
    let web = host.run_with(&template, |it| it.restart = Some(replica.clone()));

    let mut template = host.script("mkdir fresh && echo $A, $(cat key) | tr a-z A-Z; await end");
    template["run"]["env"]["A"] = json!({"secretRef": "a"});
    template["run"]["files"] = json!([{"path": "key", "secretRef": "b"}]);
    template["volumes"] = json!([{"name": "data", "size": "1Gi", "path": "data"}]);
    let mut order = v1::TaskSpec::default();
    let db = host.run_with(&template, |it| {
        it.restart = Some(v1::RestartPolicy::default());
        order = it.clone();
    });
    let has_logged = |host: &Host, runs| {
        (host.log(db, "stdout") == "VALUE OF A, VALUE OF B\n".repeat(runs)).then_some(())
    };

    let template = host.script("await end");
    let stopped = host.run_with(&template, |it| it.restart = Some(replica.clone()));
    let primary = tokio::net::TcpSocket::new_v4().unwrap();
    primary.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = primary.local_addr().unwrap().port().to_string();
    let follower = host.run_with(&template, |it| {
        it.restart.insert(replica).upstream = "PRIMARY".to_owned();
        let variables = [("PRIMARY_HOST", "127.0.0.1"), ("PRIMARY_PORT_SQL", &port)];
        it.environment
            .extend(variables.map(|(name, it)| (name.to_owned(), it.to_owned())));
    });
    let pids = [host.ready(web).await, host.ready(db).await];
    host.ready(stopped).await;
    host.ready(follower).await;
    wait_for("the first run", || has_logged(&host, 1)).await;

    drop(registry);
    host.kernel.acknowledge(false);
    host.kill_agent();
    host.start_agent().await;
    assert!(processes::signal(pids[0], Signal::STOP) && processes::signal(pids[1], Signal::KILL));
    restarted(&host, web, 1).await;
    restarted(&host, db, 1).await;
    wait_for("the second run", || has_logged(&host, 2)).await;
    assert_eq!(
        sh(&format!(
            "grep -rl 'value of' {:?} || true",
            host.path("agent/tasks")
        )),
        ""
    );

    host.kernel.stop(stopped);
    host.kernel.wait_over(stopped).await;
    host.kernel
        .assign(stopped, 2, assignment::Order::Keep(v1::Keep {}));
    reboot(&mut host).await;
    restarted(&host, web, 2).await;
    let listener = primary.listen(8).unwrap();
    for _ in 0..2 {
        drop(listener.accept().await.unwrap());
    }
    let held = host.kernel.seen().last(follower).unwrap().restarts.clone();
    assert_eq!(held.unwrap().stage, RestartStage::Proposed);
    restarted(&host, follower, 1).await;
    let seen = host.kernel.seen();
    assert_eq!(seen.last(stopped).unwrap().state, TaskState::Killed);
    assert_eq!(
        seen.last(db).unwrap().restarts.as_ref().unwrap().stage,
        RestartStage::Proposed
    );

    host.kernel.acknowledge(true);
    order.restart.as_mut().unwrap().answered = 2;
    host.kernel.assign(db, 2, assignment::Order::Run(order));
    restarted(&host, db, 2).await;
    wait_for("the third run", || has_logged(&host, 3)).await;
    host.assert_nothing_leaks().await;
}
