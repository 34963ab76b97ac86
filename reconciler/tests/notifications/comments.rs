//! The comment of a pipeline, on each forge; and the pipelines of `examples/pipelines`.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use kelson_reconciler::notify::{DeliveryError, Forge, ForgeKind, Posted};
use kelson_reconciler_core::manifest::read_value;
use kelson_trust::{Fetcher, Secret};
use serde_json::{Value, json};

use crate::server::Server;

const OLD: &str = "<!-- kelson plan dev -->\r\nold";
const NEW: &str = "<!-- kelson plan dev -->\nnew";

async fn post(dialect: ForgeKind, server: &Server, comment: &str) -> Result<Posted, DeliveryError> {
    let forge = Forge::new(dialect, &server.url, "acme/shop", Secret::new("SECRET"));
    let fetcher = Fetcher::with_roots([]).unwrap();
    forge.comment(&fetcher, 5, comment).await
}

fn comment(dialect: ForgeKind, id: u64, user: i64, body: &str) -> Value {
    let by = if dialect == ForgeKind::Gitlab {
        "author"
    } else {
        "user"
    };
    let kind = if user < 0 { "Bot" } else { "User" };
    json!({"id": id, "body": body, by: {"id": user, "type": kind}})
}

#[tokio::test]
async fn a_pipeline_updates_its_own_comment_and_never_one_that_only_looks_like_it() {
    let issue = "/repos/acme/shop/issues/5/comments";
    let patch = "PATCH /repos/acme/shop/issues/comments/3";
    let notes = "/projects/acme%2Fshop/merge_requests/5/notes";
    let put = format!("PUT {notes}/3");
    // The token of a workflow cannot read its own identity.
    for (dialect, all, update, reported, own) in [
        (ForgeKind::Github, issue, patch, 200, 1),
        (ForgeKind::Github, issue, patch, 403, -2),
        (ForgeKind::Gitea, issue, patch, 200, 1),
        (ForgeKind::Gitea, issue, patch, 401, -2),
        (ForgeKind::Gitlab, notes, &put, 200, 1),
    ] {
        let server = Server::start().await;
        let mut comments = vec![
            comment(dialect, 1, 666, OLD),
            comment(dialect, 2, own, "<!-- kelson plan other -->\n"),
        ];
        let create = format!("POST {all}");
        for (line, posted) in [(&*create, Posted::Created), (update, Posted::Updated)] {
            let serving = async {
                server
                    .serve("GET /user", reported, json!({"id": own}))
                    .await;
                let page = format!("GET {all}?per_page=100&page=1");
                server.serve(&page, 200, json!(comments)).await;
                server.serve(line, 200, json!({})).await
            };
            let (done, body) = tokio::join!(post(dialect, &server, NEW), serving);
            assert_eq!((done, body), (Ok(posted), json!({"body": NEW})));
            comments.push(comment(dialect, 3, own, OLD));
        }
    }
}

#[tokio::test]
async fn a_comment_is_found_in_a_long_thread_and_only_a_plan_is_posted() {
    let (dialect, server) = (ForgeKind::Github, Server::start().await);
    assert!(matches!(
        post(dialect, &server, "").await,
        Err(DeliveryError::Permanent(_))
    ));
    let serving = async {
        server.serve("GET /user", 200, json!({"id": 1})).await;
        let page = |n| format!("GET /repos/acme/shop/issues/5/comments?per_page=100&page={n}");
        let talk = vec![comment(dialect, 1, 2, "well"); 100];
        server.serve(&page(1), 200, json!(talk)).await;
        server
            .serve(&page(2), 200, json!([comment(dialect, 3, 1, OLD)]))
            .await;
        let update = "PATCH /repos/acme/shop/issues/comments/3";
        server
            .serve(update, 403, json!({"message": "SECRET"}))
            .await;
    };
    let (done, ()) = tokio::join!(post(dialect, &server, NEW), serving);
    assert_eq!(done.unwrap_err().to_string(), "it returned 403: …");
}

/// A stub for the binary: records its arguments, and plans with the exit code `$PLAN`.
const KELSON: &str = r#"#!/bin/sh
echo "$*" >> "$NOTES"
case $1 in plan) echo the plan; exit "$PLAN" ;; comment) cat "$2" >> "$NOTES" ;; esac
"#;

#[test]
fn each_pipeline_posts_the_plan_also_where_it_has_errors_and_fails_then() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/pipelines");
    let top = tempfile::tempdir().unwrap();
    let (kelson, notes) = (top.path().join("kelson"), top.path().join("notes"));
    std::fs::write(&kelson, KELSON).unwrap();
    std::fs::set_permissions(&kelson, std::fs::Permissions::from_mode(0o700)).unwrap();
    let path = format!("{}:/usr/bin:/bin", top.path().display());
    let workflow = ["GITHUB_API_URL", "GITHUB_REPOSITORY", "REQUEST"];
    let of_gitlab = ["CI_API_V4_URL", "CI_PROJECT_PATH", "CI_MERGE_REQUEST_IID"];
    for (forge, script, names) in [
        ("github", "/jobs/plan/steps/1/run", workflow),
        ("gitea", "/jobs/plan/steps/2/run", workflow),
        ("gitlab", "/kelson-plan/script/0", of_gitlab),
    ] {
        let text = std::fs::read_to_string(examples.join(format!("{forge}.yml"))).unwrap();
        let pipeline = read_value(&text).unwrap();
        let script = pipeline.pointer(script).unwrap().as_str().unwrap();
        let given = BTreeMap::from_iter(names.into_iter().zip(["API", "acme/shop", "5"]));
        let posted = format!(
            "comment plan.md --forge {forge} --api API --repository acme/shop --request 5\nthe plan\n"
        );
        for code in [0, 1, 3] {
            std::fs::write(&notes, "").unwrap();
            let mut shell = std::process::Command::new("/bin/sh");
            shell
                .args(["-ec", script])
                .current_dir(top.path())
                .envs(&given);
            shell
                .env("PATH", &path)
                .env("NOTES", &notes)
                .env("PLAN", code.to_string());
            assert_eq!(shell.status().unwrap().code(), Some(code), "{forge}");
            let notes = std::fs::read_to_string(&notes).unwrap();
            assert_eq!(notes.ends_with(&posted), code != 3, "{notes}");
        }
    }
}
