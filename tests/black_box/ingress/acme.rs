//! ACME against Pebble, in a network namespace that has only loopback.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::manifest::service;
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::programs::Package;
use kelson_testkit::{Members, TestRepo, command, containers};
use serde_json::json;

use super::support::{
    curl, eventually, has_clients, https, output, route, self_signed, settle, shows,
};
use crate::images::manifest;

/// The TLS listeners of two agents in the ingress pool, and of one that only claims to be.
const NODES: [&str; 3] = ["127.0.0.1:443", "127.0.0.2:443", "127.0.0.3:443"];

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts a CA with new roots and no accounts, and writes its root to `root.pem`.
fn pebble(package: &Package, folder: &Path, validity_seconds: u32) -> Result<Server> {
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": "ca.crt", "privateKey": "ca.key", "httpPort": 80, "tlsPort": 443,
        "certificateValidityPeriod": validity_seconds,
    }});
    fs::write(folder.join("pebble.json"), config.to_string())?;
    let server = command(package.file("usr/bin/pebble"))
        .args(["-config", "pebble.json", "-dnsserver", "127.0.0.1:8053"])
        .envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")])
        .current_dir(folder)
        .stdout(Stdio::null())
        .spawn()
        .map(Server)?;
    let mut root = curl("127.0.0.1:15000", "https://127.0.0.1/roots/0");
    root.args(["--cacert", "ca.crt", "-o", "root.pem"])
        .current_dir(folder);
    eventually("Pebble listens", || output(&mut root))?;
    Ok(server)
}

/// Resolves every name to 127.0.0.2.
fn dns_server(package: &Package) -> Result<Server> {
    let server = command(package.file("usr/bin/pebble-challtestsrv"))
        .args([
            "-dns01=127.0.0.1:8053",
            "-management=127.0.0.1:8055",
            "-defaultIPv4=127.0.0.2",
        ])
        .args(["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="])
        .spawn()
        .map(Server)?;
    Ok(server)
}

fn served_certificate(node: &str) -> Result<String> {
    let text = output(command("openssl").args([
        "s_client",
        "-servername",
        "shop.test",
        "-connect",
        node,
    ]))?;
    Ok(text
        .split("CERTIFICATE-----")
        .nth(1)
        .context("no certificate")?
        .to_owned())
}

#[test]
fn certificates_are_ordered_shared_renewed_and_served_without_the_kernel() -> Result<()> {
    let Some(package) = Package::find("pebble")?.filter(|_| has_clients() && containers::enter())
    else {
        return Ok(());
    };
    let (repo, folder) = (TestRepo::init()?, tempfile::tempdir()?);
    let (ca, root) = (
        self_signed(folder.path(), "ca", "IP:127.0.0.1")?,
        folder.path().join("root.pem"),
    );
    let _dns = dns_server(&package)?;
    let short_lived = pebble(&package, folder.path(), 12)?;
    repo.write(
        "web.yaml",
        service("web")
            .namespace("shop")
            .text("hello")
            .instances(1)
            .yaml(),
    )?;
    repo.commit_file(
        "route.yaml",
        route("shop", "shop", "hosts: [shop.test], tls: {acme: true}"),
        "deploy",
    )?;
    let mut members = Members::following(repo.path(), 1)?;
    let cli = members.cli();
    for node in NODES {
        let plain = node.replace(":443", ":80");
        members.join_agent(&["--ingress", &plain, "--ingress-tls", node])?;
        shows("308", || output(&mut curl(&plain, "http://shop.test/")))?;
    }
    let why = |name| Ok(cli.run(&["why", name, "-n", "shop"])?.stdout);
    shows("no ACME CA is configured", || why("Route/shop"))?;

    let acme = json!({"directory": "https://127.0.0.1:14000/dir", "acceptTerms": true, "email": "ops@shop.test", "ca": fs::read_to_string(&ca)?});
    let spec = json!({"ingress": {"agents": ["agt_1", "agt_2"], "acme": acme}});
    let pool =
        format!("apiVersion: kelson/v1\nkind: AgentPool\nmetadata: {{name: edge}}\nspec: {spec}\n");
    settle(&cli, &repo.commit_file("pool.yaml", pool, "add a CA")?)?;
    shows("hello", || https(NODES[0], &root))?;
    shows("308", || {
        output(&mut curl("127.0.0.1:80", "http://shop.test/"))
    })?;
    let first = served_certificate(NODES[0])?;
    eventually("both nodes serve one renewed certificate", || {
        let renewed = served_certificate(NODES[0])?;
        ensure!(renewed != first && renewed == served_certificate(NODES[1])?);
        Ok(())
    })?;
    assert!(served_certificate(NODES[2]).is_err());
    shows("receives no TLS keys", || cli.ok(&["agents", "-o", "json"]))?;

    // A CA that has lost the account.
    drop(short_lived);
    let long_lived = pebble(&package, folder.path(), 3600)?;
    shows("hello", || https(NODES[0], &root))?;
    let lasting = served_certificate(NODES[0])?;
    let record = r#"{"host": "wrong.test.", "addresses": ["127.0.0.9"]}"#;
    output(curl("127.0.0.1:8055", "http://127.0.0.1/add-a").args(["-d", record]))?;
    let old_key = cli.json(&["secret", "keys"])?["items"][0]["key"].clone();
    output(
        cli.command(&["secret", "rotate", "--new-key"])
            .current_dir(repo.path()),
    )?;
    let plain = |host| output(&mut curl("127.0.0.3:80", &format!("http://{host}/")));
    let live = route("wrong", "shop", "hosts: [wrong.test, right.test]");
    repo.commit_file("wrong.yaml", live, "serve HTTP")?;
    shows("hello", || plain("wrong.test"))?;
    repo.commit_file(
        "wrong.yaml",
        route(
            "wrong",
            "shop",
            "hosts: [wrong.test, right.test], tls: {acme: true}",
        ),
        "wrong DNS",
    )?;
    shows("cannot validate wrong.test", || why("Route/wrong"))?;
    shows("hello", || {
        output(
            curl(NODES[0], "https://right.test/")
                .arg("--cacert")
                .arg(&root),
        )
    })?;
    shows("308", || plain("right.test"))?;
    assert!(plain("wrong.test")?.contains("hello"));
    eventually("the old key is unused", || {
        cli.ok(&["secret", "drop-key", old_key.as_str().unwrap()])
    })?;

    members.kill(0)?;
    let search = command("grep")
        .args([
            "-rl",
            "BEGIN PRIVATE KEY",
            "--exclude-dir=trust",
            "--exclude=*credentials*",
        ])
        .arg(members.data_dir(0)?)
        .output()?;
    assert_eq!(str::from_utf8(&search.stdout)?, "");
    members.kill_agent(0)?;
    let own = processes::belonging_to(members.agent_dir(0)?);
    let proxy = own
        .iter()
        .find(|it| it.command.iter().any(|it| it == "network-proxy"))
        .context("no proxy")?;
    assert!(processes::signal(proxy.pid, Signal::KILL));
    members.run_agent(0)?;
    shows("hello", || https(NODES[0], &root))?;

    // From here on, the member trusts this CA as it would a public one.
    let (bundle, wrapper) = (folder.path().join("bundle"), folder.path().join("kelson"));
    fs::write(&bundle, [fs::read(&ca)?, fs::read(&root)?].concat())?;
    let program = cli.command(&[]).get_program().to_owned();
    fs::write(
        &wrapper,
        format!(
            "#!/bin/sh\nSSL_CERT_FILE='{}' exec '{}' \"$@\"",
            bundle.display(),
            program.display()
        ),
    )?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    members.install(&wrapper);
    members.run(0)?;
    drop(long_lived);
    repo.edit("route.yaml", "name: shop", "name: renamed")?;
    repo.commit_edit("pool.yaml", "agt_1", "agt_3", "replace a node")?;
    eventually("the key has moved", || {
        ensure!(served_certificate(NODES[2])? == lasting && served_certificate(NODES[0]).is_err());
        Ok(())
    })?;

    let _staging = pebble(&package, folder.path(), 3600)?;
    let staging = json!({"directory": "https://127.0.0.1:14000/dir?staging", "acceptTerms": true});
    repo.commit_edit(
        "pool.yaml",
        &acme.to_string(),
        &staging.to_string(),
        "use a staging CA",
    )?;
    shows("untrusted certificate", || why("Route/renamed"))?;
    assert_eq!(served_certificate(NODES[2])?, lasting);
    Ok(())
}

