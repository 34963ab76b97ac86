//! Previews of pull requests: one scenario, with scripted APIs of GitHub and GitLab and with a real
//! Gitea.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kelson_testkit::containers::{self, MockServer, Request, Response};
use kelson_testkit::manifest::service;
use kelson_testkit::{Dev, Look, TestRepo};
use parking_lot::Mutex;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::{Cluster, DEADLINE, configure, http_get, text};
use crate::delivery::Gitea;
use crate::image_updates::{Listening, shows};
use crate::images::manifest;

/// The pull requests that the scenario opens, in this order.
pub(crate) const OWN: u64 = 1;
const FORK: u64 = 2;

/// What users do on a forge.
pub(crate) trait Forge {
    /// Makes the checked-out commit the head of a request, which is opened if it is new.
    fn push(&self, repo: &TestRepo, number: u64);
    fn set_label(&self, number: u64, has_label: bool);
    fn close(&self, number: u64);
    fn comments(&self, number: u64) -> Vec<String>;
}

/// Commits the fleet `pr`, whose Service answers with `main`.
fn commit_fleet(repo: &TestRepo, each: &str) {
    let route = "hosts: [\"$(each.name).preview.test\"], \
                 rules: [{path: /, service: web, port: http}]";
    let fleet = format!("overlay: app, each: {{{each}}}");
    for (file, content) in [
        ("base/web", service("web").text("main").yaml()),
        ("base/route", manifest("Route", "web", route)),
        ("app", manifest("Overlay", "app", "bases: [base]")),
        ("pr", manifest("Environment", "pr", &fleet)),
    ] {
        repo.write(&format!("kelson/{file}.yaml"), content).unwrap();
    }
    repo.commit("previews").unwrap();
}

/// Declares `Source/shop`, which is never polled while a test runs.
fn track(listening: &Listening, url: &str, more: &str) {
    let spec = format!(
        "git: {{url: '{url}', branch: main, interval: 1h, webhook: hook, {more}}}, \
         may: {{kinds: ['*', Environment, Route]}}"
    );
    let (repo, source) = (&listening.cluster.repo, manifest("Source", "shop", &spec));
    repo.commit_file("kelson/shop.yaml", source, "shop")
        .unwrap();
}

/// Pushes a version whose Service answers with `answer`. Returns the start of its commit ID.
fn propose(forge: &dyn Forge, repo: &TestRepo, number: u64, answer: &str) -> String {
    repo.git(&["switch", "-q", "--detach", "main"]).unwrap();
    let web = service("web").text(answer).yaml();
    let commit = repo
        .commit_file("kelson/base/web.yaml", web, answer)
        .unwrap();
    forge.push(repo, number);
    commit[..7].to_owned()
}

/// Waits until the request's only comment has all of these parts.
fn commented(dev: &Dev, forge: &dyn Forge, number: u64, parts: &[&str]) {
    dev.wait_for(&parts.join(", "), DEADLINE, |cli| {
        let comments = forge.comments(number);
        assert!(comments.len() <= 1, "{comments:?}");
        let has_all = |comment: &String| parts.iter().all(|it| comment.contains(it));
        Ok(match comments.iter().any(has_all) {
            true => Look::Found(()),
            false => Look::NotYet(format!("{comments:?}\n{}", cli.run(&["status", "-A"])?)),
        })
    })
    .unwrap();
}

/// Waits until the ingress answers for a request's host with this text.
fn serves(dev: &Dev, number: u64, expected: &str) {
    dev.wait_for(expected, DEADLINE, |_| {
        let response = http_get(dev.ingress()?, &format!("{number}.preview.test"), "/")?;
        Ok(match response.contains(expected) {
            true => Look::Found(()),
            false => Look::NotYet(response),
        })
    })
    .unwrap();
}

