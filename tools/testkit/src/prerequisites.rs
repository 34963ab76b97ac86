//! Reports tests that cannot run on this machine.

use std::fs::File;
use std::io::Write as _;

/// The variable that names a file in which skipped tests are listed, one per line.
pub const SKIP_LOG: &str = "KELSON_SKIP_LOG";

/// Whether this is a CI run, in which every prerequisite must be present.
#[must_use]
pub fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|ci| ci == "true")
}

/// Records that the current test lacks a prerequisite. The caller then returns.
///
/// # Panics
/// In CI, and when the skip cannot be recorded.
#[track_caller]
pub fn skip(reason: impl std::fmt::Display) {
    assert!(!is_ci(), "a prerequisite is missing in CI: {reason}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let line = format!("SKIPPED {test}: {reason}").replace('\n', " ") + "\n";
    let recorded = match std::env::var_os(SKIP_LOG) {
        Some(path) => (File::options().append(true).create(true).open(path))
            .and_then(|mut file| file.write_all(line.as_bytes())),
        // The test harness hides `eprintln!` of a passing test, but not a direct write.
        None => std::io::stderr().write_all(line.as_bytes()),
    };
    assert!(recorded.is_ok(), "{line}{recorded:?}");
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_skip_is_visible_locally_and_fails_in_ci() {
        if std::env::var_os("KELSON_SKIPPING_CHILD").is_some() {
            return skip("no gpg");
        }
        let name = "prerequisites::tests::a_skip_is_visible_locally_and_fails_in_ci";
        let run = |ci: &str| {
            let mut child = crate::command(std::env::current_exe().unwrap());
            child.args(["--exact", name]).env_remove(SKIP_LOG);
            child
                .env("KELSON_SKIPPING_CHILD", "1")
                .env("CI", ci)
                .output()
                .unwrap()
        };
        let local = run("");
        assert!(local.status.success());
        assert_eq!(
            String::from_utf8(local.stderr).unwrap(),
            format!("SKIPPED {name}: no gpg\n")
        );
        assert!(!run("true").status.success());
    }
}
