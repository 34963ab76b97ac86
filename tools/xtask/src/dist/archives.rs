//! Stages the installed files and packs them as a Debian package and a tarball.
//!
//! *Guarantees*: the same binary, commit and archiving tools give the same bytes. *Assumes* a
//! Debian or Ubuntu host that can run or emulate the binary, which prints its help and completions.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::output::{epoch, tar_gz, write};
use super::platform::{CROSS_PREFIX, Platform};
use super::{licenses, manual};
use crate::shell;

/// Files of the repository, and where they go under the installation prefix.
const SHARED: [(&str, &str); 8] = [
    (
        "tools/packaging/systemd/kelson-kernel.service",
        "lib/systemd/system/kelson-kernel.service",
    ),
    (
        "tools/packaging/systemd/kelson-agent.service",
        "lib/systemd/system/kelson-agent.service",
    ),
    (
        "tools/packaging/systemd/kelson-agent-tasks.service",
        "lib/systemd/system/kelson-agent-tasks.service",
    ),
    (
        "tools/packaging/systemd/sysusers.conf",
        "lib/sysusers.d/kelson.conf",
    ),
    (
        "tools/packaging/systemd/tmpfiles.conf",
        "lib/tmpfiles.d/kelson.conf",
    ),
    (
        "tools/packaging/prometheus/rules.yml",
        "share/kelson/prometheus-rules.yml",
    ),
    (
        "tools/packaging/apparmor/kelson",
        "share/kelson/apparmor/kelson",
    ),
    ("LICENSE", "share/doc/kelson/copyright"),
];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/kelson"),
    ("fish", "share/fish/vendor_completions.d/kelson.fish"),
    ("zsh", "share/zsh/vendor-completions/_kelson"),
];
const CONFIGURATION: &str = "etc/kelson/kelson.env";

/// Writes the Debian package and the tarball of a binary to the output directory.
pub(super) fn pack(root: &Path, platform: Platform, binary: &Path, output: &Path) -> Result<()> {
    let work = output.join("work");
    fs::create_dir_all(&work)?;
    let version = shell::output(root, platform.command(root, binary)?.arg("--version"))?;
    let version = version.split_whitespace().nth(1);
    let release = Release {
        root: root.to_owned(),
        platform,
        version: version.context("the binary prints no version")?.to_owned(),
        epoch: epoch(root)?,
        work,
    };
    release.stage(binary)?;
    release.debian_package()?;
    release.tarball()?;
    Ok(fs::remove_dir_all(&release.work)?)
}

struct Release {
    root: PathBuf,
    platform: Platform,
    version: String,
    /// The modification time of every packed file.
    epoch: String,
    /// A temporary directory inside the output directory.
    work: PathBuf,
}

impl Release {
    /// Writes the installed files into `tree`.
    fn stage(&self, binary: &Path) -> Result<()> {
        let prefix = self.work.join("tree/usr");
        write(&prefix.join("bin/kelson"), fs::read(binary)?)?;
        for (source, path) in SHARED {
            write(&prefix.join(path), fs::read(self.root.join(source))?)?;
        }
        let third_party = prefix.join("share/doc/kelson/third-party");
        licenses::collect(&self.root, self.platform, &third_party)?;
        let configuration = fs::read(self.root.join("tools/packaging/kelson.env"))?;
        write(&self.work.join("tree").join(CONFIGURATION), configuration)?;
        // Help shows the values of some variables, and wraps to the terminal.
        let kelson = |args: &[&str]| {
            let mut kelson = self.platform.command(&self.root, binary)?;
            shell::output(&self.work, kelson.args(args))
        };
        for (name, path) in COMPLETIONS {
            write(&prefix.join(path), kelson(&["completions", name])?)?;
        }
        for (name, page) in manual::pages(&self.version, kelson)? {
            write(&prefix.join(format!("share/man/man1/{name}.1")), page)?;
        }
        self.tool("gzip -9nr tree/usr/share/man")?;
        self.tool("chmod -R u=rwX,go=rX,a-s tree")?;
        self.tool("chmod 755 tree/usr/bin/kelson")?;
        Ok(())
    }

