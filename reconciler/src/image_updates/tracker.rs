//! The loop that keeps the tracked images of one repository up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use kelson_model::id::{Index, Revision};
use kelson_model::quantity::Millis;
use kelson_model::source::Fault;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep, timeout};

use super::overlays::OverlayIndex;
use super::port::{Blocked, ImageUpdatePort, ImageUser};
use super::publisher::{Outcome, Publisher, Update};
use super::repository::{TrackedRepository, reading};
use super::selection::{Check, Entry, SelectionCache};
use crate::remote::next_fetch_delay;
use crate::source::{GitSource, Tip};

/// How often the tip is read, which needs no network.
const TIP_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two checks. Webhooks within it are coalesced.
const MIN_SPACING: Duration = Duration::from_millis(250);
/// The bounds of a registry's polling interval, which is otherwise that of git.
const MIN_INTERVAL: Millis = Millis(2_000);
const MAX_INTERVAL: Millis = Millis(300_000);
/// How often the workloads are searched while an entry has none.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3);
/// How long a new entry waits for its first workload without a warning.
const DEPLOY_GRACE: Duration = Duration::from_secs(10);
const CONCURRENT_IMAGES: usize = 4;
const MAX_WARNINGS: usize = 100;

/// Tracks the images of a repository until the `requests` channel closes.
///
/// *Flow*: a check asks the registries and publishes what is new. It runs at the source's interval,
/// when `requests` changes, when an entry gets its first workload, and when a commit changes an
/// overlay with `track` or may unblock an update.
///
/// *Guarantees*: each entry that is neither up to date nor updated has a warning. Without `track`,
/// nothing but the local repository is read.
pub async fn track_images(
    repository: TrackedRepository,
    port: Arc<dyn ImageUpdatePort>,
    mut requests: watch::Receiver<Index>,
) {
    let mut tracker = Tracker {
        repository,
        port,
        git: None,
        tip: None,
        overlays: OverlayIndex::default(),
        changed_at: Instant::now(),
        next_check: Instant::now(),
        unused: 0,
        next_search: Instant::now(),
        retries_on_commit: false,
        fetch_requested_for: None,
        cache: SelectionCache::default(),
        publisher: Publisher::default(),
        read_error: None,
        warnings: Vec::new(),
    };
    let mut is_requested = false;
    loop {
        if is_requested || tracker.has_new_users() {
            tracker.check_soon();
        }
        let error = tracker.read_tip().await.err();
        // The source's status has the same error from its sync loop.
        if let Some(error) = error.as_ref().filter(|_| error != tracker.read_error) {
            let (source, error) = (&tracker.repository.source, &error.reason);
            tracing::warn!(source, error, "cannot read the tracked images; retrying");
        }
        tracker.read_error = error;
        if tracker.read_error.is_none() && tracker.next_check <= Instant::now() {
            tracker.check().await;
            sleep(MIN_SPACING).await;
        }
        is_requested = match timeout(TIP_INTERVAL, requests.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_)) => return,
            Err(_) => false,
        };
    }
}

struct Tracker {
    repository: TrackedRepository,
    port: Arc<dyn ImageUpdatePort>,
    git: Option<Arc<GitSource>>,
    /// The commit that `overlays` are from.
    tip: Option<Revision>,
    overlays: OverlayIndex,
    /// When an overlay with `track` last changed.
    changed_at: Instant,
    next_check: Instant,
    /// How many entries had no workload in the last check.
    unused: usize,
    next_search: Instant,
    /// Whether an update waits for something in git.
    retries_on_commit: bool,
    /// A fetch request also requests a check, so each commit gets only one.
    fetch_requested_for: Option<Revision>,
    cache: SelectionCache,
    publisher: Publisher,
    read_error: Option<Blocked>,
    warnings: Vec<Fault>,
}

/// The result of a check.
#[derive(Default)]
struct Findings {
    warnings: Vec<Fault>,
    /// The branch's tip, if the check's commit no longer is.
    moved_to: Option<Revision>,
    has_updates: bool,
    /// How many entries have no workload.
    unused: usize,
}

impl Findings {
    fn block(&mut self, entry: &Entry<'_>, blocked: &Blocked) {
        let warning = entry.image.warning(&blocked.reason, &blocked.hint);
        self.warnings.push(warning);
    }

    fn record(&mut self, updates: &[Update<'_>], outcome: Outcome) {
        self.has_updates = true;
        match outcome {
            Outcome::Moved(tip) => self.moved_to = Some(tip),
            Outcome::Waiting(blocked) => {
                for update in updates {
                    self.block(update.entry, &blocked);
                }
            }
        }
    }
}

impl Tracker {
    fn check_soon(&mut self) {
        self.next_check = Instant::now();
        self.publisher.retry_now();
    }

    /// Whether an entry has got its first workload.
    fn has_new_users(&mut self) -> bool {
        if self.unused == 0 || self.next_search > Instant::now() {
            return false;
        }
        self.next_search = Instant::now() + SEARCH_INTERVAL;
        let users = users_of(&self.overlays, &*self.port);
        count_unused(&entries_of(&self.overlays, &users)) < self.unused
    }

