//! Recognizes a repository by its ID, and creates a new one.

use serde_json::Value;
use tokio::fs;

use crate::error::{Error, ErrorKind};
use crate::repository::Repository;

/// Holds the digest of the repository's `config` and the ID in it. Decrypting that file derives the
/// key, which takes half a second.
const MEMO: &str = "identity";

impl Repository {
    /// Checks that this is the expected repository, and creates it if it is new.
    ///
    /// # Errors
    /// It is lost or replaced, or can be neither opened nor created.
    pub async fn prepare(&self) -> Result<(), Error> {
        let id = match self.identify(false).await? {
            Some(id) => id,
            None => {
                self.run(&["init"]).await?;
                self.read_id().await?
            }
        };
        self.id.get_or_init(|| id);
        self.forget_accepted_losses().await
    }

    /// The ID of the expected repository, or `None` for a new one.
    pub(crate) async fn identify(&self, checks_password: bool) -> Result<Option<String>, Error> {
        let memo = self.home.join(MEMO);
        let key = self.store.config.as_ref().map(|it| format!("{it} "));
        let text = fs::read_to_string(&memo).await.unwrap_or_default();
        let known = key.as_ref().and_then(|it| text.strip_prefix(it.as_str()));
        let id = match known.filter(|it| is_id(it) && !checks_password) {
            Some(id) => id.to_owned(),
            None => match self.read_id().await {
                Ok(id) => id,
                Err(error) if error.kind == ErrorKind::NoRepository => {
                    return self.store.check_is_new().await.map(|()| None);
                }
                Err(error) => return Err(error),
            },
        };
        if let Some(key) = key.as_ref().filter(|_| known != Some(id.as_str()))
            && let Err(error) = fs::write(&memo, format!("{key}{id}")).await
        {
            tracing::warn!(%error, "cannot cache the ID of a repository");
        }
        match self.access.expected.id.as_ref().filter(|it| **it != id) {
            None => Ok(Some(id)),
            Some(expected) => Err(self.store.unexpected(&format!(
                "the repository was replaced: its ID is {id:.10}, not {expected:.10}; put the \
                 former one back"
            ))),
        }
    }

    async fn read_id(&self) -> Result<String, Error> {
        let read = self.run(&["cat", "config", "--quiet", "--no-lock"]).await?;
        let config: Value = serde_json::from_slice(&read.output).unwrap_or_default();
        let id = config.get("id").and_then(Value::as_str);
        id.filter(|it| is_id(it))
            .map(str::to_owned)
            .ok_or_else(|| Error::new(ErrorKind::Damaged, "its `config` has no valid ID"))
    }
}

/// Anyone with the password can choose the ID, and it names a folder of the cache.
fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
}
