//! Access control with the real binary matches docs/operate/access.md.

use std::time::Instant;

use kelson_model::code::Code;
use kelson_testkit::Cli;
use kelson_testkit::manifest::service;

use crate::bootstrap::{Member, init_cluster};
use crate::cluster::DEADLINE;
use crate::operate::Operator;
use crate::scraper::Scraper;

const PROGRAM: &str = env!("CARGO_BIN_EXE_kelson");
const PAGE: &str = include_str!("../../docs/operate/access.md");

/// The commands of the page's table, the role that each wants, and whether it wants it everywhere.
fn table() -> Vec<(Vec<&'static str>, usize, bool)> {
    let rows = PAGE
        .lines()
        .filter_map(|line| line.strip_prefix("| `kelson "));
    let row = |row: &'static str| {
        let (command, wants) = row.split_once("` | ").unwrap();
        let wants = wants.strip_suffix(" |").unwrap();
        let (wanted, place) = wants.split_once(", ").unwrap_or((wants, "anywhere"));
        let role = ROLES.iter().position(|role| *role == wanted).unwrap();
        (command.split(' ').collect(), role, place == "everywhere")
    };
    rows.map(row).collect()
}

const ROLES: [&str; 3] = ["reader", "operator", "admin"];

/// A reader everywhere gets the whole plan, and the admin of one namespace that of theirs.
fn a_plan_shows_what_its_token_may_read(cli: &Cli, reader: &str, local: &str) {
    let manifests = [("api", "default"), ("vault", "bank")].map(|(name, namespace)| {
        let manifest = cli.folder().join(format!("desired/kelson/{name}.yaml"));
        std::fs::write(&manifest, service(name).namespace(namespace).yaml()).unwrap();
        manifest
    });
    let plan = |own: &str| {
        let words = ["plan", "desired", "-n", "default", "-o", "json"];
        cli.run(&[&["--credentials", own][..], &words].concat())
            .unwrap()
    };
    for (own, reads_all) in [(reader, true), (local, false)] {
        let shown = plan(own);
        assert_eq!(shown.code, Some(0), "{shown}");
        let report = shown.json().unwrap();
        assert!(report["preview"].is_object(), "{shown}");
        let message = format!("{} {}", report["plan"], report["preview"]);
        assert!(message.contains("api.yaml"), "{shown}");
        assert_eq!(message.contains("vault"), reads_all, "{shown}");
    }
    for manifest in manifests {
        std::fs::remove_file(manifest).unwrap();
    }
}

#[test]
fn each_command_requires_its_documented_role_and_prometheus_scrapes_as_a_reader() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let credentials = data_dir.join("admin.credentials");
    cli.ok(&["init", "desired"]).unwrap();
    let member = Member::run_with(&cli, &data_dir, &["--repo", "desired"]);
    let scraper = Scraper::start(&cli, &data_dir, &member.address);
    let admin = [
        "--addr",
        &member.address,
        "--credentials",
        credentials.to_str().unwrap(),
    ];
    let person = |name: &str, role: &[&str]| {
        let create = ["token", "create", "--name", name, "--role"];
        let token = cli.ok(&[&admin[..], &create, role].concat()).unwrap();
        let own = folder.path().join(name).to_str().unwrap().to_owned();
        let login = [
            "login",
            &member.address,
            "--token",
            token.trim_end(),
            "--credentials",
            &own,
        ];
        cli.ok(&login).unwrap();
        own
    };
    let people = ROLES.map(|role| person(role, &[role]));
    let local = person("local", &["admin", "-n", "default"]);
    let is_there = ["get", "web", "--credentials", &people[0]];
    let since = Instant::now();
    while cli.run(&is_there).unwrap().code != Some(0) {
        assert!(since.elapsed() < DEADLINE, "the commit is not accepted");
    }
    a_plan_shows_what_its_token_may_read(&cli, &people[0], &local);
    let table = table();
    assert!(table.len() > 15, "{table:?}");
    for (command, wants, is_of_all) in table {
        for (role, own) in people.iter().enumerate() {
            let outcome = cli
                .run(&[&["--credentials", own][..], &command].concat())
                .unwrap();
            let is_denied = outcome.stderr.contains(Code::Denied.id());
            assert_eq!(
                is_denied,
                role < wants,
                "{} {command:?}: {outcome}",
                ROLES[role]
            );
        }
        // A task that is not there is in no namespace.
        if command[0] != "stop" {
            let here = ["--credentials", &local, "-n", "default"];
            let outcome = cli.run(&[&here[..], &command].concat()).unwrap();
            let is_denied = outcome.stderr.contains(Code::Denied.id());
            assert_eq!(is_denied, is_of_all, "{command:?} in default: {outcome}");
        }
    }
    assert!(folder.path().join("kelson/seal").exists());
    if let Some(scraper) = scraper {
        scraper.wait_for_turns();
        scraper.check_the_page();
    }
}

#[test]
fn every_command_of_the_page_works() {
    let mut operator = Operator::new();
    let cluster = [
        "kelson kernel init --data-dir /var/lib/kelson/kernel --listen 10.0.0.1:7460 --name one",
        "kelson kernel --data-dir /var/lib/kelson/kernel # stays up",
    ];
    let typed = PAGE.lines().filter_map(|line| line.strip_prefix("$ "));
    let typed: Vec<&str> = typed.collect();
    assert!(typed.len() > 10, "{typed:?}");
    for line in cluster.into_iter().chain(typed) {
        operator.follow(line);
    }
    let audit = operator.run("kelson audit -o json");
    assert!(
        audit.contains("grantRole") && audit.contains("lockOut"),
        "{audit}"
    );
}
