//! Fetches a source's remote repository into its mirror.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::declared::{Git, Verify};
use kelson_model::id::Revision;
use kelson_model::quantity::{Bytes, Millis};
use kelson_reconciler_core::manifest::{FieldViolation, Location, Selector, check_git};
use parking_lot::{Mutex, MutexGuard};

use super::directories::RemoteDirectories;
use super::error::RemoteError;
use super::git_credentials::{Access, AccessIdentity};
use super::mirror::{GitMirror, Quarantine};
use super::signatures::{Verified, verify_commits};
use crate::notify::{ForgeAccess, ForgeReceiver};

/// How often a mirror's size is checked during a fetch.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of branches and tags searched for a commit that the server does not serve by ID.
const MAX_TIPS: usize = 1_000;
const BRANCHES: &str = "refs/heads/";
const TAGS: &str = "refs/tags/";

/// Keeps each fetch as one pack and runs fsck on it. Harmless defects from old git versions are
/// tolerated.
const FETCH_CONFIG: [&str; 9] = [
    "fetch.unpackLimit=1",
    "fetch.fsckObjects=true",
    "fetch.fsck.zeroPaddedFilemode=ignore",
    "fetch.fsck.badTimezone=ignore",
    "fetch.fsck.missingSpaceBeforeDate=ignore",
    "fetch.writeCommitGraph=false",
    "fetch.uriProtocols=",
    "fetch.bundleURI=",
    "transfer.bundleURI=false",
];

/// The time and size limits for one repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchLimits {
    /// The timeout for listing references: 30 seconds by default.
    pub list_timeout: Millis,
    /// The timeout for a fetch: 10 minutes by default.
    pub fetch_timeout: Millis,
    /// The maximum size of the mirror: 1 GiB by default.
    pub bytes: Bytes,
}

impl Default for FetchLimits {
    fn default() -> Self {
        Self {
            list_timeout: Millis(30_000),
            fetch_timeout: Millis(600_000),
            bytes: Bytes(1 << 30),
        }
    }
}

/// The commit that a source currently selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The commit, which is in the mirror.
    pub revision: Revision,
    /// The display name: its branch, its tag or its short hash.
    pub label: String,
}

/// A remote repository and its mirror on this member.
///
/// *Guarantees.* All its futures are cancellation-safe. Fetches are serialized, even across
/// instances for the same mirror, so an older result never replaces a newer one.
///
/// *Caveats.* A mirror is keyed by source and URL. After the selected branch changes,
/// [`TRACKING_BRANCH`](super::TRACKING_BRANCH) points to the old one until a fetch succeeds.
#[derive(Debug)]
pub struct Remote {
    pub(super) home: RemoteDirectories,
    source: String,
    identity: AccessIdentity,
    pub(super) git: Git,
    pub(super) location: Location,
    selector: Selector,
    limits: FetchLimits,
    pub(super) mirror: GitMirror,
    cache: Mutex<ResultCache>,
}

/// Cached results that are expensive and stable.
#[derive(Debug, Default)]
struct ResultCache {
    /// The last commit that exceeded the mirror's size limit.
    too_large: Option<Revision>,
    /// The commits of the last tie between tags, and the latest of them.
    tie: Option<(Vec<Revision>, Revision)>,
    verified: Option<(VerifyKey, Verified)>,
}

/// The arguments of [`Remote::verify`].
type VerifyKey = (Verify, Revision, Option<Revision>);

/// A remote's object IDs, by full reference name.
struct RemoteRefs {
    ids: BTreeMap<String, Revision>,
    /// The branch that `HEAD` names.
    head: Option<String>,
}

impl Remote {
    /// The same as [`TRACKING_BRANCH`](super::TRACKING_BRANCH).
    pub const TRACKING_BRANCH: &str = super::mirror::TRACKING_BRANCH;

    /// Opens or creates the mirror of a source, without network access.
    ///
    /// # Errors
    /// `InvalidDeclaration`, `NoProgram`, `Local`.
    pub async fn open(
        home: &RemoteDirectories,
        source: &str,
        git: &Git,
    ) -> Result<Self, RemoteError> {
        Self::open_with(home, source, git, FetchLimits::default()).await
    }

