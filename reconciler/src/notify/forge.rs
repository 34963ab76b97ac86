//! Reports commit statuses and deployments to GitHub, GitLab or Gitea.
//!
//! This module is stateless and queries the forge instead, so a new leader continues where the
//! previous one stopped.

use std::str::FromStr;
use std::time::Duration;

use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Revision;
use kelson_reconciler_core::template::fill;
use kelson_trust::{Fetcher, OutboundRequest, Secret};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::delivery_error::DeliveryError::{self, Permanent, Transient};

/// Maximum size of a response, enough for a page of long comments.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// GitHub's limit on a status description, in characters.
const MAX_DESCRIPTION: usize = 140;
const MAX_REDIRECTS: usize = 3;

/// The API that a forge implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForgeKind {
    /// `github`.
    Github,
    /// `gitlab`.
    Gitlab,
    /// `gitea`, which also covers Forgejo.
    Gitea,
}

impl FromStr for ForgeKind {
    type Err = DeliveryError;

    fn from_str(value: &str) -> Result<Self, DeliveryError> {
        match value {
            "github" => Ok(Self::Github),
            "gitlab" => Ok(Self::Gitlab),
            "gitea" => Ok(Self::Gitea),
            _ => Err(Permanent("expected github, gitlab or gitea".to_owned())),
        }
    }
}

/// A repository on a forge, with its API token.
#[derive(Debug, Clone)]
pub struct Forge {
    pub(super) kind: ForgeKind,
    /// The root of the API.
    pub(super) api: String,
    /// The repository's API URL.
    pub(super) repository: String,
    pub(super) token: Secret,
}

/// The names under which deployments are recorded.
pub(super) struct Deployments {
    /// A template for the environment's name.
    pub(super) environment: String,
    /// GitLab requires a branch for each deployment.
    pub(super) branch: String,
}

/// A forge and the HTTP client for it.
#[derive(Clone, Copy)]
pub(super) struct Session<'a> {
    pub(super) forge: &'a Forge,
    pub(super) fetcher: &'a Fetcher,
    /// The timeout of each request.
    pub(super) timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommitState {
    Pending,
    Success,
    Failure,
}

impl Forge {
    /// `api` is the root, `https://api.github.com`; `repository` is `owner/name`.
    pub fn new(kind: ForgeKind, api: &str, repository: &str, token: Secret) -> Self {
        let api = api.trim_end_matches('/').to_owned();
        let repository = match kind {
            ForgeKind::Gitlab => format!("{api}/projects/{}", percent_encode(repository)),
            ForgeKind::Github | ForgeKind::Gitea => {
                let parts: Vec<String> = repository.split('/').map(percent_encode).collect();
                format!("{api}/repos/{}", parts.join("/"))
            }
        };
        Self {
            kind,
            api,
            repository,
            token,
        }
    }
}

