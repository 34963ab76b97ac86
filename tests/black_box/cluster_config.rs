//! `kelson config`: receivers, git credentials, webhook secrets and registries.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::Result;
use kelson_model::code::Code;
use kelson_testkit::containers::{self, ImageBuilder, MockServer, Registry, Response};
use kelson_testkit::{Cli, Look, Members, PortRange, TestRepo, wait_for};
use parking_lot::Mutex;

use crate::cluster::{Cluster, DEADLINE};

const CANARY: &str = "canary-of-the-config";
/// `git:` and the start of the canary, in Base64.
const BASIC: &str = "Basic Z2l0OmNhbmFyeS1v";

pub(crate) fn ok(cli: &Cli, line: &str) -> Result<String> {
    cli.ok(&Vec::from_iter(line.split(' ')))
}

/// The output and exit code of a command that may fail.
pub(crate) fn outcome(cli: &Cli, line: &str) -> Result<String> {
    Ok(cli.run(&Vec::from_iter(line.split(' ')))?.to_string())
}

pub(crate) fn shows(part: &str, read: impl Fn() -> Result<String>) -> Result<()> {
    wait_for(part, DEADLINE, || {
        let text = read().unwrap_or_else(|error| format!("{error:#}"));
        Ok(if text.contains(part) {
            Look::Found(())
        } else {
            Look::NotYet(text)
        })
    })
}

/// A client with a new token.
pub(crate) fn log_in(members: &Members, flags: &[&str]) -> Result<Cli> {
    let cli = members.cli();
    let user = cli.clone().with_credentials(cli.folder().join("user"));
    user.ok(&[
        "login",
        members.address(0)?,
        "--token",
        &members.token(flags)?,
    ])?;
    Ok(user)
}

fn push_webhook(address: &str, token: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(
        stream,
        "POST /hooks/Source/first HTTP/1.1\r\nHost: h\r\nX-Gitlab-Token: {token}\r\nContent-Length: 2\r\n\r\n{{}}"
    )?;
    Ok(std::io::read_to_string(stream)?)
}

