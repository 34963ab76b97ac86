//! Catalogs in git repositories.

use kelson_testkit::skip;
use serde_json::Value;

use super::Fixture;

#[test]
fn a_git_catalog_and_its_signers_are_remembered_for_upgrades() {
    let it = Fixture::new();
    let (cli, catalog, keys) = (it.offline(), &it.catalog, tempfile::tempdir().unwrap());
    let [key, other] = ["key", "other"].map(|name| keys.path().join(name).display().to_string());
    for file in [&key, &other] {
        let mut keygen = std::process::Command::new("ssh-keygen");
        let made = keygen
            .args(["-q", "-t", "ed25519", "-N", "", "-f", file])
            .status();
        if !made.is_ok_and(|it| it.success()) {
            return skip("there is no ssh-keygen");
        }
    }
    let sign = || {
        let setting = format!("user.signingKey={key}");
        catalog
            .git(&[
                "-c",
                "gpg.format=ssh",
                "-c",
                &setting,
                "commit",
                "-q",
                "--amend",
                "--no-edit",
                "-S",
            ])
            .unwrap();
    };
    catalog.commit("first").unwrap();
    sign();
    catalog.git(&["tag", "v1"]).unwrap();
    it.refused(
        &cli,
        "install tiny --profile dev --catalog file://@#v9",
        2,
        "no tag or branch v9",
    );
    it.refused(
        &cli,
        &format!("install tiny --profile dev --catalog file://@ --signer {other}.pub"),
        5,
        "not among the signers",
    );
    it.ok(
        &cli,
        &format!("install tiny --profile dev --catalog file://@#main --signer {key}.pub"),
    );
    it.ok(
        &cli,
        "install tiny --profile dev --name pinned --catalog @#v1",
    );

    catalog
        .commit_edit("tiny/package.yaml", "1.0.0", "1.1.0", "second")
        .unwrap();
    it.refused(&cli, "upgrade tiny", 5, "is not signed");
    it.refused(&cli, "upgrade tiny --catalog file://@", 5, "is not signed");
    it.refused(
        &cli,
        "upgrade tiny --catalog built-in",
        2,
        "cannot be signed",
    );
    it.refused(&cli, "upgrade tiny --unsigned --dry-run", 0, "");
    sign();
    assert_eq!(
        it.json(&cli, "upgrade tiny")["instances"][0]["version"],
        "1.1.0"
    );
    assert_eq!(it.json(&cli, "upgrade pinned")["commit"], Value::Null);
    assert_eq!(
        it.json(&cli, "search TESTS app --catalog file://@")["items"][0]["name"],
        "app"
    );
    assert_eq!(it.json(&cli, "show tiny")["options"][0]["value"], "hello");
}
