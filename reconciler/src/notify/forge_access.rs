//! Gives a source access to the pull requests of its repository, through a forge receiver.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::time::WallTime;
use kelson_reconciler_core::fleet::OpenPullRequest;
use kelson_trust::Fetcher;
use tokio::sync::OnceCell;

use super::delivery_error::DeliveryError::{self, Permanent, Transient};
use super::github_app::InstallationToken;
use super::notifier::run_blocking;
use super::pull_request::PullRequests;
use super::receiver::{Receiver, ReceiverDirectory};
use crate::credential_store::CredentialStore;

/// Identifies a forge receiver.
#[derive(Debug, Clone)]
pub(crate) enum ForgeReceiver {
    Named(String),
    /// The one whose `repository` is at this git URL.
    OfUrl(String),
}

/// Reads the receiver for each operation, so that tokens rotate and revocations apply.
pub(crate) struct ForgeAccess {
    credentials: CredentialStore,
    receiver: ForgeReceiver,
    source: String,
    fetcher: OnceCell<Fetcher>,
    installation: InstallationToken,
}

impl ForgeAccess {
    /// `source` is the Source of the repository, which the receiver must allow.
    pub(crate) fn new(
        credentials: &CredentialStore,
        receiver: ForgeReceiver,
        source: &str,
    ) -> Self {
        Self {
            credentials: credentials.clone(),
            receiver,
            source: source.to_owned(),
            fetcher: OnceCell::new(),
            installation: InstallationToken::default(),
        }
    }

    pub(crate) async fn connect(&self) -> Result<PullRequests, DeliveryError> {
        let (credentials, source) = (self.credentials.clone(), self.source.clone());
        let receiver = self.receiver.clone();
        let reading = run_blocking(move || {
            let directory = match &receiver {
                ForgeReceiver::Named(name) => ReceiverDirectory::named(&credentials, name)?,
                ForgeReceiver::OfUrl(url) => ReceiverDirectory::of_url(&credentials, &source, url)?,
            };
            directory.admit(&source)?;
            directory.receiver()
        });
        let Receiver::Forge(forge, _, app) = reading.await? else {
            return Err(Permanent("it has no `forge`".to_owned()));
        };
        let make = || Fetcher::with_system_roots().map_err(|it| Transient(it.to_string()));
        let fetcher = self.fetcher.get_or_try_init(|| run_blocking(make)).await?;
        let fetcher = fetcher.clone();
        let mut requests = PullRequests { forge, fetcher };
        if let Some(app) = app {
            let token = self.installation.get(&app, requests.session()).await?;
            requests.forge.token = token;
        }
        Ok(requests)
    }

    /// The open requests, by number. One of `expected` that the list lacks is read by itself,
    /// because pages shift when a request closes, and a list can lag.
    pub(crate) async fn open_requests(
        &self,
        expected: &BTreeSet<u64>,
    ) -> Result<BTreeMap<u64, OpenPullRequest>, DeliveryError> {
        let requests = self.connect().await?;
        let listed = requests.all_open().await;
        let mut open = listed.inspect_err(|it| self.on_error(it))?;
        let missing = Vec::from_iter(expected.iter().copied().filter(|it| !open.contains_key(it)));
        for number in missing {
            open.extend(requests.if_open(number).await?.map(|it| (number, it)));
        }
        Ok(open)
    }

    /// Whether a request may have been pushed to after a time.
    pub(crate) async fn has_push_after(
        &self,
        number: u64,
        time: WallTime,
    ) -> Result<bool, DeliveryError> {
        let requests = self.connect().await?;
        let found = requests.has_push_after(number, time).await;
        found.inspect_err(|it| self.on_error(it))
    }

    /// Creates or edits the comment with the marker of this one.
    pub(crate) async fn comment(&self, number: u64, text: &str) -> Result<(), DeliveryError> {
        let PullRequests { forge, fetcher } = self.connect().await?;
        let posted = forge.upsert(&fetcher, number, text).await;
        posted.map(drop).inspect_err(|it| self.on_error(it))
    }

