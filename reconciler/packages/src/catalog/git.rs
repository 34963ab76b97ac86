//! Fetches a catalog from git, with the URL rules and the signature check of a Source.

use std::sync::Arc;

use kelson_model::declared::{Git, Verify, VerifyMode};
use kelson_model::id::Revision;
use kelson_reconciler::remote::{
    Remote, RemoteDirectories, RemoteError, TRACKING_BRANCH, Verified, check_verify,
};
use kelson_reconciler::source::{GitSource, ManifestSource as _};

use super::store::Store;
use crate::error::{Cause, Error};

/// Most files and folders of a catalog.
const MAX_ENTRIES: usize = 200_000;

/// Returns the files of the commit, and its ID. Nothing is read before it is verified.
pub(super) async fn fetch(
    url: &str,
    reference: Option<&str>,
    signers: &[String],
) -> Result<(Store, Revision), Error> {
    let verify = Verify {
        mode: match signers {
            [] => VerifyMode::Off,
            [_, ..] => VerifyMode::Head,
        },
        signers: signers.to_vec(),
    };
    if let Some((_, message, hint)) = check_verify(&verify).into_iter().next() {
        return Err(Error::new(Cause::Request, message, hint));
    }
    let mirror = tempfile::tempdir().map_err(|error| {
        let message = format!("cannot create a temporary directory: {error}");
        Error::new(Cause::Unreadable, message, "")
    })?;
    let home = RemoteDirectories {
        mirrors: mirror.path().join("mirrors"),
        credentials: mirror.path().join("credentials").into(),
        secrets: None,
    };
    let (remote, revision) = resolve(&home, url, reference).await.map_err(unfetched)?;
    let verified = remote.verify(&verify, &revision, None).await;
    if let Verified::Not(why) = verified.map_err(unfetched)? {
        let message = format!("the catalog {url} is not trusted: {why}");
        let hint = "ask its maintainer to sign the commit, or pass the right key with --signer";
        return Err(Error::new(Cause::Unverified, message, hint));
    }
    let repository = Arc::new(GitSource::open(remote.path(), Some(TRACKING_BRANCH), None)?);
    let files = Arc::new(repository.at(revision.clone()));
    let paths = files.paths_below("", MAX_ENTRIES)?.ok_or_else(|| {
        let message = format!("the catalog {url} has more than {MAX_ENTRIES} files");
        Error::new(Cause::Unreadable, message, "")
    })?;
    let _mirror = Arc::new(mirror);
    Ok((
        Store::Commit {
            files,
            paths,
            _mirror,
        },
        revision,
    ))
}

/// A reference is a commit if it has 40 digits; otherwise a tag, or else a branch.
async fn resolve(
    home: &RemoteDirectories,
    url: &str,
    reference: Option<&str>,
) -> Result<(Remote, Revision), RemoteError> {
    let fetch = async |git: &Git| -> Result<_, RemoteError> {
        let remote = Remote::open(home, "catalog", git).await?;
        let revision = remote.fetch().await?.revision;
        Ok((remote, revision))
    };
    let mut git = Git {
        url: url.to_owned(),
        ..Git::default()
    };
    match reference {
        Some(id) if id.parse::<Revision>().is_ok() => git.commit = Some(id.to_owned()),
        other => git.tag = other.map(str::to_owned),
    }
    match (fetch(&git).await, git.tag.take()) {
        (Err(RemoteError::NoSuchRef(_)), Some(name)) => {
            git.branch = Some(name.clone());
            fetch(&git).await.map_err(|error| match error {
                RemoteError::NoSuchRef(_) => {
                    RemoteError::NoSuchRef(format!("tag or branch {name}"))
                }
                other => other,
            })
        }
        (outcome, _) => outcome,
    }
}

/// The URL is left out, because a rejected one may contain a password.
fn unfetched(error: RemoteError) -> Error {
    let why = match error {
        RemoteError::InvalidDeclaration { message, .. } => message,
        RemoteError::Denied => "the repository requires authentication".to_owned(),
        RemoteError::NoProgram(program) => format!("`{program}` is not installed"),
        other => other.to_string(),
    };
    let hint = "check the URL and the ref with `git ls-remote`; credentials come from git's own \
                configuration";
    Error::new(
        Cause::Unreadable,
        format!("cannot fetch the catalog: {why}"),
        hint,
    )
}
