//! Brings new versions into git: as one commit on the branch, or as a pull request each.
//!
//! *Guarantees*: a commit's parent is the commit that its versions were chosen for. If the branch
//! has moved, nothing is pushed, and the choice is made again. A commit is signed only on top of a
//! verified one, because its signature would vouch for its parent too. Each pull request has a new
//! branch that is never pushed to again, so a reviewer's commits are safe, and one that was closed
//! is not reopened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::declared::VerifyMode;
use kelson_model::id::{Digest, Revision};
use kelson_reconciler_core::manifest::{ImageReference, set_image};
use tokio::time::Instant;

use super::port::Blocked;
use super::repository::reading;
use super::rollbacks::tag_of;
use super::selection::{Check, Entry};
use crate::notify::{DeliveryError, ForgeAccess, ForgeReceiver, PullRequestState};
use crate::remote::{Fetched, NewCommit, Push, RemoteError, Verified, next_fetch_delay};

/// How often the state of a pull request is read.
const FORGE_INTERVAL: Duration = Duration::from_secs(300);
const MAX_RATE_LIMIT: Duration = Duration::from_secs(3600);
const DIGEST_DIGITS: usize = 12;
const PROTECTED: &str = "for a protected branch, set `track.pullRequest`; a local repository \
                         needs a clean working tree";

/// A tracked image and its next version.
pub(super) struct Update<'a> {
    pub(super) entry: &'a Entry<'a>,
    pub(super) version: ImageReference,
}

/// The result of an attempt.
#[derive(Debug, Clone)]
pub(super) enum Outcome {
    /// The branch's new tip: the pushed commit, or another that came first.
    Moved(Revision),
    /// The update waits.
    Waiting(Blocked),
}

/// The last attempt for a branch, if it left an update waiting.
struct Attempt {
    blocked: Blocked,
    count: u32,
    retry_at: Instant,
}

/// Spaces out the attempts for one repository.
#[derive(Default)]
pub(super) struct Publisher {
    /// By the branch of a pull request, or the empty string for the tracked branch.
    attempts: BTreeMap<String, Attempt>,
    /// The end and the cause of each receiver's rate limit.
    rate_limits: BTreeMap<String, (Instant, Blocked)>,
}

impl Publisher {
    /// Makes the next attempts immediate, except within a rate limit.
    pub(super) fn retry_now(&mut self) {
        self.attempts.clear();
    }

    fn waiting(&self, branch: &str) -> Option<Outcome> {
        let attempt = self.attempts.get(branch)?;
        (attempt.retry_at > Instant::now()).then(|| Outcome::Waiting(attempt.blocked.clone()))
    }

    /// Records an attempt. `delay` gets the number of consecutive ones.
    fn record(&mut self, branch: &str, outcome: &Outcome, delay: impl Fn(u32) -> Duration) {
        let count = self.attempts.remove(branch).map_or(0, |it| it.count);
        let count = count.saturating_add(1);
        if let Outcome::Waiting(blocked) = outcome {
            let attempt = Attempt {
                blocked: blocked.clone(),
                count,
                retry_at: Instant::now() + delay(count),
            };
            self.attempts.insert(branch.to_owned(), attempt);
        }
    }

    /// Commits updates to the tracked branch.
    pub(super) async fn commit(&mut self, check: &Check<'_>, updates: &[Update<'_>]) -> Outcome {
        if let Some(waiting) = self.waiting("") {
            return waiting;
        }
        let outcome = push_to_branch(check, updates).await;
        let outcome = outcome.map_or_else(Outcome::Waiting, Outcome::Moved);
        let interval = check.repository.interval();
        self.record("", &outcome, |count| next_fetch_delay(interval, count));
        outcome
    }

    /// Opens the pull request of an update, unless it has one.
    pub(super) async fn propose(
        &mut self,
        check: &Check<'_>,
        update: &Update<'_>,
        receiver: &str,
    ) -> Outcome {
        let branch = update.branch();
        let limit = self.rate_limits.get(receiver);
        let limit = limit.filter(|it| it.0 > Instant::now());
        let limit = limit.map(|it| Outcome::Waiting(it.1.clone()));
        if let Some(waiting) = self.waiting(&branch).or(limit) {
            return waiting;
        }
        let (outcome, is_failure) = match open_request(check, update, receiver).await {
            Ok(outcome) => (outcome, false),
            Err(ProposalError::Git(blocked)) => (Outcome::Waiting(blocked), true),
            Err(ProposalError::Forge(why)) => {
                let blocked = Blocked::new(
                    format!("the receiver \"{receiver}\" cannot open a pull request: {why}"),
                    "it needs `forge`, this source in `sources`, and a token for pull requests",
                );
                if let Some(wait) = why.rate_limit() {
                    let limit = (Instant::now() + wait.min(MAX_RATE_LIMIT), blocked.clone());
                    self.rate_limits.insert(receiver.to_owned(), limit);
                }
                (Outcome::Waiting(blocked), true)
            }
        };
        self.record(&branch, &outcome, |count| match is_failure {
            true => next_fetch_delay(None, count),
            false => FORGE_INTERVAL,
        });
        outcome
    }
}

