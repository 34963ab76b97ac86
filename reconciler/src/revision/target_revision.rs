//! Selects the revision that a sync pass applies, or the reason why there is none.
//!
//! In order of precedence: a suspension, the revision that has arrived from another cluster, a pin,
//! a promotion, the tip. The selected commit must be in the repository and signed as the source
//! requires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{self, Instance, SourceSpec, Verify, VerifyMode};
use kelson_model::id::Revision;
use kelson_model::object::{Health, Sync};
use kelson_model::overrides::{Automatic, Order, SetOverride};
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::source::{Fault, Held, SourceRecord};
use kelson_model::time::WallTime;
use tokio::sync::watch;

use super::hold::{self, held};
use super::tip::TipState;
use crate::apply::source_status::{StatusUpdate, unreadable};
use crate::observed::mirror::Mirror;
use crate::remote::{Remote, RemoteError, Verified};
use crate::source::GitSource;
use crate::sync::fetcher::FetchStatus;
use crate::sync::retry::{PassError, blocking};

/// After this many consecutive releases were superseded, the current one is allowed to finish
/// first.
const MAX_SUPERSEDED: u32 = 3;
/// The time that it gets for each step. A slow wave is indistinguishable from a stuck one, and the
/// newer revision may be the fix.
const STEP_TIMEOUT: Millis = Millis(5 * 60_000);
/// The step timeout doubles each time it expires, up to this limit.
const MAX_STEP_TIMEOUT: Millis = Millis(60 * 60_000);

/// The remote repository that a source reads.
#[derive(Clone)]
pub(crate) struct Upstream {
    pub(crate) fetch_status: watch::Receiver<FetchStatus>,
    pub(crate) verify: Verify,
    /// Whether a branch is tracked. A tag or a range may move to any commit.
    pub(crate) is_branch: bool,
}

impl Upstream {
    /// Whether signatures are enforced. Someone who cannot sign can still select an old commit
    /// through a tag or the default branch, so such a source only moves forward automatically.
    pub(crate) fn is_signed(&self) -> bool {
        matches!(self.verify.mode, VerifyMode::Head | VerifyMode::Strict)
    }
}

/// The action of a sync pass.
pub(crate) enum TargetDecision {
    /// Apply a revision.
    Apply(Box<Target>),
    /// Keep the accepted state and report this status.
    Hold(Box<StatusUpdate>),
    /// Keep the accepted state. There is nothing to report yet.
    Wait,
}

/// The revision to apply.
pub(crate) struct Target {
    pub(crate) revision: Revision,
    /// Whether it was chosen instead of the tip, so that a new tip does not cancel it.
    pub(crate) overrides_tip: bool,
    /// Why no newer revision is applied.
    pub(crate) held: Option<Held>,
    /// A non-blocking problem with it.
    pub(crate) warning: Option<Fault>,
}

/// The most recent progress of a release.
struct ReleaseProgress {
    revision: Option<Revision>,
    /// The number of objects that were still waiting.
    waiting: usize,
    at: WallTime,
}

/// Selects the target revision and caches expensive lookups.
pub(crate) struct TargetSelector {
    git: Arc<GitSource>,
    pub(crate) upstream: Option<Upstream>,
    /// The revisions that could not be fetched, until the next tick.
    fetch_errors: BTreeMap<Revision, RemoteError>,
    /// The revisions that the remote lacks, until the next fetch update. Promotions do not request
    /// them again, because a rollback would have to wait for git each time.
    absent: BTreeSet<Revision>,
    /// The last verification: the revision, its predecessor and the result.
    verified: Option<(Revision, Option<Revision>, Verified)>,
    /// The commits that were verified for a preview, until the next fetch update.
    previewable: BTreeMap<Revision, bool>,
    /// The number of consecutive releases that were superseded.
    superseded: u32,
    /// How long after its last progress the current release then takes precedence over newer
    /// revisions.
    step_timeout: Millis,
    progress: Option<ReleaseProgress>,
    /// Why the revision that is soaking upstream will not be promoted automatically.
    pub(crate) skipped_promotion: Option<Fault>,
    /// When the target may change through time alone.
    pub(crate) wake: Option<WallTime>,
    /// For an instance: what its fleet has assigned, which replaces the tracked branch.
    pub(crate) instance: Option<Instance>,
    /// For a fleet: the longest soak of its steps, during which a release makes no progress.
    pub(crate) step_soak: Millis,
    /// Whether the kernel has refused the revision that the source has arrived with.
    pub(crate) skips_landed: bool,
}

