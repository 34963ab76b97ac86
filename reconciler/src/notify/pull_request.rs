//! Finds, opens and closes the pull requests of branches, on GitHub, GitLab or Gitea.

use std::time::Duration;

use kelson_trust::Fetcher;
use serde_json::{Value, json};

use super::delivery_error::DeliveryError::{self, Permanent, Transient};
use super::forge::{Forge, ForgeKind, Session, has_value, id_at, percent_encode};
use super::github_app::InstallationToken;
use super::receiver::{Receiver, ReceiverDirectory};
use crate::credential_store::CredentialStore;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Gitea's default maximum.
const PAGE_SIZE: usize = 50;
/// Maximum number of pages of open requests that are searched.
const MAX_PAGES: usize = 20;
const MAX_URL_CHARS: usize = 300;

/// A pull request, which GitLab calls a merge request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PullRequest {
    /// Its web page.
    pub(crate) url: String,
    pub(crate) state: PullRequestState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullRequestState {
    Open,
    Merged,
    /// Closed without a merge.
    Declined,
}

/// The pull requests of one repository.
pub(crate) struct PullRequests {
    forge: Forge,
    fetcher: Fetcher,
}

impl PullRequests {
    /// Uses the forge of a receiver, if that allows the source.
    pub(crate) async fn connect(
        credentials: &CredentialStore,
        receiver: &str,
        source: &str,
    ) -> Result<Self, DeliveryError> {
        let directory = ReceiverDirectory::named(credentials, receiver)?;
        let source = source.to_owned();
        let reading = tokio::task::spawn_blocking(move || {
            directory.admit(&source)?;
            let Receiver::Forge(forge, _, app) = directory.receiver()? else {
                return Err(Permanent("it has no `forge`".to_owned()));
            };
            let fetcher = Fetcher::with_system_roots().map_err(|it| Transient(it.to_string()))?;
            Ok((Self { forge, fetcher }, app))
        });
        let (mut requests, app) = reading.await.map_err(|it| Transient(it.to_string()))??;
        if let Some(app) = app {
            let installation = InstallationToken::default();
            let token = installation.get(&app, requests.session()).await?;
            requests.forge.token = token;
        }
        Ok(requests)
    }

    fn session(&self) -> Session<'_> {
        Session {
            forge: &self.forge,
            fetcher: &self.fetcher,
            timeout: REQUEST_TIMEOUT,
        }
    }

    /// The request from a branch of this repository into `base`, in any state.
    pub(crate) async fn find(
        &self,
        branch: &str,
        base: &str,
    ) -> Result<Option<PullRequest>, DeliveryError> {
        let (head, base) = (percent_encode(branch), percent_encode(base));
        let path = match self.forge.kind {
            ForgeKind::Github => {
                let owner = self.forge.repository.rsplit('/').nth(1).unwrap_or_default();
                format!("pulls?state=all&base={base}&head={owner}:{head}")
            }
            ForgeKind::Gitlab => {
                format!("merge_requests?state=all&target_branch={base}&source_branch={head}")
            }
            ForgeKind::Gitea => format!("pulls/{base}/{}", head.replace("%2F", "/")),
        };
        let found = self.session().request("GET", &path, None).await;
        if self.forge.kind == ForgeKind::Gitea {
            return match found {
                Err(why) if why.status() == Some(404) => Ok(None),
                found => Ok(Some(describe(&found?))),
            };
        }
        let found = found?;
        let mut all = found.as_array().into_iter().flatten();
        Ok(all
            .find(|it| self.own_branch(it) == Some(branch))
            .map(describe))
    }

    pub(crate) async fn open(
        &self,
        branch: &str,
        base: &str,
        (title, text): (&str, &str),
    ) -> Result<PullRequest, DeliveryError> {
        let body = match self.forge.kind {
            ForgeKind::Github | ForgeKind::Gitea => {
                json!({"head": branch, "base": base, "title": title, "body": text})
            }
            ForgeKind::Gitlab => json!({"source_branch": branch, "target_branch": base,
                "title": title, "description": text, "remove_source_branch": true}),
        };
        let opening = self.session().request("POST", self.list(), Some(body));
        Ok(describe(&opening.await?))
    }

    /// Closes the open requests of this repository's other branches that start with `prefix`.
    pub(crate) async fn close_others(&self, prefix: &str, keep: &str) -> Result<(), DeliveryError> {
        let (open, number, method, change) = match self.forge.kind {
            ForgeKind::Gitlab => ("opened", "/iid", "PUT", json!({"state_event": "close"})),
            ForgeKind::Github | ForgeKind::Gitea => {
                ("open", "/number", "PATCH", json!({"state": "closed"}))
            }
        };
        let (list, mut numbers) = (self.list(), Vec::new());
        for page in 1..=MAX_PAGES {
            let size = format!("per_page={PAGE_SIZE}&limit={PAGE_SIZE}");
            let path = format!("{list}?state={open}&{size}&page={page}");
            let requests = self.session().request("GET", &path, None).await?;
            let requests = requests.as_array().map(Vec::as_slice).unwrap_or_default();
            for request in requests {
                let branch = self.own_branch(request);
                if branch.is_some_and(|it| it.starts_with(prefix) && it != keep) {
                    numbers.push(id_at(request, number)?);
                }
            }
            if requests.len() < PAGE_SIZE {
                break;
            }
        }
        for number in numbers {
            let (path, change) = (format!("{list}/{number}"), Some(change.clone()));
            self.session().request(method, &path, change).await?;
        }
        Ok(())
    }

    fn list(&self) -> &'static str {
        match self.forge.kind {
            ForgeKind::Github | ForgeKind::Gitea => "pulls",
            ForgeKind::Gitlab => "merge_requests",
        }
    }

    /// The branch of a request, unless it comes from a fork, where anyone can choose its name.
    fn own_branch<'a>(&self, request: &'a Value) -> Option<&'a str> {
        let [branch, from, to] = match self.forge.kind {
            ForgeKind::Github | ForgeKind::Gitea => ["/head/ref", "/head/repo/id", "/base/repo/id"],
            ForgeKind::Gitlab => ["/source_branch", "/source_project_id", "/target_project_id"],
        };
        let is_own = request.pointer(from)? == request.pointer(to)?;
        request.pointer(branch)?.as_str().filter(|_| is_own)
    }
}

fn describe(request: &Value) -> PullRequest {
    let text = |field: &str| request.get(field).and_then(Value::as_str);
    let url = text("html_url").or(text("web_url")).unwrap_or_default();
    let url = url.chars().filter(|it| !it.is_control());
    let is_merged = text("merged_at").is_some() || has_value(request, "/state", "merged");
    PullRequest {
        url: url.take(MAX_URL_CHARS).collect(),
        state: match (is_merged, has_value(request, "/state", "closed")) {
            (true, _) => PullRequestState::Merged,
            (false, true) => PullRequestState::Declined,
            (false, false) => PullRequestState::Open,
        },
    }
}