/// Leaves the fork with a preview that answers with `second-of-fork`. `announce` follows each
/// action on a forge that sends no webhook itself.
fn scenario(
    listening: &mut Listening,
    forge: &dyn Forge,
    repo: &TestRepo,
    announce: fn(&Listening),
) {
    shows(&listening.cluster.dev, "status -A", "0 instances");
    let first = propose(forge, repo, OWN, "first-of-own");
    forge.set_label(OWN, true);
    let start = Instant::now();
    announce(listening);
    let dev = &mut listening.cluster.dev;
    serves(dev, OWN, "first-of-own");
    eprintln!(
        "from the label until the preview answers: {:?}",
        start.elapsed()
    );
    commented(
        dev,
        forge,
        OWN,
        &["ready", "<http://1.preview.test>", &first],
    );

    dev.stop(Signal::TERM, DEADLINE).unwrap();
    let reviewed = propose(forge, repo, FORK, "first-of-fork");
    let second = propose(forge, repo, OWN, "second-of-own");
    dev.start().unwrap();
    let dev = &listening.cluster.dev;
    commented(dev, forge, OWN, &["ready", &second]);
    serves(dev, OWN, "second-of-own");
    assert!(forge.comments(FORK).is_empty());

    forge.set_label(FORK, true);
    announce(listening);
    commented(dev, forge, FORK, &["ready", &reviewed]);
    let unreviewed = propose(forge, repo, FORK, "second-of-fork");
    announce(listening);
    commented(
        dev,
        forge,
        FORK,
        &["ready", &reviewed, &unreviewed, "approval"],
    );
    serves(dev, FORK, "first-of-fork");
    for (has_label, state) in [(false, "removed"), (true, "ready")] {
        forge.set_label(FORK, has_label);
        announce(listening);
        commented(dev, forge, FORK, &[state]);
    }
    serves(dev, FORK, "second-of-fork");

    forge.close(OWN);
    announce(listening);
    commented(dev, forge, OWN, &["removed"]);
    serves(dev, OWN, "HTTP/1.1 404");
}

#[derive(Default)]
struct ScriptedRequest {
    head: String,
    has_label: bool,
    is_closed: bool,
    comments: Vec<String>,
}

/// The API of GitHub or GitLab. A comment has the number of its request as its ID.
#[derive(Default)]
struct Scripted {
    is_gitlab: bool,
    requests: Mutex<BTreeMap<u64, ScriptedRequest>>,
    /// Replaces the response to the list of requests.
    outage: Mutex<Option<Response>>,
}

impl Scripted {
    fn describe(&self, number: u64, request: &ScriptedRequest) -> Value {
        let labels = Vec::from_iter(request.has_label.then_some("preview"));
        let from = if number == FORK { 8 } else { 7 };
        match self.is_gitlab {
            true => json!({"iid": number, "sha": request.head, "labels": labels,
                "state": if request.is_closed { "merged" } else { "opened" },
                "source_branch": "fix", "source_project_id": from, "target_project_id": 7}),
            false => json!({"number": number, "base": {"repo": {"id": 7}},
                "state": if request.is_closed { "closed" } else { "open" },
                "labels": Vec::from_iter(labels.iter().map(|it| json!({"name": it}))),
                "head": {"sha": request.head, "ref": "fix", "repo": {"id": from}}}),
        }
    }

