//! Where the programs that tests start are.

use std::ffi::OsString;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

/// The `kelson` binary: the one that cargo or nextest names, else the one beside this program's
/// folder of dependencies.
///
/// # Errors
/// When there is none; it is built by `cargo build`.
pub fn kelson() -> Result<PathBuf> {
    for variable in ["CARGO_BIN_EXE_kelson", "NEXTEST_BIN_EXE_kelson"] {
        if let Some(path) = std::env::var_os(variable) {
            return Ok(path.into());
        }
    }
    find("kelson", "kelson")
}

/// The binary of an earlier release, which this environment variable names.
///
/// # Errors
/// When the variable does not name a file.
pub fn released(variable: &str) -> Result<PathBuf> {
    std::fs::canonicalize(std::env::var_os(variable).unwrap_or_default()).with_context(|| {
        format!("{variable} must name a binary; `cargo xtask test --suite` builds one and sets it")
    })
}

/// Makes a copy of `kelson` report another release version.
///
/// # Errors
/// When the file has no version stamp, the version does not fit, or the file cannot be written.
pub fn restamp(copy: &Path, version: &str) -> Result<()> {
    const MARKER: &str = "kelson-version-stamp=";
    const WIDTH: usize = env!("CARGO_PKG_VERSION").len() + 8;
    anyhow::ensure!(version.len() <= WIDTH, "\"{version}\" is too long");
    let content = std::fs::read(copy)?;
    let offset = memchr::memmem::find(&content, MARKER.as_bytes()).context("no version stamp")?;
    let file = std::fs::File::options().write(true).open(copy)?;
    let stamp = format!("{MARKER}{version:WIDTH$}");
    Ok(file.write_all_at(stamp.as_bytes(), u64::try_from(offset)?)?)
}

/// A `kelson` of the next cluster version, built now if it is missing. That is a second build of
/// the kernel, so tests that use it belong to the slow suite `upgrade`.
///
/// # Errors
/// When it cannot be built.
pub fn faulty_kelson() -> Result<PathBuf> {
    let path = folder()?.join("kelson-faults");
    if !path.is_file() {
        build_faulty_kelson()?;
    }
    Ok(path)
}

/// Builds it again, beside the others.
///
/// # Errors
/// When it cannot be built.
pub fn build_faulty_kelson() -> Result<()> {
    let folder = folder()?;
    // Several tests may want it at the same time.
    let lock = std::fs::File::create(folder.join("kelson-faults.lock"))?;
    lock.lock()?;
    // cargo puts it in the place of the ordinary one, which other tests start.
    let (ordinary, aside) = (folder.join("kelson"), folder.join("kelson-aside"));
    let is_there = ordinary.is_file();
    if is_there {
        let _ = std::fs::remove_file(&aside);
        std::fs::hard_link(&ordinary, &aside)?;
    }
    // With all others, for which what it is made from was built already: by itself it would get
    // other features of some libraries, and these would be built once more.
    let built = build(&[
        "--workspace",
        "--bin=kelson",
        "--bin=example-http",
        "--features",
        "kelson/faults",
        // It is built again for the feature, and optimising it takes minutes that no test wins
        // back.
        "--config",
        "profile.dev.package.kelson-state.opt-level=0",
        "--config",
        "profile.dev.package.kelson-scheduling.opt-level=0",
    ]);
    // A binary that may be running is not overwritten, and an identical one stays, since its
    // processes restart it by its path.
    let (fresh, faulty) = (
        folder.join("kelson-faults.new"),
        folder.join("kelson-faults"),
    );
    let copied = built.and_then(|()| Ok(std::fs::copy(&ordinary, &fresh)?));
    if is_there {
        std::fs::rename(&aside, &ordinary)?;
    }
    copied?;
    let is_known = std::fs::read(&faulty)
        .is_ok_and(|known| std::fs::read(&fresh).is_ok_and(|new| new == known));
    if is_known {
        std::fs::remove_file(&fresh)?;
    } else {
        std::fs::rename(&fresh, &faulty)?;
    }
    Ok(())
}

