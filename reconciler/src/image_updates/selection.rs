//! Chooses the next version of each tracked image.
//!
//! *Guarantees*: a registry that has asked for a pause gets no request during it, whatever asks for
//! a check. Only the highest version is considered, unless it lacks a signature: after a revert,
//! one that was skipped is no safer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::Revision;
use kelson_model::image_pins::{Delay, ImageQuery, RegistryFailure};
use kelson_model::task_security::KeyRule;
use kelson_reconciler_core::manifest::{ImageReference, OverlayImages, TrackedImage};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::port::{Blocked, ImageUpdatePort, ImageUser};
use super::repository::{TrackedRepository, Writer};
use super::rollbacks::{self, History, tag_of};
use crate::source::GitSource;

/// How many of the highest tags are tried for one with a signature.
const MAX_CANDIDATES: usize = 5;
/// How many pull secrets are tried. A registry may lock out a client with many failed logins.
const MAX_CREDENTIALS: usize = 5;

/// An entry with `track`, and the workloads that it applies to.
pub(super) struct Entry<'a> {
    pub(super) overlay: &'a OverlayImages,
    pub(super) image: &'a TrackedImage,
    pub(super) users: Vec<&'a ImageUser>,
}

impl Entry<'_> {
    /// The overlay's version. Without a digest, it gets the one that its tag is pinned to.
    fn current(&self) -> ImageReference {
        let mut current = self.image.current.clone();
        if current.digest.is_none() {
            let mut versions = self.users.iter().flat_map(|it| it.versions.iter().rev());
            let pinned = versions.find(|it| it.tag == current.tag);
            current.digest = pinned.and_then(|it| it.digest.clone());
        }
        current
    }
}

/// What is remembered from one check to the next.
#[derive(Default)]
pub(super) struct SelectionCache {
    /// The end and the cause of each registry's pause.
    pauses: Mutex<BTreeMap<String, (Instant, Delay)>>,
    /// The history of each overlay's file, and the tip that it leads to.
    histories: Mutex<BTreeMap<String, (Revision, Arc<History>)>>,
}

/// One check of a repository's images at one commit.
pub(super) struct Check<'a> {
    pub(super) repository: &'a TrackedRepository,
    pub(super) port: &'a dyn ImageUpdatePort,
    pub(super) git: &'a Arc<GitSource>,
    pub(super) tip: &'a Revision,
    pub(super) cache: &'a SelectionCache,
    pub(super) writer: OnceCell<Writer>,
}