    fn answer(&self, request: &Request) -> Option<Response> {
        let ok = |body: Value| Some(Response::ok(body.to_string()));
        request
            .header("authorization")
            .filter(|it| *it == "Bearer t0ken")?;
        let path = request.path.split('?').next()?;
        if path == "/user" {
            return ok(json!({"id": 9}));
        }
        let (repository, list, thread, comments) = match self.is_gitlab {
            true => (
                "/projects/acme%2Fshop/",
                "merge_requests",
                "merge_requests",
                "notes",
            ),
            false => ("/repos/acme/shop/", "pulls", "issues", "comments"),
        };
        let path = path.strip_prefix(repository)?;
        let mut requests = self.requests.lock();
        if path == list {
            let open = requests.iter().filter(|it| !it.1.is_closed);
            let open = Value::from_iter(open.map(|it| self.describe(*it.0, it.1)));
            return self.outage.lock().clone().or(ok(open));
        }
        let number: u64 = path.split('/').find_map(|it| it.parse().ok())?;
        let own = requests.get_mut(&number)?;
        let all = format!("{thread}/{number}/{comments}");
        let edit = match self.is_gitlab {
            true => format!("PUT {all}/{number}"),
            false => format!("PATCH issues/comments/{number}"),
        };
        let line = format!("{} {path}", request.method);
        let body = serde_json::from_str::<Value>(&request.body).unwrap_or_default();
        if line == format!("GET {list}/{number}") {
            return ok(self.describe(number, own));
        } else if line == format!("GET {all}") {
            let (user, bodies) = (json!({"id": 9}), own.comments.iter());
            let comment = |it| json!({"id": number, "body": it, "user": user, "author": user});
            return ok(bodies.map(comment).collect());
        } else if line.ends_with("/events") || line.ends_with("/versions") {
            return ok(json!([]));
        } else if line == edit {
            own.comments.pop()?;
        } else if line != format!("POST {all}") {
            return None;
        }
        own.comments.push(text(&body, "/body").to_owned());
        ok(json!({}))
    }
}

impl Forge for Scripted {
    fn push(&self, repo: &TestRepo, number: u64) {
        let kind = if self.is_gitlab {
            "merge-requests"
        } else {
            "pull"
        };
        let reference = format!("refs/{kind}/{number}/head");
        repo.git(&["update-ref", &reference, "HEAD"]).unwrap();
        self.requests.lock().entry(number).or_default().head = repo.head().unwrap();
    }

    fn set_label(&self, number: u64, has_label: bool) {
        self.requests.lock().get_mut(&number).unwrap().has_label = has_label;
    }

    fn close(&self, number: u64) {
        self.requests.lock().get_mut(&number).unwrap().is_closed = true;
    }

    fn comments(&self, number: u64) -> Vec<String> {
        self.requests.lock()[&number].comments.clone()
    }
}

fn with_scripted(kind: &str) {
    let forge = Arc::new(Scripted {
        is_gitlab: kind == "gitlab",
        ..Scripted::default()
    });
    let shared = Arc::clone(&forge);
    let api = MockServer::start(move |it| shared.answer(it).unwrap_or(Response::status(400)));
    let (api, repo) = (api.unwrap(), TestRepo::init().unwrap());
    let mut listening = Listening::start();
    let receiver = format!(
        "receiver forge forge={kind} api={} repository=acme/shop \
         sources=Source/shop api-token",
        api.url("")
    );
    configure(listening.cluster.dev.cli(), &receiver, "t0ken").unwrap();
    commit_fleet(&repo, "pullRequests: {label: preview, forge: forge}");
    track(&listening, &format!("file://{}", repo.path().display()), "");
    scenario(&mut listening, &*forge, &repo, Listening::ring);

    // A fleet without a label selects no fork, but keeps the one that it has.
    let dev = &listening.cluster.dev;
    repo.git(&["switch", "-q", "main"]).unwrap();
    commit_fleet(&repo, "pullRequests: {forge: forge}");
    forge.set_label(OWN, false);
    forge.requests.lock().get_mut(&OWN).unwrap().is_closed = false;
    listening.ring();
    serves(dev, OWN, "second-of-own");
    serves(dev, FORK, "second-of-fork");

    *forge.outage.lock() = Some(Response::status(404));
    listening.ring();
    shows(dev, "status -A", "ends with `/api/v1`");

    *forge.outage.lock() = Some(Response::status(429).header("Retry-After", "600"));
    forge.close(FORK);
    listening.ring();
    shows(dev, "status -A", "no instance changes: it returned 429");
    shows(dev, "status -A", "pull requests cannot be listed");
    assert!(
        dev.status()
            .unwrap()
            .to_string()
            .contains("Environment/pr-2")
    );
    serves(dev, FORK, "second-of-fork");
}

