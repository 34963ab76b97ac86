//! Clients, certificates and waits.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use kelson_testkit::{Cli, Look, command, skip, status, wait_for};

use crate::cluster::DEADLINE;

pub(super) fn has_clients() -> bool {
    let found = output(command("curl").arg("-V")).and(output(command("openssl").arg("version")));
    found
        .inspect_err(|error| skip(format!("needs curl and openssl: {error}")))
        .is_ok()
}

pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

pub(super) fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    wait_for(what, DEADLINE, || {
        Ok(check().map_or_else(|it| Look::NotYet(format!("{it:#}")), Look::Found))
    })
}

/// Waits until a string contains a part.
pub(super) fn shows(part: &str, mut read: impl FnMut() -> Result<String>) -> Result<()> {
    eventually(part, || {
        let text = read()?;
        ensure!(text.contains(part), "{text}");
        Ok(())
    })
}

pub(super) fn settle(cli: &Cli, revision: &str) -> Result<()> {
    eventually("the revision is healthy", || {
        let now = cli.status()?;
        ensure!(status::is_settled(&now, revision), "{now}");
        Ok(())
    })
}

/// A request that connects to `address`, whatever the URL's host.
pub(super) fn curl(address: &str, url: &str) -> Command {
    let mut curl = command("curl");
    curl.args([
        "-q",
        "-sS",
        "-i",
        "-m",
        "20",
        "--noproxy",
        "*",
        "--connect-to",
        &format!("::{address}"),
        url,
    ]);
    curl
}

pub(super) fn https(address: &str, ca: &Path) -> Result<String> {
    output(curl(address, "https://shop.test/").arg("--cacert").arg(ca))
}

/// Writes `NAME.crt`, which it returns, and `NAME.key`.
pub(super) fn self_signed(folder: &Path, name: &str, subject: &str) -> Result<PathBuf> {
    let line = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={name} \
         -addext subjectAltName={subject} -addext basicConstraints=CA:FALSE -keyout {name}.key -out {name}.crt"
    );
    output(command("openssl").args(line.split(' ')).current_dir(folder))?;
    Ok(folder.join(format!("{name}.crt")))
}

pub(super) fn route(name: &str, namespace: &str, fields: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Route\nmetadata: {{name: {name}, namespace: {namespace}}}\n\
         spec: {{{fields}, rules: [{{service: web, port: http}}]}}\n"
    )
}
