//! Unmodified software from images and URLs, deployed by commits.

use std::fs;
use std::process::Command;

use kelson_model::id::Digest;
use kelson_testkit::containers::{self, ImageBuilder, MockServer, Registry, Response};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::programs::Package;
use kelson_testkit::{Dev, Look, http, status};

use crate::cluster::{Cluster, DEADLINE};

const FILE: &str = "kelson/app.yaml";

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// BusyBox with programs of a Debian package, and the libraries that they load.
fn image_with(package: &Package, programs: &[&str]) -> ImageBuilder {
    let mut image = ImageBuilder::busybox().unwrap();
    for program in programs {
        image = image
            .program(package.file(program), &format!("/{program}"))
            .unwrap();
    }
    image
}

fn commit(cluster: &Cluster, kind: &str, spec: &str) -> String {
    let manifest =
        format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: app}}\nspec:{spec}\n");
    cluster.repo.commit_file(FILE, manifest, "deploy").unwrap()
}

fn pages(dev: &Dev) -> Vec<String> {
    let get = |task| {
        http::get(&kelson_testkit::url(task, "http").unwrap(), DEADLINE)
            .unwrap()
            .body
    };
    dev.running("Service/app")
        .unwrap()
        .iter()
        .map(get)
        .collect()
}

#[test]
fn nginx_serves_through_a_dead_agent_a_moved_tag_and_an_unknown_image() {
    let Some(package) = Package::find("nginx")
        .unwrap()
        .filter(|_| containers::enter())
    else {
        return;
    };
    let registry = Registry::start().unwrap();
    let push = |tag: &str, page: &str| {
        let configuration = "user app app; daemon off; error_log /dev/stderr; pid /tmp/pid;
            events {} http { access_log /dev/stdout; server { listen 80; root /srv; } }";
        image_with(&package, &["usr/sbin/nginx"])
            .file("/etc/nginx/nginx.conf", configuration, 0o644)
            .unwrap()
            .file("/var/lib/nginx/.keep", "", 0o644)
            .unwrap()
            .file("/srv/index.html", page, 0o644)
            .unwrap()
            .cmd(&["nginx"])
            .stop_signal("SIGQUIT")
            .push(&registry, tag)
            .unwrap()
    };
    let image = push("nginx:1", "one").reference;
    let cluster = Cluster::empty();
    let (repo, dev) = (&cluster.repo, &cluster.dev);
    let spec = format!(
        "
  instances: 2
  run: {{image: '{image}'}}
  ports: [{{name: http, containerPort: 80}}]
  health: {{http: {{port: http}}}}
  update: {{minHealthyTime: 100ms}}"
    );
    dev.settle(&commit(&cluster, "Service", &spec)).unwrap();
    assert!(dev.ok(&["logs", "app"]).unwrap().contains("GET /"));
    assert_eq!(
        dev.ok(&["exec", "app", "--", "cat", "/srv/index.html"])
            .unwrap(),
        "one"
    );
    assert!(processes::signal(dev.agent().unwrap().pid, Signal::KILL));
    assert_eq!(pages(dev), ["one"; 2]);

    push("nginx:1", "moved");
    dev.settle(
        &repo
            .commit_edit(FILE, "instances: 2", "instances: 3", "scale")
            .unwrap(),
    )
    .unwrap();
    assert_eq!(pages(dev), ["one"; 3]);

    repo.commit_edit(FILE, "nginx:1", "nginx:typo", "update")
        .unwrap();
    dev.wait_until("the image is reported", DEADLINE, |now| {
        status::errors(now)
            .iter()
            .any(|it| it.to_string().contains("nginx:typo"))
    })
    .unwrap();
    assert_eq!(pages(dev), ["one"; 3]);

    push("nginx:2", "two");
    dev.settle(
        &repo
            .commit_edit(FILE, "nginx:typo", "nginx:2", "update")
            .unwrap(),
    )
    .unwrap();
    assert_eq!(pages(dev), ["two"; 3]);
}