impl Check<'_> {
    /// Opens the repository for writing, which most checks do not need.
    pub(super) async fn writer(&self) -> Result<&Writer, Blocked> {
        let open = || async {
            let access = self.port.write_access()?;
            self.repository.writer(self.git, access).await
        };
        self.writer.get_or_try_init(open).await
    }

    /// The version to commit; `None` if the entry is up to date.
    pub(super) async fn select(
        &self,
        entry: &Entry<'_>,
    ) -> Result<Option<ImageReference>, Blocked> {
        let Some(&first) = entry.users.first() else {
            return Err(Blocked::new(
                "no workload of this cluster has it from this overlay",
                "deploy the overlay with a tag that exists; its pull secret is used for tracking",
            ));
        };
        if !self.repository.tracks_branch() {
            return Err(Blocked::new(
                "the Source tracks a tag or a commit, so there is no branch to commit to",
                "set git.branch, or remove `track`",
            ));
        }
        let (user, tags) = self.list_tags(first, &entry.users).await?;
        let (namespace, current) = (&user.object.namespace, entry.current());
        let query = |image: &ImageReference| ImageQuery {
            image: image.to_string(),
            ..user.query.clone()
        };
        let (name, rules) = (current.name.as_str(), key_rules(&entry.users));
        let failed = |delay: Delay| registry_error(user, delay);
        let candidates = entry.image.policy.candidates(&tags, tag_of(&current));
        let mut candidates = candidates.map_err(|why| Blocked::new(&why, why.hint()))?;
        candidates.truncate(MAX_CANDIDATES);
        let mut unsigned = None;
        for tag in candidates {
            let mut candidate = ImageReference {
                name: name.to_owned(),
                tag: Some(tag.to_owned()),
                digest: None,
            };
            // No workload has the current tag yet, so it is unknown whether that has moved.
            if candidate == current {
                break;
            }
            let tagged = query(&candidate);
            let resolving = self.ask(name, self.port.resolve(namespace, &tagged));
            candidate.digest = Some(resolving.await.map_err(failed)?);
            if candidate == current {
                break;
            }
            self.refuse_withdrawn(entry, &current, &candidate).await?;
            let pinned = query(&candidate);
            let verifying = self.ask(name, self.port.verify(namespace, &pinned, &rules));
            match verifying.await {
                Ok(_) => return Ok(Some(candidate)),
                Err(delay) if delay.is_failure => unsigned = unsigned.or(Some(delay)),
                Err(delay) => return Err(failed(delay)),
            }
        }
        match unsigned {
            Some(delay) => Err(Blocked::new(
                delay.message,
                "it is committed once its signature can be verified",
            )),
            None => Ok(None),
        }
    }

    /// The tags, and the first workload whose credentials can list them. If none can, the error is
    /// that of `first`.
    async fn list_tags<'u>(
        &self,
        first: &'u ImageUser,
        users: &[&'u ImageUser],
    ) -> Result<(&'u ImageUser, Vec<String>), Blocked> {
        let refusal = match self.tags_for(first).await {
            Ok(tags) => return Ok((first, tags)),
            Err(delay) if delay.is_failure => delay,
            Err(delay) => return Err(registry_error(first, delay)),
        };
        for user in other_credentials(first, users) {
            match self.tags_for(user).await {
                Ok(tags) => return Ok((user, tags)),
                Err(delay) if delay.is_failure => {}
                Err(delay) => return Err(registry_error(user, delay)),
            }
        }
        Err(registry_error(first, refusal))
    }

    async fn tags_for(&self, user: &ImageUser) -> Result<Vec<String>, Delay> {
        let listing = self.port.tags(&user.object.namespace, &user.query);
        self.ask(&user.query.image, listing).await
    }

    async fn refuse_withdrawn(
        &self,
        entry: &Entry<'_>,
        current: &ImageReference,
        candidate: &ImageReference,
    ) -> Result<(), Blocked> {
        let (history, users) = (self.history(entry.overlay).await?, &entry.users);
        let is_higher = |tag: &str, other: &str| entry.image.policy.is_higher(tag, other);
        let withdrawn = rollbacks::reverted(&history, is_higher, current, candidate)
            .or(rollbacks::rolled_back(users, candidate))
            .or(rollbacks::force_pushed(self.git, self.tip, users, candidate).await?);
        withdrawn.map_or(Ok(()), Err)
    }

    async fn history(&self, overlay: &OverlayImages) -> Result<Arc<History>, Blocked> {
        let known = self.cache.histories.lock().get(&overlay.path).cloned();
        if let Some((_, history)) = known.filter(|it| it.0 == *self.tip) {
            return Ok(history);
        }
        let repository = (&self.writer().await?.remote, self.git);
        let history = Arc::new(rollbacks::read_history(repository, self.tip, overlay).await?);
        let mut histories = self.cache.histories.lock();
        histories.retain(|_, it| it.0 == *self.tip);
        let entry = (self.tip.clone(), Arc::clone(&history));
        histories.insert(overlay.path.clone(), entry);
        Ok(history)
    }

    /// Sends a request to the registry of an image, unless that has asked for a pause.
    async fn ask<T>(
        &self,
        image: &str,
        request: impl Future<Output = Result<T, RegistryFailure>>,
    ) -> Result<T, Delay> {
        let registry = registry_of(image);
        let pause = self.cache.pauses.lock().get(registry).cloned();
        if let Some((_, cause)) = pause.filter(|it| it.0 > Instant::now()) {
            return Err(cause);
        }
        request.await.map_err(|RegistryFailure { delay, pause }| {
            if let Some(pause) = pause {
                let entry = (
                    Instant::now() + Duration::from_millis(pause.0),
                    delay.clone(),
                );
                self.cache.pauses.lock().insert(registry.to_owned(), entry);
            }
            delay
        })
    }
}

/// One workload for each pull secret other than that of `first`. Those without one come last, and
/// count once per namespace, on which the cluster's credentials depend.
fn other_credentials<'a>(first: &'a ImageUser, users: &[&'a ImageUser]) -> Vec<&'a ImageUser> {
    let identity = |it: &'a ImageUser| {
        let namespace = it.query.secret.is_none().then_some(&it.object.namespace);
        (&it.query, namespace)
    };
    let mut seen = BTreeSet::from([identity(first)]);
    let mut others = users.to_vec();
    others.retain(|it| seen.insert(identity(it)));
    others.sort_by_key(|it| it.query.secret.is_none());
    others.truncate(MAX_CREDENTIALS - 1);
    others
}

fn key_rules(users: &[&ImageUser]) -> Vec<KeyRule> {
    let distinct = BTreeSet::from_iter(users.iter().flat_map(|it| &it.key_rules));
    distinct.into_iter().cloned().collect()
}

/// The host in an image's name; empty for a short name.
fn registry_of(name: &str) -> &str {
    let first = name.split_once('/').map(|it| it.0);
    let host = first.filter(|it| it.contains(['.', ':']) || *it == "localhost");
    host.unwrap_or_default()
}

fn registry_error(user: &ImageUser, delay: Delay) -> Blocked {
    let object = &user.object;
    let hint = match delay.is_failure {
        true => format!("the pull secret of {object} must be allowed to list tags and to pull"),
        false => "it is retried, after any pause that the registry has asked for".to_owned(),
    };
    Blocked::new(delay.message, hint)
}
