//! Exit codes and output of the commands.

use std::fs::{File, read_to_string};

use kelson_model::code::Code;
use kelson_testkit::manifest::service;
use kelson_testkit::{Cli, Look, TestRepo, programs, wait_for};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE};

/// The CLI in a repository, without a cluster.
fn alone(repo: &TestRepo) -> Cli {
    // Port 9 of this host: a privileged port without a listener.
    Cli::new(
        programs::kelson().unwrap(),
        Some("http://127.0.0.1:9".into()),
        repo.path(),
    )
}

#[test]
fn an_unknown_command_is_a_usage_error() {
    let repo = TestRepo::init().unwrap();
    assert_eq!(alone(&repo).run(&["frobnicate"]).unwrap().code, Some(2));
}

#[test]
fn the_version_names_the_commit_of_the_build() {
    let repo = TestRepo::init().unwrap();
    let run = |args: &[&str]| alone(&repo).run(args).unwrap().stdout;
    let answer: Value = serde_json::from_str(&run(&["version", "-o", "json"])).unwrap();
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("KELSON_BUILT_FROM"));
    assert_eq!(
        answer,
        serde_json::json!({"version": version, "commit": commit})
    );
    let line = format!("kelson {version} ({commit:.8})\n");
    assert_eq!([run(&["version"]), run(&["--version"])], [line.as_str(); 2]);
    let checkout = programs::workspace().unwrap();
    if checkout.join(".git").exists() {
        let mut git = std::process::Command::new("git");
        git.args(["cat-file", "-e", commit]).current_dir(checkout);
        assert!(git.status().unwrap().success(), "{commit} is unknown");
    }
}

#[test]
fn a_refused_connection_is_exit_code_three() {
    let repo = TestRepo::init().unwrap();
    let outcome = alone(&repo).run(&["status"]).unwrap();
    assert_eq!(outcome.code, Some(3), "{outcome}");
    assert_eq!(outcome.stdout, "");
}