    fn debian_package(&self) -> Result<()> {
        // dpkg-shlibdeps runs only in a source package.
        write(&self.work.join("debian/control"), "")?;
        let dependencies = "dpkg-shlibdeps -O tree/usr/bin/kelson";
        let (architecture, libraries) = match self.platform {
            Platform::Host => (
                self.tool("dpkg --print-architecture")?,
                self.tool(dependencies)?,
            ),
            Platform::CrossArm64 => {
                let found = self.tool(&format!(
                    "env DEB_HOST_ARCH=arm64 {dependencies} -l{CROSS_PREFIX}/lib"
                ))?;
                // A node has the native packages, not those of the cross toolchain.
                let native = found.replace("-arm64-cross", "").replace(":arm64", "");
                ("arm64".to_owned(), native)
            }
        };
        let files = self.tool("find tree -type f -printf %s\\n")?;
        let sizes = files.lines().filter_map(|it| it.parse::<u64>().ok());
        let kibibytes: u64 = sizes.map(|it| it.div_ceil(1024)).sum();
        // In Debian's order, a tilde puts a pre-release before its release.
        let version = self.version.replace('-', "~");
        let source = self.root.join("tools/packaging/debian");
        let control = fs::read_to_string(source.join("control"))?
            .replace("@VERSION@", &version)
            .replace("@ARCHITECTURE@", &architecture)
            .replace("@SIZE@", &kibibytes.to_string())
            .replace("@HOMEPAGE@", env!("CARGO_PKG_REPOSITORY"))
            .replace(
                "@LIBRARIES@",
                libraries.trim_start_matches("shlibs:Depends="),
            );
        let metadata = self.work.join("tree/DEBIAN");
        write(&metadata.join("control"), control)?;
        write(&metadata.join("conffiles"), format!("/{CONFIGURATION}\n"))?;
        self.tool("chmod -R u=rwX,go=rX,a-s tree/DEBIAN")?;
        for script in ["postinst", "prerm", "postrm"] {
            fs::copy(source.join(format!("{script}.sh")), metadata.join(script))?;
            self.tool(&format!("chmod 755 tree/DEBIAN/{script}"))?;
        }
        self.tool(&format!("find tree -exec touch -d @{} {{}} +", self.epoch))?;
        let name = format!("kelson_{}_{architecture}.deb", self.version);
        self.tool(&format!(
            "dpkg-deb --root-owner-group -Zgzip -z6 --build tree ../{name}"
        ))?;
        Ok(fs::remove_dir_all(metadata)?)
    }

    /// Consumes the tree. The archive's one directory has the layout of `/usr/local`.
    fn tarball(&self) -> Result<()> {
        let name = format!(
            "kelson-{}-{}-linux",
            self.version,
            self.platform.architecture()
        );
        let prefix = self.work.join(&name);
        fs::rename(self.work.join("tree/usr"), &prefix)?;
        // An example, so that unpacking an upgrade cannot overwrite the node's configuration.
        let example = prefix.join("share/doc/kelson/kelson.env");
        fs::rename(self.work.join("tree").join(CONFIGURATION), example)?;
        let zsh = prefix.join("share/zsh");
        fs::rename(zsh.join("vendor-completions"), zsh.join("site-functions"))?;
        for (_, path) in SHARED.iter().filter(|it| it.1.ends_with(".service")) {
            let unit = fs::read_to_string(prefix.join(path))?;
            fs::write(
                prefix.join(path),
                unit.replace("/usr/bin/kelson", "/usr/local/bin/kelson"),
            )?;
        }
        tar_gz(&self.work, &name, &self.epoch)
    }

    /// Runs a command, whose arguments contain no spaces, in the work directory.
    fn tool(&self, line: &str) -> Result<String> {
        let mut words = line.split(' ');
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).env("LC_ALL", "C");
        command.env("SOURCE_DATE_EPOCH", &self.epoch);
        Ok(shell::output(&self.work, &mut command)?.trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// The `vm` suite runs the manual's units.
    #[test]
    fn the_packaged_units_have_every_setting_of_the_documented_ones() {
        let root = crate::workspace_root().unwrap();
        let read = |path| fs::read_to_string(root.join(path)).unwrap();
        let manual = read("docs/reference/systemd.md");
        for (path, _) in SHARED.iter().filter(|it| it.0.ends_with(".service")) {
            let unit = read(path);
            let title = unit.lines().nth(1).unwrap();
            let block = manual.split("```").find(|it| it.contains(title)).unwrap();
            for line in block.lines().skip(1).filter(|it| !it.contains("/bin/")) {
                assert!(unit.lines().any(|it| it == line), "{path} lacks {line}");
            }
        }
    }
}