impl TargetSelector {
    pub(crate) fn new(git: Arc<GitSource>, upstream: Option<Upstream>) -> Self {
        Self {
            git,
            upstream,
            fetch_errors: BTreeMap::new(),
            absent: BTreeSet::new(),
            verified: None,
            previewable: BTreeMap::new(),
            superseded: 0,
            step_timeout: STEP_TIMEOUT,
            progress: None,
            skipped_promotion: None,
            wake: None,
            instance: None,
            step_soak: Millis(0),
            skips_landed: false,
        }
    }

    /// Allows all failed lookups to be retried, after a fetch update.
    pub(crate) fn clear_failures(&mut self) {
        self.absent.clear();
        self.previewable.clear();
        self.tick();
    }

    /// Allows failed fetches and verifications to be retried.
    pub(crate) fn tick(&mut self) {
        self.fetch_errors.clear();
        self.verified
            .take_if(|(.., it)| matches!(it, Verified::Not(_)));
    }

    /// Schedules another pass no later than `time`.
    pub(crate) fn wake_at(&mut self, time: WallTime) {
        self.wake = Some(self.wake.map_or(time, |wake| wake.min(time)));
    }

    /// Records that a revision has superseded an unfinished release.
    pub(crate) fn record_superseded(&mut self) {
        self.superseded = self.superseded.saturating_add(1);
    }

    /// Records that the applied revision is fully released.
    pub(crate) fn record_release(&mut self) {
        (self.superseded, self.step_timeout) = (0, STEP_TIMEOUT);
    }

    /// The display name of the tracked branch or tag, once it is known.
    pub(crate) fn label(&self) -> Option<String> {
        match &self.upstream {
            None => Some(self.git.branch().to_owned()),
            Some(upstream) => Some(upstream.fetch_status.borrow().fetched.clone()?.ok()?.label),
        }
    }

    /// The label for the source's status. A tag stays until the next one's commit is applied, so
    /// that later passes can distinguish an edited range from one whose highest tag has decreased.
    pub(crate) fn shown_label(&self, record: &SourceRecord) -> String {
        if let Some(branch) = self.instance.as_ref().and_then(Instance::branch) {
            return branch.to_owned();
        }
        let Some(upstream) = &self.upstream else {
            return self.git.branch().to_owned();
        };
        let is_kept = !upstream.is_branch && !record.branch.is_empty();
        let applied = record.applied.as_ref().filter(|_| is_kept);
        let fetched = upstream.fetch_status.borrow().fetched.clone();
        match fetched {
            Some(Ok(fetched)) if applied.is_none_or(|it| *it == fetched.revision) => fetched.label,
            Some(_) | None => record.branch.clone(),
        }
    }

    /// Whether the local copy reflects the repository. A mirror may be empty or stale.
    pub(crate) fn is_fetched(&self) -> bool {
        let upstream = self.upstream.as_ref();
        upstream.is_none_or(|it| matches!(it.fetch_status.borrow().fetched, Some(Ok(_))))
    }

    fn remote(&self) -> Option<Arc<Remote>> {
        let upstream = self.upstream.as_ref();
        upstream.and_then(|it| it.fetch_status.borrow().remote.clone())
    }

    /// Whether a commit is available locally.
    pub(crate) async fn has(&self, revision: &Revision) -> Result<bool, PassError> {
        let (git, wanted) = (Arc::clone(&self.git), revision.clone());
        blocking(move || git.commit(&wanted).is_ok()).await
    }

    /// Fetches a commit that the mirror lacks.
    async fn fetch_commit(
        &mut self,
        remote: &Remote,
        revision: &Revision,
    ) -> Result<(), RemoteError> {
        if let Some(error) = self.fetch_errors.get(revision) {
            return Err(error.clone());
        }
        // Previews must not displace the retained rollback targets.
        let fetched = match self.instance.as_ref().and_then(Instance::branch) {
            Some(_) => remote.fetch_temporarily(revision).await,
            None => remote.ensure(revision).await,
        };
        if let Err(error) = &fetched {
            self.fetch_errors.insert(revision.clone(), error.clone());
        }
        fetched
    }