#[test]
fn an_agent_without_a_response_prints_its_address_and_how_to_name_another_kernel() {
    let (repo, folder) = (TestRepo::init().unwrap(), tempfile::tempdir().unwrap());
    let (data, log) = (folder.path().join("agent"), folder.path().join("log"));
    let mut agent = alone(&repo)
        .command(&["agent", "--data-dir", data.to_str().unwrap()])
        .stderr(File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let output = wait_for("it says so", DEADLINE, || {
        let printed = read_to_string(&log).unwrap_or_default();
        let is_reported = |line: &str| line.contains("--kernel") && line.contains("127.0.0.1:9");
        Ok(match printed.lines().any(is_reported) {
            true => Look::Found(()),
            false => Look::NotYet(printed),
        })
    });
    agent.kill().unwrap();
    agent.wait().unwrap();
    output.unwrap();
}

#[test]
fn validate_needs_no_cluster_and_names_every_error_with_its_position() {
    let repo = TestRepo::init().unwrap();
    repo.write("kelson/web.yaml", service("web").yaml())
        .unwrap();
    let good = alone(&repo).run(&["validate", "-o", "json"]).unwrap();
    assert_eq!(good.code, Some(0), "{good}");
    assert_eq!(good.json().unwrap().get("valid").unwrap(), true);

    repo.write(
        "kelson/web.yaml",
        service("web")
            .yaml()
            .replace("instances: 1", "instances: one\n  instnaces: 1"),
    )
    .unwrap();
    repo.write(
        "kelson/other.yaml",
        "apiVersion: kelson/v1\nkind: Service\nmetadata: {name: UPPER}\n",
    )
    .unwrap();
    let bad = alone(&repo).run(&["validate", "-o", "json"]).unwrap();
    assert_eq!(bad.code, Some(1), "{bad}");
    let report = bad.json().unwrap();
    assert_eq!(report.get("valid").unwrap(), false);
    let errors = report.get("errors").and_then(Value::as_array).unwrap();
    let place = |error: &Value| {
        (
            error
                .get("file")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned(),
            error.get("line").and_then(Value::as_u64),
        )
    };
    let places: Vec<_> = errors.iter().map(place).collect();
    for wanted in [
        ("kelson/web.yaml", 7),
        ("kelson/web.yaml", 8),
        ("kelson/other.yaml", 3),
    ] {
        assert!(
            places.contains(&(wanted.0.to_owned(), Some(wanted.1))),
            "{wanted:?} is not in {places:?}"
        );
    }
    assert!(errors.iter().all(|error| {
        error
            .get("code")
            .and_then(Value::as_str)
            .is_some_and(|code| code.starts_with('K'))
    }));
}

#[test]
fn validate_applies_certain_fixes_and_prints_machine_readable_errors() {
    let repo = TestRepo::init().unwrap();
    let good = service("web").yaml();
    let typo = good.replace("instances:", "instnaces:");
    repo.write("kelson/web.yaml", &typo).unwrap();
    repo.write("kelson/other.yaml", "a: [\n").unwrap();

    let github = alone(&repo).run(&["validate", "-o", "github"]).unwrap();
    assert_eq!(github.code, Some(1), "{github}");
    let command = "::error file=kelson/web.yaml,line=7,col=3,";
    assert!(github.stdout.contains(command), "{github}");
    let sarif = alone(&repo).run(&["validate", "-o", "sarif"]).unwrap();
    let log = sarif.json().unwrap();
    assert_eq!(log.get("version").unwrap(), "2.1.0");
    let others = alone(&repo).run(&["status", "-o", "sarif"]).unwrap();
    assert_eq!(others.code, Some(2), "{others}");

    let fixed = alone(&repo).run(&["validate", "--fix"]).unwrap();
    assert_eq!(fixed.code, Some(1), "{fixed}");
    assert!(
        fixed.stderr.contains("fixed kelson/web.yaml:7:3"),
        "{fixed}"
    );
    assert!(fixed.stdout.contains("kelson/other.yaml:1:4"), "{fixed}");
    let path = repo.path().join("kelson/web.yaml");
    assert_eq!(std::fs::read_to_string(path).unwrap(), good);
}

#[test]
fn a_named_path_outside_the_manifest_directory_gets_a_warning() {
    let repo = TestRepo::init().unwrap();
    let manifest = service("web").yaml();
    repo.write("kelson/shop/web.yaml", &manifest).unwrap();
    let misspelled = manifest.replace("instances", "instnaces");
    repo.write("production/web.yaml", misspelled).unwrap();
    let output = |words: &[&str]| alone(&repo).run(words).unwrap().stderr;
    let warning = "reading kelson/, not production/; select that with --path production";
    for command in ["validate", "render"] {
        for path in ["production", "production/web.yaml"] {
            assert!(
                output(&[command, path]).contains(warning),
                "{command} {path}"
            );
        }
        for path in [".", "kelson", "kelson/shop/web.yaml"] {
            assert_eq!(output(&[command, path]), "", "{command} {path}");
        }
    }
    assert_eq!(
        output(&["validate", "production", "--path", "production"]),
        "--fix also needs --path production\n"
    );
}

#[test]
fn validate_checks_the_variables_of_a_template_file() {
    let repo = TestRepo::init().unwrap();
    let job = "apiVersion: kelson/v1\nkind: Job\nmetadata: {name: a}\n\
               spec: {run: {command: env, files: [{path: a, source: a.conf, template: true}]}}\n";
    repo.write("kelson/job.yaml", job).unwrap();
    let long = "${HOME} $$uri\n".repeat(20_000) + "${HSOT}";
    for (content, error) in [
        (&b"${KELSON_INDEX} $$uri"[..], ""),
        (b"a\r\n${HSOT}", "a.conf:2 references ${HSOT}"),
        (b"\n\ntry $uri", "a.conf:3 has a single $"),
        (b"${HOME\n}", "a.conf:1 has a ${ without"),
        (b"\ncaf\xe9", "a.conf:2 is not UTF-8"),
        (long.as_bytes(), "a.conf:20001 references ${HSOT}"),
    ] {
        repo.write("a.conf", content).unwrap();
        let done = alone(&repo).run(&["validate"]).unwrap();
        assert_eq!(done.code, Some((!error.is_empty()).into()), "{done}");
        assert!(done.stdout.contains(error), "{done}");
    }
}

#[test]
fn the_quickstart_is_valid() {
    let repo = TestRepo::init().unwrap();
    repo.copy_from(&programs::workspace().unwrap().join("examples/quickstart"))
        .unwrap();
    let outcome = alone(&repo).run(&["validate", "-o", "json"]).unwrap();
    assert_eq!(outcome.code, Some(0), "{outcome}");
    let report = outcome.json().unwrap();
    assert_eq!(
        (report.get("files").unwrap(), report.get("objects").unwrap()),
        (&3.into(), &3.into())
    );
}

#[test]
fn an_object_that_is_not_there_is_exit_code_five() {
    // The source is blocked: it has no commit yet.
    let cluster = Cluster::empty();
    for subcommand in ["get", "why", "drift", "describe", "logs"] {
        let outcome = cluster
            .dev
            .run(&[subcommand, "Service/nobody", "-n", "shop"])
            .unwrap();
        assert_eq!(outcome.code, Some(5), "{subcommand}: {outcome}");
        assert!(
            outcome.stderr.contains(Code::NoSuchObject.id()),
            "{subcommand}: {outcome}"
        );
    }
}

#[test]
fn a_plan_of_a_commit_that_is_not_merged_changes_nothing() {
    let (cluster, commit) = Cluster::with(&[("web", service("web"))]);
    let before = cluster.pids("Service/web");
    cluster.repo.switch_to_new("proposal").unwrap();
    cluster.commit("web", &service("web").instances(3));
    let plan = cluster
        .dev
        .run(&["plan", "--ref", "proposal", "--exit-code", "-o", "json"])
        .unwrap();
    assert_eq!(plan.code, Some(1), "{plan}");
    plan.json().unwrap();
    let same = cluster
        .dev
        .run(&["plan", "--ref", "main", "--exit-code", "-o", "json"])
        .unwrap();
    assert_eq!(same.code, Some(0), "{same}");
    cluster.dev.settle(&commit).unwrap();
    assert_eq!(cluster.pids("Service/web"), before);
}

#[test]
fn a_wait_that_takes_too_long_is_exit_code_four() {
    let (cluster, _) = Cluster::with(&[("web", service("web"))]);
    let outcome = cluster
        .dev
        .run(&[
            "wait",
            "Service/web",
            "-n",
            "shop",
            "--for",
            "gone",
            "--timeout",
            "300ms",
        ])
        .unwrap();
    assert_eq!(outcome.code, Some(4), "{outcome}");
    let hint = "`kelson why Service/web -n shop` for details";
    assert!(outcome.stderr.contains(hint), "{outcome}");
}

#[test]
fn a_rollout_that_gets_nowhere_fails_before_the_wait_is_over() {
    let repo = TestRepo::init().unwrap();
    let help = alone(&repo).ok(&["wait", "--help"]).unwrap();
    let (_, timeout) = help.split_once("--timeout").unwrap();
    let (_, timeout) = timeout.split_once("[default: ").unwrap();
    let (timeout, _) = timeout.split_once(']').unwrap();
    let schema = alone(&repo).ok(&["schema", "Service"]).unwrap();
    let schema: Value = serde_json::from_str(&schema).unwrap();
    let deadline = &schema["properties"]["update"]["properties"]["progressDeadline"]["default"];
    let minutes = |text: &str| -> u32 { text.strip_suffix('m').unwrap().parse().unwrap() };
    assert!(minutes(timeout) > minutes(deadline.as_str().unwrap()));
}
