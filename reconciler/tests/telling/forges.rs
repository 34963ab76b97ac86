//! The statuses of commits, and deployments, as each forge wants them.

use kelson_model::history::Outcome::{self, Applied, Degraded, Healthy, Held, Lifted, Refused};
use serde_json::json;

use crate::member::{COMMIT, Member, brisk, happening, to};
use crate::server::Server;

async fn told(forge: &str, more: &[(&str, &str)], outcomes: &[Outcome]) -> (Member, Server) {
    let (member, server) = (Member::start(brisk()), Server::start().await);
    let files = [
        ("forge", forge),
        ("api", &server.url),
        ("repository", "acme/shop"),
        ("api-token", "SECRET"),
    ];
    member.holds("forge", &files);
    member.holds("forge", more);
    for (number, outcome) in (1..).zip(outcomes) {
        let mut happening = happening(number, *outcome);
        happening.message = "🚀long ".repeat(50);
        member.tell(&[to("forge")], &happening);
    }
    (member, server)
}

#[tokio::test]
async fn a_commit_is_pending_until_it_is_healthy_or_has_failed() {
    for (forge, repository, proof, failure) in [
        ("github", "repos/acme/shop", "Bearer SECRET", "failure"),
        ("gitlab", "projects/acme%2Fshop", "Bearer SECRET", "failed"),
        ("gitea", "repos/acme/shop", "token SECRET", "failure"),
    ] {
        let outcomes = [Held, Applied, Lifted, Healthy, Degraded, Refused];
        let (_member, server) = told(forge, &[], &outcomes).await;
        for state in ["pending", "pending", "success", failure, failure] {
            let request = server.next().await;
            assert_eq!(
                request.line,
                format!("POST /{repository}/statuses/{COMMIT}")
            );
            assert_eq!(request.headers["authorization"], proof);
            assert_eq!(request.headers["user-agent"], "kelson");
            let body = request.answer(201, "", json!({})).await;
            assert_eq!(body["state"], state);
            assert_eq!(body["context"], "kelson/Source/shop");
            let description = body["description"].as_str().unwrap();
            assert!(description.is_ascii() && description.len() == 140);
        }
    }
}

#[tokio::test]
async fn github_gets_one_deployment_for_a_revision_and_none_for_one_that_is_held() {
    let environment = [("environment", "${source}")];
    let (_member, server) = told("github", &environment, &[Held, Applied, Healthy]).await;
    let status = format!("POST /repos/acme/shop/statuses/{COMMIT}");
    let newest = "GET /repos/acme/shop/deployments?per_page=1&environment=Source%2Fshop";
    let (make, say) = (
        "POST /repos/acme/shop/deployments",
        "POST /repos/acme/shop/deployments/7/statuses",
    );
    server.serve(&status, 201, json!({})).await;
    server.serve(&status, 201, json!({})).await;
    server
        .serve(newest, 200, json!([{"id": 6, "sha": "other"}]))
        .await;
    let made = server.serve(make, 201, json!({"id": 7})).await;
    let wanted = json!({"ref": COMMIT, "environment": "Source/shop",
        "auto_merge": false, "required_contexts": []});
    assert_eq!(made, wanted);
    assert_eq!(
        server.serve(say, 201, json!({})).await["state"],
        "in_progress"
    );
    server.serve(&status, 201, json!({})).await;
    server
        .serve(newest, 200, json!([{"id": 7, "sha": COMMIT}]))
        .await;
    assert_eq!(server.serve(say, 201, json!({})).await["state"], "success");
}

#[tokio::test]
async fn gitlab_gets_its_deployment_although_it_refuses_pending_twice() {
    let files = [("environment", "prod"), ("branch", "live")];
    let (_member, server) = told("gitlab", &files, &[Applied, Healthy, Degraded]).await;
    let at = |method: &str, path: &str| format!("{method} /projects/acme%2Fshop/{path}");
    let (status, make) = (
        at("POST", &format!("statuses/{COMMIT}")),
        at("POST", "deployments"),
    );
    let has = format!("repository/commits/{COMMIT}/statuses?name=kelson%2FSource%2Fshop");
    let newest = at(
        "GET",
        "deployments?per_page=1&order_by=id&sort=desc&environment=prod",
    );
    let is = |status| json!([{"id": 7, "sha": COMMIT, "status": status}]);
    server.serve(&status, 400, json!({})).await;
    server.serve(&at("GET", &has), 200, is("pending")).await;
    server.serve(&newest, 200, json!([])).await;
    let wanted = json!({"environment": "prod", "sha": COMMIT, "ref": "live",
        "tag": false, "status": "running"});
    assert_eq!(server.serve(&make, 201, json!({})).await, wanted);
    server.serve(&status, 201, json!({})).await;
    server.serve(&newest, 200, is("running")).await;
    let ended = server
        .serve(&at("PUT", "deployments/7"), 200, json!({}))
        .await;
    assert_eq!(ended["status"], "success");
    server.serve(&status, 201, json!({})).await;
    server.serve(&newest, 200, is("success")).await;
    assert_eq!(
        server.serve(&make, 201, json!({})).await["status"],
        "failed"
    );
}