    /// Ensures that a commit is available, fetching it if necessary. Returns `None` if a regular
    /// fetch must succeed first.
    pub(crate) async fn ensure_commit(
        &mut self,
        revision: &Revision,
    ) -> Option<Result<(), RemoteError>> {
        if self.has(revision).await.ok()? {
            return Some(Ok(()));
        }
        let Some(remote) = self.remote().filter(|_| !self.absent.contains(revision)) else {
            return Some(Err(RemoteError::NoSuchCommit(revision.clone())));
        };
        if !self.is_fetched() {
            return None;
        }
        let fetched = self.fetch_commit(&remote, revision).await;
        if matches!(fetched, Err(RemoteError::NoSuchCommit(_))) {
            self.absent.insert(revision.clone());
        }
        Some(fetched)
    }

    /// The signer of a revision, if it was verified.
    pub(crate) fn signer(&self, revision: Option<&Revision>) -> Option<&str> {
        match self
            .verified
            .as_ref()
            .filter(|(of, ..)| Some(of) == revision)?
        {
            (.., Verified::By(signer)) => Some(signer),
            (.., Verified::Off | Verified::Not(_)) => None,
        }
    }

    /// Whether a commit is available, and signed if the source reads only signed ones.
    pub(crate) async fn may_read(&mut self, revision: &Revision) -> bool {
        if !matches!(self.ensure_commit(revision).await, Some(Ok(()))) {
            return false;
        }
        let signed = self.upstream.as_ref().filter(|it| it.is_signed());
        let Some(verify) = signed.map(|it| it.verify.clone()) else {
            return true;
        };
        if let Some(known) = self.previewable.get(revision) {
            return *known;
        }
        let Some(remote) = self.remote() else {
            return false;
        };
        let mode = VerifyMode::Head;
        let verify = Verify { mode, ..verify };
        let verified = remote.verify(&verify, revision, None).await;
        let is_signed = matches!(verified, Ok(Verified::By(_)));
        self.previewable.insert(revision.clone(), is_signed);
        is_signed
    }

    /// The newest commit of the branch, as far as it is known.
    pub(crate) fn tip(&self, tip_state: &TipState) -> Option<Revision> {
        let upstream = self.upstream.as_ref().filter(|_| self.instance.is_none());
        let fetched = upstream.and_then(|it| it.fetch_status.borrow().fetched.clone());
        match (fetched, tip_state) {
            // The mirror's tip may have been read before that fetch finished.
            (Some(Ok(fetched)), _) => Some(fetched.revision),
            (_, TipState::Commit(tip)) => Some(tip.clone()),
            (_, TipState::Unborn | TipState::Missing | TipState::Gone | TipState::Broken(_)) => {
                None
            }
        }
    }

    /// The promotion that is due, if any: that of the newest version which has completed its soak.
    /// A commit that may be older than the last one is never promoted automatically.
    pub(crate) async fn promotion(
        &mut self,
        record: &SourceRecord,
        spec: &SourceSpec,
        mirror: &Mirror,
        now: WallTime,
    ) -> Option<SetOverride> {
        self.skipped_promotion = None;
        let before = spec.preceding_environment(&record.name)?;
        let (known, soak) = (mirror.source(&before)?, spec.soak.unwrap_or(Millis(0)));
        let (upstream, soaked_until) = (known.as_deployed(), known.soak_time(now));
        let (newest, versions) = (upstream.applied.as_ref()?, upstream.soak());
        let (complete, soaking): (Vec<_>, Vec<_>) = versions
            .due(soak)
            .partition(|(_, due)| *due <= soaked_until);
        // Another cluster's report changes the rows when it completes a soak.
        if !known.is_remote() {
            soaking.iter().for_each(|(_, due)| self.wake_at(*due));
        }
        let last = record.active_overrides(now).find_map(|it| match &it.order {
            Order::Promote(last) => Some((last, it.at)),
            Order::Suspend(_) | Order::Pin(_) | Order::Approve(_) => None,
        });
        let is_promoted = |revision: &Revision| last.is_some_and(|(it, _)| it == revision);
        // Warn early if the newest one is going to be skipped.
        let is_soaking = versions.due(soak).any(|(it, _)| it == newest);
        let mut is_newest_ready = false;
        if is_soaking && !is_promoted(newest) {
            match self.obstacle(newest, last).await? {
                Some(obstacle) => {
                    self.skipped_promotion = Some(skipped(newest, &before, &obstacle))
                }
                None => is_newest_ready = true,
            }
        }
        let (revision, _) = *complete.last().filter(|(it, _)| !is_promoted(it))?;
        let is_ready = match revision == newest {
            true => is_newest_ready,
            // An earlier version must still be on the branch, and must not undo a manual promotion.
            false => {
                let current = last.or(record.applied.as_ref().map(|it| (it, now)));
                let is_current = current.is_some_and(|(it, _)| it == revision);
                let current = current.filter(|_| !is_current);
                self.obstacle(revision, current).await?.is_none()
                    && self.ensure_commit(newest).await?.is_ok()
                    && self.is_ancestor(revision, newest).await?
            }
        };
        is_ready.then(|| SetOverride {
            reason: format!("healthy in {before}"),
            soak: Some(soak),
            automatic: Some(Automatic::Version),
            ..SetOverride::new(&record.name, Order::Promote(revision.clone()))
        })
    }

