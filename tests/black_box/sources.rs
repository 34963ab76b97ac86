//! Declared sources: remote repositories, their permissions, and manual overrides.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use kelson_model::code::Code;
use kelson_testkit::manifest::service;
use kelson_testkit::processes::Signal;
use kelson_testkit::{Dev, Look, Members, PortRange, TestRepo, http, wait_for};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, file, text};
use crate::jobs::{lines, manifest, writes};

const SHOP: &str = "Source/shop";

/// A cluster whose own repository declares another one as `shop`, with these fields. That is asked
/// once an hour, so that nothing here comes by the clock.
pub(crate) struct Two {
    pub(crate) cluster: Cluster,
    pub(crate) remote: TestRepo,
}

impl Two {
    pub(crate) fn new(fields: &str) -> Two {
        Two::on(Cluster::empty(), "", fields)
    }

    fn on(cluster: Cluster, git: &str, fields: &str) -> Two {
        let remote = TestRepo::init().unwrap();
        let url = format!("file://{}", remote.path().display());
        let source = format!(
            "apiVersion: kelson/v1\nkind: Source\nmetadata: {{name: shop}}\nspec: {{git: {{url: '{url}', interval: 1h{git}}}, {fields}}}\n"
        );
        cluster
            .repo
            .write(&file("keep"), service("keep").instances(0).yaml())
            .unwrap();
        cluster
            .repo
            .commit_file(&file("shop"), source, "follow shop")
            .unwrap();
        let two = Two { cluster, remote };
        two.held("Unborn");
        two
    }

    pub(crate) fn ok(&self, line: &str) -> String {
        let words: Vec<&str> = line.split(' ').chain(["-n", "shop"]).collect();
        self.cluster.dev.cli().ok(&words).unwrap()
    }

    /// Commits a version of `web` there, and has it fetched.
    fn push(&self, version: &str) -> String {
        let web = service("web").text(version).yaml();
        let commit = self.remote.commit_file(&file("web"), web, version).unwrap();
        self.ok("source fetch shop");
        commit
    }

    pub(crate) fn until(&self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let look = |cli: &kelson_testkit::Cli| {
            let status = cli.status()?;
            let sources = status["sources"].as_array().into_iter().flatten();
            let shop = sources
                .into_iter()
                .find(|it| it["name"] == SHOP)
                .filter(|it| is_so(it));
            Ok(shop
                .cloned()
                .map_or_else(|| Look::NotYet(status.to_string()), Look::Found))
        };
        self.cluster.dev.wait_for(what, DEADLINE, look).unwrap()
    }

    pub(crate) fn healthy(&self, revision: &str) {
        self.until("it is healthy", |it| {
            it["applied"] == revision && it["health"] == "Healthy"
        });
    }

    pub(crate) fn held(&self, reason: &str) -> Value {
        self.until(reason, |it| it["held"]["reason"] == reason)
    }

    fn approve(&self, revision: &str) {
        let waits = |it: &Value| it["observed"] == revision && it["held"]["reason"] == "Approval";
        let shop = self.until("it waits for approval", waits);
        self.ok(text(&shop, "/held/confirm").trim_start_matches("kelson "));
    }

    fn owner_becomes(&self, owner: &str) {
        let is_so = |status: &Value| {
            let web = kelson_testkit::status::object(status, "Service/web");
            web.is_some_and(|it| it["source"] == owner && it["sync"] == "Synced")
        };
        self.cluster.dev.wait_until(owner, DEADLINE, is_so).unwrap();
    }
}

#[test]
fn a_source_can_be_fetched_as_soon_as_it_is_added() {
    let cluster = Cluster::empty();
    let remote = TestRepo::init().unwrap();
    let commit = remote.commit_file("README.md", "empty", "begin").unwrap();
    let url = format!("file://{}", remote.path().display());
    for name in ["one", "two", "three"] {
        cluster.dev.ok(&["source", "add", name, &url]).unwrap();
        let fetched = cluster.dev.ok(&["source", "fetch", name]).unwrap();
        assert!(fetched.contains(&commit[..7]), "{fetched}");
    }
}