#[test]
fn a_moved_environment_keeps_its_certificate_while_the_ca_is_down() -> Result<()> {
    let Some(package) = Package::find("pebble")?.filter(|_| has_clients() && containers::enter())
    else {
        return Ok(());
    };
    let (repo, folder) = (TestRepo::init()?, tempfile::tempdir()?);
    let ca = self_signed(folder.path(), "ca", "IP:127.0.0.1")?;
    let (_dns, issuer) = (
        dns_server(&package)?,
        pebble(&package, folder.path(), 3600)?,
    );
    let (root, token) = (folder.path().join("root.pem"), folder.path().join("token"));
    let web = service("web").namespace("shop").text("hello").instances(1);
    repo.write("kelson/base/web.yaml", web.yaml())?;
    let shop = route("shop", "shop", "hosts: [shop.test], tls: {acme: true}");
    repo.write("kelson/base/route.yaml", shop)?;
    repo.write(
        "kelson/app.yaml",
        manifest("Overlay", "app", "bases: [base]"),
    )?;
    let acme = json!({"directory": "https://127.0.0.1:14000/dir", "acceptTerms": true, "ca": fs::read_to_string(&ca)?});
    let pool = format!("ingress: {}", json!({"agents": ["agt_1"], "acme": acme}));
    repo.write("kelson/pool.yaml", manifest("AgentPool", "edge", &pool))?;
    let assign = |cluster: &str| {
        let spec = format!("overlay: app, cluster: {cluster}");
        repo.commit_file(
            "kelson/prod.yaml",
            manifest("Environment", "prod", &spec),
            cluster,
        )
    };
    assign("eu")?;
    let mut clusters = Vec::new();
    for (name, node) in [("eu", NODES[1]), ("us", NODES[2])] {
        let mut members = Members::following(repo.path(), 1)?;
        members.join_agent(&[
            "--ingress",
            &node.replace(":443", ":80"),
            "--ingress-tls",
            node,
        ])?;
        members
            .cli()
            .ok(&["config", "set", "cluster", name, "self=true"])?;
        clusters.push((name, members));
    }
    for ((own, members), (name, other)) in clusters.iter().zip(clusters.iter().rev()) {
        fs::write(
            &token,
            other.token(&["--role", "reader", "--name", own, "-A"])?,
        )?;
        let url = format!("url=https://{}", other.address(0)?);
        let token = format!("token=@{}", token.display());
        members
            .cli()
            .ok(&["config", "set", "cluster", name, &url, &token])?;
    }
    shows("hello", || https(NODES[1], &root))?;
    let before = served_certificate(NODES[1])?;

    drop(issuer);
    assign("us")?;
    shows("hello", || https(NODES[2], &root))?;
    shows("hello", || https(NODES[1], &root))?;
    assert_eq!(served_certificate(NODES[2])?, before);
    Ok(())
}
