//! Signs images with a real cosign.

use std::path::Path;

use kelson_testkit::command;
use kelson_testkit::containers::Pushed;
use tempfile::TempDir;

use super::external::output;

/// cosign with a key pair.
pub(crate) struct Cosign(TempDir);

impl Cosign {
    /// `algorithm` has arguments of `openssl genpkey`; without one, cosign makes the key.
    pub(crate) fn new(algorithm: Option<&str>) -> Self {
        let cosign = Self(TempDir::new().unwrap());
        let Some(algorithm) = algorithm else {
            cosign.run("generate-key-pair");
            return cosign;
        };
        let line = format!("genpkey -out key.pem -algorithm {algorithm}");
        let folder = cosign.0.path();
        output(command("openssl").args(line.split(' ')).current_dir(folder));
        cosign.run("import-key-pair --key key.pem --output-key-prefix cosign");
        cosign
    }

    fn run(&self, line: &str) {
        let mut cosign = command("cosign");
        cosign.args(line.split(' ')).current_dir(self.0.path());
        output(cosign.env("HOME", self.0.path()).env("COSIGN_PASSWORD", ""));
    }

    /// Its working directory.
    pub(crate) fn folder(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn public_key(&self) -> String {
        std::fs::read_to_string(self.0.path().join("cosign.pub")).unwrap()
    }

    /// Runs `sign` or `attest` without a transparency log.
    pub(crate) fn make(&self, verb: &str, image: &Pushed) {
        let offline = "--use-signing-config=false --tlog-upload=false --allow-http-registry";
        let Pushed { reference, digest } = image;
        self.run(&format!(
            "{verb} --yes --key cosign.key {offline} {reference}@{digest}"
        ));
    }
}