    async fn read_tip(&mut self) -> Result<(), Blocked> {
        if self.git.is_none() {
            let repository = self.repository.clone();
            self.git = reading(move || repository.open()).await?.map(Arc::new);
        }
        let Some(git) = self.git.clone() else {
            return Ok(());
        };
        let files = Arc::clone(&git);
        let tip = match reading(move || files.tip()).await? {
            Tip::Commit(tip) if self.tip.as_ref() != Some(&tip) => tip,
            Tip::Commit(_) | Tip::Unborn | Tip::Missing => return Ok(()),
        };
        let (known, commit) = (self.overlays.clone(), git.at(tip.clone()));
        let overlays = reading(move || known.updated(&commit)).await?;
        let has_changed = overlays.fingerprint() != self.overlays.fingerprint();
        (self.tip, self.overlays) = (Some(tip), overlays);
        if has_changed {
            self.changed_at = Instant::now();
        }
        if has_changed || self.retries_on_commit {
            self.check_soon();
        }
        Ok(())
    }

    async fn check(&mut self) {
        let Some((git, tip)) = self.git.clone().zip(self.tip.clone()) else {
            return;
        };
        let check = Check {
            repository: &self.repository,
            port: &*self.port,
            git: &git,
            tip: &tip,
            cache: &self.cache,
            writer: OnceCell::new(),
        };
        let is_new = self.changed_at.elapsed() < DEPLOY_GRACE;
        let mut findings = run(&check, &self.overlays, &mut self.publisher, is_new).await;
        drop(check);
        let interval = self.repository.interval();
        let interval = interval.map(|it| it.clamp(MIN_INTERVAL, MAX_INTERVAL));
        self.next_check = Instant::now() + next_fetch_delay(interval, 0);
        if is_new && findings.unused > 0 {
            self.next_check = self.next_check.min(self.changed_at + DEPLOY_GRACE);
        }
        self.unused = findings.unused;
        self.retries_on_commit = findings.has_updates;
        findings.warnings.truncate(MAX_WARNINGS);
        if findings.warnings != self.warnings {
            let new = findings.warnings.iter();
            for warning in new.filter(|it| !self.warnings.contains(it)) {
                let (source, file) = (&self.repository.source, &warning.file);
                tracing::warn!(source, file, "{}", warning.message);
            }
            self.warnings = findings.warnings;
            self.port.report(self.warnings.clone());
        }
        let is_unknown =
            findings.moved_to.is_some() && findings.moved_to != self.fetch_requested_for;
        if is_unknown && !self.repository.is_local() {
            self.fetch_requested_for = findings.moved_to;
            self.port.request_fetch().await;
        }
    }
}

/// Checks every entry, and publishes the updates. `is_new` excuses entries without workloads.
async fn run(
    check: &Check<'_>,
    overlays: &OverlayIndex,
    publisher: &mut Publisher,
    is_new: bool,
) -> Findings {
    let users = users_of(overlays, check.port);
    let mut entries = entries_of(overlays, &users);
    let mut findings = Findings {
        unused: count_unused(&entries),
        ..Findings::default()
    };
    // A cluster that tracks a tag also has the overlays of those that commit to the branch.
    if is_new || !check.repository.tracks_branch() {
        entries.retain(|it| !it.users.is_empty());
    }
    let selections = Vec::from_iter(entries.iter().map(|entry| check.select(entry)));
    let selections = stream::iter(selections).buffered(CONCURRENT_IMAGES);
    let selections: Vec<_> = selections.collect().await;
    let (mut direct, mut proposed) = (Vec::new(), Vec::new());
    for (entry, selection) in entries.iter().zip(selections) {
        match (selection, &entry.image.pull_request) {
            (Ok(None), _) => {}
            (Ok(Some(version)), None) => direct.push(Update { entry, version }),
            (Ok(Some(version)), Some(to)) => proposed.push((Update { entry, version }, to)),
            (Err(blocked), _) => findings.block(entry, &blocked),
        }
    }
    for (update, receiver) in &proposed {
        let outcome = publisher.propose(check, update, receiver).await;
        findings.record(std::slice::from_ref(update), outcome);
    }
    if !direct.is_empty() {
        let outcome = publisher.commit(check, &direct).await;
        findings.record(&direct, outcome);
    }
    findings
}

fn count_unused(entries: &[Entry<'_>]) -> usize {
    entries.iter().filter(|it| it.users.is_empty()).count()
}

fn users_of(overlays: &OverlayIndex, port: &dyn ImageUpdatePort) -> Vec<ImageUser> {
    let tracked = overlays.tracking().into_iter().flat_map(|it| &it.tracked);
    let names = BTreeSet::from_iter(tracked.map(|it| it.current.name.as_str()));
    match names.is_empty() {
        true => Vec::new(),
        false => port.users(&names),
    }
}

fn entries_of<'a>(overlays: &'a OverlayIndex, users: &'a [ImageUser]) -> Vec<Entry<'a>> {
    let selected = BTreeSet::from_iter(users.iter().map(|it| it.overlay.as_deref()));
    let applied = selected
        .into_iter()
        .map(|name| (name, overlays.applied_for(name)));
    let applied = BTreeMap::from_iter(applied);
    let mut entries = Vec::new();
    for overlay in overlays.tracking() {
        for image in &overlay.tracked {
            let own = users.iter().filter(|user| {
                let files = applied.get(&user.overlay.as_deref());
                user.query.image == image.current.name
                    && files.is_some_and(|it| it.contains(overlay.path.as_str()))
            });
            let mut users = Vec::from_iter(own);
            // Their credentials are tried in this order, so prefer the overlay's own environment.
            users.sort_by_key(|it| it.overlay.as_ref() != Some(&overlay.name));
            entries.push(Entry {
                overlay,
                image,
                users,
            });
        }
    }
    entries
}
