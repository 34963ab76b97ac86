//! The life of a Route on `kelson dev`.

use std::fs;

use anyhow::Result;
use kelson_testkit::manifest::service;
use kelson_testkit::{Dev, TestRepo};

use super::support::{curl, has_clients, https, output, route, self_signed, settle, shows};

#[test]
fn a_route_serves_a_secret_certificate_and_reports_what_breaks_it() -> Result<()> {
    if !has_clients() {
        return Ok(());
    }
    let (repo, folder) = (TestRepo::init()?, tempfile::tempdir()?);
    repo.write(
        "web.yaml",
        service("web")
            .namespace("shop")
            .text("hello")
            .instances(1)
            .yaml(),
    )?;
    let revision = repo.commit_file(
        "route.yaml",
        route("shop", "shop", "hosts: [shop.test]"),
        "deploy",
    )?;
    let dev = Dev::builder()
        .repo(repo.path())
        .args(["--ingress-tls", "127.0.0.1:0"])
        .start()?;
    let [plain, secure] = ["ingress", "ingressTls"].map(|it| dev.ready()[it].as_str().unwrap());
    let http = || output(&mut curl(plain, "http://shop.test/"));
    let why = || Ok(dev.run(&["why", "Route/shop", "-n", "shop"])?.stdout);
    settle(&dev, &revision)?;
    shows("hello", http)?;

    let store = |name: &str, parts: [&str; 2]| {
        let path = folder.path().join("bundle");
        fs::write(
            &path,
            parts
                .map(|it| fs::read(folder.path().join(it)).unwrap())
                .concat(),
        )?;
        let mut encrypt = dev.command(&["secret", "encrypt", name, "-n", "shop"]);
        output(
            encrypt
                .current_dir(repo.path())
                .stdin(fs::File::open(path)?),
        )?;
        repo.commit("store a certificate")
    };
    let first = self_signed(folder.path(), "first", "DNS:shop.test")?;
    let second = self_signed(folder.path(), "second", "DNS:shop.test")?;
    repo.edit("route.yaml", "hosts:", "tls: {secretRef: tls}, hosts:")?;
    settle(&dev, &store("tls", ["first.crt", "first.key"])?)?;
    shows("HTTP/2 200", || https(secure, &first))?;
    assert!(http()?.contains("location: https://shop.test/"));
    let old_client = ["--http1.1", "--tls-max", "1.2", "--cacert"];
    assert!(
        output(
            curl(secure, "https://shop.test/")
                .args(old_client)
                .arg(&first)
        )?
        .contains("hello")
    );
    assert!(output(curl(secure, "https://other.test/").arg("-k")).is_err());

    store("tls", ["second.crt", "first.key"])?;
    shows("does not match", why)?;
    assert_eq!(why()?.matches("BadCertificate").count(), 1);
    assert!(https(secure, &first)?.contains("hello"));
    store("tls", ["second.key", "second.crt"])?;
    shows("hello", || https(secure, &second))?;

    self_signed(folder.path(), "other", "DNS:other.test")?;
    store("tls", ["other.crt", "other.key"])?;
    shows("is not valid for", why)?;
    repo.write("pool.yaml", "apiVersion: kelson/v1\nkind: AgentPool\nmetadata: {name: edge}\nspec: {ingress: {defaultCertificate: shop/a}}\n")?;
    repo.write(
        "a.yaml",
        route(
            "a",
            "shop",
            "hosts: [shop.test, other.test], tls: {secretRef: other}",
        ),
    )?;
    store("other", ["other.crt", "other.key"])?;
    shows("hello", || {
        output(curl(secure, "https://other.test/").arg("-k"))
    })?;
    assert!(https(secure, &second)?.contains("hello"));
    shows("HTTP/2 404", || {
        output(curl(secure, "https://unknown.test/").arg("-k"))
    })?;
    store("tls", ["second.crt", "second.key"])?;

    repo.commit_file(
        "bank.yaml",
        route("bank", "bank", "hosts: [shop.test]"),
        "conflict",
    )?;
    shows(kelson_model::code::Code::BadRoute.id(), || {
        Ok(dev.status()?.to_string())
    })?;
    assert!(https(secure, &second)?.contains("hello"));
    repo.remove("bank.yaml")?;

    repo.commit_edit("web.yaml", "instances: 1", "instances: 0", "scale to zero")?;
    shows("has no ready endpoint", why)?;
    shows("HTTP/2 503", || https(secure, &second))?;
    repo.remove("web.yaml")?;
    for (command, warning) in [
        ("validate", "which is not declared"),
        ("plan", "which this change removes"),
    ] {
        let report = dev
            .command(&[command, "-o", "json"])
            .current_dir(repo.path())
            .output()?;
        assert!(
            str::from_utf8(&report.stdout)?.contains(warning),
            "{report:?}"
        );
    }
    Ok(())
}

