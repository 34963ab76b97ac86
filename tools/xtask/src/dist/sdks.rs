//! Packs each SDK as the package of its ecosystem.
//!
//! *Assumes* Python with pip, npm, a JDK with Maven, and zip. pip and Maven download their build
//! plugins. *Caveats*: only files that git tracks are packed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::output::{epoch, tar_gz, write};
use crate::shell;

/// The version of every SDK. A test compares it with their manifests.
const VERSION: &str = "0.1.0";

/// Writes the packages of all SDKs to the output directory.
pub(super) fn pack(root: &Path, output: &Path) -> Result<()> {
    let sdks = Sdks {
        root,
        output,
        work: output.join("work"),
        epoch: epoch(root)?,
    };
    fs::create_dir_all(&sdks.work)?;
    sdks.rust().context("cannot pack the Rust SDK")?;
    sdks.python().context("cannot pack the Python SDK")?;
    sdks.js().context("cannot pack the JavaScript SDK")?;
    sdks.go().context("cannot pack the Go SDK")?;
    sdks.c().context("cannot pack the C SDK")?;
    sdks.java().context("cannot pack the Java SDK")?;
    Ok(fs::remove_dir_all(&sdks.work)?)
}

struct Sdks<'a> {
    root: &'a Path,
    output: &'a Path,
    /// A temporary directory inside the output directory.
    work: PathBuf,
    epoch: String,
}

impl Sdks<'_> {
    fn rust(&self) -> Result<()> {
        let mut cargo = shell::cargo();
        // The suite `sdk-packages` compiles the crate.
        cargo.args(["package", "--locked", "--no-verify", "--allow-dirty"]);
        cargo.arg("--target-dir").arg(&self.work);
        shell::output(&self.root.join("sdk/rust"), &mut cargo)?;
        let name = format!("kelson-sdk-{VERSION}.crate");
        self.deliver(&self.work.join("package").join(&name), &name)
    }

    fn python(&self) -> Result<()> {
        let folder = self.stage("python", "python")?;
        self.add_manifest(&folder, "pyproject.toml")?;
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "wheel", "--no-deps", ".", "--wheel-dir"]);
        pip.arg(self.output).env("SOURCE_DATE_EPOCH", &self.epoch);
        shell::output(&folder, &mut pip).map(drop)
    }

    fn js(&self) -> Result<()> {
        let folder = self.stage("js", "js")?;
        let version = format!("version={VERSION}");
        shell::output(&folder, Command::new("npm").args(["pkg", "set", &version]))?;
        // npm refuses to publish a private package, even to a private registry.
        let public = ["pkg", "delete", "private"];
        shell::output(&folder, Command::new("npm").args(public))?;
        let mut npm = Command::new("npm");
        npm.args(["pack", "--pack-destination"]).arg(self.output);
        shell::output(&folder, &mut npm).map(drop)
    }

    /// Go has no command that packs a module. This is a tarball of a `GOPROXY` directory.
    fn go(&self) -> Result<()> {
        let manifest = fs::read_to_string(self.root.join("sdk/go/go.mod"))?;
        let module = manifest.lines().find_map(|it| it.strip_prefix("module "));
        let module = module.context("go.mod names no module")?;
        let (name, version) = (format!("kelson-sdk-go-{VERSION}"), format!("v{VERSION}"));
        let versions = self.work.join(&name).join(module).join("@v");
        let info = serde_json::json!({"Version": version}).to_string();
        write(&versions.join("list"), format!("{version}\n"))?;
        write(&versions.join(format!("{version}.info")), info)?;
        write(&versions.join(format!("{version}.mod")), &manifest)?;

        let prefix = format!("{module}@{version}");
        self.stage("go", &prefix)?;
        let found = shell::output(
            &self.work,
            Command::new("find").args([&prefix, "-type", "f"]),
        )?;
        let mut files: Vec<&str> = found.lines().collect();
        files.sort_unstable();
        let mut touch = Command::new("touch");
        touch.arg(format!("--date=@{}", self.epoch));
        shell::output(&self.work, touch.args(&files))?;
        // Without entries for directories, which would change the module's hash in go.sum.
        let mut zip = Command::new("zip");
        zip.arg("-X").arg(versions.join(format!("{version}.zip")));
        shell::output(&self.work, zip.args(&files).env("TZ", "UTC"))?;
        tar_gz(&self.work, &name, &self.epoch)
    }

    fn c(&self) -> Result<()> {
        let name = format!("kelson-sdk-c-{VERSION}");
        let folder = self.stage("c", &name)?;
        // `kelson` builds with its own copies of these.
        for file in ["build.sh", "toolchain.json"] {
            fs::remove_file(folder.join(file))?;
        }
        tar_gz(&self.work, &name, &self.epoch)
    }

    fn java(&self) -> Result<()> {
        let folder = self.stage("java", "java")?;
        let parent = packaged_parent(&fs::read_to_string(folder.join("pom.xml"))?)?;
        write(&folder.join("parent.xml"), parent)?;
        self.add_manifest(&folder, "pom.xml")?;
        let template = "sdk/templates/java/src/main/java/scheduler/Scheduler.java";
        let scheduler = fs::read(self.root.join(template))?;
        write(&folder.join("src/scheduler/Scheduler.java"), scheduler)?;
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "package"]);
        maven.arg(format!("-Dproject.build.outputTimestamp={}", self.epoch));
        // Maven reports errors on standard output.
        shell::run(&folder, &mut maven)?;
        let jar = format!("kelson-sdk-{VERSION}.jar");
        self.deliver(&folder.join("target").join(&jar), &jar)?;
        for (file, artifact) in [("pom.xml", "kelson-sdk"), ("parent.xml", "kelson-parent")] {
            self.deliver(&folder.join(file), &format!("{artifact}-{VERSION}.pom"))?;
        }
        Ok(())
    }

    /// Copies an SDK and the licence to the directory `name` in the work directory.
    fn stage(&self, language: &str, name: &str) -> Result<PathBuf> {
        let (source, folder) = (self.root.join("sdk").join(language), self.work.join(name));
        let files = shell::output(&source, Command::new("git").args(["ls-files", "-z"]))?;
        for file in files.split_terminator('\0') {
            write(&folder.join(file), fs::read(source.join(file))?)?;
        }
        write(
            &folder.join("LICENSE"),
            fs::read(self.root.join("LICENSE"))?,
        )?;
        let modes = ["-R", "u=rwX,go=rX", "."];
        shell::output(&folder, Command::new("chmod").args(modes))?;
        Ok(folder)
    }

    /// Fills in a manifest of `tools/packaging/sdk`.
    fn add_manifest(&self, folder: &Path, name: &str) -> Result<()> {
        let manifest = fs::read_to_string(self.root.join("tools/packaging/sdk").join(name))?
            .replace("@VERSION@", VERSION)
            .replace("@HOMEPAGE@", env!("CARGO_PKG_REPOSITORY"));
        write(&folder.join(name), manifest)
    }

    fn deliver(&self, file: &Path, name: &str) -> Result<()> {
        fs::rename(file, self.output.join(name))
            .with_context(|| format!("cannot move {}", file.display()))
    }
}

