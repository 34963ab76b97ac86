//! Unmodified resolvers, with the `resolv.conf` of a task in the namespace `shop`.

use kelson_testkit::programs::{Package, path_for};
use kelson_testkit::{command, containers, skip};

use crate::fixture::{Running, sample, settings};

const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/dns/clients");
const RESOLV_CONF: &str =
    "nameserver 127.0.0.1\nsearch shop.kelson.internal kelson.internal\noptions ndots:2\n";

pub(crate) fn launcher(name: &str) -> Option<String> {
    let file = Package::find(name)
        .unwrap()?
        .file(&format!("launcher/{name}"));
    Some(format!("'{}'", file.display()))
}

pub(crate) fn run(script: &str) -> String {
    let output = command("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Runs a client, which prints the first address of each argument, in an entered namespace.
fn check(client: &str) {
    let upstream = Running::sample("127.0.0.1:0");
    let _server = Running::at("127.0.0.1:53", sample(), settings(&[upstream.address]));
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("resolv.conf"), RESOLV_CONF).unwrap();
    let cases = [
        ("web", "10.214.0.1"),
        ("web.shop", "10.214.0.1"),
        ("web.shop.kelson.internal", "10.214.0.1"),
        ("1.web.shop.kelson-task.internal", "127.0.1.2"),
        ("primary.web.shop.kelson-task.internal", "10.214.0.2"),
        ("web.shop.mesos", "127.0.1.1"),
        ("missing", "none"),
    ];
    // An empty /run hides the sockets of the host's nscd and systemd-resolved.
    let printed = run(&format!(
        "cd '{}'; target=$(readlink -f /etc/resolv.conf); mount -t tmpfs none /run
        [ -e $target ] || install -D /dev/null $target; mount --bind resolv.conf $target
        {client} {} many",
        folder.path().display(),
        cases.map(|it| it.0).join(" ")
    ));
    let mut lines: Vec<_> = printed.lines().collect();
    assert!(lines.pop().unwrap().starts_with("127.0.2."), "{printed}");
    assert_eq!(lines, cases.map(|it| it.1));
}

#[test]
fn dig_reads_truncated_answers_and_retries_over_tcp() {
    let Some(dig) = launcher("dig") else { return };
    let server = Running::sample("127.0.0.1:0");
    let port = server.address.port();
    let dig = format!("{dig} @127.0.0.1 -p {port} _http._tcp.many.shop.kelson.internal SRV");
    let printed = run(&format!("{dig} +ignore; {dig} +ignore +noedns; {dig}"));
    assert_eq!(printed.matches("flags: qr aa tc").count(), 2, "{printed}");
    assert!(printed.contains("ANSWER: 100,"), "{printed}");
    assert!(!printed.to_lowercase().contains("warning"), "{printed}");
}

#[test]
fn glibc_resolves_the_names() {
    if containers::enter() {
        check(&format!("cc '{CLIENTS}/resolve.c'; ./a.out"));
    }
}

#[test]
fn musl_resolves_the_names() {
    if containers::enter()
        && let Some(musl) = Package::find("musl").unwrap()
    {
        check(&format!(
            "ln -s '{}' usr; lib=usr/lib/*-linux-musl
            cc -static -nostdinc -nostdlib -isystem usr/include/*-linux-musl $lib/crt1.o \
                '{CLIENTS}/resolve.c' $lib/libc.a -lgcc; ./a.out",
            musl.file("usr").display()
        ));
    }
}

#[test]
fn go_resolves_the_names() {
    if containers::enter()
        && let Some(path) = path_for("go").unwrap()
    {
        let settings = "CGO_ENABLED=0 GOTOOLCHAIN=local GOPROXY=off";
        check(&format!(
            "PATH='{}' {settings} go run '{CLIENTS}/resolve.go'",
            path.display()
        ));
    }
}

#[test]
fn the_jvm_resolves_the_names() {
    if command("javac").arg("-version").output().is_err() {
        skip("there is no JDK");
    } else if containers::enter() {
        check(&format!("java '{CLIENTS}/Resolve.java'"));
    }
}