#[test]
fn a_protected_path_is_served_only_by_its_pool_and_with_its_password() -> Result<()> {
    if !has_clients() {
        return Ok(());
    }
    let (repo, file) = (TestRepo::init()?, tempfile::NamedTempFile::new()?);
    repo.write(
        "web.yaml",
        service("web")
            .namespace("default")
            .text("hello")
            .instances(1)
            .yaml(),
    )?;
    repo.commit_file(
        "route.yaml",
        route("web", "default", "hosts: [shop.test]"),
        "deploy",
    )?;
    let dev = Dev::builder().repo(repo.path()).start()?;
    let address = dev.ready()["ingress"].as_str().unwrap();
    let get = |path: &str, login: &str| {
        output(curl(address, &format!("http://shop.test{path}")).args(["-u", login]))
    };
    let why = || Ok(dev.run(&["why", "Route/admin"])?.stdout);
    let store = |content: &str| {
        fs::write(file.path(), content)?;
        output(
            dev.command(&["secret", "encrypt", "staff"])
                .current_dir(repo.path())
                .stdin(file.reopen()?),
        )?;
        repo.commit("store passwords")
    };
    let fields = "hosts: [shop.test], ingressPool: inner, access: {basicAuth: {secretRef: staff}}";
    repo.write(
        "admin.yaml",
        route("admin", "default", fields)
            .replace("{service", "{path: /admin, stripPrefix: true, service"),
    )?;
    store(&format!(
        "ann:{}",
        output(kelson_testkit::command("openssl").args(["passwd", "-apr1", "right"]))?
    ))?;
    shows("there is no AgentPool", why)?;
    shows("hello", || get("/", ":"))?;
    shows("no Route matches", || get("/%61dmin", "ann:right"))?;
    assert!(output(&mut dev.command(&["endpoints", "web"]))?.contains("web"));

    let pool =
        "apiVersion: kelson/v1\nkind: AgentPool\nmetadata: {name: inner}\nspec: {ingress: {}}\n";
    settle(&dev, &repo.commit_file("pool.yaml", pool, "add the pool")?)?;
    shows("hello", || get("/admin", "ann:right"))?;
    assert!(get("/admin", "ann:wrong")?.contains("401 Unauthorized"));
    repo.commit_edit(
        "route.yaml",
        "{service",
        "{backendTls: {}, service",
        "expect TLS",
    )?;
    shows("BackendTlsFailed", || {
        get("/", ":")?;
        Ok(dev.run(&["why", "Route/web"])?.stdout)
    })?;
    store("ann:plain")?;
    shows("line 1 is not USER:HASH", why)?;
    assert!(get("/admin", "ann:right")?.contains("hello"));
    repo.commit_edit(
        "pool.yaml",
        "ingress: {}",
        "select: {zone: none}, ingress: {agents: [agt_1]}",
        "empty the pool",
    )?;
    shows("no Route matches", || get("/admin", "ann:right"))
}
