//! Lists the pull requests of a fleet and posts its comments, beside the sync loop.
//!
//! *Flow*: each fetch of the repository starts a listing, so both follow its interval and its
//! webhook. The sync loop reads the last listing, and sets the comments that it wants.
//!
//! *Guarantees*: a slow forge delays no pass, and a comment no listing. A selected request leaves
//! the listing only after the forge has confirmed that it is closed, unlabelled or gone. A label
//! approves no fork for which the forge has recorded a push since the listing before.
//!
//! *Assumes*: the forge's clock agrees with this member's.
//!
//! *Caveats*: a comment is found by its marker, so a new leader continues to edit it. It does not
//! know those whose instance is already deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::time::WallTime;
use kelson_reconciler_core::fleet::{Candidate, PullRequestSelector};
use kelson_reconciler_core::review::PreviewComments;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::client::system_time;
use crate::notify::{DeliveryError, ForgeAccess};

const FIRST_RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_mins(5);
/// The longest rate limit that is waited for. GitHub's resets hourly.
const MAX_RATE_LIMIT: Duration = Duration::from_mins(65);
/// GitHub asks for this pause between writes.
const COMMENT_INTERVAL: Duration = Duration::from_secs(1);

/// The text of each pull request's comment, by its number.
pub(super) type Comments = BTreeMap<u64, String>;

/// What the forge has last answered.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ForgeStatus {
    /// The selected requests, or why they are unknown. `None` before the first answer.
    pub(super) listed: Option<Result<BTreeMap<u64, Candidate>, String>>,
    /// The remedy, if the listing has failed.
    pub(super) listing_hint: Option<&'static str>,
    /// Why a comment is out of date, and the remedy.
    pub(super) comment_error: Option<(String, &'static str)>,
}

/// The pull requests of one fleet. Dropping it stops its tasks.
pub(super) struct PullRequestFeed {
    shared: Arc<Shared>,
    comments: watch::Sender<Comments>,
    _tasks: JoinSet<()>,
}

struct Shared {
    forge: ForgeAccess,
    fleet: String,
    label: Option<String>,
    status: Mutex<ForgeStatus>,
    changed: Arc<Notify>,
}

impl PullRequestFeed {
    /// `live` has the requests that have an instance, each with the label that has selected it.
    /// `changed` is notified of each new status.
    pub(super) fn start(
        forge: ForgeAccess,
        names: PreviewComments<'_>,
        live: BTreeMap<u64, String>,
        (fetches, changed): (watch::Receiver<()>, Arc<Notify>),
    ) -> Self {
        let shared = Arc::new(Shared {
            forge,
            fleet: names.fleet.to_owned(),
            label: names.label.map(str::to_owned),
            status: Mutex::default(),
            changed,
        });
        let (comments, wanted) = watch::channel(Comments::new());
        let mut tasks = JoinSet::new();
        let numbers: BTreeSet<u64> = live.keys().copied().collect();
        tasks.spawn(run_listings(Arc::clone(&shared), live, fetches));
        tasks.spawn(run_comments(
            Arc::clone(&shared),
            numbers,
            names.removed(),
            wanted,
        ));
        Self {
            shared,
            comments,
            _tasks: tasks,
        }
    }

    pub(super) fn status(&self) -> ForgeStatus {
        self.shared.status.lock().clone()
    }

    /// Sets all comments. A request that is no longer among them gets a last edit.
    pub(super) fn set_comments(&self, comments: Comments) {
        (self.comments).send_if_modified(|it| std::mem::replace(it, comments) != *it);
    }
}

impl Shared {
    fn update(&self, change: impl FnOnce(&mut ForgeStatus)) {
        let mut status = self.status.lock();
        let before = status.clone();
        change(&mut status);
        if *status != before {
            self.changed.notify_one();
        }
    }

