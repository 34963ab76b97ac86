//! Recognizes a version that was deployed before and then withdrawn, so that it is not committed
//! again.
//!
//! A revert or a manual edit shows in the history of the overlay's file. A rollback in the cluster
//! and a force-push do not, but show in the workloads.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_reconciler_core::manifest::{ImageReference, OverlayImages};

use super::port::{Blocked, ImageUser};
use super::repository::reading;
use crate::remote::Remote;
use crate::source::{GitSource, SourceError};

/// How many earlier versions of an overlay's file are read.
const MAX_HISTORY: usize = 200;
const REDEPLOY: &str = "push a higher tag, or deploy this one again with `kelson image set`";

/// The images that an overlay has set, each with its commit, newest first.
pub(super) type History = Vec<(Revision, ImageReference)>;

pub(super) async fn read_history(
    (remote, git): (&Remote, &Arc<GitSource>),
    tip: &Revision,
    overlay: &OverlayImages,
) -> Result<History, Blocked> {
    let log = remote.file_log(tip, &overlay.path, MAX_HISTORY).await?;
    let (git, name) = (Arc::clone(git), overlay.name.clone());
    reading(move || {
        let mut history = History::new();
        for (commit, path) in log {
            let file = match git.blob_at(&commit, &path) {
                Err(SourceError::NoSuchPath { .. } | SourceError::NotAFile { .. }) => continue,
                file => file?,
            };
            // git also follows a copy, such as from another environment's overlay.
            let earlier = OverlayImages::read(&path, &file.bytes).filter(|it| it.name == name);
            let images = earlier.into_iter().flat_map(|it| it.images);
            history.extend(images.map(|it| (commit.clone(), it)));
        }
        Ok(history)
    })
    .await
}

/// Whether the overlay has had `candidate`, or its content under another tag, and has gone back
/// from it. A version that a newer one replaced may return: that is a rollback in the registry.
pub(super) fn reverted(
    history: &History,
    is_higher: impl Fn(&str, &str) -> bool,
    current: &ImageReference,
    candidate: &ImageReference,
) -> Option<Blocked> {
    let keeps_content = candidate.digest == current.digest;
    let is_candidate = |earlier: &ImageReference| match earlier.digest {
        Some(_) if keeps_content => earlier == candidate,
        Some(_) => earlier.digest == candidate.digest,
        None => earlier.tag == candidate.tag && candidate.tag != current.tag,
    };
    let own = Vec::from_iter(history.iter().filter(|it| it.1.name == candidate.name));
    let (newer, rest) = own.split_at_checked(own.iter().position(|it| is_candidate(&it.1))?)?;
    let (last, older) = rest.split_first()?;
    let (commit, left, next) = (&last.0, &last.1, &newer.last()?.1);
    let is_next = |it: &ImageReference| match next.digest {
        Some(_) => it.digest == next.digest,
        None => it.tag == next.tag,
    };
    let has_gone_back = older.iter().any(|it| is_next(&it.1))
        || newer
            .iter()
            .any(|it| is_higher(tag_of(left), tag_of(&it.1)));
    if !has_gone_back {
        return None;
    }
    let (tag, commit) = (tag_of(candidate), commit.short());
    Some(match keeps_content {
        true => Blocked::new(
            format!("`tag` was changed from {tag}, which still runs because of `digest`"),
            "remove `digest`, or use `kelson image set`, which does that",
        ),
        false => Blocked::new(
            format!("{tag} was set in commit {commit}, and then reverted"),
            REDEPLOY,
        ),
    })
}

/// Whether a workload has run `candidate`, and has then returned to an earlier version.
pub(super) fn rolled_back(users: &[&ImageUser], candidate: &ImageReference) -> Option<Blocked> {
    let has_returned = |user: &&&ImageUser| {
        let digests = Vec::from_iter(user.versions.iter().map(|it| &it.digest));
        let running = digests.last().filter(|it| ***it != candidate.digest);
        let since = digests.iter().position(|it| Some(it) == running);
        since.is_some_and(|since| {
            digests
                .iter()
                .skip(since)
                .any(|it| **it == candidate.digest)
        })
    };
    let object = &users.iter().find(has_returned)?.object;
    let reason = format!("{object} was rolled back from {}", tag_of(candidate));
    Some(Blocked::new(reason, REDEPLOY))
}

/// Whether a workload runs `candidate` from a commit that is no longer on the branch.
pub(super) async fn force_pushed(
    git: &Arc<GitSource>,
    tip: &Revision,
    users: &[&ImageUser],
    candidate: &ImageReference,
) -> Result<Option<Blocked>, Blocked> {
    let mut running = BTreeMap::new();
    for user in users {
        let digest = user.versions.last().map(|it| &it.digest);
        if let Some(applied) = user.applied.clone()
            && digest == Some(&candidate.digest)
        {
            running.insert(applied, user.object.clone());
        }
    }
    let (git, tip, tag) = (Arc::clone(git), tip.clone(), tag_of(candidate).to_owned());
    reading(move || {
        for (applied, object) in running {
            if !git.is_ancestor(&applied, &tip)? {
                let commit = applied.short();
                let reason = format!("{object} runs {tag} from {commit}, which left the branch");
                return Ok(Some(Blocked::new(reason, REDEPLOY)));
            }
        }
        Ok(None)
    })
    .await
}

pub(super) fn tag_of(image: &ImageReference) -> &str {
    image.tag.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::Digest;

    use super::*;

    /// `TAG`, or `TAG=CONTENT` with a digest.
    fn version(text: &str) -> ImageReference {
        let (tag, content) = text.split_once('=').unzip();
        ImageReference {
            name: "shop".to_owned(),
            tag: Some(tag.unwrap_or(text).to_owned()),
            digest: content.map(|it| Digest::of(it.as_bytes())),
        }
    }

    #[test]
    fn only_a_version_that_the_overlay_has_gone_back_from_counts_as_reverted() {
        let commit: Revision = "a".repeat(40).parse().unwrap();
        for (newest_first, candidate, expected) in [
            ("1=a", "2=b", None),
            ("1=a 2=b 1=a", "2=b", Some("reverted")),
            ("1=a 2 1=a", "2=b", Some("reverted")),
            // The same content under a new tag, and new content under the same tag.
            ("1=a 2=b 1=a", "3=b", Some("reverted")),
            ("1=a 2=b 1=a", "2=c", None),
            ("2=b 1=a", "3=b", None),
            ("latest=a latest", "latest=b", None),
            ("1=a 2=b", "3=b", Some("reverted")),
            ("latest=a latest=b latest=a", "latest=b", Some("reverted")),
            // The last good content gets a new tag, or its old one back.
            ("2=b 2=b 1=a", "3=a", None),
            ("latest=b latest=a", "latest=a", None),
            ("3=a 2=b 1=a", "4=b", Some("reverted")),
            ("1=b 2=b 1=a", "2=b", Some("because of `digest`")),
        ] {
            let versions = newest_first.split(' ');
            let history: History = versions.map(|it| (commit.clone(), version(it))).collect();
            let current = &history.first().unwrap().1;
            let found = reverted(&history, |a, b| a > b, current, &version(candidate));
            let ending = found.map(|it| it.reason.ends_with(expected.unwrap_or_default()));
            assert_eq!(
                ending,
                expected.map(|_| true),
                "{newest_first}, {candidate}"
            );
        }
    }
}
