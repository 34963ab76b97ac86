//! Rollbacks of a workload and of a source, from the CLI to the reconciler.

use kelson_model::code::Code;
use kelson_testkit::manifest::service;
use kelson_testkit::{Cli, Look, TestRepo, wait_for};
use serde_json::{Value, json};

use crate::bootstrap::{Member, init_cluster};
use crate::cluster::{Cluster, DEADLINE, file};

/// Asserts a command's exit code, and returns its output.
#[track_caller]
fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let outcome = cluster.dev.run(&Vec::from_iter(line.split(' '))).unwrap();
    assert_eq!(outcome.code, Some(code), "{line}: {outcome}");
    outcome.stdout + &outcome.stderr
}

fn wait_until_applied(cluster: &Cluster, revision: &str) {
    cluster
        .dev
        .wait_until("it is applied", DEADLINE, |it| {
            it["source"]["applied"] == revision
        })
        .unwrap();
}

#[test]
fn an_undo_is_not_drift_and_ends_only_with_a_new_release() {
    let web = |text| service("web").instances(1).text(text);
    let (cluster, _) = Cluster::with(&[("web", web("good"))]);
    let bad = cluster.commit("web", &web("bad"));
    cluster.dev.settle(&bad).unwrap();
    assert!(run(&cluster, "rollout abort web -n shop", 5).contains(Code::RollbackRefused.id()));
    assert!(run(&cluster, "rollout undo web -n shop", 1).contains("/spec/run/args"));
    let undo = "rollout undo web -n shop --reason leaks --yes --release";
    assert!(run(&cluster, &format!("{undo} 1"), 5).contains("now runs release 2"));
    run(&cluster, &format!("{undo} 2"), 0);
    let unrelated = cluster.commit("api", &service("api").instances(0));
    run(
        &cluster,
        &format!("wait api -n shop --revision {unrelated}"),
        0,
    );
    run(&cluster, "wait web -n shop", 0);
    assert_eq!(cluster.answers("Service/web"), ["good"]);
    assert!(cluster.dev.drift().unwrap().is_empty());
    assert!(run(&cluster, "status web -n shop", 0).contains("leaks"));
    assert!(
        run(
            &cluster,
            &format!("wait web -n shop --revision {unrelated}"),
            1
        )
        .contains("leaks")
    );
    wait_until_applied(&cluster, &cluster.commit("web", &web("bad").instances(2)));
    run(&cluster, "wait web -n shop", 0);
    assert_eq!(cluster.answers("Service/web"), ["good", "good"]);
    assert!(run(&cluster, "rollout undo web -n shop --to 2 --yes", 5).contains("--anyway"));
    cluster
        .dev
        .settle(&cluster.commit("web", &web("fixed")))
        .unwrap();
    assert_eq!(cluster.answers("Service/web"), ["fixed"]);
    let history = run(&cluster, "rollout history web -n shop", 0);
    let undone = history.lines().find(|it| it.contains("rolled back"));
    assert!(undone.unwrap().contains(&format!("{bad:.7}")), "{history}");
}

#[test]
fn trace_and_rollback_pass_over_a_commit_that_only_scales() {
    let web = |text| service("web").instances(0).text(text);
    let (cluster, first) = Cluster::with(&[("web", web("good"))]);
    let bad = cluster.commit("web", &web("bad"));
    cluster.dev.settle(&bad).unwrap();
    wait_until_applied(&cluster, &cluster.commit("web", &web("bad").instances(1)));
    assert!(run(&cluster, "trace web -n shop", 0).contains(&format!("{bad:.7}")));
    let plan = run(&cluster, "rollback --reason x --dry-run", 0);
    assert!(plan.contains(&format!("returning to {first:.7}")), "{plan}");
}

#[test]
fn a_rollback_needs_confirmation_only_for_deletions_beyond_the_last_change() {
    let web = |text| service("web").instances(1).text(text);
    let (cluster, first) = Cluster::with(&[("web", web("good"))]);
    wait_until_applied(
        &cluster,
        &cluster.commit("web", &web("broken").args(["--unhealthy"])),
    );
    // Enough objects for the prune guard.
    for name in ["a", "b", "c", "d"] {
        cluster
            .repo
            .write(&file(name), service(name).instances(0).yaml())
            .unwrap();
    }
    wait_until_applied(&cluster, &cluster.repo.commit("four more").unwrap());
    let plan = run(&cluster, "rollback --reason x --dry-run", 0);
    assert!(
        plan.contains("delete Service shop/a\n") && !plan.contains("shop/web"),
        "{plan}"
    );
    wait_until_applied(
        &cluster,
        &cluster.commit("web", &web("still broken").args(["--unhealthy"])),
    );
    let refusal = run(&cluster, "rollback --reason x", 5);
    assert!(
        refusal.contains("delete Service shop/a (not created by that change)"),
        "{refusal}"
    );
    run(&cluster, "rollback --reason x --yes", 0);
    wait_until_applied(&cluster, &first);
    cluster
        .repo
        .commit_file("README.md", "", "unrelated")
        .unwrap();
    assert!(run(&cluster, "unpin", 5).contains("Service shop/web"));
    cluster.commit("web", &web("fixed"));
    let rest = run(&cluster, "unpin", 5);
    assert!(
        rest.contains("Service shop/d") && !rest.contains("shop/web"),
        "{rest}"
    );
    run(&cluster, "unpin --anyway", 0);
}