/// The cargo that runs this program, without the variables that describe this package: the build
/// script of ring watches them, and all its dependents would be rebuilt.
pub fn cargo() -> Command {
    outside_cargo(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A program without the variables that cargo has set for this one.
#[must_use]
pub fn outside_cargo(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let is = |begin: &&str| name.as_encoded_bytes().starts_with(begin.as_bytes());
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(is) {
            command.env_remove(name);
        }
    }
    command
}

/// Builds, from a source in C, what answers a program in place of the system where `LD_PRELOAD`
/// names it.
///
/// # Errors
/// When there is no C compiler, or it refuses the source.
pub fn build_preload(folder: &Path, name: &str, source: &str) -> Result<PathBuf> {
    let library = folder.join(format!("{name}.so"));
    let text = folder.join(format!("{name}.c"));
    std::fs::write(&text, source)?;
    let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
    let mut command = Command::new(compiler);
    command.args(["-shared", "-fPIC", "-o"]);
    let output = command.arg(&library).arg(&text).output();
    let output = output.context("a C compiler is needed")?;
    if !output.status.success() {
        bail!("{name}.c: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(library)
}

/// The example HTTP server, built now if it has not been.
///
/// # Errors
/// When it cannot be built.
pub fn example_http() -> Result<PathBuf> {
    find("example-http", "kelson-example-http")
}

/// The folder of all built programs (`target/debug`).
///
/// # Errors
/// This program is not in cargo's target directory.
pub fn folder() -> Result<PathBuf> {
    let here = std::env::current_exe().context("cannot find the path of this binary")?;
    let folder = here.parent().context("this program stands in no folder")?;
    let folder = if folder.file_name().is_some_and(|name| name == "deps") {
        folder.parent()
    } else {
        Some(folder)
    };
    Ok(folder
        .context("this program stands in no target directory")?
        .to_owned())
}

/// `PATH` with that folder in front: manifests name the example programs without a path.
///
/// # Errors
/// As [`folder`].
pub fn path() -> Result<OsString> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let all = [folder()?]
        .into_iter()
        .chain(std::env::split_paths(&inherited));
    std::env::join_paths(all).context("PATH cannot be joined")
}

/// The same, with the tools of a language of schedulers in front; `None`, after printing why, where
/// they could not be had.
///
/// # Errors
/// As [`Package::find`].
pub fn path_for(language: &str) -> Result<Option<OsString>> {
    let (package, programs) = match language {
        "rust" => return path().map(Some),
        "js" | "ts" => ("npm", "node_modules/.bin"),
        _ => ("pypi", "bin"),
    };
    let Some(package) = Package::find(package)? else {
        return Ok(None);
    };
    let mut all = vec![package.file(programs)];
    all.extend(std::env::split_paths(&path()?));
    Ok(Some(std::env::join_paths(all)?))
}

/// The folder of the workspace, which holds `target`.
///
/// # Errors
/// When this program does not stand below a workspace.
pub fn workspace() -> Result<PathBuf> {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    Ok(here
        .ancestors()
        .nth(2)
        .context("the test support stands in no workspace")?
        .to_owned())
}

/// A server of the distribution, unpacked and not installed.
#[derive(Debug, Clone)]
pub struct Package {
    root: PathBuf,
}

impl Package {
    /// The package `name` (`redis-server`, `nginx`), which `cargo xtask prepare` puts under
    /// `target/test-packages`; `None`, after printing why, where it could not be had.
    ///
    /// # Errors
    /// When the workspace cannot be found.
    pub fn find(name: &str) -> Result<Option<Package>> {
        let packages = workspace()?.join("target/test-packages");
        let root = packages.join(name);
        if root.join("unpacked").is_file() {
            return Ok(Some(Package { root }));
        }
        let reason = std::fs::read_to_string(packages.join(format!("{name}.reason")))
            .unwrap_or_else(|_| "it was not set up; run `cargo xtask prepare`".into());
        crate::skip(format!("the package {name} is missing: {}", reason.trim()));
        Ok(None)
    }

    /// The path of one of its files, such as `usr/bin/redis-server`.
    #[must_use]
    pub fn file(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// What `LD_LIBRARY_PATH` must be for its programs.
    #[must_use]
    pub fn library_path(&self) -> String {
        let mut folders: Vec<String> = ["usr/lib", "lib"]
            .iter()
            .filter_map(|folder| std::fs::read_dir(self.root.join(folder)).ok())
            .flatten()
            .filter_map(|entry| Some(entry.ok()?.path().display().to_string()))
            .filter(|path| path.ends_with("-linux-gnu"))
            .collect();
        folders.sort();
        folders.join(":")
    }
}

fn find(program: &str, package: &str) -> Result<PathBuf> {
    let path = folder()?.join(program);
    if path.is_file() {
        return Ok(path);
    }
    build(&["--package", package])
        .with_context(|| format!("{} is not there and cannot be built", path.display()))?;
    if !path.is_file() {
        bail!("cargo built {package}, but {} is not there", path.display());
    }
    Ok(path)
}

fn build(what: &[&str]) -> Result<()> {
    let workspace: PathBuf = workspace()?;
    let output = cargo()
        .arg("build")
        .args(what)
        .current_dir(Path::new(&workspace))
        .output()?;
    if !output.status.success() {
        bail!(
            "cargo build {}: {}",
            what.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}
