//! A real client that writes one value to a new database and reads it back.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Stdio};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::programs;

/// A running client whose driver is loaded.
pub(crate) struct FirstRead {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl FirstRead {
    /// Installs the driver that the package's own tests use, unless it is in `scratch`.
    fn driver(package: &str, scratch: &Path) -> Result<PathBuf> {
        let folder = scratch.join(format!("{package}-driver"));
        if !folder.exists() {
            let lock = programs::workspace()?.join(format!("catalog/{package}/tests/client.lock"));
            let mut pip = kelson_testkit::command("python3");
            pip.args(["-m", "pip", "install", "--quiet", "--no-deps", "--target"]);
            pip.arg(&folder).arg("--requirement").arg(lock);
            let status = pip.env("PIP_DISABLE_PIP_VERSION_CHECK", "1").status()?;
            ensure!(status.success(), "cannot install the client of {package}");
        }
        Ok(folder)
    }

    pub(crate) fn start(package: &str, scratch: &Path) -> Result<Self> {
        let mut command = kelson_testkit::command("python3");
        command.arg(programs::workspace()?.join("tools/bench/clients/first_read.py"));
        command.env("PYTHONPATH", Self::driver(package, scratch)?);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.arg(package).spawn()?;
        let output = BufReader::new(process.stdout.take().context("no standard output")?);
        let mut client = Self { process, output };
        client.expect_line("ready")?;
        Ok(client)
    }

    /// Returns when the value has been read from the server that will listen on `port`.
    /// The client takes the password from the environment of the process `pid`.
    pub(crate) fn read(&mut self, port: u64, pid: u64) -> Result<()> {
        let input = self.process.stdin.as_mut().context("no standard input")?;
        writeln!(input, "{port} {pid}")?;
        self.expect_line("done")
    }

    fn expect_line(&mut self, expected: &str) -> Result<()> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        ensure!(line.trim() == expected, "the client has failed");
        Ok(())
    }
}

impl Drop for FirstRead {
    fn drop(&mut self) {
        if let Err(error) = self.process.kill().and_then(|()| self.process.wait()) {
            eprintln!("cannot stop the client: {error}");
        }
    }
}
