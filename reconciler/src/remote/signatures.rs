//! Verifies that commits are signed by a trusted key.
//!
//! `ssh-keygen` and `gpg` run in a temporary directory that has only the Source's keys. git only
//! supplies the commits, so none of its settings affects the result.

use std::path::Path;

use kelson_model::declared::{Verify, VerifyMode};
use kelson_model::id::Revision;
use kelson_model::quantity::Millis;
use kelson_reconciler_core::manifest::{PublicKey, SignedCommit};
use tempfile::TempDir;

use super::error::RemoteError;
use super::mirror::GitMirror;
use super::subprocess::{ProcessOutput, Subprocess};

/// Maximum number of commits that `strict` verifies for one revision.
const MAX_COMMITS: usize = 1_000;
const VERIFY_TIMEOUT: Millis = Millis(30_000);
const UNKNOWN_SIGNER: &str = "is signed with a key that is not among the signers";
const INVALID_SIGNATURE: &str = "has an invalid signature";

/// The result of verifying a revision's signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verified {
    /// Verification is disabled.
    Off,
    /// They are valid. Holds the display name of the revision's signer.
    By(String),
    /// Verification failed. The message names the oldest failing commit and the reason.
    Not(String),
}

/// A commit's signer, or a reason that continues a sentence about the commit.
type SignerResult = Result<String, &'static str>;

/// Returns the result and whether it can be cached.
pub(super) async fn verify_commits(
    mirror: &GitMirror,
    verify: &Verify,
    revision: &Revision,
    since: Option<&Revision>,
) -> Result<(Verified, bool), RemoteError> {
    let since = match verify.mode {
        VerifyMode::Off => return Ok((Verified::Off, true)),
        VerifyMode::Warn | VerifyMode::Head => None,
        VerifyMode::Strict => since,
    };
    if !mirror.has(revision).await? {
        return Err(RemoteError::NoSuchCommit(revision.clone()));
    }
    let mut commits = Vec::new();
    if let Some(since) = since {
        let last = since.short();
        if !mirror.has(since).await? {
            let why =
                format!("commit {last}, the last that was verified, is not in the repository");
            return Ok((Verified::Not(why), false));
        }
        commits = between(mirror, since, revision).await?;
        if commits.len() > MAX_COMMITS {
            let why =
                format!("more than {MAX_COMMITS} commits since {last} are too many to verify");
            return Ok((Verified::Not(why), true));
        }
    }
    // Verify the revision even if it is not new, so that a rollback can reach only signed commits.
    commits.retain(|commit| commit != revision);
    commits.push(revision.clone());

    let mut keyring = Keyring::new(&verify.signers)?;
    let mut signer = String::new();
    for commit in commits {
        let read = mirror.git().args(["cat-file", "commit", commit.as_str()]);
        let not = |why: &str| Verified::Not(format!("commit {} {why}", commit.short()));
        match keyring.verify(&GitMirror::output_of(read).await?).await {
            Ok(Ok(name)) => signer = name,
            Ok(Err(why)) => return Ok((not(why), true)),
            Err(error @ RemoteError::NoProgram(_)) => {
                return Ok((not(&format!("cannot be verified: {error}")), false));
            }
            Err(error) => return Err(error),
        }
    }
    Ok((Verified::By(signer), true))
}

/// The commits in `since..revision`, parents first, up to one more than the limit.
async fn between(
    mirror: &GitMirror,
    since: &Revision,
    revision: &Revision,
) -> Result<Vec<Revision>, RemoteError> {
    let max_count = format!("--max-count={}", MAX_COMMITS + 1);
    let range = format!("{since}..{revision}");
    let list = ["rev-list", "--topo-order", "--reverse", &max_count, &range];
    let listed = GitMirror::output_of(mirror.git().args(list)).await?;
    let listed = String::from_utf8_lossy(&listed);
    let commits: Result<_, _> = listed.lines().map(str::parse).collect();
    commits.map_err(|_| {
        RemoteError::Local("unexpected output from git when listing commits".to_owned())
    })
}

/// A source's signer keys, stored where `ssh-keygen` and `gpg` can read them.
struct Keyring {
    directory: TempDir,
    /// Display names, indexed by the numeric principals in the `signers` file.
    ssh_names: Vec<String>,
    /// The keys that are not yet imported into gpg.
    open_pgp: Vec<String>,
    has_open_pgp: bool,
}

