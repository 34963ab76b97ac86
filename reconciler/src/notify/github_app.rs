//! The installation tokens of a GitHub App.

use std::time::Duration;

use kelson_trust::Secret;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::delivery_error::DeliveryError::{self, Permanent};
use super::forge::{Session, id_at};

/// GitHub's tokens last an hour.
const REUSE: Duration = Duration::from_mins(50);

struct Cached {
    /// The app and the repository.
    scope: (String, String),
    token: Secret,
    at: Instant,
}

/// The current token of one receiver.
#[derive(Default)]
pub(super) struct InstallationToken(Mutex<Option<Cached>>);

impl InstallationToken {
    fn lock(&self) -> MutexGuard<'_, Option<Cached>> {
        self.0.lock()
    }

    /// A token for the repository of a session, whose own token is the JWT of `app`.
    pub(super) async fn get(
        &self,
        app: &str,
        session: Session<'_>,
    ) -> Result<Secret, DeliveryError> {
        let scope = (app.to_owned(), session.forge.repository.clone());
        let is_current = |it: &&Cached| it.scope == scope && it.at.elapsed() < REUSE;
        let cached = self
            .lock()
            .as_ref()
            .filter(is_current)
            .map(|it| it.token.clone());
        if let Some(token) = cached {
            return Ok(token);
        }
        let at = Instant::now();
        let installation = match session.request("GET", "installation", None).await {
            Err(why) if why.status() == Some(404) => {
                return Err(Permanent(format!(
                    "{why}; install the app on the repository"
                )));
            }
            other => id_at(&other?, "/id")?,
        };
        let url = format!(
            "{}/app/installations/{installation}/access_tokens",
            session.forge.api
        );
        let answer = session.request_url("POST", &url, Some(json!({}))).await?;
        let token = answer.get("token").and_then(Value::as_str).map(Secret::new);
        let token = token.ok_or_else(|| Permanent("its response has no token".to_owned()))?;
        *self.lock() = Some(Cached {
            scope,
            token: token.clone(),
            at,
        });
        Ok(token)
    }

    /// Makes the next delivery get a new token.
    pub(super) fn forget(&self) {
        *self.lock() = None;
    }
}