    /// Like [`open`](Self::open), with custom limits.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub async fn open_with(
        home: &RemoteDirectories,
        source: &str,
        git: &Git,
        limits: FetchLimits,
    ) -> Result<Self, RemoteError> {
        let declared = |(field, message, hint): FieldViolation| RemoteError::InvalidDeclaration {
            field,
            message,
            hint,
        };
        if let Some(violation) = check_git(git).into_iter().next() {
            return Err(declared(violation));
        }
        Ok(Self {
            location: Location::parse(&git.url).map_err(declared)?,
            selector: Selector::from_git(git).map_err(declared)?,
            mirror: GitMirror::open(&home.mirror_path(source, git)).await?,
            home: home.clone(),
            source: source.to_owned(),
            identity: AccessIdentity::AsMember,
            git: git.clone(),
            limits,
            cache: Mutex::default(),
        })
    }

    /// The bare repository of a source's mirror, if it has been created.
    pub(crate) fn existing_mirror(
        home: &RemoteDirectories,
        source: &str,
        git: &Git,
    ) -> Option<PathBuf> {
        GitMirror::existing(&home.mirror_path(source, git))
    }

    /// Makes the commits of a local repository available without fetching them.
    pub(crate) fn borrow_objects(&self, git_dir: &Path) -> Result<(), RemoteError> {
        self.mirror.borrow_objects(git_dir)
    }

    /// The selected branch and its tip on the remote, without fetching it. `None` if no branch is
    /// selected.
    pub(crate) async fn branch_tip(&self) -> Result<Option<Fetched>, RemoteError> {
        if !matches!(self.selector, Selector::Head | Selector::Branch(_)) {
            return Ok(None);
        }
        let incoming = self.mirror.quarantine().await?;
        let (tip, _) = self.resolve(&self.access().await?, &incoming).await?;
        Ok(Some(tip).filter(|it| it.label != "HEAD"))
    }

    /// Sets the access identity. The default is the member's.
    pub fn with_identity(self, identity: AccessIdentity) -> Self {
        Self { identity, ..self }
    }

    /// The bare repository. Until the first fetch its branch has no commit.
    pub fn path(&self) -> &Path {
        self.mirror.path()
    }

    /// Access to the repository's forge, through the named receiver or the one for its URL.
    pub(crate) fn forge(&self, receiver: Option<String>) -> ForgeAccess {
        let own = || ForgeReceiver::OfUrl(self.git.url.clone());
        let receiver = receiver.map_or_else(own, ForgeReceiver::Named);
        ForgeAccess::new(&self.home.credentials, receiver, &self.source)
    }

    /// The commit selector.
    pub(crate) fn selector(&self) -> &Selector {
        &self.selector
    }

    /// Resolves the selected commit, fetches it with its full history if it is missing, and moves
    /// [`TRACKING_BRANCH`](super::TRACKING_BRANCH) to it, even if that is not a fast-forward.
    ///
    /// # Errors
    /// Any. The branch is then unchanged.
    pub async fn fetch(&self) -> Result<Fetched, RemoteError> {
        let incoming = self.mirror.quarantine().await?;
        let access = self.access().await?;
        let (fetched, wanted) = self.resolve(&access, &incoming).await?;
        let revision = &fetched.revision;
        if self.mirror.tracked().as_ref() == Some(revision) {
            return Ok(fetched);
        }
        if !self.mirror.has(revision).await? {
            match wanted {
                None => self.search(&access, &incoming, revision).await?,
                Some(id) => {
                    if !self.fetch_ids(&access, &incoming, &[id], revision).await? {
                        return Err(RemoteError::Unusable("the reference is not a commit"));
                    }
                }
            }
        }
        self.mirror.set_tracked(revision).await?;
        Ok(fetched)
    }

    /// Fetches a commit if the mirror lacks it, and retains it. A present commit needs no network
    /// access.
    ///
    /// # Errors
    /// `NoSuchCommit`, and those of [`fetch`](Self::fetch).
    pub async fn ensure(&self, revision: &Revision) -> Result<(), RemoteError> {
        match self.keep(revision).await {
            Err(RemoteError::NoSuchCommit(_)) => {}
            kept => return kept,
        }
        let incoming = self.mirror.quarantine().await?;
        let access = self.access().await?;
        self.search(&access, &incoming, revision).await?;
        self.keep(revision).await
    }

    /// Returns the tips of the remote branches, by name.
    pub(crate) async fn branches(&self) -> Result<BTreeMap<String, Revision>, RemoteError> {
        let listed = self.list(&self.access().await?, &["--heads"], &[]).await?;
        let branch =
            |(name, tip): (String, _)| Some((name.strip_prefix(BRANCHES)?.to_owned(), tip));
        Ok(listed.ids.into_iter().filter_map(branch).collect())
    }

    /// Fetches a commit without keeping it, so that it displaces no rollback target. The next
    /// repack deletes it.
    pub(crate) async fn fetch_temporarily(&self, revision: &Revision) -> Result<(), RemoteError> {
        if self.mirror.has(revision).await? {
            return Ok(());
        }
        let incoming = self.mirror.quarantine().await?;
        self.search(&self.access().await?, &incoming, revision)
            .await
    }

    /// Retains a commit and its history, regardless of the remote, until 100 others have been
    /// retained after it.
    ///
    /// # Errors
    /// `NoSuchCommit` if the mirror lacks it, `Local`.
    pub async fn keep(&self, revision: &Revision) -> Result<(), RemoteError> {
        self.mirror.keep(revision).await
    }

    /// Checks that a revision is signed as `verify` requires. `since` is the last verified one.
    ///
    /// # Errors
    /// `NoSuchCommit` if the mirror lacks the revision, `TimedOut`, `Local`. The result is then
    /// unknown.
    pub async fn verify(
        &self,
        verify: &Verify,
        revision: &Revision,
        since: Option<&Revision>,
    ) -> Result<Verified, RemoteError> {
        let key = (verify.clone(), revision.clone(), since.cloned());
        let known = self.cache().verified.clone();
        if let Some((_, answer)) = known.filter(|(cached, _)| *cached == key) {
            return Ok(answer);
        }
        let (answer, is_cacheable) = verify_commits(&self.mirror, verify, revision, since).await?;
        self.cache().verified = is_cacheable.then(|| (key, answer.clone()));
        Ok(answer)
    }

    fn cache(&self) -> MutexGuard<'_, ResultCache> {
        self.cache.lock()
    }

    pub(super) async fn access(&self) -> Result<Access<'_>, RemoteError> {
        let (home, source) = (&self.home, &self.source);
        let secret = match &self.git.auth {
            Some(auth) => Some(
                home.open_secret(source, &auth.secret_ref, auth.digest.as_ref())
                    .await,
            ),
            None => None,
        };
        Access::new(
            home,
            (source.as_str(), self.identity),
            &self.git,
            secret,
            &self.location,
            &self.mirror,
        )
        .await
    }

    /// The selected commit and the ID that the remote lists for it, which differ for an annotated
    /// tag.
    async fn resolve(
        &self,
        access: &Access<'_>,
        incoming: &Quarantine,
    ) -> Result<(Fetched, Option<Revision>), RemoteError> {
        let (found, what) = match &self.selector {
            Selector::Commit(revision) => {
                let (revision, label) = (revision.clone(), revision.short().to_owned());
                return Ok((Fetched { revision, label }, None));
            }
            Selector::Head => {
                let listed = self.list(access, &["--symref"], &["HEAD"]).await?;
                let found = listed.find("HEAD", listed.head.as_deref().unwrap_or("HEAD"));
                (found, "default branch (HEAD)".to_owned())
            }
            Selector::Branch(name) => {
                let full = format!("{BRANCHES}{name}");
                let listed = self.list(access, &["--heads"], &[&full]).await?;
                (listed.find(&full, name), format!("branch {name}"))
            }
            Selector::Tag(name) => {
                let listed = self.list(access, &["--tags"], &[]).await?;
                let found = listed.find(&format!("{TAGS}{name}"), name);
                (found, format!("tag {name}"))
            }
            Selector::Semver(range) => {
                let listed = self.list(access, &["--tags"], &[]).await?;
                let tags = listed.ids.keys().filter_map(|name| name.strip_prefix(TAGS));
                let tied = range.all_highest(tags).into_iter();
                let tied = tied.filter_map(|tag| listed.find(&format!("{TAGS}{tag}"), tag));
                let found = self.break_tie(access, incoming, tied.collect()).await?;
                (found, format!("tag in the range {range}"))
            }
        };
        if let Some((fetched, id)) = found {
            return Ok((fetched, Some(id)));
        }
        if self.mirror.tracked().is_none() && self.tips(access).await?.is_empty() {
            return Err(RemoteError::Unborn);
        }
        Err(RemoteError::NoSuchRef(what))
    }

    /// Of tags with equal precedence, picks the one with the latest commit.
    async fn break_tie(
        &self,
        access: &Access<'_>,
        incoming: &Quarantine,
        mut tags: Vec<(Fetched, Revision)>,
    ) -> Result<Option<(Fetched, Revision)>, RemoteError> {
        let mut commits: Vec<Revision> = tags.iter().map(|(it, _)| it.revision.clone()).collect();
        commits.dedup();
        if commits.len() < 2 {
            return Ok(tags.pop());
        }
        let known = self.cache().tie.clone();
        let latest = match known {
            Some((tied, latest)) if tied == commits => latest,
            Some(_) | None => {
                let missing = self.mirror.missing(&commits).await?;
                let wanted: Vec<_> = tags
                    .iter()
                    .filter(|(it, _)| missing.contains(&it.revision))
                    .collect();
                for batch in wanted.chunks(MAX_TIPS) {
                    let ids: Vec<Revision> = batch.iter().map(|(_, id)| id.clone()).collect();
                    if let Some((first, _)) = batch.first()
                        && !self
                            .fetch_ids(access, incoming, &ids, &first.revision)
                            .await?
                    {
                        return Err(RemoteError::Unusable("a tag does not point to a commit"));
                    }
                }
                self.mirror.latest(&commits).await?
            }
        };
        let found = tags.into_iter().rfind(|(it, _)| it.revision == latest);
        self.cache().tie = Some((commits, latest));
        Ok(found)
    }

    async fn list(
        &self,
        access: &Access<'_>,
        options: &[&str],
        names: &[&str],
    ) -> Result<RemoteRefs, RemoteError> {
        let git = access.git().args(["ls-remote"]).args(options);
        let git = git.args(["--", &self.git.url]).args(names);
        let output = git
            .run("querying the repository", self.limits.list_timeout)
            .await?;
        match output.is_ok {
            true => RemoteRefs::parse(&output.text()),
            false => Err(access.failure(output)),
        }
    }

    async fn tips(&self, access: &Access<'_>) -> Result<Vec<Revision>, RemoteError> {
        let listed = self.list(access, &["--heads", "--tags", "--refs"], &[]);
        Ok(listed.await?.ids.into_values().take(MAX_TIPS).collect())
    }

    /// Fetches a commit that no reference points to. Not every server serves commits by ID, and
    /// none reports a missing one in a structured way, so this falls back to fetching branches and
    /// tags.
    async fn search(
        &self,
        access: &Access<'_>,
        incoming: &Quarantine,
        revision: &Revision,
    ) -> Result<(), RemoteError> {
        let itself = std::slice::from_ref(revision);
        let is_here = match self.fetch_ids(access, incoming, itself, revision).await {
            Err(RemoteError::Unreachable { .. }) => {
                let tips = self.tips(access).await?;
                !tips.is_empty() && self.fetch_ids(access, incoming, &tips, revision).await?
            }
            fetched => fetched?,
        };
        is_here
            .then_some(())
            .ok_or_else(|| RemoteError::NoSuchCommit(revision.clone()))
    }

    /// Fetches these IDs and admits the objects if they include `revision`. Returns whether they
    /// do.
    ///
    /// Fetching by ID instead of by name gets exactly what was listed, even after a concurrent
    /// push.
    async fn fetch_ids(
        &self,
        access: &Access<'_>,
        incoming: &Quarantine,
        ids: &[Revision],
        revision: &Revision,
    ) -> Result<bool, RemoteError> {
        let (what, limit) = ("the repository with its history", self.limits.bytes);
        if self.cache().too_large.as_ref() == Some(revision) {
            return Err(RemoteError::TooLarge { what, limit });
        }
        self.mirror.repack(false).await;
        incoming.clear()?;
        let git = (incoming.configure(access.git()))
            .args(FETCH_CONFIG.iter().flat_map(|setting| ["-c", setting]))
            .args(["fetch", "--quiet", "--no-tags", "--no-recurse-submodules"])
            .args(["--no-write-fetch-head", "--", &self.git.url])
            .args(ids.iter().map(Revision::as_str));
        let fits = || self.mirror.bytes_with(incoming) <= limit.0;
        let outgrown = async {
            while fits() {
                tokio::time::sleep(SIZE_CHECK_INTERVAL).await;
            }
        };
        let output = tokio::select! {
            output = git.run("fetching the repository", self.limits.fetch_timeout) => Some(output?),
            () = outgrown => None,
        };
        match output.filter(|_| fits()) {
            Some(output) if output.is_ok => self.mirror.admit(incoming, revision).await,
            Some(output) => Err(access.failure(output)),
            None => {
                // Dropping unreachable objects may let it fit on the next attempt.
                if !self.mirror.repack(true).await {
                    self.cache().too_large = Some(revision.clone());
                }
                Err(RemoteError::TooLarge { what, limit })
            }
        }
    }
}