#[test]
fn plans_warn_of_a_detached_volume_and_of_an_undo_that_ends() {
    let web = |volumes: &[&str]| {
        let volume = |name: &&str| json!({"name": name, "path": name, "size": "1Mi"});
        let all = Value::from_iter(volumes.iter().map(volume));
        service("web")
            .instances(0)
            .spec_line(&format!("volumes: {all}"))
    };
    let (cluster, _) = Cluster::with(&[("web", web(&["cache"]))]);
    let added = cluster.commit("web", &web(&["cache", "data"]));
    cluster.dev.settle(&added).unwrap();
    run(&cluster, "set web -n shop spec.volumes.1.name=files", 5);
    let source_plan = || run(&cluster, "rollback --reason x --dry-run", 0);
    assert!(!source_plan().contains("ends the undo"));
    let plan = run(&cluster, "rollout undo web -n shop", 1);
    assert!(
        plan.contains("detaches volume 'data'") && !plan.contains("'cache'"),
        "{plan}"
    );
    run(&cluster, "rollout undo web -n shop --yes", 0);
    assert!(!run(&cluster, "rollout undo web -n shop --to 2", 1).contains("detaches"));
    let plan = source_plan();
    assert!(plan.contains("ends the undo of Service shop/web"), "{plan}");
}

#[test]
fn a_rollback_skips_a_revision_at_which_the_manifest_was_invalid() {
    let idle = |name, text| service(name).instances(0).text(text);
    let (cluster, first) = Cluster::with(&[("web", idle("web", "1")), ("api", idle("api", "1"))]);
    let typo = idle("web", "2").yaml().replace("instances", "instanzes");
    cluster.repo.write(&file("web"), typo).unwrap();
    cluster
        .repo
        .write(&file("api"), idle("api", "2").yaml())
        .unwrap();
    wait_until_applied(&cluster, &cluster.repo.commit("a typo").unwrap());
    let is_refused = |it: &Value| it["source"]["errors"][0].is_object();
    cluster
        .dev
        .wait_until("it is refused", DEADLINE, is_refused)
        .unwrap();
    wait_until_applied(&cluster, &cluster.commit("web", &idle("web", "2")));
    let plan = run(&cluster, "rollback --reason x --dry-run", 0);
    assert!(plan.contains(&format!("returning to {first:.7}")), "{plan}");
}

#[test]
fn a_team_rolls_back_its_own_source_and_workloads_but_not_the_shared_source() {
    let (shared, own) = (TestRepo::init().unwrap(), TestRepo::init().unwrap());
    let commit = |name: &str, text: &str| {
        own.commit_file(
            &file(name),
            service(name).instances(0).text(text).yaml(),
            text,
        )
        .unwrap()
    };
    let good = commit("web", "good");
    let source = format!(
        "apiVersion: kelson/v1\nkind: Source\nmetadata: {{name: own, namespace: shop}}\n\
         spec: {{git: {{url: 'file://{}', interval: 200ms}}}}\n",
        own.path().display()
    );
    shared.commit_file(&file("own"), source, "own").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(env!("CARGO_BIN_EXE_kelson"), None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let member = Member::run_with(
        &cli,
        &data_dir,
        &["--repo", shared.path().to_str().unwrap()],
    );
    let run_as = |credentials: &str, line: &str, code| {
        let line = format!("{line} -n shop --credentials {credentials}");
        let outcome = cli.run(&Vec::from_iter(line.split_whitespace())).unwrap();
        assert_eq!(outcome.code, Some(code), "{line}: {outcome}");
        if code == 0 {
            outcome.stdout
        } else {
            outcome.stderr
        }
    };
    let address = &member.address;
    let token = run_as(
        "one/admin.credentials",
        &format!("token create --name ada --role operator --addr {address}"),
        0,
    );
    let team = |line: &str, code| run_as("team", line, code);
    team(&format!("login {address} --token {token}"), 0);
    let reaches = |revision: &str| {
        let look = || {
            let status = team("status -o json", 0);
            Ok(
                match status.contains(&format!("\"applied\": \"{revision}")) {
                    true => Look::Found(()),
                    false => Look::NotYet(status),
                },
            )
        };
        wait_for("it is applied", DEADLINE, look).unwrap();
    };
    reaches(&good);
    // Enough objects for the prune guard.
    for name in ["a", "b", "c", "d"] {
        own.write(&file(name), service(name).instances(0).yaml())
            .unwrap();
    }
    own.write(&file("web"), service("web").instances(0).text("bad").yaml())
        .unwrap();
    reaches(&own.commit("bad").unwrap());
    assert!(team("history web", 0).contains("/spec/run/args"));
    assert!(team("rollback --source dev --reason x", 5).contains(Code::Denied.id()));
    team("rollback --reason x", 0);
    reaches(&good);
    assert!(team("unpin", 5).contains(Code::WouldUndo.id()));
    for name in ["a", "b", "c", "d"] {
        std::fs::remove_file(own.path().join(file(name))).unwrap();
    }
    let next = commit("web", "worse");
    team("source fetch own", 0);
    team("unpin", 0);
    reaches(&next);
    let admin = |line: &str| {
        run_as(
            "one/admin.credentials",
            &format!("{line} --source own --addr {address}"),
            0,
        )
    };
    admin(&format!("pin {next} --reason freeze"));
    assert!(team("unpin", 5).contains("cluster-wide operator"));
    assert!(team("rollout undo web --reason leaks --yes", 5).contains("cluster-wide operator"));
    admin("unpin");
    team("rollout undo web --reason leaks --yes", 0);
    assert!(team("status web", 0).contains("leaks"));
}
