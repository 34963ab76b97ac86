//! New versions of tracked images as pull requests, against the APIs of GitHub and GitLab. The
//! slow suite `delivery` has a real Gitea.

use std::sync::Arc;

use kelson_testkit::containers::{MockServer, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::origin::SOURCE;
use crate::tracking::Tracking;

const TRACK: &str = "semver: ^1, pullRequest: forge";

/// The branch and the state of each request. Its number is its index.
type Requests = Arc<Mutex<Vec<(String, &'static str)>>>;

fn describe(is_gitlab: bool, number: usize, (branch, state): &(String, &str)) -> Value {
    let url = format!("https://forge.example/{number}");
    match is_gitlab {
        true => json!({"iid": number, "web_url": url, "state": state.replace("open", "opened"),
            "source_branch": branch, "source_project_id": 7, "target_project_id": 7}),
        false => json!({"number": number, "html_url": url, "state": state, "merged_at": null,
            "head": {"ref": branch, "repo": {"id": 7}}, "base": {"repo": {"id": 7}}}),
    }
}

fn answer(is_gitlab: bool, requests: &Requests, request: &Request) -> Option<Value> {
    let [list, head, base, closing] = match is_gitlab {
        true => [
            "/projects/acme%2Fshop/merge_requests",
            "source_branch",
            "target_branch",
            r#"PUT {"state_event":"close"}"#,
        ],
        false => [
            "/repos/acme/shop/pulls",
            "head",
            "base",
            r#"PATCH {"state":"closed"}"#,
        ],
    };
    request
        .header("authorization")
        .filter(|it| *it == "Bearer t0ken")?;
    let (rest, mut all) = (request.path.strip_prefix(list)?, requests.lock());
    if format!("{} {}", request.method, request.body) == closing {
        all.get_mut(rest.strip_prefix('/')?.parse::<usize>().ok()?)?
            .1 = "closed";
        return Some(json!({}));
    }
    if request.method == "POST" {
        let body: Value = serde_json::from_str(&request.body).ok()?;
        body.get(base).filter(|it| *it == "main")?;
        all.push((body.get(head)?.as_str()?.to_owned(), "open"));
        return Some(describe(is_gitlab, all.len() - 1, all.last()?));
    }
    let query = Vec::from_iter(form_urlencoded::parse(rest.strip_prefix('?')?.as_bytes()));
    let value = |name: &str| {
        query
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.to_string())
    };
    let owner = if is_gitlab { "" } else { "acme:" };
    let state = value("state")?;
    let found = all.iter().enumerate().filter(|(_, (branch, own))| {
        value(head).is_none_or(|it| it == format!("{owner}{branch}"))
            && (state == "all" || state.starts_with(own))
    });
    Some(found.map(|it| describe(is_gitlab, it.0, it.1)).collect())
}

fn configure(tracking: &Tracking, forge: &str, api: &MockServer, sources: &str) {
    for (file, content) in [
        ("forge", forge),
        ("api", &api.url("")),
        ("repository", "acme/shop"),
        ("api-token", "t0ken"),
        ("sources", sources),
    ] {
        tracking.origin.hold(&format!("forge/{file}"), content);
    }
}

#[tokio::test]
async fn each_version_gets_one_request_which_supersedes_the_last_and_stays_closed() {
    for forge in ["github", "gitlab"] {
        let requests = Requests::default();
        let shared = Arc::clone(&requests);
        let api = MockServer::start(move |request| {
            let body = answer(forge == "gitlab", &shared, request);
            body.map_or(Response::status(400), |it| Response::ok(it.to_string()))
        })
        .unwrap();
        let mut tracking = Tracking::start(TRACK).await;
        let main = tracking.origin.head();
        configure(&tracking, forge, &api, SOURCE);
        tracking.push("1.5.0", "1.5.0");
        let first = "1.5.0 waits in the pull request https://forge.example/0";
        tracking.warns(first).await;
        tracking.push("1.6.0", "1.6.0");
        tracking.warns("https://forge.example/1").await;
        let states = || Vec::from_iter(requests.lock().iter().map(|it| it.1));
        assert_eq!(states(), ["closed", "open"]);
        let branch = requests.lock().last().unwrap().0.clone();
        let file = tracking.origin.git(&format!("show {branch}:web.yaml"));
        assert!(file.contains("tag: \"1.6.0\""), "{file}");

        requests.lock().last_mut().unwrap().1 = "closed";
        tracking.origin.git(&format!("branch -D {branch}"));
        tracking.restart().await;
        tracking.warns("for 1.6.0 was closed").await;
        assert_eq!(states(), ["closed", "closed"]);
        assert_eq!(tracking.origin.head(), main);
    }
}

#[tokio::test]
async fn a_receiver_serves_only_its_sources_and_its_rate_limit_is_respected() {
    let calls = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&calls);
    let api = MockServer::start(move |_| {
        *counted.lock() += 1;
        Response::status(429).header("Retry-After", "600")
    })
    .unwrap();
    let tracking = Tracking::start(TRACK).await;
    configure(&tracking, "github", &api, "Source/other");
    tracking.push("1.5.0", "1.5.0");
    tracking.warns("does not name this source").await;
    assert_eq!(*calls.lock(), 0);
    configure(&tracking, "github", &api, SOURCE);
    tracking.webhook();
    tracking.warns("429").await;
    tracking.checked().await;
    assert_eq!(*calls.lock(), 1);
    assert_eq!(tracking.origin.git("branch --list"), "* main");
}
