//! Lists the tags of a repository.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::endpoints::{Registries, parse_reference};
use super::session::Session;
use crate::error::{Error, ErrorKind};

const PAGE_SIZE: usize = 1000;
const MAX_TAGS: usize = 100_000;
/// Some registries return at most 100 tags at a time.
const MAX_PAGES: usize = 1000;
const MAX_TAG_BYTES: usize = 128;

#[derive(Deserialize)]
struct TagList {
    /// `null` once all tags have been deleted.
    tags: Option<Vec<String>>,
}

impl Registries {
    /// All tags of the repository that `image` names, sorted.
    ///
    /// # Errors
    /// The registry is unreachable, denies access, does not have the repository, or has too many
    /// tags. A listing is never partial.
    pub async fn tags(&self, image: &str, secret: Option<&[u8]>) -> Result<Vec<String>, Error> {
        let listing = async {
            let reference = parse_reference(image)?;
            self.with_session(&reference, secret, list).await
        };
        listing
            .await
            .map_err(|error| error.context("cannot list the tags"))
    }
}

async fn list(session: Session) -> Result<Vec<String>, Error> {
    let (mut all, mut query) = (BTreeSet::new(), format!("n={PAGE_SIZE}"));
    for _ in 0..MAX_PAGES {
        let (body, next) = session.page("tags/list", &query).await?;
        let page: TagList = serde_json::from_slice(&body)
            .map_err(|_| Error::invalid(format!("{} sent no list of tags", session.host())))?;
        let (page, known) = (page.tags.unwrap_or_default(), all.len());
        // The specification lets a registry omit `Link`.
        let last = page.last().filter(|_| page.len() == PAGE_SIZE);
        let after_last = last.map(|it| format!("n={PAGE_SIZE}&last={it}"));
        all.extend(page.into_iter().filter(|it| it.len() <= MAX_TAG_BYTES));
        if all.len() > MAX_TAGS {
            break;
        }
        match next.or(after_last.filter(|_| all.len() > known)) {
            Some(next) if next == query => {
                return Err(Error::invalid(format!("{} repeats a page", session.host())));
            }
            Some(next) => query = next,
            None => return Ok(all.into_iter().collect()),
        }
    }
    let message = format!("there are more than {MAX_TAGS} tags or {MAX_PAGES} pages of them");
    Err(Error::new(ErrorKind::TooLarge, message))
}
