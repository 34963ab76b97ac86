//! The `/v1/git` routes and `/v1/sources`, against real repositories.

use kelson_model::code::Code;
use kelson_testkit::manifest::service;
use kelson_testkit::{Dev, http};
use serde_json::{Value, json};

use crate::cluster::{Cluster, DEADLINE, file, text};
use crate::sources::Two;

#[track_caller]
fn get(dev: &Dev, path: &str, status: u16) -> Value {
    let response = http::get(&format!("{}/v1/{path}", dev.address()), DEADLINE).unwrap();
    assert_eq!(response.status, status, "{path}: {}", response.body);
    serde_json::from_str(&response.body).unwrap()
}

fn column<'a>(rows: &'a Value, pointer: &str) -> Vec<&'a str> {
    let rows = rows.as_array().unwrap();
    rows.iter().map(|row| text(row, pointer)).collect()
}

fn idle(name: &str, run: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: {name}, namespace: shop}}\n\
         spec: {{instances: 0, run: {{command: sleep, {run}}}}}\n"
    )
}

#[test]
fn a_remote_branch_is_planned_with_placements_and_is_not_applied() {
    let two = Two::new("");
    let (dev, remote) = (&two.cluster.dev, &two.remote);
    let commit = |instances, version| {
        let web = service("web").instances(instances).text(version).yaml();
        remote.commit_file(&file("web"), web, version).unwrap()
    };
    let [first, second] = ["one", "two"].map(|version| {
        let revision = commit(0, version);
        two.ok("source fetch shop");
        two.healthy(&revision);
        revision
    });
    remote.switch_to_new("team/scale").unwrap();
    let (tip, dropped) = (commit(2, "two"), commit(3, "two"));
    remote.rewind(&tip).unwrap();

    let branches = get(dev, "git/branches?source=Source/shop", 200);
    assert_eq!(column(&branches["items"], "/revision"), [&second, &tip]);
    let plan = get(dev, "git/plan?source=Source/shop&revision=team/scale", 200);
    assert_eq!(plan["commit"]["revision"], tip);
    assert_eq!(
        plan["changes"][0]["fields"],
        json!([{"path": "spec.instances", "before": 0, "after": 2, "text": null}])
    );
    let launches = &plan["preview"]["steps"][0]["launches"];
    assert_eq!(column(launches, "/task"), ["web.0", "web.1"]);
    // The server would serve this commit by hash, but it is on no branch.
    get(
        dev,
        &format!("git/plan?source=Source/shop&revision={dropped}"),
        404,
    );

    let shop = &get(dev, "sources", 200)["items"][1];
    assert_eq!(shop["status"]["observed"], second);
    assert_eq!(shop["objects"], 1);
    assert!(text(shop, "/settings/url").starts_with("file://"));
    assert_eq!(
        get(dev, "history/rollback?source=Source/shop", 200)["revision"],
        first
    );

    std::fs::remove_dir_all(remote.path().join(".git")).unwrap();
    let log = get(dev, "git/commits?source=Source/shop", 200);
    assert_eq!(column(&log["items"], "/subject"), ["two", "one"]);
    let failed = get(dev, "git/branches?source=Source/shop", 409);
    assert_eq!(
        failed["error"]["code"],
        Code::UnreadableRevision.to_string()
    );
}

#[test]
fn a_diff_shows_manifests_and_their_files_and_nothing_else_of_the_repository() {
    let (Cluster { repo, dev }, root) = Cluster::with(&[("old", service("old").instances(0))]);
    repo.switch_to_new("change").unwrap();
    repo.remove(&file("old")).unwrap();
    repo.write("kelson/web.conf", "workers 1\n").unwrap();
    repo.write("kelson/key.age", "private ciphertext").unwrap();
    repo.write("kelson/notes.txt", "private notes").unwrap();
    let web = idle(
        "web",
        "files: [{path: a, source: kelson/web.conf}, {path: b, source: kelson/key.age}]",
    );
    repo.commit_file(&file("web"), web, "add web").unwrap();
    let diff = |query: &str| get(&dev, &format!("git/diff?source=dev&{query}"), 200);

    let added = diff("to=change");
    assert_eq!(added["toErrors"], json!([]));
    assert_eq!(column(&added["objects"], "/object/name"), ["old", "web"]);
    assert!(added["objects"][0]["after"].is_null() && added["objects"][1]["before"].is_null());
    assert_eq!(
        column(&added["files"], "/path"),
        ["kelson/key.age", "kelson/web.conf"]
    );
    assert!(!added.to_string().contains("private"), "{added}");
    let reverse = diff(&format!("from=change&to={root:.7}"));
    assert_eq!(
        reverse["objects"][1]["before"],
        added["objects"][1]["after"]
    );
    assert_eq!(diff("to=HEAD")["to"]["revision"], root);

    repo.commit_file("kelson/web.conf", "workers 2\n", "tune")
        .unwrap();
    let tuned = diff("to=change");
    let texts = json!({"before": "workers 1\n", "after": "workers 2\n"});
    assert_eq!(
        tuned["files"],
        json!([{"path": "kelson/web.conf", "text": texts}])
    );

    repo.commit_file(&file("web"), "spec: [", "break web")
        .unwrap();
    let broken = diff("to=change");
    assert_eq!(column(&broken["toErrors"], "/file"), [file("web")]);
    assert_eq!(broken["objects"], json!([]));

    let many: Vec<_> = (0..1005).map(|n| idle(&format!("s{n}"), "")).collect();
    for (n, chunk) in many.chunks(100).enumerate() {
        repo.write(&file(&format!("many{n}")), chunk.join("---\n"))
            .unwrap();
    }
    repo.commit("add many").unwrap();
    assert_eq!(diff("to=change")["omitted"], 5);

    for revision in ["HEAD@%7B1%7D", "change~1", ":/tune", "", "0000000"] {
        get(&dev, &format!("git/diff?source=dev&to={revision}"), 404);
    }
    get(&dev, "git/diff?source=other&to=change", 404);
    get(&dev, "git/commits?source=dev&limit=0", 400);
}

#[test]
fn the_leader_neither_compiles_new_components_nor_parses_unsigned_commits_for_a_plan() {
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let two = Two::new(&format!("verify: {{mode: head, signers: ['{key}']}}"));
    let Cluster { repo, dev } = &two.cluster;
    let unsigned = two
        .remote
        .commit_file(&file("web"), idle("web", ""), "web")
        .unwrap();
    for route in ["plan?revision", "diff?to"] {
        let failed = get(
            dev,
            &format!("git/{route}={unsigned}&source=Source/shop"),
            409,
        );
        assert!(text(&failed, "/error/message").contains("requires signed commits"));
    }

    repo.switch_to_new("birds").unwrap();
    repo.write("kelson/birds.wasm", b"\0asm\x0d\0\x01\0")
        .unwrap();
    let framework = "apiVersion: kelson/v1\nkind: Framework\nmetadata: {name: birds}\n\
                     spec: {component: {path: birds.wasm}}\n";
    repo.commit_file(&file("birds"), framework, "add birds")
        .unwrap();
    let plan = get(dev, "git/plan?source=dev&revision=birds", 200);
    assert_eq!(plan["errors"], json!([]));
    assert!(
        plan["warnings"].to_string().contains("was not used"),
        "{plan}"
    );
}