impl Keyring {
    fn new(signers: &[String]) -> Result<Self, RemoteError> {
        let directory = tempfile::tempdir().map_err(|error| write_error(&error))?;
        let (mut ssh_names, mut open_pgp, mut lines) = (Vec::new(), Vec::new(), String::new());
        for signer in signers.iter().filter_map(|text| PublicKey::parse(text)) {
            match signer {
                PublicKey::Ssh { key, name } => {
                    lines.push_str(&format!("{} {key}\n", ssh_names.len()));
                    ssh_names.push(name);
                }
                PublicKey::OpenPgp(block) => open_pgp.push(block),
            }
        }
        write(directory.path(), "signers", lines.as_bytes())?;
        Ok(Self {
            directory,
            ssh_names,
            has_open_pgp: !open_pgp.is_empty(),
            open_pgp,
        })
    }

    async fn verify(&mut self, commit: &[u8]) -> Result<SignerResult, RemoteError> {
        let Some(SignedCommit { payload, signature }) = SignedCommit::parse(commit) else {
            return Ok(Err("is not signed"));
        };
        write(self.directory.path(), "signature", &signature)?;
        if signature.starts_with(b"-----BEGIN SSH SIGNATURE-----") {
            self.verify_ssh(payload).await
        } else if signature.starts_with(b"-----BEGIN PGP SIGNATURE-----") {
            self.verify_open_pgp(payload).await
        } else {
            Ok(Err("has a signature that is neither SSH nor OpenPGP"))
        }
    }

    async fn verify_ssh(&self, payload: Vec<u8>) -> Result<SignerResult, RemoteError> {
        let keygen = |operation| {
            let program = Subprocess::new("ssh-keygen", self.directory.path());
            program.args(["-Y", operation, "-f", "signers", "-s", "signature"])
        };
        let found = check(keygen("find-principals")).await?.text();
        let number = found.lines().next().unwrap_or_default();
        let name = number
            .parse()
            .ok()
            .and_then(|it: usize| self.ssh_names.get(it));
        let Some(name) = name else {
            return Ok(Err(UNKNOWN_SIGNER));
        };
        let verify = keygen("verify").args(["-n", "git", "-I", number]);
        let is_valid = check(verify.input(payload)).await?.is_ok;
        Ok(is_valid.then(|| name.clone()).ok_or(INVALID_SIGNATURE))
    }

    async fn verify_open_pgp(&mut self, payload: Vec<u8>) -> Result<SignerResult, RemoteError> {
        if !self.has_open_pgp {
            return Ok(Err(UNKNOWN_SIGNER));
        }
        // Import them separately, so that an invalid key is ignored without affecting the others.
        for block in std::mem::take(&mut self.open_pgp) {
            check(self.gpg().args(["--import"]).input(block)).await?;
        }
        let verify = ["--status-fd=1", "--verify", "signature", "-"];
        let output = check(self.gpg().args(verify).input(payload)).await?;
        // Parse gpg's machine-readable status, because it also exits with 0 for a revoked key.
        let status = output.text();
        let status_of = |word: &str| {
            let beginning = format!("[GNUPG:] {word} ");
            let mut lines = status.lines();
            lines.find_map(|line| line.strip_prefix(&beginning).map(str::to_owned))
        };
        let failures = [
            ("NO_PUBKEY", UNKNOWN_SIGNER),
            ("REVKEYSIG", "is signed with a key that is revoked"),
            ("EXPKEYSIG", "is signed with a key that has expired"),
            ("EXPSIG", "has a signature that has expired"),
        ];
        if let Some((_, why)) = failures.iter().find(|(word, _)| status_of(word).is_some()) {
            return Ok(Err(why));
        }
        let good = status_of("GOODSIG").filter(|_| output.is_ok && status_of("VALIDSIG").is_some());
        let name = good.map(|good| {
            let (_key, name) = good.split_once(' ').unwrap_or(("", &good));
            name.chars().filter(|c| !c.is_control()).take(80).collect()
        });
        Ok(name.ok_or(INVALID_SIGNATURE))
    }

    fn gpg(&self) -> Subprocess {
        Subprocess::new("gpg", self.directory.path())
            .env("GNUPGHOME", self.directory.path())
            .args(["--batch", "--no-tty", "--no-options", "--no-autostart"])
            .args(["--no-auto-key-retrieve", "--trust-model=always"])
            .args(["--weak-digest=SHA1"])
    }
}

async fn check(program: Subprocess) -> Result<ProcessOutput, RemoteError> {
    program.run("checking a signature", VERIFY_TIMEOUT).await
}

fn write(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
    std::fs::write(directory.join(name), bytes).map_err(|error| write_error(&error))
}

/// Omits the path, which differs on each attempt.
fn write_error(error: &std::io::Error) -> RemoteError {
    let kind = error.kind();
    RemoteError::Local(format!("cannot write to the temporary directory: {kind}"))
}