    /// Lists the requests and selects among them. `listed_at` is the time of the selector's last
    /// listing, and stays after a failure.
    async fn list(
        &self,
        selector: &mut PullRequestSelector,
        selected: &BTreeSet<u64>,
        listed_at: &mut WallTime,
    ) -> Result<BTreeMap<u64, Candidate>, DeliveryError> {
        let open = self.forge.open_requests(selected).await?;
        let (now, label) = (system_time(), self.label.as_deref());
        for number in selector.newly_labelled(&open, label) {
            if self.forge.has_push_after(number, *listed_at).await? {
                selector.forget(number);
            }
        }
        *listed_at = now;
        Ok(selector.select(open, label))
    }

    /// Posts a comment, and waits until the next one may follow.
    async fn post(&self, number: u64, text: &str) -> Result<(), DeliveryError> {
        let posted = self.forge.comment(number, text).await;
        if let Err(why) = &posted {
            tracing::warn!(source = self.fleet, number, %why, "cannot comment on a pull request");
            let message = format!("the comment on #{number} cannot be written: {why}");
            let error = (message, why.forge_hint());
            self.update(|it| it.comment_error = it.comment_error.take().or(Some(error)));
        }
        sleep(rate_limit(&posted).max(COMMENT_INTERVAL)).await;
        posted
    }
}

/// How long the forge must get no request after a result.
fn rate_limit<T>(result: &Result<T, DeliveryError>) -> Duration {
    let wait = result.as_ref().err().and_then(DeliveryError::rate_limit);
    wait.unwrap_or_default().min(MAX_RATE_LIMIT)
}

/// Waits for a change or, after a failure, for the next retry. Returns whether to continue.
async fn next_round<T>(
    changes: &mut watch::Receiver<T>,
    backoff: &mut Backoff,
    has_failed: bool,
) -> bool {
    if !has_failed {
        backoff.reset();
        return changes.changed().await.is_ok();
    }
    let changed = tokio::time::timeout(backoff.next_delay(), changes.changed()).await;
    !matches!(changed, Ok(Err(_)))
}

async fn run_listings(
    shared: Arc<Shared>,
    live: BTreeMap<u64, String>,
    mut fetches: watch::Receiver<()>,
) {
    let mut selected: BTreeSet<u64> = live.keys().copied().collect();
    let mut selector = PullRequestSelector::new(live);
    let mut backoff = Backoff::new(FIRST_RETRY, MAX_RETRY);
    let mut listed_at = WallTime(0);
    loop {
        let listed = shared.list(&mut selector, &selected, &mut listed_at).await;
        let (wait, has_failed) = (rate_limit(&listed), listed.is_err());
        match &listed {
            Ok(listed) => selected = listed.keys().copied().collect(),
            Err(why) => tracing::warn!(source = shared.fleet, %why, "cannot list pull requests"),
        }
        shared.update(|it| {
            it.listing_hint = listed.as_ref().err().map(DeliveryError::forge_hint);
            it.listed = Some(listed.map_err(|why| why.to_string()));
        });
        sleep(wait).await;
        if !next_round(&mut fetches, &mut backoff, has_failed).await {
            tracing::info!(source = shared.fleet, "pull requests are no longer listed");
            return;
        }
    }
}