#[test]
fn a_repository_elsewhere_is_followed_within_its_rights_and_nothing_that_befalls_it_takes_away() {
    let mut two = Two::new("may: {namespaces: [shop]}");
    let spare = service("spare").instances(0).yaml();
    two.remote.write(&file("spare"), spare).unwrap();
    let first = two.push("one");
    two.healthy(&first);
    let metrics = format!("{}/metrics", two.cluster.dev.address());
    let page = http::get(&metrics, DEADLINE).unwrap().body;
    // Before the first commit, a fetch has failed.
    for name in [
        "applied_timestamp_seconds",
        "fetched_timestamp_seconds",
        "failed_fetches_total",
    ] {
        let begin = format!("kelson_source_{name}{{source=\"{SHOP}\"}} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&begin));
        assert!(value.is_some_and(|it| it != "0"), "{name}: {page}");
    }
    two.remote
        .write(&file("thief"), service("thief").namespace("bank").yaml())
        .unwrap();
    let second = two.push("two");
    let shop = two.until("it is refused", |it| {
        it["applied"] == second && it["errors"][0].is_object()
    });
    assert!(
        text(&shop, "/errors/0/message").contains("may not manage the namespace bank"),
        "{shop}"
    );
    two.remote.remove(&file("thief")).unwrap();
    let third = two.push("two");
    two.healthy(&third);
    let pids = two.cluster.pids("Service/web");

    two.remote.rewind(&first).unwrap();
    let fetched = two.ok("source fetch shop");
    assert!(fetched.contains(&first[..7]), "{fetched}");
    let listed = two.ok("source");
    assert!(listed.contains("Behind"), "{listed}");
    two.push("rewritten");
    two.held("ForcePush");
    // A kernel that begins again without the repository, and without its mirror, enforces.
    std::fs::remove_dir_all(two.remote.path().join(".git")).unwrap();
    two.cluster.dev.stop(Signal::KILL, DEADLINE).unwrap();
    std::fs::remove_dir_all(two.cluster.dev.data_dir().join("kernel/sources")).unwrap();
    two.cluster.dev.start().unwrap();
    two.held("Unreachable");
    let failed = two.cluster.dev.run(&["source", "fetch", "shop"]).unwrap();
    assert!(
        failed.code == Some(5) && failed.stderr.contains("cannot be fetched"),
        "{failed}"
    );
    assert_eq!(two.cluster.pids("Service/web"), pids);
    two.ok("set web spec.update.minHealthyTime=1s");
    two.until("it is put back", |_| {
        two.ok("history web -o json").contains("\"restored\"")
    });

    two.cluster.repo.remove(&file("shop")).unwrap();
    two.cluster.repo.commit("follow it no more").unwrap();
    let is_left = |status: &Value| {
        kelson_testkit::status::object(status, "Service/web")
            .is_some_and(|it| it["isOrphan"] == true)
    };
    two.cluster
        .dev
        .wait_until("web is left", DEADLINE, is_left)
        .unwrap();
    assert!(two.ok("drift orphans").contains(SHOP));
    let delete = ["drift", "orphans", "--delete", "keep", "-n", "shop"];
    assert_eq!(two.cluster.dev.run(&delete).unwrap().code, Some(5));
    let removed = two.ok("drift orphans --delete spare");
    assert_eq!(removed, "Service shop/spare is removed\n");
    two.ok("wait spare --for gone");
    two.cluster.commit("web", &service("web").text("two"));
    two.owner_becomes("dev");
    assert_eq!(two.cluster.pids("Service/web"), pids);
}

#[test]
fn an_object_goes_from_one_source_to_another_without_a_restart_and_a_duplicate_freezes_nothing() {
    let two = Two::new("");
    two.cluster.commit("web", &service("web").text("one"));
    two.owner_becomes("dev");
    two.push("two");
    two.until("it is wanted", |it| {
        it["kept"][0]["reason"] == "OtherSource"
    });
    let revision = two.cluster.commit("web", &service("web").text("two"));
    two.ok(&format!("wait web --source dev --revision {revision}"));
    let pids = two.cluster.pids("Service/web");
    two.ok("suspend --source shop --reason night");
    two.held("Suspended");
    two.cluster.repo.remove(&file("web")).unwrap();
    two.cluster.repo.commit("it is theirs").unwrap();
    two.owner_becomes(SHOP);
    assert_eq!(two.cluster.pids("Service/web"), pids);
    assert!(two.ok("history web").contains("transferred"));
}

#[test]
fn one_commit_moves_hundreds_of_objects_between_two_sources_and_a_finished_job_stays_so() {
    let cluster = Cluster::empty();
    let runs = tempfile::NamedTempFile::new().unwrap();
    let job = manifest("Job", "once", &writes("KELSON_RUN", runs.path()));
    let services = (1..250).map(|n| service(&format!("s{n}")).instances(0).yaml());
    let all = [job].into_iter().chain(services);
    let repo = &cluster.repo;
    repo.write("kelson/all.yaml", all.collect::<Vec<_>>().join("---\n"))
        .unwrap();
    repo.write(&file("keep"), service("keep").instances(0).yaml())
        .unwrap();
    repo.write("shop/own.yaml", service("own").instances(0).yaml())
        .unwrap();
    let first = repo.commit("first").unwrap();
    let (cli, url) = (
        cluster.dev.cli(),
        format!("file://{}", repo.path().display()),
    );
    cli.ok(&[
        "source",
        "add",
        "shop",
        &url,
        "--path",
        "shop",
        "--interval",
        "1h",
    ])
    .unwrap();
    let wait = |source, revision| {
        cli.ok(&["wait", "--source", source, "--revision", revision])
            .unwrap()
    };
    wait("shop", &first);
    wait("dev", &first);
    let ran_once = || {
        cli.ok(&["wait", "Job/once"]).unwrap();
        assert_eq!(lines(runs.path(), 1), ["1"]);
    };
    ran_once();
    repo.rename("kelson/all.yaml", "shop/all.yaml").unwrap();
    let mended = repo.read("shop/all.yaml").unwrap();
    repo.commit_file(
        "shop/all.yaml",
        format!("{mended}typo: 1\n"),
        "they are the shop's",
    )
    .unwrap();
    let stay = |status: &Value| status["source"]["kept"][0]["reason"] == "Transferring";
    cluster
        .dev
        .wait_until("they stay for the typo", DEADLINE, stay)
        .unwrap();
    repo.commit_file("shop/all.yaml", mended, "without a typo")
        .unwrap();
    let are_theirs = |status: &Value| {
        let objects = kelson_testkit::status::objects(status).iter();
        objects.filter(|it| it["source"] == SHOP).count() == 251
    };
    cluster
        .dev
        .wait_until("all have gone over", DEADLINE, are_theirs)
        .unwrap();
    let history = cli.ok(&["history", "--last", "0", "-o", "json"]).unwrap();
    assert!(!history.contains("\"removed\""), "{history}");
    ran_once();
}

#[test]
fn what_a_commit_moves_to_a_source_that_cannot_fetch_stays_until_it_can() {
    let cluster = Cluster::empty();
    let repo = &cluster.repo;
    for path in ["kelson/moved", "kelson/keep", "shop/own"] {
        let (_, name) = path.split_once('/').unwrap();
        repo.write(&format!("{path}.yaml"), service(name).instances(0).yaml())
            .unwrap();
    }
    let first = repo.commit("first").unwrap();
    // The same repository by another way, which can be cut.
    let folder = tempfile::tempdir().unwrap();
    let way = folder.path().join("way");
    let connect = || std::os::unix::fs::symlink(repo.path(), &way).unwrap();
    connect();
    let (cli, url) = (cluster.dev.cli(), format!("file://{}", way.display()));
    let add = ["source", "add", "shop", &url, "--path", "shop"];
    cli.ok(&[&add[..], &["--interval", "1h"]].concat()).unwrap();
    for source in ["shop", "dev"] {
        cli.ok(&["wait", "--source", source, "--revision", &first])
            .unwrap();
    }
    std::fs::remove_file(&way).unwrap();
    repo.rename("kelson/moved.yaml", "shop/moved.yaml").unwrap();
    let plan = cli.json(&["plan", "--source", "dev"]).unwrap();
    assert_eq!(plan["plan"]["steps"][0]["kind"], "transfer", "{plan}");
    repo.commit("it is the shop's").unwrap();
    let stays = |status: &Value| status["source"]["kept"][0]["reason"] == "Transferring";
    cluster.dev.wait_until("it stays", DEADLINE, stays).unwrap();
    connect();
    cli.ok(&["source", "fetch", "shop"]).unwrap();
    let is_theirs = |status: &Value| {
        let mut objects = kelson_testkit::status::objects(status).iter();
        objects.any(|it| it["name"] == "moved" && it["source"] == SHOP)
    };
    cluster
        .dev
        .wait_until("it has gone over", DEADLINE, is_theirs)
        .unwrap();
    let history = cli.ok(&["history", "--last", "0", "-o", "json"]).unwrap();
    assert!(!history.contains("\"removed\""), "{history}");
}

#[test]
fn a_rollback_is_a_pin_that_outlasts_commits_and_a_restart_and_a_suspension_leaves_a_hand_alone() {
    let mut two = Two::new("");
    let good = two.push("good");
    two.healthy(&good);
    two.healthy(&two.push("bad"));
    assert!(two.ok("trace web").contains("kelson/web.yaml:1"));
    two.ok("rollback --source shop --reason leaks");
    two.healthy(&good);
    let newest = two.push("mended");
    two.cluster.dev.stop(Signal::KILL, DEADLINE).unwrap();
    two.cluster.dev.start().unwrap();
    let shop = two.until("it is told", |it| it["overrides"][0]["reason"] == "leaks");
    assert_eq!(
        (text(&shop, "/applied"), text(&shop, "/sync")),
        (&*good, "OutOfSync")
    );
    assert_eq!(two.cluster.answers("Service/web"), ["good"]);
    // A saved plan moves the pin, and a second time there is nothing to do.
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("plan.json").display().to_string();
    let clone = two.remote.path().display().to_string();
    two.ok(&format!(
        "plan {clone} --source shop --ref {newest} --out {saved}"
    ));
    assert!(two.ok(&format!("apply {saved}")).contains("pinned"));
    two.healthy(&newest);
    assert!(two.ok(&format!("apply {saved}")).contains("already"));
    two.ok("unpin --source shop");
    two.healthy(&newest);

    two.ok("suspend web --reason load");
    two.ok("set web spec.instances=2");
    two.until("it is left", |it| it["kept"][0]["reason"] == "Suspended");
    two.until("it is drift", |_| two.ok("drift").contains("open"));
    let clone = kelson_testkit::Cli::new(
        kelson_testkit::programs::kelson().unwrap(),
        Some(two.cluster.dev.address().to_owned()),
        two.remote.path(),
    );
    let patch = clone.ok(&["drift", "accept", "web", "-n", "shop"]).unwrap();
    assert!(
        patch.contains("-  instances: 1\n+  instances: 2\n"),
        "{patch}"
    );
    two.ok("drift revert web");
    two.ok("resume web");
    two.until("it is as git says", |it| it["sync"] == "Synced");
}

#[test]
fn a_plan_that_was_approved_on_its_branch_is_carried_out_after_a_squash_merge_and_no_other() {
    let two = Two::new("approve: manual");
    let first = two.push("one");
    two.approve(&first);
    two.healthy(&first);
    let (remote, folder) = (&two.remote, tempfile::tempdir().unwrap());
    remote.switch_to_new("change").unwrap();
    remote
        .commit_file(&file("web"), service("web").text("two").yaml(), "two")
        .unwrap();
    let saved = folder.path().join("plan.json").display().to_string();
    let comment = two.ok(&format!(
        "plan {} --source shop --ref change --out {saved} -o markdown",
        remote.path().display()
    ));
    assert!(
        comment.contains("web.0"),
        "placements are foretold: {comment}"
    );
    remote.git(&["switch", "main"]).unwrap();
    two.ok(&format!("apply {saved}"));
    let other = two.push("another");
    two.until("it waits", |it| {
        it["observed"] == other && it["held"]["reason"] == "Approval"
    });
    two.healthy(&two.push("two"));
    let again = two.cluster.dev.cli().run(&["apply", &saved]).unwrap();
    assert!(
        again.code == Some(5) && again.stderr.contains("stale"),
        "{again}"
    );
}

#[test]
fn what_waits_for_another_object_is_released_once_that_does_well_and_why_names_it() {
    let two = Two::new("");
    let web = service("web").lifecycle("dependsOn: [{kind: Service, name: db}]");
    let db = |cpus| service("db").yaml().replace("cpus: 0.02", cpus);
    two.remote.write(&file("web"), web.yaml()).unwrap();
    two.remote
        .commit_file(&file("db"), db("cpus: 9999"), "no room")
        .unwrap();
    two.ok("source fetch shop");
    two.until("web waits", |it| {
        it["kept"][0]["reason"] == "WaitsForOthers"
    });
    let why = two
        .cluster
        .dev
        .cli()
        .run(&["why", "Service/web", "-n", "shop"])
        .unwrap();
    assert!(why.stdout.contains("Service shop/db"), "{why}");
    let mended = two
        .remote
        .commit_file(&file("db"), db("cpus: 0.02"), "room")
        .unwrap();
    two.ok("source fetch shop");
    two.healthy(&mended);
    assert_eq!(two.cluster.pids("Service/web").len(), 1);

    // A change that waits is a difference, and no number of commits keeps back its mend.
    for version in ["1", "2", "3", "4", "5"] {
        let web = service("web").text(version);
        let web = web.lifecycle("dependsOn: [{kind: Service, name: bd}]");
        let commit = two.remote.commit_file(&file("web"), web.yaml(), version);
        let commit = commit.unwrap();
        two.ok("source fetch shop");
        two.until("it is begun", |it| it["applied"] == commit);
    }
    let status = two.cluster.dev.cli().status().unwrap();
    let web = kelson_testkit::status::object(&status, "Service/web").unwrap();
    assert_eq!(web["sync"], "OutOfSync");
}

const SECRET: &str = "a secret that is long enough";

/// An address for webhooks, and what keeps it from other tests.
fn free_address() -> (String, PortRange) {
    let ports = PortRange::take().unwrap();
    (format!("127.0.0.1:{}", ports.nth(0)), ports)
}

/// Gives a member the secret `hook`.
fn hold_secret(data_dir: &Path) {
    let credentials = data_dir.join("credentials");
    std::fs::create_dir_all(&credentials).unwrap();
    std::fs::write(credentials.join("hook"), SECRET).unwrap();
}

/// Sends a push webhook, as GitLab does.
fn ring(address: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    let head =
        format!("X-Gitlab-Event: Push Hook\r\nX-Gitlab-Token: {SECRET}\r\nContent-Length: 2");
    write!(
        stream,
        "POST /hooks/{SHOP} HTTP/1.1\r\nHost: h\r\n{head}\r\n\r\n{{}}"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 202"), "{answer}");
}

#[test]
fn any_member_takes_a_webhook_and_a_pin_outlasts_the_leader() {
    let mut members = Members::raise(3).unwrap();
    let (hooks, _ports) = free_address();
    members.kill(2).unwrap();
    members.run_with(2, &["--webhooks", &hooks]).unwrap();
    members.wait_listening(2).unwrap();
    hold_secret(members.data_dir(2).unwrap());
    members.lead(0).unwrap();
    let (remote, cli) = (TestRepo::init().unwrap(), members.cli());
    let commit = |version| {
        let web = service("web").instances(0).text(version).yaml();
        remote.commit_file(&file("web"), web, version).unwrap()
    };
    let ok = |line: String| cli.ok(&line.split(' ').collect::<Vec<_>>()).unwrap();
    let wait = |revision| {
        ok(format!(
            "wait --source shop --revision {revision} --timeout 3m"
        ))
    };
    let (first, url) = (commit("one"), remote.path().display());
    ok(format!(
        "source add shop file://{url} --interval 1h --webhook hook"
    ));
    wait(&first);
    let second = commit("two");
    ring(&hooks);
    wait(&second);
    // The last of a flood counts too.
    for _ in 0..100 {
        ring(&hooks);
    }
    let last = commit("after a flood");
    ring(&hooks);
    wait(&last);
    ok(format!("pin {first} --reason leaks"));
    wait(&first);
    let third = commit("three");
    members.kill(0).unwrap();
    members.settle().unwrap();
    // Only a new leader can put that back.
    ok("set web spec.update.minHealthyTime=1s -n shop".to_owned());
    let is_back = || {
        let history = ok("history -o json".to_owned());
        Ok(history
            .contains("\"restored\"")
            .then_some(())
            .map_or(Look::NotYet(history), Look::Found))
    };
    wait_for("it is put back", DEADLINE, is_back).unwrap();
    assert_eq!(cli.status().unwrap()["source"]["applied"], first);
    ok("unpin".to_owned());
    wait(&third);
}

#[test]
fn a_webhook_brings_a_signed_commit_and_one_that_is_not_signed_is_held() {
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("key").display().to_string();
    let made = std::process::Command::new("ssh-keygen")
        .args(["-q", "-t", "ed25519", "-N", "", "-f", &key])
        .status();
    if !made.is_ok_and(|it| it.success()) {
        return kelson_testkit::skip("there is no ssh-keygen");
    }
    let (hooks, _ports) = free_address();
    let repo = TestRepo::init().unwrap();
    let dev = Dev::builder()
        .repo(repo.path())
        .args(["--webhooks", &hooks])
        .start()
        .unwrap();
    hold_secret(&dev.data_dir().join("kernel"));
    let signer = std::fs::read_to_string(format!("{key}.pub")).unwrap();
    let verify = format!("verify: {{mode: strict, signers: ['{}']}}", signer.trim());
    let two = Two::on(Cluster { repo, dev }, ", webhook: hook", &verify);
    two.remote
        .commit_file(&file("web"), service("web").yaml(), "signed")
        .unwrap();
    let signing = [
        "-c",
        "gpg.format=ssh",
        "-c",
        &format!("user.signingKey={key}"),
    ];
    two.remote
        .git(&[&signing[..], &["commit", "--amend", "--no-edit", "-S"]].concat())
        .unwrap();
    let signed = two.remote.head().unwrap();
    ring(&hooks);
    two.healthy(&signed);
    two.push("not signed");
    let shop = two.held("Unverified");
    assert_eq!(shop["applied"], signed);
    let plan = two.ok(&format!(
        "plan {} --source shop",
        two.remote.path().display()
    ));
    assert!(plan.contains("accepts only signed commits"), "{plan}");
    let repo = &two.cluster.repo;
    let lax = repo.commit_edit(&file("shop"), "strict", "warn", "only warn");
    let lax = lax.unwrap();
    let is_held = |status: &Value| {
        let mut sources = status["sources"].as_array().into_iter().flatten();
        sources.any(|it| it["observed"] == *lax && it["held"]["reason"] == "Destructive")
    };
    let dev = &two.cluster.dev;
    dev.wait_until("the loss of verification is held", DEADLINE, is_held)
        .unwrap();
    two.ok(&format!("confirm {lax}"));
    two.until("it is applied, and warned of", |it| {
        it["applied"] == shop["observed"] && it["errors"][0]["code"] == Code::Unsigned.id()
    });
}

#[test]
fn later_changes_of_a_revision_need_approval_and_an_open_window_too() {
    let two = Two::new("approve: manual");
    two.cluster.commit("web", &service("web").text("one"));
    two.owner_becomes("dev");
    let wanting = two.push("unseen");
    two.until("it is wanted", |it| {
        it["applied"] == wanting && it["kept"][0]["reason"] == "OtherSource"
    });
    let repo = &two.cluster.repo;
    repo.remove(&file("web")).unwrap();
    repo.commit("it is theirs").unwrap();
    two.approve(&wanting);
    two.until("it is changed", |_| {
        two.ok("history web").contains("web changed")
    });

    let never = "windows: [{deny: '* * * * *', duration: 1h}]";
    let closed = repo
        .commit_edit(&file("shop"), "approve: manual", never, "a freeze")
        .unwrap();
    two.ok(&format!(
        "wait --source dev --for synced --revision {closed}"
    ));
    two.ok("suspend web --reason night");
    two.push("in the freeze");
    assert_eq!(two.held("Window")["applied"], wanting);
}

#[test]
fn an_approved_release_continues_while_a_newer_revision_waits_also_after_a_restart() {
    let mut two = Two::new("approve: manual");
    let web = service("web")
        .instances(0)
        .lifecycle("dependsOn: [{kind: Service, name: db}]");
    let first = two
        .remote
        .commit_file(&file("web"), web.yaml(), "web")
        .unwrap();
    two.ok("source fetch shop");
    two.approve(&first);
    two.until("web waits", |it| {
        it["applied"] == first && it["kept"][0]["reason"] == "WaitsForOthers"
    });
    let newer = two
        .remote
        .commit_file(&file("api"), service("api").yaml(), "api")
        .unwrap();
    two.ok("source fetch shop");
    two.until("it waits", |it| {
        it["observed"] == newer && it["held"].is_object()
    });
    two.cluster.dev.stop(Signal::KILL, DEADLINE).unwrap();
    two.cluster.dev.start().unwrap();
    two.cluster.commit("db", &service("db").instances(0));
    two.owner_becomes(SHOP);
    assert_eq!(two.held("Approval")["applied"], first);
}

#[test]
fn a_canary_that_waits_for_a_person_is_not_a_healthy_revision() {
    let two = Two::new("");
    let stepped = |version: &str| {
        let web = service("web").instances(2).text(version).yaml();
        let web = web.replace("update: {", "update: {steps: [{share: 1}], ");
        let commit = two.remote.commit_file(&file("web"), web, version).unwrap();
        two.ok("source fetch shop");
        commit
    };
    two.healthy(&stepped("one"));
    let second = stepped("two");
    let waits = |status: &Value| {
        kelson_testkit::status::object(status, "Service/web")
            .is_some_and(|it| it["health"] == "Suspended")
    };
    two.cluster
        .dev
        .wait_until("the canary waits", DEADLINE, waits)
        .unwrap();
    // The loop has seen that by the time that it has seen this.
    two.ok("suspend --source shop --reason looking");
    assert_eq!(two.held("Suspended")["health"], "Progressing");
    two.ok("rollout promote web");
    two.healthy(&second);
}

#[test]
fn too_many_manifests_in_a_source_are_reported_with_the_limit() {
    let two = Two::new("");
    for number in 0..33 {
        let comment = format!("# {number}{}\n", " ".repeat(1_000_000));
        two.remote
            .write(&file(&format!("big{number}")), comment)
            .unwrap();
    }
    two.push("one");
    let shop = two.until("it is refused", |it| it["errors"][0].is_object());
    let there = two.remote.path().to_str().unwrap();
    let plan = two
        .cluster
        .dev
        .cli()
        .json(&["plan", there, "--source", "shop"]);
    for message in [shop, plan.unwrap()] {
        let errors = message["errors"].to_string();
        assert!(errors.contains("16777216 bytes"), "{message}");
    }
}