#[test]
fn entries_survive_a_new_leader_a_dropped_key_and_a_restore() -> Result<()> {
    let requests = Arc::new(Mutex::new(String::new()));
    let log = Arc::clone(&requests);
    let server = MockServer::start(move |it| {
        let login = it.header("authorization").unwrap_or_default();
        *log.lock() += &format!(
            "{} {login} {}\n",
            it.path.split("/info/").next().unwrap(),
            it.body
        );
        match it.method.as_str() {
            "POST" => Response::ok(""),
            _ => Response::status(401).header("WWW-Authenticate", "Basic realm=\"git\""),
        }
    })?;
    let (url, ports, repo) = (server.url(""), PortRange::take()?, TestRepo::init()?);
    repo.commit_file("README", "", "start")?;
    let uses_entries = |cli: &Cli, name: &str| {
        ok(
            cli,
            &format!("source add {name}-private {url}/acme/{name} --login acme"),
        )?;
        let local = format!("file://{}", repo.path().display());
        cli.ok(&[
            "source",
            "add",
            name,
            &local,
            "--webhook",
            "hook",
            "--spec",
            "{notify: [{to: chat}]}",
        ])?;
        shows(&format!("/acme/{name} {BASIC}"), || {
            Ok(requests.lock().clone())
        })?;
        shows(&format!("\"Source/{name}\""), || {
            Ok(requests.lock().clone())
        })
    };

    let mut members = Members::raise(1)?;
    let cli = members.cli();
    fs::write(cli.folder().join("value"), format!("\u{feff}{CANARY}\r\n"))?;
    let git = format!("config set git acme url={url}/acme/ token=@value");
    ok(&cli, &git)?;
    assert_eq!(ok(&cli, &git)?, "git/acme is unchanged\n");
    ok(&cli, "config set webhook hook secret=@value")?;
    ok(
        &cli,
        &format!("config set receiver chat endpoint={url}/{CANARY} sources=dev"),
    )?;
    ok(
        &cli,
        "config set receiver chat sources=dev sources=Source/*",
    )?;
    for invalid in [
        "receiver chat command=/bin/sh",
        "receiver chat sources=",
        "receiver chat forge=github",
        "git acme tokn=a",
        "git ../a url=b",
        "webhook hook secret=short",
        "log-sink a url=b",
    ] {
        let printed = outcome(&cli, &format!("config set {invalid}"))?;
        assert!(printed.contains(Code::ConfigRefused.id()), "{printed}");
    }
    let team = log_in(&members, &["--role", "admin", "-n", "shop"])?;
    for line in ["config list", "config delete git acme"] {
        assert!(outcome(&team, line)?.contains(Code::Denied.id()));
    }
    uses_entries(&cli, "first")?;
    ok(&cli, &format!("source add other {url}/other --login acme"))?;
    shows("not allowed for this URL", || outcome(&cli, "status -A"))?;

    let (second, hooks) = (members.join()?, format!("127.0.0.1:{}", ports.nth(0)));
    members.join()?;
    members.settle()?;
    members.kill(second)?;
    members.run_with(second, &["--webhooks", &hooks])?;
    shows(" 202 ", || push_webhook(&hooks, CANARY))?;
    assert!(push_webhook(&hooks, "a-wrong-but-long-secret")?.contains(" 403 "));
    members.settle()?;
    members.kill(0)?;
    members.settle()?;
    let cli = members.cli();
    uses_entries(&cli, "second")?;

    let keys = cli.json(&["secret", "keys"])?;
    let rotated = cli
        .command(&["secret", "rotate", "--new-key"])
        .current_dir(repo.path())
        .output()?;
    assert!(rotated.status.success(), "{rotated:?}");
    cli.ok(&[
        "secret",
        "drop-key",
        keys["items"][0]["key"].as_str().unwrap(),
    ])?;
    assert!(outcome(&cli, "snapshot save keyless")?.contains("git/acme"));
    assert!(outcome(&cli, "snapshot save keyless --without-keys")?.contains("git/acme"));
    let phrase = kelson_trust::Secret::random::<32>()?;
    fs::write(cli.folder().join("phrase"), phrase.expose())?;
    ok(&cli, "snapshot save full --passphrase-file phrase")?;
    let visible = ok(&cli, "config list -o json")? + &ok(&cli, "audit")? + &members.log_output(0);
    assert!(!visible.contains(CANARY) && visible.contains("setConfig"));
    let found = kelson_testkit::command("grep")
        .args(["-rl", CANARY])
        .arg(members.data_dir(0)?)
        .output()?;
    assert_eq!(found.status.code(), Some(1), "{found:?}");

    let restored = members.restore_with(
        &cli.folder().join("full"),
        &[
            "--passphrase-file",
            "phrase",
            "--seal",
            ".config/kelson/seal",
        ],
    )?;
    members.wait_listening(restored)?;
    uses_entries(&members.cli(), "third")?;

    let restored = members.restore(&cli.folder().join("keyless"))?;
    members.wait_listening(restored)?;
    let cli = members.cli();
    shows("set token again", || outcome(&cli, "config list"))?;
    ok(&cli, "config set git acme token=@value")?;
    ok(
        &cli,
        &format!("config set receiver chat endpoint={url}/chat"),
    )?;
    uses_entries(&cli, "fourth")
}

#[test]
fn a_mirror_and_its_credentials_apply_immediately_to_the_listed_namespaces() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (mirror, cluster) = (Registry::private()?, Cluster::empty());
    let upstream = MockServer::start(|_| Response::status(404))?;
    let (dev, host) = (&cluster.dev, upstream.address().to_string());
    ImageBuilder::busybox()?.push(&mirror, "app:v1")?;
    dev.ok(&[
        "config",
        "set",
        "registry",
        &host,
        &format!("mirrors=http://{}", mirror.address()),
        &format!("credentials={}", mirror.pull_secret()),
        "namespaces=shop",
    ])?;
    let deploy = |namespace: &str| {
        let job = format!(
            "apiVersion: kelson/v1\nkind: Job\nmetadata: {{name: app, namespace: {namespace}}}\n\
             spec: {{run: {{image: '{host}/app:v1', command: echo, args: [it-has-run]}}}}\n"
        );
        cluster
            .repo
            .commit_file(&format!("kelson/{namespace}.yaml"), job, "deploy")
    };
    deploy("shop")?;
    shows("it-has-run", || ok(dev, "logs app -n shop"))?;
    deploy("shopping")?;
    shows("401 Unauthorized", || outcome(dev, "status -A"))?;
    let saved = fs::read_to_string(dev.data_dir().join("agent/cluster-config.json"))?;
    assert!(saved.contains("mirrors") && !saved.contains("credentials"));
    Ok(())
}
