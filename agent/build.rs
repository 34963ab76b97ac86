//! Builds the shim and the init of containers, optimized in every profile, for the agent to embed.

use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What the shim is built from, relative to this package.
const SOURCES: [&str; 6] = [
    "shim/src",
    "shim/Cargo.toml",
    "../crates/atomic-file/src",
    "../crates/task-log/src",
    "../Cargo.toml",
    "../Cargo.lock",
];
/// Wrappers of the outer build. Its flags stay, since they may select a linker or static linking.
const DROPPED: [&str; 4] = [
    "CARGO_INCREMENTAL",
    "RUSTC_WRAPPER",
    "RUSTC_WORKSPACE_WRAPPER",
    "CLIPPY_ARGS",
];

fn main() -> Result<(), Box<dyn Error>> {
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    let (out, triple) = (PathBuf::from(env::var("OUT_DIR")?), env::var("TARGET")?);
    // OUT_DIR is `<target>/<profile>/build/<package>/out`.
    let target = out
        .ancestors()
        .nth(4)
        .ok_or("OUT_DIR is in no target directory")?;
    // The directory and profile of the built-in schedulers, to share their procedural macros.
    let inner = target.join("guests");
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args(["build", "--locked", "--quiet", "--package", "kelson-shim"]);
    cargo.args([
        "--profile",
        "guest",
        "--config",
        "profile.guest.opt-level='z'",
    ]);
    cargo.args(["--message-format", "short", "--target", &triple]);
    cargo.arg("--target-dir").arg(&inner);
    for name in DROPPED {
        cargo.env_remove(name);
    }
    if !cargo.status()?.success() {
        return Err("cannot build the shim".into());
    }
    std::fs::copy(
        inner.join(&triple).join("guest/kelson-shim"),
        out.join("kelson-shim"),
    )?;
    build_init(&out.join("kelson-init"), &triple)
}

/// It is not a Cargo package, because it links only with these options. The file is empty on an
/// architecture that it does not support.
fn build_init(file: &Path, triple: &str) -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=init");
    if !["x86_64", "aarch64"].contains(&&*env::var("CARGO_CFG_TARGET_ARCH")?) {
        return Ok(std::fs::write(file, [])?);
    }
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.args([
        "init/main.rs",
        "--edition=2024",
        "-Dwarnings",
        "--target",
        triple,
    ]);
    rustc.args([
        "-Copt-level=2",
        "-Cpanic=abort",
        "-Cstrip=symbols",
        "-Crelocation-model=static",
    ]);
    rustc.arg("-Clink-args=-nostdlib -static");
    rustc.args(
        triple
            .ends_with("musl")
            .then_some("-Clink-self-contained=no"),
    );
    rustc.args(env::var("RUSTC_LINKER").map(|it| format!("-Clinker={it}")));
    match rustc.arg("-o").arg(file).status()?.success() {
        true => Ok(()),
        false => Err("cannot build the init of containers".into()),
    }
}
