//! Makes a commit on top of a mirrored one, and pushes it.
//!
//! *Guarantees.* A push moves a branch only from the expected commit to its child, or creates it,
//! so it never overwrites another push. The mirror is unchanged: its fetcher finds the commit like
//! any other.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use kelson_model::config::ConfigKind;
use kelson_model::declared::Verify;
use kelson_model::id::Revision;
use kelson_model::quantity::Millis;
use kelson_reconciler_core::manifest::{Location, PublicKey};
use kelson_trust::{Secret, path_of_open};

use super::directories::read_credential;
use super::error::RemoteError;
use super::fetch::Remote;
use super::git_credentials::to_memory_file;
use super::mirror::{GitMirror, Quarantine};
use super::subprocess::Subprocess;
use crate::source::FileMode;

const AUTHOR: &str = "Kelson";
const DEFAULT_EMAIL: &str = "kelson@localhost";
const PUSH_TIMEOUT: Millis = Millis(120_000);
const KEY_TIMEOUT: Millis = Millis(30_000);
const MAX_REASON_CHARS: usize = 200;
/// Lets a local repository accept a push to its checked-out branch, if its working tree is clean.
const UPDATE_WORK_TREE: &str =
    "--receive-pack=git -c receive.denyCurrentBranch=updateInstead receive-pack";

/// A commit that replaces existing files.
pub(crate) struct NewCommit {
    pub(crate) parent: Revision,
    /// The new contents, by path.
    pub(crate) files: BTreeMap<String, (FileMode, Vec<u8>)>,
    pub(crate) message: String,
    /// Whether to sign it with the `commit-key` of the source's credentials.
    pub(crate) is_signed: bool,
}

/// How a remote answered a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Push {
    /// The branch has this commit.
    Done(Revision),
    /// The branch is not where it was expected.
    Stale,
    /// The server's reason. It may also have lost a race.
    Rejected(String),
}

impl Remote {
    /// Pushes a commit to a branch that is at its parent or, with `is_new`, does not exist.
    pub(crate) async fn push(
        &self,
        commit: &NewCommit,
        branch: &str,
        is_new: bool,
    ) -> Result<Push, RemoteError> {
        let objects = self.mirror.quarantine().await?;
        // This also checks that the source may use the credentials that hold the key.
        let access = self.access().await?;
        objects.clear()?;
        let revision = self.write_commit(commit, &objects).await?;
        let expected = if is_new { "" } else { commit.parent.as_str() };
        let is_local = matches!(self.location, Location::File(_));
        let git = objects
            .configure(access.git())
            .args(["push", "--porcelain", "--no-signed", "--no-follow-tags"])
            .args(["--recurse-submodules=no"])
            .args([format!("--force-with-lease=refs/heads/{branch}:{expected}")])
            .args(is_local.then_some(UPDATE_WORK_TREE))
            .args(["--", self.git.url.as_str()])
            .args([format!("{revision}:refs/heads/{branch}")]);
        let output = git.run("pushing to the repository", PUSH_TIMEOUT).await?;
        if output.is_ok {
            return Ok(Push::Done(revision));
        }
        rejection(&output.text()).ok_or_else(|| access.failure(output))
    }

