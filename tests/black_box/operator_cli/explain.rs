//! `kelson explain` and the `completion` alias, which need no cluster.

use kelson_testkit::TestRepo;

use super::support::{check, offline};

#[test]
fn fields_are_explained_offline() {
    let repo = TestRepo::init().unwrap();
    for (line, code, expected) in [
        ("explain Service", 0, "  metadata  <"),
        ("explain services.spec.update", 0, "  maxSurge  <"),
        ("explain service.instances", 0, "default: 1"),
        ("explain cronjob.metadata.name", 0, "; required"),
        (
            "explain Service.ports[0].name",
            0,
            "Service.spec.ports.name",
        ),
        ("explain Job.metadata --recursive", 0, "lifecycle.drift"),
        (
            "explain Service.spec.instanses",
            5,
            "did you mean \"instances\"",
        ),
        ("completion bash", 0, "uncordon"),
    ] {
        check(&offline(&repo), line, code, expected);
    }
}

#[test]
fn error_codes_are_explained_offline() {
    let repo = TestRepo::init().unwrap();
    for (line, code, expected) in [
        ("explain K0102", 0, "K0102: Unknown field\n\nCause: "),
        ("explain k0102", 0, "\nFix: Use the name in the hint."),
        ("explain K0127", 0, "\nManual: docs/gitops/secrets.md\n"),
        ("explain k0318 -o json", 0, "\"title\": \"No leader\""),
        ("explain K9999", 5, "unknown error code"),
        ("explain K102", 5, "K and four digits"),
    ] {
        check(&offline(&repo), line, code, expected);
    }
}