    /// Makes the next operation replace a revoked token.
    fn on_error(&self, error: &DeliveryError) {
        if error.status() == Some(401) {
            self.installation.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use kelson_testkit::containers::{MockServer, Response};
    use serde_json::{Value, json};

    use super::*;

    /// A request in the fields of all forges. Repository 1 is the base.
    fn request(number: u64, from: Value, branch: &str) -> Value {
        let sha = "a".repeat(40);
        json!({
            "number": number, "state": "open", "labels": [{"name": "preview"}],
            "head": {"sha": sha, "ref": branch, "repo": {"id": from}}, "base": {"repo": {"id": 1}},
            "iid": number, "sha": sha, "source_branch": branch,
            "source_project_id": from, "target_project_id": 1,
        })
    }

    /// Lists the requests of a forge that has these responses, by the end of their path.
    async fn list(
        kind: &str,
        source: &str,
        responses: Vec<(&'static str, u16, Value)>,
    ) -> Result<BTreeMap<u64, OpenPullRequest>, DeliveryError> {
        let server = MockServer::start(move |request| {
            match responses.iter().find(|it| request.path.ends_with(it.0)) {
                Some((_, status, body)) => Response::ok(body.to_string()).with_status(*status),
                None => Response::status(404),
            }
        });
        let (server, home) = (server.unwrap(), tempfile::tempdir().unwrap());
        let api = server.url("/api");
        for (name, repository) in [("another", "me/shop"), ("own", "acme/shop")] {
            let directory = home.path().join(name);
            std::fs::create_dir(&directory).unwrap();
            let api = if name == "own" { api.as_str() } else { "none" };
            for (field, value) in [
                ("forge", kind),
                ("api", api),
                ("repository", repository),
                ("api-token", "SECRET"),
                ("sources", "Source/shop"),
            ] {
                std::fs::write(directory.join(field), value).unwrap();
            }
        }
        let receiver = ForgeReceiver::OfUrl("git@forge.example:Acme/shop.git".to_owned());
        let access = ForgeAccess::new(&home.path().to_owned().into(), receiver, source);
        access.open_requests(&[7].into()).await
    }

    #[tokio::test]
    async fn every_page_is_listed_and_only_a_branch_of_the_repository_is_no_fork() {
        // Gitea's pages have a size that its administrator chooses.
        for (kind, size) in [("github", 100), ("gitlab", 100), ("gitea", 10)] {
            let first = Vec::from_iter((1..=size).map(|it| request(it, json!(1), "fix")));
            let mut second = vec![
                request(201, json!(2), "fix"),
                request(202, Value::Null, "fix"),
                request(203, json!(1), "refs/pull/203/head"),
            ];
            second[0]["labels"] = json!(["preview"]);
            let pages = vec![
                ("&page=1", 200, json!(first)),
                ("&page=2", 200, json!(second)),
                ("&page=3", 200, json!([])),
            ];
            let open = list(kind, "Source/shop", pages).await.unwrap();
            let forks = Vec::from_iter(open.iter().filter(|it| it.1.is_fork).map(|it| *it.0));
            assert_eq!((open.len() as u64, forks), (size + 3, vec![201, 202, 203]));
            assert!(
                open.values()
                    .all(|it| it.head.is_some() && it.labels == ["preview"])
            );
        }
    }

    #[tokio::test]
    async fn a_request_leaves_the_listing_only_once_the_forge_has_confirmed_it() {
        for kind in ["github", "gitlab", "gitea"] {
            for (page, own, count) in [
                (
                    (200, json!([])),
                    (200, request(7, json!(1), "fix")),
                    Some(1),
                ),
                ((200, json!([])), (200, json!({"state": "closed"})), Some(0)),
                ((200, json!([])), (404, json!({})), Some(0)),
                ((200, json!([])), (200, json!({})), None),
                ((200, json!([])), (502, json!({})), None),
                ((200, json!({})), (404, json!({})), None),
                ((404, json!([])), (404, json!({})), None),
            ] {
                let responses = vec![("&page=1", page.0, page.1), ("/7", own.0, own.1)];
                let open = list(kind, "Source/shop", responses.clone()).await;
                assert_eq!(open.ok().map(|it| it.len()), count, "{kind} {responses:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_source_gets_no_receiver_that_does_not_name_it() {
        let error = list("github", "Source/other", Vec::new())
            .await
            .unwrap_err();
        assert!(error.to_string().contains("no forge receiver"), "{error}");
    }
}
