//! Builds the first-party schedulers and copies them to where `lib.rs` embeds them from.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use kelson_plugins_builder::build_components;

/// The built-in schedulers: each framework's name and the package of its component.
const SCHEDULERS: [(&str, &str); 4] = [
    ("service", "kelson-plugin-service"),
    ("batch", "kelson-plugin-batch"),
    ("daemon", "kelson-plugin-daemon"),
    ("stateful", "kelson-plugin-stateful"),
];
/// The scheduler of the package `spark-scheduler`. No cluster loads it by default.
const SPARK: &str = "kelson-plugin-spark";
/// The inputs whose changes trigger a rebuild.
const SOURCES: [&str; 15] = [
    "sdk/rust/generated",
    "sdk/rust/src",
    "sdk/rust/Cargo.toml",
    "plugins/service/src",
    "plugins/service/Cargo.toml",
    "plugins/batch/src",
    "plugins/batch/Cargo.toml",
    "plugins/daemon/src",
    "plugins/daemon/Cargo.toml",
    "plugins/stateful/src",
    "plugins/stateful/Cargo.toml",
    "plugins/spark/src",
    "plugins/spark/Cargo.toml",
    "Cargo.toml",
    "Cargo.lock",
];

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the first-party schedulers could not be built: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let here = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let workspace = here
        .ancestors()
        .nth(2)
        .ok_or("the bundle stands two folders below the workspace")?;
    for source in SOURCES {
        println!(
            "cargo::rerun-if-changed={}",
            workspace.join(source).display()
        );
    }
    // OUT_DIR is `<target>/<profile>/build/<package>/out`, also under `cargo install`.
    let target = out
        .ancestors()
        .nth(4)
        .ok_or("OUT_DIR is in no target directory")?;
    let mut packages = Vec::from(SCHEDULERS.map(|(_, package)| package));
    packages.push(SPARK);
    let mut components = build_components(workspace, &target.join("guests"), &packages)?;
    let spark = components.pop().ok_or("no component was built")?;
    std::fs::copy(spark, out.join("spark.wasm"))?;
    let mut all = "&[\n".to_owned();
    for ((name, _), component) in SCHEDULERS.into_iter().zip(components) {
        let file = out.join(format!("{name}.wasm"));
        std::fs::copy(component, &file)?;
        let description = workspace.join(format!("plugins/{name}/golden/description.json"));
        all.push_str(&format!(
            "    Bundled {{ name: {name:?}, component: include_bytes!({file:?}), description: include_str!({description:?}) }},\n"
        ));
    }
    all.push_str("]\n");
    std::fs::write(out.join("all.rs"), all)?;
    Ok(())
}