#[test]
fn pull_requests_on_github_have_previews_until_they_are_closed() {
    with_scripted("github");
}

#[test]
fn merge_requests_on_gitlab_have_previews_until_they_are_merged() {
    with_scripted("gitlab");
}

#[test]
fn an_idle_preview_has_no_task_until_the_next_request() {
    let Cluster { repo, dev } = Cluster::empty();
    commit_fleet(&repo, "branches: 'preview/*', idleAfter: 1s");
    repo.git(&["branch", "preview/7"]).unwrap();
    for _ in 0..2 {
        serves(&dev, 7, "main");
        dev.wait_for("no task runs", DEADLINE, |cli| {
            let tasks = cli.ok(&["tasks", "-A"])?;
            Ok(match tasks.contains("running") {
                true => Look::NotYet(tasks),
                false => Look::Found(()),
            })
        })
        .unwrap();
    }
}

impl Forge for Gitea {
    fn push(&self, repo: &TestRepo, number: u64) {
        let (owner, head) = match number {
            FORK => ("guests", "guests:fix"),
            _ => ("ada", "fix"),
        };
        self.push_to(repo, owner, "fix");
        // Gitea records a pushed branch asynchronously, and refuses a second request for it.
        kelson_testkit::wait_for("the pull request", DEADLINE, || {
            let request = json!({"head": head, "base": "main", "title": "A fix"});
            let answer = self.shop("POST", "pulls", request);
            let found = self.shop("GET", &format!("pulls/{number}"), json!({}));
            Ok(match found["head"]["sha"] == repo.head()? {
                true => Look::Found(()),
                false => Look::NotYet(answer.to_string()),
            })
        })
        .unwrap();
    }

    fn set_label(&self, number: u64, has_label: bool) {
        let labels = Vec::from_iter(has_label.then_some(1));
        self.shop(
            "PUT",
            &format!("issues/{number}/labels"),
            json!({"labels": labels}),
        );
    }

    fn close(&self, number: u64) {
        self.shop(
            "PATCH",
            &format!("pulls/{number}"),
            json!({"state": "closed"}),
        );
    }

    fn comments(&self, number: u64) -> Vec<String> {
        let all = self.shop("GET", &format!("issues/{number}/comments"), json!({}));
        let all = all.as_array().unwrap().iter();
        all.map(|it| text(it, "/body").to_owned()).collect()
    }
}

#[test]
#[ignore = "slow suite: delivery"]
fn slow_delivery_pull_requests_on_gitea_have_previews_until_they_are_closed() {
    if !containers::enter() {
        return;
    }
    let (gitea, repo) = (Gitea::start(), TestRepo::init().unwrap());
    let mut listening = Listening::start();
    gitea.configure(listening.cluster.dev.cli());
    commit_fleet(&repo, "pullRequests: {label: preview}");
    gitea.push_to(&repo, "ada", "main");
    gitea.api("POST", "orgs", &json!({"username": "guests"}));
    gitea.add_label();
    gitea.add_webhook(&listening.url());
    // A repository counts as empty until Gitea has processed its first push.
    kelson_testkit::wait_for("the first push", DEADLINE, || {
        let shop = gitea.api("GET", "repos/ada/shop", &json!({}));
        Ok(match shop["empty"] == false {
            true => Look::Found(()),
            false => Look::NotYet(shop.to_string()),
        })
    })
    .unwrap();
    let fork = gitea.shop("POST", "forks", json!({"organization": "guests"}));
    assert_eq!(fork["fork"], true, "{fork}");
    track(&listening, &gitea.url(), "credentials: acme");
    scenario(&mut listening, &gitea, &repo, |_| {});
}
