//! Whose signatures count, on which commits.

use std::process::Command;

use kelson_model::declared::{Verify, VerifyMode};
use kelson_model::id::Revision;
use kelson_reconciler::remote::{Remote, Verified, check_verify};
use kelson_reconciler_core::manifest::{PublicKey, SignedCommit};
use proptest::prelude::*;

use crate::forge::ssh_key;
use crate::origin::{Origin, git_at, member_result, run};

fn asking(mode: VerifyMode, signers: &[&str]) -> Verify {
    let signers = signers.iter().map(|it| (*it).to_owned()).collect();
    Verify { mode, signers }
}

fn signed(origin: &Origin, key: &str, subcommand: &str) -> Revision {
    let key = origin.path(key);
    let options = format!("-c gpg.format=ssh -c user.signingKey={}", key.display());
    origin.git(&format!("{options} {subcommand} -S -m signed"));
    origin.head()
}

const COMMIT: &str = "commit --allow-empty";

/// The same commit with another message, and the signature that it had.
fn forged(origin: &Origin) -> Revision {
    let text = origin.git("cat-file commit HEAD") + " and more\n";
    let id = origin.git_with("hash-object -t commit -w --stdin", text.as_bytes());
    origin.git(&format!("update-ref refs/heads/main {id}"));
    origin.head()
}

async fn verdict(remote: &Remote, verify: &Verify, since: Option<&Revision>) -> Verified {
    let revision = remote.fetch().await.unwrap().revision;
    remote.verify(verify, &revision, since).await.unwrap()
}

fn not(commit: &Revision, why: &str) -> Verified {
    Verified::Not(format!("commit {} {why}", commit.short()))
}

const UNKNOWN_SIGNER: &str = "is signed with a key that is not among the signers";
const BROKEN: &str = "has an invalid signature";

#[tokio::test]
async fn only_the_ssh_keys_of_the_source_count() {
    let origin = Origin::new();
    let [ada, bob, _] = ["ada", "bob", "eve"].map(|name| ssh_key(&origin, name));
    let remote = origin.open(&origin.by_file()).await;
    let head = asking(VerifyMode::Head, &[&ada, &bob]);
    let plain = origin.commit("1");
    let off = Verify::default();
    assert_eq!(verdict(&remote, &off, None).await, Verified::Off);
    for verify in [&head, &asking(VerifyMode::Warn, &[&ada])] {
        let found = verdict(&remote, verify, None).await;
        assert_eq!(found, not(&plain, "is not signed"));
    }
    let eves = signed(&origin, "eve", COMMIT);
    assert_eq!(
        verdict(&remote, &head, None).await,
        not(&eves, UNKNOWN_SIGNER)
    );
    let bobs = signed(&origin, "bob", COMMIT);
    let found = verdict(&remote, &head, Some(&plain)).await;
    assert_eq!(found, Verified::By("bob".to_owned()));
    for fewer in [&[&*ada][..], &[]] {
        let found = verdict(&remote, &asking(VerifyMode::Head, fewer), None).await;
        assert_eq!(found, not(&bobs, UNKNOWN_SIGNER));
    }
    let forged = forged(&origin);
    assert_eq!(verdict(&remote, &head, None).await, not(&forged, BROKEN));
}

#[tokio::test]
async fn strict_checks_every_commit_since_the_last_verified_one_also_behind_a_merge() {
    let origin = Origin::new();
    let strict = asking(VerifyMode::Strict, &[&ssh_key(&origin, "ada")]);
    let by_ada = Verified::By("ada".to_owned());
    let remote = origin.open(&origin.by_file()).await;
    let before = origin.commit("1");
    let applied = signed(&origin, "ada", COMMIT);
    assert_eq!(verdict(&remote, &strict, None).await, by_ada);
    signed(&origin, "ada", COMMIT);
    assert_eq!(verdict(&remote, &strict, Some(&applied)).await, by_ada);

    origin.git("checkout -b side");
    let (smuggled, _) = (origin.commit("2"), origin.commit("3"));
    origin.git("checkout main");
    signed(&origin, "ada", "merge --no-ff side");
    let found = verdict(&remote, &strict, Some(&applied)).await;
    assert_eq!(found, not(&smuggled, "is not signed"));

    let unknown = Revision::from_bytes(&[7; 20]);
    let why = "commit 0707070, the last that was verified, is not in the repository";
    let found = verdict(&remote, &strict, Some(&unknown)).await;
    assert_eq!(found, Verified::Not(why.to_owned()));
    let back = remote.verify(&strict, &before, Some(&applied)).await;
    assert_eq!(back, Ok(not(&before, "is not signed")));
}

#[tokio::test]
async fn a_member_without_ssh_keygen_verifies_nothing_and_reports_that() {
    let origin = Origin::new();
    let head = asking(VerifyMode::Head, &[&ssh_key(&origin, "ada")]);
    signed(&origin, "ada", COMMIT);
    let mut member = origin.member(&origin.by_file(), &head);
    let reported = member_result(member.env("PATH", origin.git("--exec-path"))).await;
    let end = "cannot be verified: `ssh-keygen` is not installed on this member\"))";
    assert!(
        reported.starts_with("Ok(Not(") && reported.ends_with(end),
        "{reported}"
    );
}