    async fn is_ancestor(&self, old: &Revision, new: &Revision) -> Option<bool> {
        let (git, old, new) = (Arc::clone(&self.git), old.clone(), new.clone());
        blocking(move || git.is_ancestor(&old, &new))
            .await
            .ok()?
            .ok()
    }

    /// Why a commit cannot follow the `last` promotion, if so. `None` while that is unknown.
    async fn obstacle(
        &mut self,
        revision: &Revision,
        last: Option<(&Revision, WallTime)>,
    ) -> Option<Option<String>> {
        if let Err(error) = self.ensure_commit(revision).await? {
            return Some(Some(match matches!(error, RemoteError::NoSuchCommit(_)) {
                true => "is not in the repository".to_owned(),
                false => format!("cannot be looked up ({error})"),
            }));
        }
        let Some((last, at)) = last else {
            return Some(None);
        };
        let has_last = self.ensure_commit(last).await?.is_ok();
        let (git, next, newer) = (Arc::clone(&self.git), revision.clone(), last.clone());
        let is_older = blocking(move || {
            if has_last {
                return git.is_ancestor(&next, &newer);
            }
            // The last promoted commit may be gone for good. A commit made after that promotion
            // cannot be its ancestor.
            let made = git.commit(&next).map(|it| u64::try_from(it.time));
            made.map(|seconds| seconds.unwrap_or(0) <= at.0 / 1000)
        });
        let last = last.short();
        Some(match is_older.await.ok()? {
            Ok(false) => None,
            Ok(true) if has_last => Some(format!("is older than {last}")),
            Ok(true) | Err(_) => Some(format!("may be older than {last}, which is not found")),
        })
    }