async fn run_comments(
    shared: Arc<Shared>,
    live: BTreeSet<u64>,
    removed: String,
    mut wanted: watch::Receiver<Comments>,
) {
    // An empty text stands for one that is unknown.
    let mut posted = Comments::from_iter(live.into_iter().map(|it| (it, String::new())));
    let (mut backoff, mut has_failed) = (Backoff::new(FIRST_RETRY, MAX_RETRY), false);
    while next_round(&mut wanted, &mut backoff, has_failed).await {
        has_failed = false;
        let mut numbers = BTreeSet::from_iter(posted.keys().copied());
        numbers.extend(wanted.borrow().keys().copied());
        for number in numbers {
            let text = wanted.borrow().get(&number).cloned();
            if posted.get(&number) == text.as_ref() {
                continue;
            }
            let result = shared.post(number, text.as_ref().unwrap_or(&removed)).await;
            match (result, text) {
                (Ok(()), Some(text)) => drop(posted.insert(number, text)),
                (Ok(()), None) => drop(posted.remove(&number)),
                // A deleted or locked request never accepts its last edit.
                (Err(why), None) if why.retry_delay().is_none() => drop(posted.remove(&number)),
                (Err(_), _) => {
                    has_failed = true;
                    posted.insert(number, String::new());
                }
            }
        }
        if !has_failed {
            shared.update(|it| it.comment_error = None);
        }
    }
    tracing::info!(source = shared.fleet, "comments are no longer written");
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::sync::atomic::{AtomicBool, Ordering};

    use kelson_testkit::containers::{MockServer, Response};
    use serde_json::{Value, json};

    use super::*;
    use crate::notify::ForgeReceiver;

    /// The request 7 from a fork, in the fields of all forges.
    fn fork(has_label: bool) -> Value {
        let (sha, labels) = ("a".repeat(40), Vec::from_iter(has_label.then_some("ok")));
        json!({
            "number": 7, "state": "open", "labels": labels,
            "head": {"sha": sha, "ref": "fix", "repo": {"id": 2}}, "base": {"repo": {"id": 1}},
            "iid": 7, "sha": sha, "source_branch": "fix",
            "source_project_id": 2, "target_project_id": 1,
        })
    }

    /// Whether the fork is approved after two listings with the same commit, of which the second
    /// has the label. The forge has one event in the list at `path`.
    async fn is_approved(kind: &str, path: &'static str, event: Value) -> bool {
        let has_label = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&has_label);
        let server = MockServer::start(move |request| {
            let body = if !request.path.ends_with("&page=1") {
                json!([])
            } else if request.path.contains("state=open") {
                json!([fork(shared.load(Ordering::SeqCst))])
            } else if request.path.contains(path) {
                json!([event])
            } else {
                return Response::status(404);
            };
            Response::ok(body.to_string())
        });
        let (server, home) = (server.unwrap(), tempfile::tempdir().unwrap());
        let (api, directory) = (server.url("/api"), home.path().join("own"));
        std::fs::create_dir(&directory).unwrap();
        for (field, value) in [
            ("forge", kind),
            ("api", api.as_str()),
            ("repository", "acme/shop"),
            ("api-token", "SECRET"),
            ("sources", "Source/shop"),
        ] {
            std::fs::write(directory.join(field), value).unwrap();
        }
        let receiver = ForgeReceiver::Named("own".to_owned());
        let forge = ForgeAccess::new(&home.path().to_owned().into(), receiver, "Source/shop");
        let names = PreviewComments {
            fleet: "Environment/pr",
            label: Some("ok"),
        };
        let ((fetches, signal), changed) = (watch::channel(()), Arc::new(Notify::new()));
        let signals = (signal, Arc::clone(&changed));
        let feed = PullRequestFeed::start(forge, names, BTreeMap::new(), signals);
        let listing = || tokio::time::timeout(Duration::from_secs(30), changed.notified());
        listing().await.unwrap();
        has_label.store(true, Ordering::SeqCst);
        fetches.send(()).unwrap();
        listing().await.unwrap();
        let listed = feed.status().listed.unwrap().unwrap();
        listed.get(&7).unwrap().approved.is_some()
    }

    #[tokio::test]
    async fn a_label_approves_nothing_if_the_fork_left_and_restored_its_commit_between_listings() {
        for (kind, path, field, push) in [
            (
                "github",
                "issues/7/events",
                "event",
                "head_ref_force_pushed",
            ),
            ("gitlab", "merge_requests/7/versions", "state", "collected"),
            ("gitea", "issues/7/timeline", "type", "pull_push"),
        ] {
            let (past, recent) = ("2001-01-01T01:00:00+01:00", "2999-01-01T00:00:00.000Z");
            for (name, time, expected) in [
                (push, past, true),
                (push, recent, false),
                // Every version of a merge request is a push.
                ("labeled", recent, kind != "gitlab"),
            ] {
                let event = json!({field: name, "created_at": time});
                let found = is_approved(kind, path, event).await;
                assert_eq!(found, expected, "{kind} {name} {time}");
            }
        }
    }
}