impl Update<'_> {
    /// What the branches of all versions of its entry start with.
    fn branch_prefix(&self) -> String {
        let overlay = self.entry.overlay;
        let plain = |it: char| if it.is_ascii_alphanumeric() { it } else { '-' };
        let name: String = overlay.name.chars().take(63).map(plain).collect();
        let entry = Digest::of(format!("{}\0{}", overlay.path, self.version.name).as_bytes());
        format!("kelson/images/{name}-{}/", short(&entry))
    }

    fn branch(&self) -> String {
        let tag = tag_of(&self.version).replace("..", "--");
        let digest = self.version.digest.as_ref().map(short).unwrap_or_default();
        format!("{}{tag}-{digest}", self.branch_prefix())
    }

    fn title(&self) -> String {
        let (overlay, version) = (&self.entry.overlay.name, &self.version);
        format!("Update {overlay} to {}:{}", version.name, tag_of(version))
    }

    fn description(&self) -> String {
        let (overlay, from) = (&self.entry.overlay.name, &self.entry.image.current);
        let (from, to) = (tag_of(from), &self.version);
        format!("Overlay {overlay}: from `{from}` to `{to}`\n")
    }
}

fn short(digest: &Digest) -> &str {
    digest.hex().get(..DIGEST_DIGITS).unwrap_or_default()
}

/// Returns the branch's new tip, which is another's commit if that came first.
async fn push_to_branch(check: &Check<'_>, updates: &[Update<'_>]) -> Result<Revision, Blocked> {
    let branch = tracked_branch(check).await?;
    if branch.revision != *check.tip {
        return Ok(branch.revision);
    }
    let (writer, signing) = (check.writer().await?, signing(check).await?);
    let is_required = matches!(
        writer.access.verify.mode,
        VerifyMode::Head | VerifyMode::Strict
    );
    if let Signing::Impossible(blocked) = &signing
        && is_required
    {
        return Err(blocked.clone());
    }
    let commit = new_commit(check, updates, &signing).await?;
    let pushing = writer.remote.push(&commit, &branch.label, false);
    let reason = match pushing.await.map_err(push_error)? {
        Push::Done(commit) => {
            for update in updates {
                let (source, image) = (&check.repository.source, &update.version);
                tracing::info!(source, %image, %commit, "committed a new image");
            }
            return Ok(commit);
        }
        Push::Stale => "it has moved".to_owned(),
        Push::Rejected(reason) => reason,
    };
    let now = tracked_branch(check).await?.revision;
    if now != *check.tip {
        return Ok(now);
    }
    let reason = format!("the branch {} rejects the push ({reason})", branch.label);
    Err(Blocked::new(reason, PROTECTED))
}

enum ProposalError {
    Git(Blocked),
    Forge(DeliveryError),
}

impl From<Blocked> for ProposalError {
    fn from(blocked: Blocked) -> Self {
        Self::Git(blocked)
    }
}

impl From<DeliveryError> for ProposalError {
    fn from(error: DeliveryError) -> Self {
        Self::Forge(error)
    }
}