#[test]
fn postgresql_keeps_its_data_through_a_restart_without_the_registry() {
    let Some(package) = Package::find("postgresql")
        .unwrap()
        .filter(|_| containers::enter())
    else {
        return;
    };
    let mut registry = Registry::start().unwrap();
    let [postgres, initdb, psql] =
        ["postgres", "initdb", "psql"].map(|it| format!("usr/lib/postgresql/15/bin/{it}"));
    let mut image = image_with(&package, &[&postgres, &initdb]);
    for path in [
        "usr/share/postgresql",
        "usr/lib/postgresql/15/lib/plpgsql.so",
        "usr/lib/postgresql/15/lib/dict_snowball.so",
    ] {
        image = image.copy(package.file(path), &format!("/{path}")).unwrap();
    }
    let image = image
        .file("/usr/share/zoneinfo/.keep", "", 0o644)
        .unwrap()
        .env("PGDATA=/data/db")
        .user("app")
        .stop_signal("SIGINT")
        .entrypoint(&[&format!("/{postgres}")])
        .push(&registry, "postgres:15")
        .unwrap()
        .reference;
    let cluster = Cluster::empty();
    let spec = format!(
        "
  init:
    - name: initdb
      run: {{image: '{image}', command: sh, args: [-c, 'test -d /data/db || /{initdb} --no-sync']}}
  run:
    image: '{image}'
    args: [-h, 0.0.0.0, -k, /tmp, -c, hba_file=/etc/hba.conf]
    files: [{{path: /etc/hba.conf, content: host all all all trust}}]
  resources: {{memory: 256Mi}}
  volumes: [{{name: data, size: 256Mi, path: /data}}]
  ports: [{{name: sql, containerPort: 5432}}]
  health: {{command: {{command: grep, args: [ready, /data/db/postmaster.pid]}}}}
  update: {{minHealthyTime: 100ms}}"
    );
    let (dev, revision) = (&cluster.dev, commit(&cluster, "Service", &spec));
    dev.settle(&revision).unwrap();
    let task = || {
        dev.running("Service/app")
            .unwrap()
            .pop()
            .unwrap_or_default()
    };
    let sql = |statement: &str| {
        let url = format!(
            "postgres://app@127.0.0.1:{}/postgres",
            task()["ports"]["sql"]
        );
        run(Command::new(package.file(&psql))
            .env("LD_LIBRARY_PATH", package.library_path())
            .args([&url, "-Atc", statement]))
    };
    sql("create table answers as select 42");
    let before = task();
    registry.stop();
    dev.ok(&["restart", "app"]).unwrap();
    dev.wait_for("a new task is ready", DEADLINE, |_| {
        let now = task();
        Ok(match now["id"] != before["id"] && now["ready"] == true {
            true => Look::Found(()),
            false => Look::NotYet(now.to_string()),
        })
    })
    .unwrap();
    assert_eq!(sql("table answers"), "42\n");
}

#[test]
fn a_jar_runs_from_a_url() {
    if Command::new("javac").arg("-version").output().is_err() {
        return kelson_testkit::skip("a JDK is not installed");
    }
    let folder = tempfile::tempdir().unwrap();
    let source =
        "class Main { public static void main(String[] a) { System.out.println(6 * 7); } }";
    fs::write(folder.path().join("Main.java"), source).unwrap();
    run(Command::new("sh")
        .current_dir(&folder)
        .args(["-ec", "javac Main.java; jar cfe app.jar Main Main.class"]));
    let jar = fs::read(folder.path().join("app.jar")).unwrap();
    let sha256 = Digest::of(&jar).to_string().replace("sha256:", "");
    let server = MockServer::start(move |_| Response::ok(jar.clone())).unwrap();
    let (cluster, url) = (Cluster::empty(), server.url("/app.jar"));
    let spec = format!(
        "
  run:
    command: java
    args: [-jar, app.jar]
    artifacts: [{{url: '{url}', sha256: '{sha256}', path: app.jar}}]
  resources: {{memory: 256Mi}}"
    );
    commit(&cluster, "Job", &spec);
    cluster
        .dev
        .ok(&["wait", "Job/app", "--revision", "HEAD"])
        .unwrap();
    assert!(cluster.dev.ok(&["logs", "Job/app"]).unwrap().contains("42"));
}
