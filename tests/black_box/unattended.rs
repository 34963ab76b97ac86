//! What sources and environments do automatically: fetch, notify and promote.

use std::fs;
use std::io::{ErrorKind, Read as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;

use kelson_testkit::manifest::{Service, service};
use kelson_testkit::{Cli, Look, TestRepo, programs, wait_for};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, file, text};

fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

/// Waits until a source has applied a revision, and that has this health.
fn wait_for_revision(cluster: &Cluster, source: &str, revision: &str, health: &str) {
    let is_so = |status: &Value| {
        let mut sources = status["sources"].as_array().into_iter().flatten();
        sources
            .any(|it| it["name"] == source && it["applied"] == revision && it["health"] == health)
    };
    let what = format!("{revision} is {health} in {source}");
    cluster.dev.wait_until(&what, DEADLINE, is_so).unwrap();
}

/// Waits until staging holds a revision that does not follow from the one that it has.
fn is_held_in_staging(cluster: &Cluster, revision: &str) {
    let is_so = |status: &Value| {
        let mut sources = status["sources"].as_array().into_iter().flatten();
        sources.any(|it| {
            it["name"] == "Environment/staging"
                && it["observed"] == revision
                && it["held"]["reason"] == "ForcePush"
        })
    };
    cluster
        .dev
        .wait_until("it is held", DEADLINE, is_so)
        .unwrap();
}

#[test]
fn a_source_is_fetched_at_its_interval_and_its_receiver_notified_while_the_server_of_another_hangs()
{
    let cluster = Cluster::empty();
    let declare = |name: &str, spec: &str| {
        let source = manifest("Source", name, spec);
        cluster.repo.commit_file(&file(name), source, name).unwrap();
    };
    let chat = cluster.dev.data_dir().join("kernel/credentials/chat");
    fs::create_dir_all(&chat).unwrap();
    fs::write(chat.join("sources"), "Source/shop\n").unwrap();
    fs::write(chat.join("command"), "#!/bin/sh\ncat >> heard\n").unwrap();
    fs::set_permissions(chat.join("command"), fs::Permissions::from_mode(0o755)).unwrap();
    let remote = TestRepo::init().unwrap();
    let push = |version: &str| {
        let web = service("web").instances(0).text(version).yaml();
        remote.commit_file(&file("web"), web, version).unwrap()
    };
    let first = push("one");
    let url = format!("file://{}", remote.path().display());
    let notify = "notify: [{to: chat, on: [healthy], template: '${revision} is ${outcome}'}]";
    declare(
        "shop",
        &format!("git: {{url: '{url}', interval: 200ms}}, {notify}"),
    );
    wait_for_revision(&cluster, "Source/shop", &first, "Healthy");

    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let address = server.local_addr().unwrap();
    declare(
        "silent",
        &format!("git: {{url: 'http://{address}/silent'}}"),
    );
    let is_asked = || {
        Ok(match server.accept() {
            Ok((stream, _)) => Look::Found(stream),
            Err(error) => Look::NotYet(error.to_string()),
        })
    };
    let mut asking = wait_for("the silent server is asked", DEADLINE, is_asked).unwrap();
    let second = push("two");
    wait_for_revision(&cluster, "Source/shop", &second, "Healthy");
    asking.set_nonblocking(true).unwrap();
    let end = asking.read_to_end(&mut Vec::new()).map_err(|it| it.kind());
    assert_eq!(
        end,
        Err(ErrorKind::WouldBlock),
        "shop has waited until the other was given up"
    );

    let wanted = [first, second].map(|revision| format!("{revision} is healthy"));
    let is_reported = || {
        let heard = fs::read_to_string(chat.join("heard")).unwrap_or_default();
        let all = serde_json::Deserializer::from_str(&heard).into_iter::<Value>();
        let texts = all
            .map_while(Result::ok)
            .map(|it| text(&it, "/text").to_owned());
        let texts: Vec<String> = texts.collect();
        Ok(if texts == wanted {
            Look::Found(())
        } else {
            Look::NotYet(heard)
        })
    };
    wait_for(
        "the receiver has what it wants, and no more",
        DEADLINE,
        is_reported,
    )
    .unwrap();
}