impl Session<'_> {
    /// Sends a request to a path below the repository's URL.
    pub(super) async fn request(
        self,
        method: &'static str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, DeliveryError> {
        let url = format!("{}/{path}", self.forge.repository);
        match self.request_url(method, &url, body.clone()).await {
            // GitLab redirects only a GET from the old path of a project.
            Err(why) if self.forge.kind == ForgeKind::Gitlab && why.status() == Some(405) => {
                let project = self
                    .request_url("GET", &self.forge.repository, None)
                    .await?;
                let url = format!(
                    "{}/projects/{}/{path}",
                    self.forge.api,
                    id_at(&project, "/id")?
                );
                self.request_url(method, &url, body).await
            }
            other => other,
        }
    }

    /// Follows the redirect of a renamed repository, unless it leaves the forge's origin.
    pub(super) async fn request_url(
        self,
        method: &'static str,
        url: &str,
        body: Option<Value>,
    ) -> Result<Value, DeliveryError> {
        let scheme = match self.forge.kind {
            ForgeKind::Github | ForgeKind::Gitlab => "Bearer",
            ForgeKind::Gitea => "token",
        };
        let authorization = Secret::new(format!("{scheme} {}", self.forge.token.expose()));
        let (mut url, mut redirects) = (url.to_owned(), 0);
        let response = loop {
            let call = OutboundRequest {
                method,
                url: &url,
                headers: &[("authorization", authorization.expose())],
                body: body.as_ref().map(ToString::to_string),
                time_limit: self.timeout,
                max_bytes: MAX_RESPONSE_BYTES,
            };
            let mut response = self.fetcher.call(call).await?;
            match response.moved_to.take() {
                Some(next) if redirects < MAX_REDIRECTS && response.status != 303 => {
                    (url, redirects) = (next, redirects + 1);
                }
                Some(_) | None => break response,
            }
        };
        let body = DeliveryError::check_response(response)?;
        serde_json::from_slice(&body).map_err(|_| Transient("its response is not JSON".to_owned()))
    }

    /// Reports an event as a commit status and deployment. Events that are not about a commit are
    /// ignored.
    pub(super) async fn report(
        self,
        event: &Happening,
        text: &str,
        deployments: Option<&Deployments>,
    ) -> Result<(), DeliveryError> {
        let (state, is_deployed) = match event.outcome {
            Outcome::Held => (CommitState::Pending, false),
            Outcome::Refused => (CommitState::Failure, false),
            Outcome::Applied => (CommitState::Pending, true),
            Outcome::Healthy => (CommitState::Success, true),
            Outcome::Degraded => (CommitState::Failure, true),
            Outcome::Confirmed
            | Outcome::Restored
            | Outcome::Edited
            | Outcome::Overridden
            | Outcome::Lifted
            | Outcome::Firing
            | Outcome::Resolved
            | Outcome::Removed => {
                return Ok(());
            }
        };
        let Some(commit) = &event.revision else {
            return Ok(());
        };
        // GitHub rejects four-byte characters in a description.
        let text = text.chars().filter(|c| c.len_utf8() < 4);
        let text: String = text.take(MAX_DESCRIPTION).collect();
        self.status(commit, &event.source, state, &text).await?;
        let Some(deployments) = deployments.filter(|_| is_deployed) else {
            return Ok(());
        };
        let target = fill(&deployments.environment, event, |value| value).map_err(Permanent)?;
        match self.forge.kind {
            ForgeKind::Github => {
                self.record_github_deployment(commit, &target, state, &text)
                    .await
            }
            ForgeKind::Gitlab => {
                let branch = &deployments.branch;
                self.record_gitlab_deployment(commit, &target, state, branch)
                    .await
            }
            ForgeKind::Gitea => Ok(()),
        }
    }

    /// Cancels a superseded commit's status and deployment on GitLab, where a pending status keeps
    /// its pipeline running.
    pub(super) async fn cancel_on_gitlab(
        self,
        commit: &Revision,
        cause: &Happening,
        deployments: Option<&Deployments>,
    ) -> Result<(), DeliveryError> {
        self.post_status(commit, &cause.source, "canceled", "superseded")
            .await?;
        let Some(deployments) = deployments else {
            return Ok(());
        };
        let environment = fill(&deployments.environment, cause, |it| it).map_err(Permanent)?;
        let newest = self.newest_on_gitlab(&environment).await?;
        if has_value(&newest, "/0/sha", commit.as_str())
            && has_value(&newest, "/0/status", "running")
        {
            let path = format!("deployments/{}", id_at(&newest, "/0/id")?);
            self.request("PUT", &path, Some(json!({"status": "canceled"})))
                .await?;
        }
        Ok(())
    }

    async fn status(
        self,
        commit: &Revision,
        source: &str,
        state: CommitState,
        text: &str,
    ) -> Result<(), DeliveryError> {
        let is_gitlab = self.forge.kind == ForgeKind::Gitlab;
        let value = match state {
            CommitState::Pending => "pending",
            CommitState::Success => "success",
            CommitState::Failure if is_gitlab => "failed",
            CommitState::Failure => "failure",
        };
        self.post_status(commit, source, value, text).await
    }

    async fn post_status(
        self,
        commit: &Revision,
        source: &str,
        value: &str,
        text: &str,
    ) -> Result<(), DeliveryError> {
        let name = format!("kelson/{source}");
        let body = json!({"state": value, "context": name, "description": text});
        let path = format!("statuses/{commit}");
        let Err(why) = self.request("POST", &path, Some(body)).await else {
            return Ok(());
        };
        if self.forge.kind != ForgeKind::Gitlab || why.status() != Some(400) {
            return Err(why);
        }
        // GitLab rejects a state that the commit already has.
        let name = percent_encode(&name);
        let path = format!("repository/commits/{commit}/statuses?name={name}");
        let has = self.request("GET", &path, None).await?;
        has_value(&has, "/0/status", value).then_some(()).ok_or(why)
    }

    async fn record_github_deployment(
        self,
        commit: &Revision,
        environment: &str,
        state: CommitState,
        text: &str,
    ) -> Result<(), DeliveryError> {
        let path = format!(
            "deployments?per_page=1&environment={}",
            percent_encode(environment)
        );
        let newest = self.request("GET", &path, None).await?;
        let id = if has_value(&newest, "/0/sha", commit.as_str()) {
            id_at(&newest, "/0/id")?
        } else {
            // This only records a deployment, so disable auto-merge and required checks.
            let body = json!({"ref": commit, "environment": environment,
                "auto_merge": false, "required_contexts": []});
            id_at(
                &self.request("POST", "deployments", Some(body)).await?,
                "/id",
            )?
        };
        let value = match state {
            CommitState::Pending => "in_progress",
            CommitState::Success => "success",
            CommitState::Failure => "failure",
        };
        let path = format!("deployments/{id}/statuses");
        let body = json!({"state": value, "description": text});
        self.request("POST", &path, Some(body)).await.map(drop)
    }

    async fn newest_on_gitlab(self, environment: &str) -> Result<Value, DeliveryError> {
        let name = percent_encode(environment);
        let path = format!("deployments?per_page=1&order_by=id&sort=desc&environment={name}");
        self.request("GET", &path, None).await
    }

    async fn record_gitlab_deployment(
        self,
        commit: &Revision,
        environment: &str,
        state: CommitState,
        branch: &str,
    ) -> Result<(), DeliveryError> {
        let value = match state {
            CommitState::Pending => "running",
            CommitState::Success => "success",
            CommitState::Failure => "failed",
        };
        let newest = self.newest_on_gitlab(environment).await?;
        let is = |value| {
            has_value(&newest, "/0/sha", commit.as_str()) && has_value(&newest, "/0/status", value)
        };
        if is(value) {
            return Ok(());
        }
        if is("running") {
            let path = format!("deployments/{}", id_at(&newest, "/0/id")?);
            let body = json!({"status": value});
            return self.request("PUT", &path, Some(body)).await.map(drop);
        }
        // A finished deployment is not modified, so create a new one.
        let body = json!({"environment": environment, "sha": commit, "ref": branch,
            "tag": false, "status": value});
        self.request("POST", "deployments", Some(body))
            .await
            .map(drop)
    }
}

/// Whether a response has this string at a JSON pointer.
pub(super) fn has_value(answer: &Value, pointer: &str, value: &str) -> bool {
    answer.pointer(pointer).and_then(Value::as_str) == Some(value)
}

pub(super) fn id_at(answer: &Value, pointer: &str) -> Result<i64, DeliveryError> {
    let id = answer.pointer(pointer).and_then(Value::as_i64);
    id.ok_or_else(|| Permanent("its response has no id".to_owned()))
}

/// Percent-encodes a URL component.
pub(super) fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}