impl RemoteRefs {
    /// Parses the output of `git ls-remote`.
    fn parse(text: &str) -> Result<Self, RemoteError> {
        let (mut ids, mut head) = (BTreeMap::new(), None);
        for (value, name) in text.lines().filter_map(|line| line.split_once('\t')) {
            if let Some(target) = value.strip_prefix("ref: ") {
                if name == "HEAD" {
                    let branch = target.strip_prefix(BRANCHES).unwrap_or(target);
                    let shown = branch.chars().filter(|c| !c.is_control());
                    head = Some(shown.take(200).collect());
                }
                continue;
            }
            if value.len() == 64 {
                return Err(RemoteError::Sha256);
            }
            let id = value.parse();
            let id = id.map_err(|_| RemoteError::Unusable("its object IDs are not SHA-1"))?;
            ids.insert(name.to_owned(), id);
        }
        Ok(Self { ids, head })
    }

    /// The commit of a reference, and the id that it is listed with.
    fn find(&self, name: &str, label: &str) -> Option<(Fetched, Revision)> {
        let id = self.ids.get(name)?;
        let revision = self.ids.get(&format!("{name}^{{}}")).unwrap_or(id).clone();
        let label = label.to_owned();
        Some((Fetched { revision, label }, id.clone()))
    }
}
