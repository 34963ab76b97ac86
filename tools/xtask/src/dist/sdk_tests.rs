//! A scheduler in each language, built against the installed package of its SDK.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::process::Command;

use kelson_testkit::programs;

use super::output::write_checksums;
use super::sdks::pack;
use crate::shell;

#[test]
#[ignore = "slow: cargo xtask test --suite sdk-packages"]
fn slow_sdk_packages_work_when_installed_from_their_files() {
    if !shell::has("mvn") {
        kelson_testkit::skip("Maven is not installed");
        return;
    }
    let root = crate::workspace_root().unwrap();
    let work = tempfile::tempdir().unwrap();
    let output = work.path().join("dist");
    pack(&root, &output).unwrap();
    write_checksums(&output).unwrap();
    // Builds `kelson` if it is missing.
    programs::kelson().unwrap();
    let mut failures = Vec::new();
    for language in ["c", "go", "js", "ts", "python", "java", "rust"] {
        // It reports a skip itself.
        let Some(path) = programs::path_for(language).unwrap() else {
            continue;
        };
        let mut test = Command::new("sh");
        test.arg("tools/packaging/sdk/test.sh")
            .arg(&output)
            .arg(language);
        failures.extend(shell::run(&root, test.env("PATH", path)).err());
    }
    assert!(failures.is_empty(), "{failures:?}");
}