#[test]
fn only_a_healthy_revision_is_promoted_by_itself_after_its_soak_or_by_a_tag() {
    let cluster = Cluster::empty();
    let (repo, origin) = (&cluster.repo, TestRepo::init().unwrap());
    repo.git(&["remote", "add", "origin", origin.path().to_str().unwrap()])
        .unwrap();
    for (name, more) in [("staging", ""), ("prod", ", after: staging, soak: 500ms")] {
        let overlay = manifest(
            "Overlay",
            name,
            &format!("bases: [base], namespace: {name}"),
        );
        repo.write(&file(name), overlay).unwrap();
        let environment = manifest("Environment", name, &format!("overlay: {name}{more}"));
        repo.write(&file(&format!("env-{name}")), environment)
            .unwrap();
    }
    let commit = |web: Service| cluster.commit("base/web", &web);
    let address = Some(cluster.dev.address().to_owned());
    let clone = Cli::new(programs::kelson().unwrap(), address, repo.path());
    let tag = ["promote", "staging", "--git", "live"];
    let tagged = || [repo, &origin].map(|it| it.resolve("refs/tags/live").unwrap());

    let good = commit(service("web").instances(0));
    wait_for_revision(&cluster, "Environment/prod", &good, "Healthy");
    clone.ok(&tag).unwrap();
    assert_eq!(tagged(), [good.as_str(); 2]);

    // It takes longer to fail than to soak.
    let bad = commit(service("web").args(["--unhealthy"]).progress_deadline("2s"));
    wait_for_revision(&cluster, "Environment/staging", &bad, "Degraded");
    let refused = clone.run(&tag).unwrap();
    assert_eq!(refused.code, Some(5), "{refused}");
    assert_eq!(tagged(), [good.as_str(); 2]);

    let mended = commit(service("web").instances(0).text("mended"));
    wait_for_revision(&cluster, "Environment/prod", &mended, "Healthy");
    let history = clone
        .ok(&["history", "--env", "prod", "-o", "json"])
        .unwrap();
    assert!(
        history.contains(&good) && !history.contains(&bad),
        "{history}"
    );
    clone.ok(&tag).unwrap();
    assert_eq!(tagged(), [mended.as_str(); 2]);

    // A rollback or a manual fix of staging does not soak.
    let ok = |line: &str| clone.ok(&line.split(' ').collect::<Vec<_>>()).unwrap();
    ok(&format!("pin {good} --env staging --reason bisecting"));
    wait_for_revision(&cluster, "Environment/staging", &good, "Healthy");
    assert!(ok("why Environment/prod").contains("is pinned to"));
    let refused = clone.run(&tag).unwrap();
    assert!(refused.stderr.contains("is pinned to"), "{refused}");
    assert_eq!(refused.code, Some(5), "{refused}");
    assert_eq!(tagged(), [mended.as_str(); 2]);
    ok("wait Environment/staging");
    ok("unpin --env staging --anyway");
    wait_for_revision(&cluster, "Environment/staging", &mended, "Healthy");

    // Nor is a commit of no branch, at which it is left when its pin goes.
    let tree = format!("{good}^{{tree}}");
    let foreign = ["commit-tree", &tree, "-p", "HEAD", "-m", "foreign"];
    let foreign = repo.git(&foreign).unwrap().trim().to_owned();
    ok(&format!("pin {foreign} --env staging --reason trying"));
    wait_for_revision(&cluster, "Environment/staging", &foreign, "Healthy");
    ok("unpin --env staging --anyway");
    is_held_in_staging(&cluster, &mended);
    assert!(ok("why Environment/prod").contains("nothing is promoted while"));
    let refused = clone.run(&["promote", "prod"]).unwrap();
    assert_eq!(refused.code, Some(5), "{refused}");
    ok(&format!("confirm {mended} --env staging"));
    wait_for_revision(&cluster, "Environment/staging", &mended, "Healthy");
    let promotions = ok("history --env prod -o json")
        .matches("overridden")
        .count();
    assert_eq!(promotions, 2);
    let history = ok("history -n prod -o json");
    for (source, is_reported) in [("Environment/prod", true), ("Environment/staging", false)] {
        let is_there = history.contains(&format!("\"{source}\""));
        assert_eq!(is_there, is_reported, "{history}");
    }
    for line in ["suspend web --env prod --reason x", "resume web --env prod"] {
        assert!(ok(line).contains("only after `kelson promote`"), "{line}");
    }
    // A pin of the source whose repository they read stops its environments too.
    ok(&format!("pin {mended} --source dev --reason freeze"));
    let frozen = commit(service("web").instances(0).text("frozen"));
    let is_held = || {
        let status = ok("status -A");
        Ok(match status.contains("held SourcePinned") {
            true => Look::Found(()),
            false => Look::NotYet(status),
        })
    };
    wait_for("staging is held", DEADLINE, is_held).unwrap();
    assert!(!ok("get web -n staging -o json").contains("frozen"));
    ok("unpin --source dev");
    wait_for_revision(&cluster, "Environment/prod", &frozen, "Healthy");
    let reporting = service("web")
        .instances(0)
        .text("reports")
        .lifecycle("drift: report");
    let reported = commit(reporting);
    wait_for_revision(&cluster, "Environment/prod", &reported, "Healthy");
    ok("set web -n staging spec.stop.grace=7s");
    let refused = || {
        let promoted = clone.run(&["promote", "prod"])?;
        let is_refused = promoted.stderr.contains("manual changes");
        Ok(if is_refused {
            Look::Found(())
        } else {
            Look::NotYet(promoted.to_string())
        })
    };
    wait_for("staging is off trial", DEADLINE, refused).unwrap();
    let accepted = || {
        let accepted = clone.run(&["drift", "accept", "web", "-n", "staging"])?;
        Ok(match accepted.code {
            Some(0) => Look::Found(accepted.stdout),
            _ => Look::NotYet(accepted.to_string()),
        })
    };
    let patch = wait_for("it is drift", DEADLINE, accepted).unwrap();
    assert!(patch.starts_with("--- a/kelson/staging.yaml\n"), "{patch}");
    assert!(patch.contains("{stop: {grace: \"7s\"}}"), "{patch}");
    assert!(ok("drift --env staging").contains("staging/web"));
    assert!(!ok("drift --env prod").contains("staging/web"));

    // A branch that goes back takes staging with it, and not prod.
    repo.rewind(&mended).unwrap();
    is_held_in_staging(&cluster, &mended);
    ok(&format!("confirm {mended} --env staging"));
    wait_for_revision(&cluster, "Environment/staging", &mended, "Healthy");
    let is_reported = || {
        let why = ok("why Environment/prod");
        Ok(if why.contains("is older than") {
            Look::Found(())
        } else {
            Look::NotYet(why)
        })
    };
    wait_for("no promotion is announced", DEADLINE, is_reported).unwrap();
    let status = ok("status -n prod");
    assert_eq!(status.matches("is older than").count(), 1, "{status}");
    wait_for_revision(&cluster, "Environment/prod", &reported, "Healthy");
    ok("promote prod");
    wait_for_revision(&cluster, "Environment/prod", &mended, "Healthy");
    a_plan_goes_by_the_declarations_of_its_files(repo, &clone);
}

