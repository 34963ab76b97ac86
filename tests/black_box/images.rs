//! Image digests, downloads before a rollout, and components from URLs.

use std::io::Write as _;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_testkit::containers::{self, ImageBuilder, MockServer, Registry, Response};
use kelson_testkit::processes::Signal;
use kelson_testkit::{Dev, Look};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE};

const FILE: &str = "kelson/app.yaml";

pub(crate) fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
    )
}

fn digest(dev: &Dev, name: &str) -> Value {
    dev.json(&["get", name]).unwrap()["spec"]["run"]["imageDigest"].clone()
}

fn prints(dev: &Dev, command: &str, expected: &str) {
    dev.wait_for(expected, DEADLINE, |cli| {
        let printed = cli.run(&[command])?.to_string();
        Ok(if printed.contains(expected) {
            Look::Found(())
        } else {
            Look::NotYet(printed)
        })
    })
    .unwrap();
}

fn encrypt(dev: &Dev, value: &str) {
    let mut child = dev
        .command(&["secret", "encrypt", "registry"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(value.as_bytes())
        .unwrap();
    assert!(child.wait().unwrap().success());
}

pub(crate) fn fails(dev: &Dev, command: &[&str], code: i32, expected: &str) {
    let run = dev.run(command).unwrap();
    assert!(
        run.code == Some(code) && run.to_string().contains(expected),
        "{run}"
    );
}

#[test]
fn a_digest_outlasts_a_moved_tag_an_outage_a_restart_and_a_rollback() {
    if !containers::enter() {
        return;
    }
    let (mut registry, mut cluster) = (Registry::private().unwrap(), Cluster::empty());
    let (repo, dev) = (&cluster.repo, &mut cluster.dev);
    let push = |content| {
        ImageBuilder::scratch()
            .unwrap()
            .file("a", content, 0o644)
            .unwrap()
            .push(&registry, "app:v1")
            .unwrap()
    };
    let edit = |from, to| repo.commit_edit(FILE, from, to, "edit").unwrap();
    let first = push("1");
    let run = format!(
        "image: '{}', pullSecret: {{secretRef: registry}}, args: [one]",
        first.reference
    );
    let other = manifest("Service", "other", "instances: 0, run: {command: before}");
    repo.write(
        FILE,
        manifest("Service", "app", &format!("instances: 0, run: {{{run}}}")) + &other,
    )
    .unwrap();
    encrypt(dev, &registry.pull_secret());
    let plan = dev.ok(&["plan"]).unwrap();
    assert!(plan.contains(&first.digest), "{plan}");
    dev.settle(&repo.commit("deploy").unwrap()).unwrap();

    let second = push("2");
    prints(dev, "drift", &second.digest);
    prints(dev, "drift", &first.digest);
    dev.ok(&["plan", "--exit-code"]).unwrap();
    assert_eq!(digest(dev, "app"), first.digest);
    dev.settle(&edit("[one]", "[two]")).unwrap();
    assert_eq!(digest(dev, "app"), second.digest);
    dev.ok(&["drift", "--exit-code"]).unwrap();

    registry.stop();
    dev.stop(Signal::TERM, DEADLINE).unwrap();
    dev.start().unwrap();
    dev.settle(&edit("[two]", "[one]")).unwrap();
    assert_eq!(digest(dev, "app"), first.digest);

    repo.edit(FILE, "before", "after").unwrap();
    let revision = edit("[one]", "[three]");
    dev.ok(&["validate"]).unwrap();
    prints(dev, "status", "cannot reach");
    dev.ok(&["wait", "other", "--revision", &revision]).unwrap();
    assert!(
        dev.json(&["get", "other"]).unwrap()["spec"]
            .to_string()
            .contains("after")
    );
    assert_eq!(digest(dev, "app"), first.digest);
    registry.restart().unwrap();
    dev.settle(&revision).unwrap();
    assert_eq!(digest(dev, "app"), second.digest);

    encrypt(dev, &format!("{} user:wrong", registry.address()));
    fails(dev, &["plan"], 1, Code::DownloadFailed.id());
    encrypt(dev, &registry.pull_secret());
    dev.ok(&["plan"]).unwrap();

    repo.edit(FILE, "app:v1", "app:typo").unwrap();
    let plan = dev.run(&["plan"]).unwrap();
    assert!(
        plan.code == Some(1) && plan.to_string().contains(Code::DownloadFailed.id()),
        "{plan}"
    );
    dev.ok(&["suspend", "Service/app", "--reason", "test"])
        .unwrap();
    fails(
        dev,
        &["set", "app", "spec.run.imageDigest=null"],
        5,
        "would have no digest",
    );
    let change = format!("spec.run.image={}/app:v2", registry.address());
    fails(dev, &["set", "app", &change], 5, Code::DownloadFailed.id());
    let third = ImageBuilder::scratch()
        .unwrap()
        .push(&registry, "app:v2")
        .unwrap();
    dev.ok(&["set", "app", &change]).unwrap();
    assert_eq!(
        dev.json(&["get", "app"]).unwrap()["spec"]["run"]["image"],
        format!("{}@{}", third.reference, third.digest)
    );
    assert_eq!(digest(dev, "app"), Value::Null);
}

#[test]
fn no_task_is_stopped_before_its_agent_has_the_new_image_and_artifacts() {
    if !containers::enter() {
        return;
    }
    let (registry, cluster) = (Registry::start().unwrap(), Cluster::empty());
    let (repo, dev) = (&cluster.repo, &cluster.dev);
    let builder = ImageBuilder::busybox()
        .unwrap()
        .cmd(&["sleep", "600"])
        .stop_signal("SIGKILL");
    let image = builder.push(&registry, "app:good").unwrap().reference;
    builder
        .architecture("s390x")
        .push(&registry, "app:foreign")
        .unwrap();
    let update = "update: {maxSurge: 0, maxUnavailable: 1, minHealthyTime: 100ms}";
    let service = manifest(
        "Service",
        "app",
        &format!("run: {{image: '{image}'}}, {update}"),
    );
    dev.settle(&repo.commit_file(FILE, service, "deploy").unwrap())
        .unwrap();
    let task = || dev.running("Service/app").unwrap()[0]["id"].clone();
    let old = task();

    let change = format!("spec.run.image={}/app:foreign", registry.address());
    fails(dev, &["set", "app", &change], 5, "linux/s390x");
    assert_eq!(task(), old);

    repo.commit_edit(FILE, ":good", ":foreign", "update")
        .unwrap();
    prints(dev, "status", "linux/s390x");
    assert_eq!(task(), old);

    let (gate, (sender, requests)) = (Arc::new(OnceLock::new()), std::sync::mpsc::channel());
    let opened = Arc::clone(&gate);
    let server = MockServer::start(move |_| {
        sender.send(()).unwrap();
        Response::ok(opened.wait())
    })
    .unwrap();
    let artifact = format!(
        "url: '{}', sha256: '{}', path: /a",
        server.url("/a"),
        Digest::of(b"jar").hex()
    );
    let revision = repo
        .commit_edit(
            FILE,
            ":foreign'",
            &format!(":good', artifacts: [{{{artifact}}}]"),
            "update",
        )
        .unwrap();
    requests.recv_timeout(DEADLINE).unwrap();
    prints(dev, "status", "fetching");
    assert_eq!(task(), old);
    gate.set("jar").unwrap();
    dev.settle(&revision).unwrap();
    assert_ne!(task(), old);
    assert_eq!(requests.try_iter().count(), 0);
}

#[test]
fn a_framework_from_a_url_is_verified_and_its_kind_gets_digests() {
    let component = crate::frameworks::component("kelson-test-birds");
    let (right, wrong) = (
        Digest::of(&component).to_string(),
        Digest::of(b"").to_string(),
    );
    let server = MockServer::start(move |_| Response::ok(&component)).unwrap();
    let registry = MockServer::start(|_| Response::ok("{}")).unwrap();
    let cluster = Cluster::empty();
    let (repo, dev) = (&cluster.repo, &cluster.dev);
    let url = format!("component: {{url: '{}'}}", server.url("/birds.wasm"));
    for (spec, expected) in [
        (url.as_str(), "needs spec.digest"),
        ("component: {}", "exactly one"),
        ("component: {url: 'oci://localhost/a:1'}", "without a tag"),
        ("component: {url: 'file:///a'}", "scheme"),
    ] {
        repo.write(FILE, manifest("Framework", "birds", spec))
            .unwrap();
        prints(dev, "validate", expected);
    }
    let flock = manifest(
        "Flock",
        "app",
        &format!("birds: 0, run: {{image: '{}/app:1'}}", registry.address()),
    );
    repo.write(
        FILE,
        manifest("Framework", "birds", &format!("{url}, digest: '{wrong}'")) + &flock,
    )
    .unwrap();
    dev.ok(&["validate"]).unwrap();
    dev.ok(&["plan"]).unwrap();
    repo.commit("deploy").unwrap();
    prints(dev, "status", "digest mismatch");
    dev.settle(&repo.commit_edit(FILE, &wrong, &right, "fix").unwrap())
        .unwrap();
    assert_eq!(digest(dev, "Flock/app"), Digest::of(b"{}").to_string());
}

#[test]
fn hooks_run_the_images_of_their_release() {
    if !containers::enter() {
        return;
    }
    let (mut registry, cluster) = (Registry::start().unwrap(), Cluster::empty());
    let (repo, dev) = (&cluster.repo, &cluster.dev);
    let push = |content| {
        let image = ImageBuilder::busybox()
            .unwrap()
            .file("a", content, 0o644)
            .unwrap();
        ["app:v1", "tool:v1"].map(|it| image.push(&registry, it).unwrap().digest)
    };
    let ([first, first_tool], host) = (push("1"), registry.address());
    let hook = |name, when, image| {
        let spec = format!("run: {{image: '{host}/{image}:v1', args: ['true']}}");
        manifest(
            "Job",
            &format!("{name}, lifecycle: {{hook: {when}}}"),
            &spec,
        )
    };
    let service = |name, argument| {
        let spec = format!("instances: 0, run: {{image: '{host}/app:v1', args: [{argument}]}}");
        manifest("Service", name, &spec)
    };
    let all = [
        hook("migrate", "before", "app"),
        hook("verify", "after", "app"),
        hook("announce", "after", "tool"),
        service("web", "one"),
        service("idle", "idle"),
    ];
    dev.settle(&repo.commit_file(FILE, all.concat(), "deploy").unwrap())
        .unwrap();
    let release = |from, to, app: &str, tool: &str| {
        let generation = || {
            dev.json(&["get", "migrate"]).unwrap()["status"]["generation"]
                .as_u64()
                .unwrap()
        };
        let before = generation();
        dev.settle(&repo.commit_edit(FILE, from, to, "edit").unwrap())
            .unwrap();
        let digests = ["migrate", "web", "verify", "announce", "idle"].map(|it| digest(dev, it));
        assert_eq!(digests, [app, app, app, tool, &first], "{to}");
        assert_eq!(generation(), before + 1, "{to}");
        dev.ok(&["plan", "--exit-code"]).unwrap();
    };
    let [second, second_tool] = push("2");
    release(
        "name: web",
        "name: web, labels: {a: b}",
        &first,
        &first_tool,
    );
    release("[one]", "[two]", &second, &second_tool);
    registry.stop();
    release("[two]", "[one]", &first, &second_tool);
}

#[test]
fn an_unknown_tag_starts_nothing_and_concerns_only_its_object() {
    if !containers::enter() {
        return;
    }
    let (registry, cluster) = (Registry::start().unwrap(), Cluster::empty());
    let (repo, dev) = (&cluster.repo, &cluster.dev);
    let unknown = |name| {
        manifest(
            "Service",
            name,
            &format!("run: {{image: '{}/{name}:1'}}", registry.address()),
        )
    };
    let good = manifest("Service", "good", "instances: 0, run: {command: a}");
    repo.write(FILE, [unknown("first"), unknown("second"), good].concat())
        .unwrap();
    let plan = dev.run(&["plan", "-o", "json"]).unwrap();
    let plan: Value = serde_json::from_str(&plan.stdout).unwrap();
    assert!(
        plan["preview"].is_object() && !plan["preview"].to_string().contains("first"),
        "{plan}"
    );

    repo.commit("deploy").unwrap();
    fails(
        dev,
        &["wait", "--revision", "HEAD"],
        1,
        "only partly applied",
    );
    dev.ok(&["wait", "good", "--revision", "HEAD"]).unwrap();
    for (name, is_own) in [("good", false), ("first", false), ("second", true)] {
        let why = dev.ok(&["why", name]).unwrap();
        assert_eq!(why.contains("second:1"), is_own, "{why}");
    }
}