/// A keyring of a person, whose agent ends with it.
struct Person(std::path::PathBuf);

impl Person {
    fn gpg(&self, line: &str, input: &str) -> String {
        let mut gpg = Command::new("gpg");
        gpg.env("GNUPGHOME", &self.0).arg("--batch");
        run(gpg.args(line.split(' ')), input.as_bytes())
    }
}

impl Drop for Person {
    fn drop(&mut self) {
        let mut gpgconf = Command::new("gpgconf");
        let gpgconf = gpgconf.env("GNUPGHOME", &self.0);
        let _ = gpgconf.args(["--kill", "gpg-agent"]).status();
    }
}

#[tokio::test]
async fn only_the_openpgp_keys_of_the_source_count_and_none_that_is_revoked() {
    if Command::new("gpg").arg("--version").output().is_err() {
        return kelson_testkit::skip("there is no gpg");
    }
    let origin = Origin::new();
    let person = Person(origin.path("gnupg"));
    std::fs::create_dir(&person.0).unwrap();
    let [ada, bob] = ["ada", "bob"].map(|name| {
        person.gpg(&format!("--passphrase= --quick-gen-key {name} ed25519"), "");
        person.gpg(&format!("--export --armor {name}"), "")
    });
    let mut git = git_at(&origin.path("shop"));
    git.env("GNUPGHOME", &person.0).args(COMMIT.split(' '));
    run(git.args(["-Sada", "-m", "signed"]), b"");
    let adas = origin.head();
    let remote = origin.open(&origin.by_file()).await;
    let head = asking(VerifyMode::Head, &[&bob, &ada]);
    assert_eq!(check_verify(&head), []);
    let found = verdict(&remote, &head, None).await;
    assert_eq!(found, Verified::By("ada".to_owned()));

    // The member's own keyring has her key.
    let mut member = origin.member(&origin.by_file(), &asking(VerifyMode::Head, &[&bob]));
    let reported = member_result(member.env("GNUPGHOME", &person.0)).await;
    assert!(reported.contains(UNKNOWN_SIGNER), "{reported}");

    for file in std::fs::read_dir(person.0.join("openpgp-revocs.d")).unwrap() {
        let revocation = std::fs::read_to_string(file.unwrap().path()).unwrap();
        person.gpg("--import", &revocation.replace(":-----", "-----"));
    }
    let revoked = asking(VerifyMode::Head, &[&person.gpg("--export --armor ada", "")]);
    let found = verdict(&remote, &revoked, None).await;
    assert_eq!(found, not(&adas, "is signed with a key that is revoked"));
    let forged = forged(&origin);
    assert_eq!(verdict(&remote, &head, None).await, not(&forged, BROKEN));
}

#[test]
fn an_invalid_public_key_is_an_error_that_does_not_quote_it() {
    for signers in [
        &[][..],
        &["ada@example.org"],
        &["* cert-authority ssh-ed25519 AAAAcanary"],
        &["ssh-ed25519 AAAA x\n* ssh-ed25519 AAAAcanary"],
        &["-----BEGIN OPENSSH PRIVATE KEY-----\ncanary"],
    ] {
        let found = check_verify(&asking(VerifyMode::Strict, signers));
        assert!(found.len() == 1 && !format!("{found:?}").contains("canary"));
    }
}

#[test]
fn a_signature_counts_in_its_own_place_only() {
    let parsed = |text: &str| SignedCommit::parse(text.as_bytes()).map(|it| it.payload);
    let payload = b"tree t\ncommitter c\n\ngpgsig x\n y\n".to_vec();
    let good = "tree t\ncommitter c\ngpgsig a\n \n b\n\ngpgsig x\n y\n";
    assert_eq!(parsed(good), Some(payload));
    for bad in [
        "tree t\ncommitter c\n\ngpgsig a\n",
        "tree t\ngpgsig a\nparent p\ncommitter c\n\n",
        "tree t\ncommitter c\ngpgsig a\ngpgsig b\n\n",
    ] {
        assert_eq!(parsed(bad), None, "{bad}");
    }
}

proptest! {
    #[test]
    fn a_signer_is_one_key_and_no_more(
        text in "(ssh-ed25519 AAAA|ssh-|)(ssh-rsa| |AAAA|[\n\r\t\",*=é]|cert-authority){0,8}",
    ) {
        if let Some(PublicKey::Ssh { key, name }) = PublicKey::parse(&text) {
            prop_assert_eq!(key.split(char::is_whitespace).count(), 2);
            prop_assert!(!key.contains(['"', ',', '*']) && !name.contains(char::is_control));
        }
    }

    #[test]
    fn a_signature_must_cover_the_whole_commit(
        text in "(committer c\n)?(gpgsig S\n| S\n|parent p\n|gpgsig-sha256 x\n|\n|m){0,8}",
    ) {
        if let Some(SignedCommit { payload, signature }) = SignedCommit::parse(text.as_bytes()) {
            let signature = String::from_utf8(signature).unwrap();
            let header = format!("gpgsig {}\n", signature.trim_end().replace('\n', "\n "));
            let rest = text.replacen(&format!("\n{header}"), "\n", 1);
            prop_assert_eq!(rest.into_bytes(), payload);
        }
    }
}