    /// Selects the action of a pass.
    pub(crate) async fn select(
        &mut self,
        tip_state: &TipState,
        record: &SourceRecord,
        (spec, mirror): (&SourceSpec, &Mirror),
        now: WallTime,
    ) -> Result<TargetDecision, PassError> {
        let ends = record.active_overrides(now).filter_map(|it| it.until());
        ends.for_each(|until| self.wake_at(until));
        self.record_progress(record, now);
        let upstream = self.upstream.as_ref().filter(|_| self.instance.is_none());
        let fetched = upstream.map(|it| it.fetch_status.borrow().fetched.clone());
        let tip = self.tip(tip_state);
        if let Some((source, suspension)) = mirror.suspension(record, now) {
            if let Some(until) = suspension.until() {
                self.wake_at(until);
            }
            let subject = match source == record.name {
                true => String::new(),
                false => format!("{source} is "),
            };
            let hint =
                format!("{subject}{suspension}; resume with `kelson resume --source {source}`");
            let observed = tip.or_else(|| record.observed.clone());
            return Ok(hold_with(
                observed,
                Sync::OutOfSync,
                held(HoldReason::Suspended, hint),
            ));
        }
        let fetch_hold = match &fetched {
            Some(Some(Err(error))) => Some(hold::fetch_failed(error)),
            Some(Some(Ok(_)) | None) | None => None,
        };
        if let Some(why) = mirror
            .tenancy(&record.name)
            .and_then(|it| it.orphan_denial())
        {
            return Ok(hold_with(
                None,
                Sync::Unknown,
                held(HoldReason::Orphaned, why),
            ));
        }
        let is_missing = |before: &&String| {
            declared::source_key(before).is_some_and(|key| !mirror.objects().contains_key(&key))
        };
        let before = spec.preceding_environment(&record.name);
        let missing = before.as_ref().filter(is_missing).map(|before| {
            held(
                HoldReason::EnvironmentMissing,
                format!("it comes after {before}, which does not exist"),
            )
        });
        let chosen = |revision: &Revision, held| Target {
            revision: revision.clone(),
            overrides_tip: true,
            held,
            warning: None,
        };
        let is_first = record.applied.is_none() && record.pinned(now).is_none();
        if let Some(landed) = record.landed().filter(|_| is_first && !self.skips_landed) {
            return self.verify_target(chosen(landed, None), record).await;
        }
        let next = record.promoted(now).or(tip.as_ref());
        if self.instance.is_none()
            && let Some(parent) = mirror.parent(&record.name)
            && let Some(pin) = parent.pinned(now).filter(|_| record.pinned(now).is_none())
            && let Some(applied) = record.applied.as_ref().filter(|it| Some(*it) != next)
        {
            let name = &parent.name;
            let message =
                format!("{name} is {pin}; new commits wait until `kelson unpin --source {name}`");
            let target = chosen(applied, Some(held(HoldReason::SourcePinned, message)));
            return self.verify_target(target, record).await;
        }
        // A pin needs no network where the mirror has its commit.
        if let Some((pinned, by)) = record.pin(now) {
            let first = match matches!(by.order, Order::Promote(_)) {
                true => self.finishing(pinned, record, now),
                false => None,
            };
            let target = first.unwrap_or_else(|| chosen(pinned, missing.or(fetch_hold)));
            return self.verify_target(target, record).await;
        }
        if let Some(before) = before {
            let mut message = format!("no revision has been healthy in {before} for long enough");
            if let Some(applied) = &record.applied {
                let applied = applied.short();
                message = format!("no promotion is active, so it stays at {applied}: {message}");
            }
            let held = missing.unwrap_or(held(HoldReason::Promotion, message));
            return Ok(hold_with(None, Sync::Unknown, held));
        }
        // A new leader's mirror may be stale.
        if matches!(fetched, Some(None)) {
            return Ok(TargetDecision::Wait);
        }
        let revision = match (tip, fetch_hold) {
            (Some(tip), None) => tip,
            // A release in progress continues.
            (Some(tip), fetch_hold) if record.applied.as_ref() == Some(&tip) => {
                return self.verify_target(chosen(&tip, fetch_hold), record).await;
            }
            (_, Some(fetch_hold)) => {
                return Ok(hold_with(
                    record.observed.clone(),
                    Sync::Unknown,
                    fetch_hold,
                ));
            }
            (None, None) => return Ok(self.without_tip(tip_state, record)),
        };
        let first = self.finishing(&revision, record, now);
        let target = first.unwrap_or_else(|| Target {
            overrides_tip: false,
            ..chosen(&revision, None)
        });
        self.verify_target(target, record).await
    }

    /// Records when a release starts or its number of waiting objects reaches a new low.
    fn record_progress(&mut self, record: &SourceRecord, now: WallTime) {
        let listed = record
            .kept
            .iter()
            .filter(|it| it.reason.is_waiting())
            .count();
        let waiting = listed.saturating_add(usize::try_from(record.waiting_more).unwrap_or(0));
        let has_advanced =
            |last: &ReleaseProgress| last.revision != record.applied || waiting < last.waiting;
        if self.progress.as_ref().is_none_or(has_advanced) {
            self.progress = Some(ReleaseProgress {
                revision: record.applied.clone(),
                waiting,
                at: now,
            });
        }
    }

