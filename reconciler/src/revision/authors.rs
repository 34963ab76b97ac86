//! Looks up and caches the authors of commits. They come from git and are not verified.

use std::sync::Arc;

use kelson_model::id::Revision;

use crate::source::GitSource;
use crate::sync::retry::{PassError, blocking};

/// The number of cached commits: the observed, the applied and the waiting one.
const CACHE_SIZE: usize = 3;

/// The authors of the most recently requested commits.
#[derive(Debug, Default)]
pub(crate) struct Authors {
    known: Vec<(Revision, String)>,
}

impl Authors {
    /// A commit's author, or `None` while it cannot be read.
    pub(crate) async fn author_of(
        &mut self,
        git: &Arc<GitSource>,
        revision: Option<&Revision>,
    ) -> Result<Option<String>, PassError> {
        let Some(revision) = revision else {
            return Ok(None);
        };
        if let Some((_, author)) = self.known.iter().find(|(known, _)| known == revision) {
            return Ok(Some(author.clone()));
        }
        let (git, wanted) = (Arc::clone(git), revision.clone());
        let commit = match blocking(move || git.commit(&wanted)).await? {
            Ok(commit) => commit,
            Err(error) => {
                tracing::debug!(%error, "the author of a commit cannot be read");
                return Ok(None);
            }
        };
        let author = commit.author_name().to_owned();
        if self.known.len() >= CACHE_SIZE {
            self.known.remove(0);
        }
        self.known.push((revision.clone(), author.clone()));
        Ok(Some(author))
    }
}
