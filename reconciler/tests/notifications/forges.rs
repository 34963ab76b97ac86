//! The statuses of commits, and deployments, as each forge wants them.

use kelson_model::history::Outcome::{self, Applied, Degraded, Healthy, Held, Lifted, Refused};
use serde_json::json;

use crate::member::{COMMIT, Member, brisk, happening, to};
use crate::server::Server;

async fn notified(forge: &str, more: &[(&str, &str)], outcomes: &[Outcome]) -> (Member, Server) {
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
        member.send_notification(&[to("forge")], &happening);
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
        let (_member, server) = notified(forge, &[], &outcomes).await;
        for state in ["pending", "pending", "success", failure, failure] {
            let request = server.next().await;
            assert_eq!(
                request.line,
                format!("POST /{repository}/statuses/{COMMIT}")
            );
            assert_eq!(request.headers["authorization"], proof);
            assert!(request.headers["user-agent"].starts_with("kelson/"));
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
    let (_member, server) = notified("github", &environment, &[Held, Applied, Healthy]).await;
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
    let (_member, server) = notified("gitlab", &files, &[Applied, Healthy, Degraded]).await;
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

#[tokio::test]
async fn a_rate_limit_is_waited_for_and_another_403_is_final() {
    let limit = |left: u32| format!("x-ratelimit-remaining: {left}\r\nx-ratelimit-reset: 3600\r\n");
    let by_date = "retry-after: Thu, 01 Jan 1970 00:02:00 GMT\r\n";
    for (headers, message, logged) in [
        (limit(0), "", "wait=3600s"),
        (limit(9), "a secondary rate limit", "wait=60s"),
        (by_date.to_owned(), "", "wait=120s"),
        (limit(9), "no permission", "is dropped"),
    ] {
        let (mut member, server) = notified("github", &[], &[Healthy]).await;
        let headers = format!("date: Thu, 01 Jan 1970 00:00:00 GMT\r\n{headers}");
        server
            .next()
            .await
            .answer(403, &headers, json!({"message": message}))
            .await;
        let line = member.logged("it returned 403").await;
        assert!(line.contains(logged), "{line}");
    }
}

#[tokio::test]
async fn gitlab_cancels_only_the_commits_that_will_get_no_result() {
    let (member, server) = notified("gitlab", &[], &[]).await;
    for (commit, outcome, statuses) in [
        ("a", Applied, "a=pending"),
        ("b", Held, "b=pending"),
        ("c", Held, "b=canceled c=pending"),
        ("c", Applied, "a=canceled c=pending"),
        ("d", Held, "d=pending"),
        ("c", Healthy, "c=success"),
        ("e", Refused, "d=canceled e=failed"),
        ("f", Applied, "f=pending"),
        ("f", Outcome::Removed, "f=canceled"),
    ] {
        let mut event = happening(1, outcome);
        event.revision = commit.repeat(40).parse().ok();
        member.send_notification(&[to("forge")], &event);
        for (commit, state) in statuses.split(' ').map(|it| it.split_once('=').unwrap()) {
            let line = format!("POST /projects/acme%2Fshop/statuses/{}", commit.repeat(40));
            assert_eq!(server.serve(&line, 201, json!({})).await["state"], state);
        }
    }
}

#[tokio::test]
async fn gitlab_cancels_the_deployment_with_its_commit() {
    let files = [("environment", "prod")];
    let (_member, server) = notified("gitlab", &files, &[Applied, Outcome::Removed]).await;
    // Each event posts a status and looks up the newest deployment.
    for _ in 0..4 {
        let running = json!([{"id": 7, "sha": COMMIT, "status": "running"}]);
        server.next().await.answer(200, "", running).await;
    }
    let line = "PUT /projects/acme%2Fshop/deployments/7";
    assert_eq!(
        server.serve(line, 200, json!({})).await["status"],
        "canceled"
    );
}

#[tokio::test]
async fn gitlab_cancels_a_commit_that_an_earlier_leader_left_pending() {
    for (history, is_pending) in [(&[Applied][..], true), (&[Applied, Healthy], false)] {
        let (member, server) = notified("gitlab", &[], &[]).await;
        for outcome in history {
            member
                .notifier
                .as_ref()
                .unwrap()
                .replay(&[to("forge")], &happening(1, *outcome));
        }
        let (mut event, next) = (happening(3, Applied), "b".repeat(40));
        event.revision = next.parse().ok();
        member.send_notification(&[to("forge")], &event);
        let canceled = is_pending.then_some((COMMIT, "canceled"));
        for (commit, state) in canceled.into_iter().chain([(next.as_str(), "pending")]) {
            let line = format!("POST /projects/acme%2Fshop/statuses/{commit}");
            assert_eq!(server.serve(&line, 201, json!({})).await["state"], state);
        }
    }
}

#[tokio::test]
async fn gitlab_cancels_a_held_commit_that_leaves_the_branch() {
    for (tip, last) in [(COMMIT.to_owned(), "success"), ("b".repeat(40), "canceled")] {
        let (member, server) = notified("gitlab", &[], &[Held]).await;
        let tip = tip.parse().unwrap();
        member
            .notifier
            .as_ref()
            .unwrap()
            .cancel_withdrawn(|_| Some(&tip));
        member.send_notification(&[to("forge")], &happening(2, Healthy));
        let line = format!("POST /projects/acme%2Fshop/statuses/{COMMIT}");
        for state in ["pending", last] {
            assert_eq!(server.serve(&line, 201, json!({})).await["state"], state);
        }
    }
}

#[tokio::test]
async fn gitlab_ends_a_held_status_without_a_subscription_to_its_result() {
    let (member, server) = notified("gitlab", &[], &[]).await;
    let mut recipients = [to("forge")];
    recipients[0].on = vec![Held];
    for (commit, outcome) in [
        ("a", Held),
        ("b", Applied),
        ("b", Healthy),
        ("c", Held),
        ("c", Applied),
        ("c", Healthy),
    ] {
        let mut event = happening(1, outcome);
        event.revision = commit.repeat(40).parse().ok();
        member.send_notification(&recipients, &event);
    }
    for (commit, state) in [
        ("a", "pending"),
        ("a", "canceled"),
        ("c", "pending"),
        ("c", "success"),
    ] {
        let line = format!("POST /projects/acme%2Fshop/statuses/{}", commit.repeat(40));
        assert_eq!(server.serve(&line, 201, json!({})).await["state"], state);
    }
}

#[tokio::test]
async fn a_status_follows_a_renamed_repository_but_stays_on_its_forge() {
    let (mut member, server) = notified("github", &[], &[Healthy, Healthy]).await;
    let moved = format!(
        "location: {}/repositories/7/statuses/{COMMIT}\r\n",
        server.url
    );
    let first = server.next().await.answer(307, &moved, json!({})).await;
    let request = server.next().await;
    assert_eq!(
        request.line,
        format!("POST /repositories/7/statuses/{COMMIT}")
    );
    assert_eq!(request.headers["authorization"], "Bearer SECRET");
    assert_eq!(request.answer(201, "", json!({})).await, first);
    let elsewhere = format!("location: {}/\r\n", Server::start().await.url);
    server.next().await.answer(307, &elsewhere, json!({})).await;
    assert!(member.dropped().await.contains("it returned 307"));

    let (_member, server) = notified("gitlab", &[], &[Healthy]).await;
    server.next().await.answer(405, "", json!({})).await;
    server
        .serve("GET /projects/acme%2Fshop", 200, json!({"id": 7}))
        .await;
    server
        .serve(
            &format!("POST /projects/7/statuses/{COMMIT}"),
            201,
            json!({}),
        )
        .await;
}

#[tokio::test]
async fn a_github_app_reuses_its_token_until_that_is_rejected() {
    let key = kelson_testkit::command("openssl")
        .args(["genrsa", "-traditional", "2048"])
        .output();
    let key = String::from_utf8(key.unwrap().stdout).unwrap();
    let app = [("app-id", "12"), ("app-key", key.as_str())];
    let (_member, server) = notified("github", &app, &[Applied, Healthy]).await;
    for (token, statuses) in [("one", &[201, 401][..]), ("two", &[201])] {
        let request = server.next().await;
        assert_eq!(request.line, "GET /repos/acme/shop/installation");
        assert!(request.headers["authorization"].starts_with("Bearer eyJhbGciOiJSUzI1NiIs"));
        request.answer(200, "", json!({"id": 5})).await;
        server
            .serve(
                "POST /app/installations/5/access_tokens",
                201,
                json!({"token": token}),
            )
            .await;
        for status in statuses {
            let request = server.next().await;
            assert_eq!(request.headers["authorization"], format!("Bearer {token}"));
            request.answer(*status, "", json!({})).await;
        }
    }
}