fn a_plan_goes_by_the_declarations_of_its_files(repo: &TestRepo, clone: &Cli) {
    let reports = |words: &[&str], parts: &[&str]| {
        let plan = clone.ok(words).unwrap();
        assert!(parts.iter().all(|part| plan.contains(part)), "{plan}");
    };
    let write = |name: &str, text: String| repo.write(&file(name), text).unwrap();
    let prod = |overlay: &str| {
        let spec = format!("overlay: {overlay}, after: staging");
        write("env-prod", manifest("Environment", "prod", &spec));
    };
    let web = std::fs::read_to_string(repo.path().join(file("base/web"))).unwrap();
    write(
        "base/web",
        manifest("Service", "other", "run: {command: a}"),
    );
    let deleted = ["- Service staging/web", "- Service prod/web"];
    reports(&["plan"], &deleted);
    reports(&["plan", "-o", "markdown"], &deleted);
    write("base/web", web);
    let removes = "it removes Service prod/web";
    prod("staging");
    reports(&["plan"], &[removes]);
    let parts = [removes, "- Service prod/web", "only when it is promoted"];
    reports(&["plan", "--env", "prod"], &parts);

    // What is promoted does not have a new overlay.
    write(
        "qa",
        manifest("Overlay", "qa", "bases: [base], namespace: qa"),
    );
    prod("qa");
    reports(&["plan", "--env", "prod"], &["there is no Overlay qa"]);
    write("env-qa", manifest("Environment", "qa", "overlay: qa"));
    reports(&["plan", "--env", "qa"], &["+ Service qa/web"]);
    reports(&["plan"], &["Environment/qa:", "+ Service qa/web"]);
}
