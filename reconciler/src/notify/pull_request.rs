//! Lists, opens and closes pull requests on GitHub, GitLab or Gitea.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_model::time::{WallTime, rfc3339};
use kelson_reconciler_core::fleet::OpenPullRequest;
use kelson_trust::Fetcher;
use serde_json::{Value, json};

use super::delivery_error::DeliveryError::{self, Permanent, Transient};
use super::forge::{Forge, ForgeKind, Session, has_value, id_at, percent_encode};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum of GitHub and GitLab.
const PAGE_SIZE: usize = 100;
/// Maximum number of open requests.
const MAX_OPEN: usize = 2000;
/// Maximum number of pages of a request's events.
const MAX_EVENT_PAGES: u32 = 20;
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
    pub(super) forge: Forge,
    pub(super) fetcher: Fetcher,
}

impl PullRequests {
    pub(super) fn session(&self) -> Session<'_> {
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

    /// All open requests, as the forge describes them.
    async fn pages(&self) -> Result<Vec<Value>, DeliveryError> {
        let (list, kind, mut all) = (self.list(), self.forge.kind, Vec::new());
        let state = if kind == ForgeKind::Gitlab {
            "opened"
        } else {
            "open"
        };
        let mut page = 0_u32;
        while all.len() <= MAX_OPEN {
            page += 1;
            let path =
                format!("{list}?state={state}&per_page={PAGE_SIZE}&limit={PAGE_SIZE}&page={page}");
            let Value::Array(requests) = self.session().request("GET", &path, None).await? else {
                return Err(Transient("its response is not a list".to_owned()));
            };
            let count = requests.len();
            all.extend(requests);
            if self.is_last_page(count) {
                return Ok(all);
            }
        }
        Err(Permanent(format!(
            "it has more than {MAX_OPEN} open pull requests"
        )))
    }

    /// All open requests, by number.
    pub(super) async fn all_open(&self) -> Result<BTreeMap<u64, OpenPullRequest>, DeliveryError> {
        let all = self.pages().await?;
        let parse = |it: &Value| Ok((self.number(it)?, self.parse_open(it)));
        all.iter().map(parse).collect()
    }

    /// One request, unless it is closed, merged or deleted.
    pub(super) async fn if_open(
        &self,
        number: u64,
    ) -> Result<Option<OpenPullRequest>, DeliveryError> {
        let path = format!("{}/{number}", self.list());
        let request = match self.session().request("GET", &path, None).await {
            Err(why) if why.status() == Some(404) => return Ok(None),
            found => found?,
        };
        match request.get("state").and_then(Value::as_str) {
            Some("closed" | "merged") => Ok(None),
            Some(_) => Ok(Some(self.parse_open(&request))),
            None => Err(Transient("its response has no state".to_owned())),
        }
    }

    /// Whether a request may have been pushed to after a time. GitHub records only force-pushes,
    /// but a branch cannot leave a commit and return to it without one.
    pub(super) async fn has_push_after(
        &self,
        number: u64,
        time: WallTime,
    ) -> Result<bool, DeliveryError> {
        let kind = self.forge.kind;
        let list = match kind {
            ForgeKind::Github => format!("issues/{number}/events?per_page={PAGE_SIZE}"),
            ForgeKind::Gitlab => format!("merge_requests/{number}/versions?per_page={PAGE_SIZE}"),
            ForgeKind::Gitea => {
                let since = percent_encode(&time.to_string());
                format!("issues/{number}/timeline?since={since}&limit={PAGE_SIZE}")
            }
        };
        let is_later_push = |event: &Value| {
            let is_push = match kind {
                ForgeKind::Github => has_value(event, "/event", "head_ref_force_pushed"),
                ForgeKind::Gitlab => true,
                ForgeKind::Gitea => has_value(event, "/type", "pull_push"),
            };
            let created = event.get("created_at");
            let created = created.and_then(|it| rfc3339::deserialize(it).ok());
            is_push && created.is_none_or(|it| it > time)
        };
        for page in 1..=MAX_EVENT_PAGES {
            let path = format!("{list}&page={page}");
            let events = match self.session().request("GET", &path, None).await? {
                Value::Array(events) => events,
                // That is Gitea's empty timeline.
                Value::Null => Vec::new(),
                _ => return Err(Transient("its response is not a list".to_owned())),
            };
            if events.iter().any(is_later_push) {
                return Ok(true);
            }
            if self.is_last_page(events.len()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a page with this many items ends its list. Gitea silently lowers the size of a page
    /// to its configured maximum.
    fn is_last_page(&self, count: usize) -> bool {
        count == 0 || count < PAGE_SIZE && self.forge.kind != ForgeKind::Gitea
    }

    fn number(&self, request: &Value) -> Result<u64, DeliveryError> {
        let field = match self.forge.kind {
            ForgeKind::Github | ForgeKind::Gitea => "/number",
            ForgeKind::Gitlab => "/iid",
        };
        id_at(request, field).map(i64::unsigned_abs)
    }

    fn parse_open(&self, request: &Value) -> OpenPullRequest {
        let head = request.pointer(match self.forge.kind {
            ForgeKind::Github | ForgeKind::Gitea => "/head/sha",
            ForgeKind::Gitlab => "/sha",
        });
        let labels = request.get("labels").and_then(Value::as_array);
        let labels = labels.into_iter().flatten();
        let names = labels.filter_map(|it| it.get("name").unwrap_or(it).as_str());
        OpenPullRequest {
            head: head.and_then(|it| it.as_str()?.parse().ok()),
            is_fork: self.own_branch(request).is_none(),
            labels: names.map(str::to_owned).collect(),
        }
    }

    /// Closes the open requests of this repository's other branches that start with `prefix`.
    pub(crate) async fn close_others(&self, prefix: &str, keep: &str) -> Result<(), DeliveryError> {
        let (method, change) = match self.forge.kind {
            ForgeKind::Gitlab => ("PUT", json!({"state_event": "close"})),
            ForgeKind::Github | ForgeKind::Gitea => ("PATCH", json!({"state": "closed"})),
        };
        let (list, mut numbers) = (self.list(), Vec::new());
        for request in self.pages().await? {
            let branch = self.own_branch(&request);
            if branch.is_some_and(|it| it.starts_with(prefix) && it != keep) {
                numbers.push(self.number(&request)?);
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
        let is_own = request.pointer(from)?.as_i64()? == request.pointer(to)?.as_i64()?;
        // With Gitea's AGit flow, any reader pushes to a request of the repository itself.
        let branch = request.pointer(branch)?.as_str();
        branch.filter(|it| is_own && !it.starts_with("refs/"))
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
