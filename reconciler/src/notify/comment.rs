//! Creates or updates a pipeline's single comment on a merge request.

use std::time::Duration;

use kelson_reconciler_core::review::marker_of;
use kelson_trust::Fetcher;
use serde::Serialize;
use serde_json::{Value, json};

use super::delivery_error::DeliveryError::{self, Permanent};
use super::forge::{Forge, ForgeKind, Session, has_value, id_at};

/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest rate limit that a pipeline waits for, once.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Comments per page.
const PAGE_SIZE: usize = 100;
/// Maximum number of pages searched. If the comment is not in them, a new one is created.
const MAX_PAGES: usize = 30;
/// The user ID of Gitea's workflows.
const GITEA_ACTIONS: i64 = -2;

/// Whether a comment was created or updated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Posted {
    /// There was no such comment.
    Created,
    /// An existing comment was replaced.
    Updated,
}

impl Forge {
    /// Posts a comment to a merge request, replacing the token's own comment with the same marker.
    /// Another user's comment is never reused, because they could edit it later.
    ///
    /// # Errors
    /// The comment does not start with a marker, or the forge rejects it.
    pub async fn comment(
        &self,
        fetcher: &Fetcher,
        request: u64,
        comment: &str,
    ) -> Result<Posted, DeliveryError> {
        let posted = self.upsert(fetcher, request, comment).await;
        match posted.as_ref().err().and_then(DeliveryError::rate_limit) {
            None => posted,
            Some(wait) if wait > MAX_WAIT => {
                let why = format!("its rate limit resets in {} s", wait.as_secs());
                Err(DeliveryError::Transient(why))
            }
            Some(wait) => {
                tracing::warn!(?wait, "waiting for the forge's rate limit to reset");
                tokio::time::sleep(wait).await;
                self.upsert(fetcher, request, comment).await
            }
        }
    }

    pub(super) async fn upsert(
        &self,
        fetcher: &Fetcher,
        request: u64,
        comment: &str,
    ) -> Result<Posted, DeliveryError> {
        let unmarked =
            || Permanent("its first line is not a `<!-- kelson … -->` marker".to_owned());
        let marker = marker_of(comment).ok_or_else(unmarked)?;
        let session = Session {
            forge: self,
            fetcher,
            timeout: REQUEST_TIMEOUT,
        };
        let all = match self.kind {
            ForgeKind::Github | ForgeKind::Gitea => format!("issues/{request}/comments"),
            ForgeKind::Gitlab => format!("merge_requests/{request}/notes"),
        };
        let (method, path, posted) = match (session.find(&all, marker).await?, self.kind) {
            (None, _) => ("POST", all, Posted::Created),
            (Some(id), ForgeKind::Gitlab) => ("PUT", format!("{all}/{id}"), Posted::Updated),
            (Some(id), ForgeKind::Github | ForgeKind::Gitea) => {
                ("PATCH", format!("issues/comments/{id}"), Posted::Updated)
            }
        };
        let body = json!({"body": comment});
        session.request(method, &path, Some(body)).await?;
        Ok(posted)
    }
}

impl Session<'_> {
    async fn find(self, all: &str, marker: &str) -> Result<Option<i64>, DeliveryError> {
        let (dialect, own) = (self.forge.kind, self.user().await?);
        let is_own = |comment: &Value| match dialect {
            ForgeKind::Github if own.is_none() => has_value(comment, "/user/type", "Bot"),
            ForgeKind::Github | ForgeKind::Gitea => {
                id_at(comment, "/user/id") == Ok(own.unwrap_or(GITEA_ACTIONS))
            }
            ForgeKind::Gitlab => own.is_some_and(|own| id_at(comment, "/author/id") == Ok(own)),
        };
        let is_match = |comment: &&Value| {
            let body = comment.get("body").and_then(Value::as_str);
            body.and_then(marker_of) == Some(marker) && is_own(comment)
        };
        for page in 1..=MAX_PAGES {
            let path = format!("{all}?per_page={PAGE_SIZE}&page={page}");
            let comments = self.request("GET", &path, None).await?;
            let comments = comments.as_array().map_or(&[][..], Vec::as_slice);
            if let Some(comment) = comments.iter().find(is_match) {
                return id_at(comment, "/id").map(Some);
            }
            // Gitea does not paginate comments.
            if comments.len() < PAGE_SIZE || dialect == ForgeKind::Gitea {
                break;
            }
        }
        Ok(None)
    }

    /// The token's user, or `None` for a workflow token, which may not query it.
    async fn user(self) -> Result<Option<i64>, DeliveryError> {
        let url = format!("{}/user", self.forge.api);
        let has_workflows = self.forge.kind != ForgeKind::Gitlab;
        match self.request_url("GET", &url, None).await {
            Ok(user) => id_at(&user, "/id").map(Some),
            Err(why) if why.rate_limit().is_some() => Err(why),
            Err(why) if has_workflows && matches!(why.status(), Some(401 | 403)) => Ok(None),
            Err(why) => Err(why),
        }
    }
}