    async fn write_commit(
        &self,
        commit: &NewCommit,
        objects: &Quarantine,
    ) -> Result<Revision, RemoteError> {
        let scratch = tempfile::tempdir().map_err(RemoteError::at(Path::new("TMPDIR")))?;
        let index = scratch.path().join("index");
        let git = || {
            let git = objects.configure(self.mirror.git());
            git.env("GIT_INDEX_FILE", &index)
        };
        let parent = commit.parent.as_str();
        GitMirror::output_of(git().args(["read-tree", parent])).await?;
        for (path, (mode, content)) in &commit.files {
            let store = git().args(["hash-object", "-w", "--stdin"]);
            let blob = object_id(store.input(content.clone())).await?;
            let mode = match mode {
                FileMode::Plain => "100644",
                FileMode::Executable => "100755",
            };
            let entry = format!("{mode},{blob},{path}");
            let update = git().args(["update-index", "--cacheinfo", entry.as_str()]);
            GitMirror::output_of(update).await?;
        }
        let tree = object_id(git().args(["write-tree"])).await?;
        let email = self.credential("commit-email")?;
        let email = email.as_ref().map_or(DEFAULT_EMAIL, Secret::expose);
        let key = self.commit_key()?.filter(|_| commit.is_signed);
        let mut settings = vec![format!("user.name={AUTHOR}"), format!("user.email={email}")];
        if let Some(key) = &key {
            settings.push("gpg.format=ssh".to_owned());
            settings.push(format!("user.signingKey={}", path_of_open(key)));
        }
        let create = git()
            .args(settings.iter().flat_map(|it| ["-c", it.as_str()]))
            .args(["commit-tree", "-p", parent])
            .args(commit.is_signed.then_some("--gpg-sign"))
            .args([tree.as_str()]);
        object_id(create.input(commit.message.clone())).await
    }

    /// Whether the source's credentials have a `commit-key` that is one of these signers.
    pub(crate) async fn can_sign(&self, verify: &Verify) -> Result<bool, RemoteError> {
        let Some(key) = self.commit_key()? else {
            return Ok(false);
        };
        let derive = Subprocess::new("ssh-keygen", self.mirror.path())
            .args(["-y", "-P", "", "-f"])
            .args([path_of_open(&key)]);
        let output = derive.run("reading the commit key", KEY_TIMEOUT).await?;
        let public = |text: &str| match PublicKey::parse(text)? {
            PublicKey::Ssh { key, .. } => Some(key),
            PublicKey::OpenPgp(_) => None,
        };
        let own = public(&output.text()).ok_or_else(|| {
            self.credentials_error("have a `commit-key` that is no SSH key, or has a passphrase")
        })?;
        let mut signers = verify.signers.iter();
        Ok(signers.any(|it| public(it).as_ref() == Some(&own)))
    }

    fn commit_key(&self) -> Result<Option<File>, RemoteError> {
        let key = self.credential("commit-key")?;
        let file = key.map(|it| to_memory_file(it.expose())).transpose();
        file.map_err(|problem| self.credentials_error(&problem))
    }

    /// A field of the source's named credentials.
    fn credential(&self, field: &str) -> Result<Option<Secret>, RemoteError> {
        let Some(name) = &self.git.credentials else {
            return Ok(None);
        };
        let store = &self.home.credentials;
        if let Some(entry) = store.entry(ConfigKind::Git, name) {
            return Ok(entry.get(field).map(Secret::new));
        }
        read_credential(&store.join(name).join(field)).map_err(|error| {
            self.credentials_error(&format!("have an unreadable file `{field}`: {error}"))
        })
    }

    fn credentials_error(&self, problem: &str) -> RemoteError {
        RemoteError::Credentials {
            name: self.git.credentials.clone().unwrap_or_default(),
            problem: problem.to_owned(),
        }
    }
}

/// Runs a git command that prints the ID of an object.
async fn object_id(git: Subprocess) -> Result<Revision, RemoteError> {
    let output = GitMirror::output_of(git).await?;
    let id = String::from_utf8_lossy(&output).trim().parse();
    id.map_err(|_| RemoteError::Local("git printed no object ID".to_owned()))
}

/// Reads a line such as `!<TAB>FROM:TO<TAB>[remote rejected] (REASON)` of `git push --porcelain`.
fn rejection(output: &str) -> Option<Push> {
    let line = output.lines().find(|it| it.starts_with("!\t"))?;
    let summary = line.splitn(3, '\t').nth(2)?;
    if summary.starts_with("[rejected]") {
        return Some(Push::Stale);
    }
    let reason = summary.split_once('(').map_or(summary, |it| it.1);
    let reason = reason.trim_end_matches(')').chars();
    let reason = reason.filter(|it| !it.is_control()).take(MAX_REASON_CHARS);
    Some(Push::Rejected(reason.collect()))
}
