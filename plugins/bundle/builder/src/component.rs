//! Compiles a package to a core module with cargo, and wraps it as a component with wit-component.

use std::path::{Path, PathBuf};

use wit_component::ComponentEncoder;

const TARGET: &str = "wasm32-unknown-unknown";

/// Why a component could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The toolchain lacks the guests' target.
    #[error(
        "the target {TARGET} is not installed: run `rustup target add {TARGET}` and build again"
    )]
    TargetMissing,
    /// The package does not compile.
    #[error("cargo could not build {package}:\n{output}")]
    Cargo {
        /// The package.
        package: String,
        /// Cargo's error output.
        output: String,
    },
    /// The module does not match the scheduler API.
    #[error("cannot convert {package} to a component: {message}")]
    Encode {
        /// The package.
        package: String,
        /// The encoder's error.
        message: String,
    },
    /// A file or program could not be used.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        /// Why it failed.
        source: std::io::Error,
    },
}

/// Builds packages of the workspace at `workspace` into components, and returns their paths.
///
/// `guests` is the nested target directory, conventionally `<target>/guests`. A component is
/// written to `<guests>/components/<package>.wasm`. If nothing has changed, this costs one no-op
/// cargo run. Concurrent builds are serialized by cargo's lock.
///
/// # Errors
/// The target is missing, or a package does not compile or is not a scheduler.
pub fn build_components(
    workspace: &Path,
    guests: &Path,
    packages: &[&str],
) -> Result<Vec<PathBuf>, BuildError> {
    compile(workspace, guests, packages)?;
    packages.iter().map(|it| wrap(guests, it)).collect()
}

/// Compiles packages, which may be glob patterns, to core modules in one cargo run.
fn compile(workspace: &Path, guests: &Path, packages: &[&str]) -> Result<(), BuildError> {
    let output = crate::cargo::command(workspace)
        .args([
            "build",
            "--locked",
            "--quiet",
            "--profile",
            "guest",
            "--target",
            TARGET,
        ])
        .args(["--lib", "--examples"])
        // Without the SDK, libraries would have other features, and be built once more.
        .args(["--package", "kelson-sdk"])
        .args(packages.iter().flat_map(|it| ["--package", it]))
        .arg("--target-dir")
        .arg(guests)
        .output()
        .map_err(|source| BuildError::Io {
            what: "cannot run cargo".to_owned(),
            source,
        })?;
    if !output.status.success() {
        let output = String::from_utf8_lossy(&output.stderr).into_owned();
        let is_target_missing = output.contains("target may not be installed")
            || output.contains("can't find crate for `core`");
        return Err(if is_target_missing {
            BuildError::TargetMissing
        } else {
            BuildError::Cargo {
                package: packages.join(", "),
                output,
            }
        });
    }
    Ok(())
}

/// Turns the compiled module of a package, or of an example, into a component.
fn wrap(guests: &Path, package: &str) -> Result<PathBuf, BuildError> {
    let file = format!("{}.wasm", package.replace('-', "_"));
    let output = guests.join(TARGET).join("guest");
    let example = output.join("examples").join(&file);
    let module = if example.exists() {
        example
    } else {
        output.join(file)
    };
    let module = std::fs::read(&module).map_err(|source| BuildError::Io {
        what: format!("cannot read {}", module.display()),
        source,
    })?;
    let component = encode(&module).map_err(|message| BuildError::Encode {
        package: package.to_owned(),
        message,
    })?;
    write(&guests.join("components"), package, &component)
}

/// The component of a package of this workspace, or of an example in `tests/components`. Under
/// nextest, where each test is a process, only the first test of a run invokes cargo.
///
/// # Errors
/// As [`build_components`].
pub fn test_component(package: &str) -> Result<Vec<u8>, BuildError> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let workspace = here.ancestors().nth(3).unwrap_or(here);
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let guests = workspace
        .join(target.unwrap_or("target".into()))
        .join("guests");
    let built = guests.join(format!("components/{package}.wasm"));
    let (run, last) = (
        std::env::var("NEXTEST_RUN_ID").ok(),
        built.with_extension("run"),
    );
    if run.is_none() || run != std::fs::read_to_string(&last).ok() {
        // The first test builds the guests of all tests, in parallel.
        let other = (!package.starts_with("kelson-test-")).then_some(package);
        let packages = Vec::from_iter(other.into_iter().chain(["kelson-test-*"]));
        compile(workspace, &guests, &packages)?;
        wrap(&guests, package)?;
        // If this write fails, the next test just runs cargo again.
        let _is_recorded = run.map(|run| std::fs::write(last, run));
    }
    std::fs::read(&built).map_err(|source| BuildError::Io {
        what: format!("cannot read {}", built.display()),
        source,
    })
}

fn encode(module: &[u8]) -> Result<Vec<u8>, String> {
    ComponentEncoder::default()
        .validate(true)
        .module(module)
        .and_then(|mut encoder| encoder.encode())
        .map_err(|error| format!("{error:#}"))
}

/// Writes the component unless the file is unchanged, so that its modification time triggers no
/// rebuild.
fn write(directory: &Path, package: &str, component: &[u8]) -> Result<PathBuf, BuildError> {
    let path = directory.join(format!("{package}.wasm"));
    if std::fs::read(&path).is_ok_and(|existing| existing == component) {
        return Ok(path);
    }
    let part = directory.join(format!(".{package}.{}", std::process::id()));
    let done = std::fs::create_dir_all(directory)
        .and_then(|()| std::fs::write(&part, component))
        .and_then(|()| std::fs::rename(&part, &path));
    match done {
        Ok(()) => Ok(path),
        Err(source) => Err(BuildError::Io {
            what: format!("cannot write {}", path.display()),
            source,
        }),
    }
}
