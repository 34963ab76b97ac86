//! `cargo xtask test`: everything a change must pass, on a machine that has rustup, git and a C
//! compiler.

use std::panic::resume_unwind;
use std::path::Path;

use anyhow::Result;
use kelson_testkit::programs;

use crate::{packages, setup, shell};

/// Sets up what is missing, builds the programs that tests start, and runs all tests (or those that
/// match the filters).
pub(crate) fn run(root: &Path, filters: &[&str]) -> Result<()> {
    setup::ensure_tools(root)?;
    // All tests, and the programs that they start as processes: built together, so that both are
    // made from the same dependencies, and nothing is built twice.
    let all = ["test", "--workspace", "--no-run"];
    shell::run(root, shell::cargo().args(all))?;
    // Its crates wait for each other, which leaves a processor for unpacking.
    std::thread::scope(|scope| {
        let fetching = scope.spawn(|| packages::ensure_all(root));
        let built = programs::build_faulty_kelson();
        built.and(fetching.join().unwrap_or_else(|why| resume_unwind(why)))
    })?;
    // It has the schedulers in the box compiled, which the first tests would all do side by side.
    // Should it fail, it does so again among the others.
    let first = ["test", "--quiet", "--workspace", "--test", "clusters"];
    let _is_compiled = shell::run(root, shell::cargo().args(first).arg("the_box_says_of_each"));
    if has_nextest(root) {
        shell::run(
            root,
            shell::cargo()
                .args(["nextest", "run", "--workspace", "--no-fail-fast"])
                .args(filters),
        )?;
        // nextest runs no examples. Not those of the SDK alone: by itself it would be built
        // again, with other features of its libraries.
        if filters.is_empty() {
            shell::run(
                root,
                shell::cargo().args(["test", "--quiet", "--workspace", "--doc"]),
            )?;
            // Nor does it say why it leaves a test out. This runs none, and does.
            let left_out = ["--test", "black_box", "upgrade_three_members"];
            shell::run(
                root,
                shell::cargo().args(["test", "--workspace"]).args(left_out),
            )?;
        }
        return Ok(());
    }
    eprintln!("cargo-nextest is not installed: cargo test does it too, a little slower");
    shell::run(
        root,
        shell::cargo()
            .args(["test", "--workspace", "--no-fail-fast"])
            .args(filters),
    )
}

fn has_nextest(root: &Path) -> bool {
    shell::output(root, shell::cargo().args(["nextest", "--version"])).is_ok()
}