/// Gives the parent POM the release's version, and removes the plugin that adds `.kelson/sdk`.
fn packaged_parent(pom: &str) -> Result<String> {
    let parts = || {
        let (before, after) = pom.split_once("build-helper-maven-plugin")?;
        let (before, _) = before.rsplit_once("<plugin>")?;
        let (head, middle) = before.split_once("<version>0</version>")?;
        Some((head, middle, after.split_once("</plugin>")?.1.trim_start()))
    };
    let (head, middle, tail) =
        parts().context("sdk/java/pom.xml lacks version 0 or build-helper-maven-plugin")?;
    Ok(format!("{head}<version>{VERSION}</version>{middle}{tail}"))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// Cargo treats 0.2 as incompatible, and would refuse a project that requires 0.1.
    #[test]
    fn all_sdks_have_one_version_that_is_compatible_with_the_first() {
        let sdk = crate::workspace_root().unwrap().join("sdk");
        let read = |file| fs::read_to_string(sdk.join(file)).unwrap();
        assert!(read("rust/Cargo.toml").contains(&format!("\nversion = \"{VERSION}\"")));
        assert!(read("js/package.json").contains(&format!("\"version\": \"{VERSION}\"")));
        assert!(VERSION.starts_with("0.1."));
    }

    #[test]
    fn the_packaged_parent_pom_has_a_version_and_ignores_the_extracted_sdk() {
        let file = crate::workspace_root().unwrap().join("sdk/java/pom.xml");
        let pom = packaged_parent(&fs::read_to_string(file).unwrap()).unwrap();
        assert!(pom.contains(&format!("<version>{VERSION}</version>")));
        assert!(pom.contains("teavm-maven-plugin") && !pom.contains(".kelson"));
    }
}