async fn open_request(
    check: &Check<'_>,
    update: &Update<'_>,
    receiver: &str,
) -> Result<Outcome, ProposalError> {
    let repository = check.repository;
    if repository.is_local() {
        let hint = "add the repository with `kelson source add`, or remove `track.pullRequest`";
        return Err(Blocked::new("a --repo repository has no pull requests", hint).into());
    }
    let base = tracked_branch(check).await?;
    if base.revision != *check.tip {
        return Ok(Outcome::Moved(base.revision));
    }
    let (source, branch) = (&repository.source, update.branch());
    let receiver = ForgeReceiver::Named(receiver.to_owned());
    let forge = ForgeAccess::new(&repository.home.credentials, receiver, source);
    let requests = forge.connect().await?;
    let request = match requests.find(&branch, &base.label).await? {
        Some(request) => request,
        None => {
            let signing = signing(check).await?;
            let commit = new_commit(check, std::slice::from_ref(update), &signing).await?;
            let pushing = check.writer().await?.remote.push(&commit, &branch, true);
            // The branch exists if an earlier attempt failed after this.
            if let Push::Rejected(reason) = pushing.await.map_err(push_error)? {
                let reason = format!("the branch {branch} rejects the push ({reason})");
                let hint = "allow the Source's credentials to create kelson/images/ branches";
                return Err(Blocked::new(reason, hint).into());
            }
            let (title, text) = (update.title(), update.description());
            let texts = (title.as_str(), text.as_str());
            let request = requests.open(&branch, &base.label, texts).await?;
            tracing::info!(
                source,
                url = request.url,
                "opened a pull request for an image"
            );
            if let Err(why) = requests
                .close_others(&update.branch_prefix(), &branch)
                .await
            {
                tracing::warn!(source, %why, "cannot close superseded pull requests");
            }
            request
        }
    };
    let (tag, url) = (tag_of(&update.version), request.url);
    Ok(Outcome::Waiting(match request.state {
        PullRequestState::Open => Blocked::new(
            format!("{tag} waits in the pull request {url}"),
            "merge it, or close it to skip this version",
        ),
        PullRequestState::Declined => Blocked::new(
            format!("the pull request {url} for {tag} was closed"),
            "reopen it, or push a higher tag",
        ),
        PullRequestState::Merged => Blocked::new(
            format!("the pull request {url} was merged, but the branch does not have {tag}"),
            "push a higher tag, or deploy this one with `kelson image set`",
        ),
    }))
}

/// The name and the tip of the tracked branch on the remote.
async fn tracked_branch(check: &Check<'_>) -> Result<Fetched, Blocked> {
    let branch = check.writer().await?.remote.branch_tip().await?;
    branch.ok_or_else(|| Blocked::new("the repository names no default branch", "set git.branch"))
}

/// Whether a commit on the tip can have a signature that the source accepts.
enum Signing {
    Off,
    Possible,
    Impossible(Blocked),
}

async fn signing(check: &Check<'_>) -> Result<Signing, Blocked> {
    let writer = check.writer().await?;
    let (verify, applied) = (&writer.access.verify, writer.access.applied.as_ref());
    let blocked = match writer.remote.verify(verify, check.tip, applied).await? {
        Verified::Off => return Ok(Signing::Off),
        Verified::Not(why) => Blocked::new(
            format!("the branch is unverified: {why}"),
            "review it, and push a signed commit",
        ),
        Verified::By(_) => match writer.remote.can_sign(verify).await? {
            true => return Ok(Signing::Possible),
            false => Blocked::new(
                "the Source accepts only signed commits, and Kelson has none of its signers' keys",
                "set `track.pullRequest`, or add `commit-key` to the Source's credentials and its \
                 public key to verify.signers",
            ),
        },
    };
    Ok(Signing::Impossible(blocked))
}

async fn new_commit(
    check: &Check<'_>,
    updates: &[Update<'_>],
    signing: &Signing,
) -> Result<NewCommit, Blocked> {
    let mut files = BTreeMap::new();
    for update in updates {
        let path = &update.entry.overlay.path;
        let (mode, content) = match files.remove(path) {
            Some(edited) => edited,
            None => {
                let (git, tip, path) = (Arc::clone(check.git), check.tip.clone(), path.clone());
                let file = reading(move || git.blob_at(&tip, &path)).await?;
                (file.mode, file.bytes.to_vec())
            }
        };
        let edited = set_image(&content, &update.version)
            .map_err(|why| Blocked::new(why, format!("write out the entry in {path}")))?;
        files.insert(path.clone(), (mode, edited));
    }
    let title = match updates {
        [only] => only.title(),
        _ => format!("Update {} images", updates.len()),
    };
    let lines = String::from_iter(updates.iter().map(Update::description));
    Ok(NewCommit {
        parent: check.tip.clone(),
        files,
        message: format!("{title}\n\n{lines}"),
        is_signed: matches!(signing, Signing::Possible),
    })
}

/// The usual messages are about fetching.
fn push_error(error: RemoteError) -> Blocked {
    let hint = "give the Source's credentials write access to the repository";
    if let RemoteError::Unreachable { detail } = &error {
        return Blocked::new(format!("cannot push: {detail}"), hint);
    }
    match error == RemoteError::Denied {
        true => Blocked::new(format!("cannot push: {error}"), hint),
        false => error.into(),
    }
}
