//! A plan in the merge request: a pipeline of `examples/pipelines`, with the real program.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use kelson_model::code::Code;
use kelson_reconciler_core::manifest::read_value;
use kelson_testkit::manifest::service;
use kelson_testkit::{Cli, Members, TestRepo, programs};
use serde_json::{Value, json};

use crate::cluster::{Cluster, file, text};

const PIPELINE: &str = include_str!("../../examples/pipelines/github.yml");
const POLICY: &str = "apiVersion: kelson/v1
kind: Policy
metadata: {name: modest}
spec:
  match: {kinds: [Service]}
  rule: object.spec.instances <= 2
  message: two are enough
";

/// A forge that keeps one comment. Gives its address, and each request that writes with its body.
fn forge() -> (String, Receiver<(String, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (sender, written) = channel();
    std::thread::spawn(move || {
        let mut comments = json!([]);
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = (&mut stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
            assert_eq!(header("authorization: "), Some("Bearer SECRET"));
            let length = header("content-length: ").map_or(0, |it| it.parse::<usize>().unwrap());
            let mut body = vec![0_u8; length];
            stream.read_exact(&mut body).unwrap();
            let line = head[0].trim_end_matches(" HTTP/1.1");
            let answer = if line == "GET /user" {
                json!({"id": 1}).to_string()
            } else if line.starts_with("GET ") {
                comments.to_string()
            } else {
                let posted: Value = serde_json::from_slice(&body).unwrap();
                let comment = text(&posted, "/body");
                comments = json!([{"id": 3, "user": {"id": 1}, "body": comment}]);
                sender.send((line.to_owned(), comment.to_owned())).unwrap();
                "{}".to_owned()
            };
            let length = answer.len();
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{answer}");
            stream.get_mut().write_all(answer.as_bytes()).unwrap();
        }
    });
    (address, written)
}

#[test]
fn a_pipeline_keeps_one_comment_with_the_plan_and_fails_where_a_policy_denies() {
    let repo = TestRepo::init().unwrap();
    let commit = |instances: u32| {
        let web = service("web").instances(instances).yaml();
        repo.commit_file(&file("web"), web, "web").unwrap()
    };
    repo.write(&file("modest"), POLICY).unwrap();
    let first = commit(0);
    let members = Members::following(repo.path(), 1).unwrap();
    let wait = ["wait", "--for", "synced", "--timeout", "3m", "--revision"];
    members
        .cli()
        .ok(&[&wait[..], &[first.as_str()]].concat())
        .unwrap();
    let token = members.token(&["--role", "reader", "--name", "pipeline"]);
    let (token, (api, written)) = (token.unwrap(), forge());
    let pipeline = read_value(PIPELINE).unwrap();
    let run = |code: i32, request: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", text(&pipeline, "/jobs/plan/steps/1/run")]);
        shell.current_dir(repo.path());
        shell.env("PATH", programs::path().unwrap());
        shell.envs([
            ("KELSON_ADDR", members.address(0).unwrap()),
            ("KELSON_TOKEN", token.as_str()),
            ("KELSON_FORGE_TOKEN", "SECRET"),
            ("GITHUB_API_URL", api.as_str()),
            ("GITHUB_REPOSITORY", "acme/shop"),
            ("REQUEST", "5"),
        ]);
        let ended = shell.output().unwrap();
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        let Ok((line, comment)) = written.try_recv() else {
            panic!("nothing is posted: {ended:?}");
        };
        assert_eq!(line, request);
        assert!(comment.starts_with("<!-- kelson plan dev -->"), "{comment}");
        comment
    };
    let cli = Cli::new(
        programs::kelson().unwrap(),
        Some(members.addresses()),
        repo.path(),
    );
    let cli = cli.with_credentials(members.credentials());

    repo.switch_to_new("change").unwrap();
    commit(2);
    let comment = run(0, "POST /repos/acme/shop/issues/5/comments");
    assert!(comment.contains("### Would change"), "{comment}");
    assert!(comment.contains("spec.instances"), "{comment}");
    let commands = cli.ok(&["plan", "-o", "github"]).unwrap();
    let beside =
        |it: &str| it.starts_with("::notice file=kelson/web.yaml,") && it.contains("Changed");
    assert!(commands.lines().any(beside), "{commands}");

    commit(3);
    let comment = run(1, "PATCH /repos/acme/shop/issues/comments/3");
    assert!(comment.contains("Denied by a policy"), "{comment}");
    for subcommand in ["validate", "plan"] {
        let output = cli.run(&[subcommand, "-o", "sarif"]).unwrap();
        assert_eq!(output.code, Some(1), "{output}");
        let log = output.json().unwrap();
        let denial = &log["runs"][0]["results"][0];
        assert_eq!(denial["ruleId"], Code::PolicyDenies.id(), "{output}");
        assert!(
            text(denial, "/message/text").contains("two are enough"),
            "{output}"
        );
    }

    let operator = members.token(&["--role", "operator", "--name", "team"]);
    let (operator, home) = (operator.unwrap(), tempfile::tempdir().unwrap());
    let team = cli.with_credentials(home.path().join("team"));
    team.ok(&["login", members.address(0).unwrap(), "--token", &operator])
        .unwrap();
    let set = ["set", "web", "-n", "shop", "spec.instances=3", "--anyway"];
    let denied = team.run(&set).unwrap();
    assert!(
        denied.stderr.contains(Code::Denied.id()) && denied.stderr.contains("admin"),
        "{denied}"
    );
}

#[test]
fn a_policy_binds_edits_and_rollbacks_unless_an_administrator_overrides_it() {
    let web = |text| service("web").instances(0).text(text);
    let (cluster, _) = Cluster::with(&[("web", web("old"))]);
    cluster.commit("web", &web("new"));
    let rule = "object.spec.instances <= 2 && !object.spec.run.args.exists(it, it.contains('old'))";
    let policy = POLICY.replace("object.spec.instances <= 2", rule);
    let commit = cluster
        .repo
        .commit_file(&file("modest"), policy, "a policy");
    cluster.dev.settle(&commit.unwrap()).unwrap();
    let run = |line: &str, is_denied: bool| {
        let words = Vec::from_iter(line.split(' ').chain(["-n", "shop"]));
        let outcome = cluster.dev.run(&words).unwrap();
        assert_eq!(outcome.code != Some(0), is_denied, "{line}: {outcome}");
        assert_eq!(
            outcome.stderr.contains(Code::PolicyDenies.id()),
            is_denied,
            "{outcome}"
        );
    };
    run("rollout undo web --to 1 --yes", true);
    run("suspend web --reason test", false);
    run("set web spec.instances=1", false);
    run("set web spec.instances=4", true);
    run("set web spec.instances=4 --anyway", false);
    run("set web spec.instances=5", true);
    run("set web spec.instances=3", false);
}