    /// The applied revision, if its release must finish before `next` starts, so that frequent
    /// commits do not starve its last waves. The fix for a degraded revision never waits.
    fn finishing(
        &mut self,
        next: &Revision,
        record: &SourceRecord,
        now: WallTime,
    ) -> Option<Target> {
        let applied = record.applied.as_ref().filter(|applied| *applied != next)?;
        if self.superseded < MAX_SUPERSEDED || record.health() == Health::Degraded {
            return None;
        }
        let timeout = self.step_timeout.0.saturating_add(self.step_soak.0);
        let until = WallTime(self.progress.as_ref()?.at.0.saturating_add(timeout));
        if until <= now {
            self.superseded = 0;
            self.step_timeout = Millis(
                self.step_timeout
                    .0
                    .saturating_mul(2)
                    .min(MAX_STEP_TIMEOUT.0),
            );
            return None;
        }
        self.wake_at(until);
        let message = format!(
            "{} waits for the release of {}: {MAX_SUPERSEDED} releases in a row were superseded",
            next.short(),
            applied.short()
        );
        Some(Target {
            revision: applied.clone(),
            overrides_tip: true,
            held: Some(held(HoldReason::Finishing, message)),
            warning: None,
        })
    }

    fn without_tip(&self, tip_state: &TipState, record: &SourceRecord) -> TargetDecision {
        let (observed, git) = (record.observed.clone(), &self.git);
        match tip_state {
            TipState::Unborn => hold_with(None, Sync::Unknown, hold::unborn(git.branch())),
            TipState::Missing => {
                hold_with(observed, Sync::Unknown, hold::branch_missing(git.branch()))
            }
            TipState::Gone => hold_with(
                observed,
                Sync::Unknown,
                hold::repository_missing(git.path()),
            ),
            TipState::Broken(message) => {
                let hint = "check the repository with `git fsck`";
                TargetDecision::Hold(Box::new(StatusUpdate {
                    observed,
                    errors: vec![unreadable(message.clone(), hint)],
                    ..StatusUpdate::default()
                }))
            }
            TipState::Commit(_) => TargetDecision::Wait,
        }
    }

    /// Accepts a target once the mirror has its commit and it is signed as required.
    async fn verify_target(
        &mut self,
        mut target: Target,
        record: &SourceRecord,
    ) -> Result<TargetDecision, PassError> {
        let Some(verify) = self.upstream.as_ref().map(|it| it.verify.clone()) else {
            return Ok(TargetDecision::Apply(Box::new(target)));
        };
        let Some(remote) = self.remote() else {
            return Ok(TargetDecision::Wait);
        };
        let revision = target.revision.clone();
        let stop = |held| Ok(hold_with(Some(revision.clone()), Sync::OutOfSync, held));
        if !self.has(&revision).await?
            && let Err(error) = self.fetch_commit(&remote, &revision).await
        {
            return stop(hold::fetch_failed(&error));
        }
        let is_applied = record.applied.as_ref() == Some(&revision);
        let since = record.applied.clone().filter(|_| !is_applied);
        let known = self.verified.take();
        let known =
            known.filter(|(of, after, _)| *of == revision && (is_applied || *after == since));
        let verified = match known {
            Some((.., verified)) => verified,
            None => match remote.verify(&verify, &revision, since.as_ref()).await {
                Ok(verified) => verified,
                Err(error) => Verified::Not(error.to_string()),
            },
        };
        self.verified = Some((revision.clone(), since, verified.clone()));
        if let Verified::Not(why) = verified {
            // An applied revision stays active even if the signers have changed.
            if verify.mode != VerifyMode::Warn && !is_applied {
                return stop(held(HoldReason::Unverified, why));
            }
            let hint = "sign the next commit with a key from `spec.verify.signers`";
            target.warning = Some(Fault::for_file(Code::Unsigned, "", why, hint));
        }
        Ok(TargetDecision::Apply(Box::new(target)))
    }

    /// Retains an applied revision in the mirror, regardless of its branch.
    pub(crate) async fn keep(&self, revision: &Revision) {
        if let Some(remote) = self.remote()
            && let Err(error) = remote.keep(revision).await
        {
            tracing::warn!(%error, "the applied revision is not kept in the mirror");
        }
    }
}

fn hold_with(observed: Option<Revision>, sync: Sync, held: Held) -> TargetDecision {
    TargetDecision::Hold(Box::new(StatusUpdate::held(observed, sync, held)))
}

fn skipped(revision: &Revision, environment: &str, obstacle: &str) -> Fault {
    let next = revision.short();
    let message = format!("{next} of {environment} {obstacle}, and is not promoted automatically");
    let hint = "run `kelson promote` to apply it; newer commits are still promoted automatically";
    Fault::for_file(Code::OlderNotPromoted, "", message, hint)
}
