//! The steps of a release check.

use crate::suites::SUITES;

/// A command whose result is recorded.
pub(super) struct Step {
    pub(super) name: &'static str,
    /// A program and its arguments, run in the root of the checkout.
    pub(super) command: Vec<&'static str>,
    /// No other step may run meanwhile.
    pub(super) is_exclusive: bool,
}

/// Returns all steps, in the order in which they run.
pub(super) fn all() -> Vec<Step> {
    let xtask = |name, args: &[&'static str]| Step {
        name,
        command: [&["cargo", "xtask"], args].concat(),
        is_exclusive: false,
    };
    let mut steps = vec![Step {
        name: "ci",
        command: vec!["bash", ".ci/run"],
        // It replaces the binaries that the suites run.
        is_exclusive: true,
    }];
    let suites = SUITES.iter().map(|it| it.name);
    steps.extend(suites.map(|it| xtask(it, &["test", "--suite", it])));
    steps.push(xtask("dist", &["dist", "--check"]));
    steps.push(xtask(
        "dist-arm64",
        &["dist", "--arm64", "--no-sdks", "--check"],
    ));
    steps
}
