//! The lookups and downloads that a revision waits for.
//!
//! *Guarantees*: objects of one revision and namespace share the lookup of a tag. Agents download
//! nothing for a plan that is blocked, for example by a pending approval.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::{Digest, Revision};
use kelson_model::image_pins::{Delay, ImageQuery, SecretFiles};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;
use kelson_model::task_security::KeyRule;
use kelson_reconciler_core::manifest::{LoadedCommit, LoadedObject};
use kelson_reconciler_core::pinning::{Downloads, Pinning};
use kelson_reconciler_core::plan::Plan;
use tokio::sync::{Notify, Semaphore};

use super::job::Job;
use super::port::ImagePort;
use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::source::{GitSource, ManifestSource as _};

const LOOKUPS_PER_REGISTRY: usize = 8;
/// Shorter than the time after which agents and the kernel collect unused content.
const REFRESH: Duration = Duration::from_secs(300);
/// How often a preview looks up its tags. CI usually pushes an image minutes after its commit.
const FOLLOW_INTERVAL: Duration = Duration::from_mins(1);

/// A tag to resolve or, with rules, a digest to verify.
type Lookup = (Revision, Namespace, ImageQuery, Vec<KeyRule>);
/// An object, and the digest of its new specification.
type Prefetch = (ObjectKey, Digest);

pub(crate) struct Images {
    git: Arc<GitSource>,
    port: Arc<dyn ImagePort>,
    /// Notified when a job's status changes.
    pub(crate) changed: Arc<Notify>,
    pinning: Pinning,
    lookups: BTreeMap<Lookup, Job<Digest>>,
    prefetches: BTreeMap<Prefetch, Job<()>>,
    /// The lookups and downloads that the newest and the applied revision last requested.
    wanted: BTreeMap<Revision, Wanted>,
    /// Whether the source is moving here from another cluster.
    is_arriving: bool,
    /// Whether the revision is the newest of a preview that follows its tags.
    follows_tags: bool,
}

#[derive(Default)]
struct Wanted {
    lookups: BTreeMap<Lookup, Secrets>,
    prefetches: BTreeMap<Prefetch, (ObjectKey, Spec, Secrets)>,
}

impl Images {
    pub(crate) fn new(git: Arc<GitSource>, port: Arc<dyn ImagePort>, changed: Arc<Notify>) -> Self {
        Self {
            git,
            port,
            changed,
            pinning: Pinning::default(),
            lookups: BTreeMap::new(),
            prefetches: BTreeMap::new(),
            wanted: BTreeMap::new(),
            is_arriving: false,
            follows_tags: false,
        }
    }

    /// Adds digests, delays and download errors to a revision.
    pub(crate) async fn pin(
        &mut self,
        desired: Arc<DesiredState>,
        mirror: &Mirror,
        record: &SourceRecord,
    ) -> Arc<DesiredState> {
        let Some(revision) = &desired.revision else {
            return desired;
        };
        self.is_arriving = (record.ownership.as_ref()).is_some_and(|it| it.arrival.is_some());
        let instance = mirror.instance(&record.name).map(|it| &it.instance);
        self.follows_tags = record.overrides.is_empty()
            && instance.is_some_and(|it| it.follows_tags && it.revision.as_ref() == Some(revision));
        let current = [record.applied.as_ref(), record.observed.as_ref()];
        self.wanted.retain(|it, _| current.contains(&Some(it)));
        let mut pinned = self.update(revision, &desired, mirror);
        // Signatures are verified once the tags are resolved.
        while self.start_lookups(revision) {
            for job in self.lookups.values_mut() {
                job.wait_initial().await;
            }
            pinned = self.update(revision, &desired, mirror);
        }
        let wanted = || self.wanted.values();
        self.lookups
            .retain(|key, _| wanted().any(|it| it.lookups.contains_key(key)));
        self.prefetches
            .retain(|key, _| wanted().any(|it| it.prefetches.contains_key(key)));
        if self.is_arriving {
            self.start_prefetches(revision, |_| true);
        }
        pinned.map_or(desired, Arc::new)
    }

    fn update(
        &mut self,
        revision: &Revision,
        desired: &DesiredState,
        mirror: &Mirror,
    ) -> Option<DesiredState> {
        let mut pinning = std::mem::take(&mut self.pinning);
        let mut resolver = JobResolver {
            images: self,
            revision,
            loaded: &desired.loaded,
            wanted: Wanted::default(),
        };
        let pinned = pinning.update(
            &desired.loaded,
            mirror.objects(),
            mirror.kinds(),
            &mut resolver,
        );
        let wanted = resolver.wanted;
        self.wanted.insert(revision.clone(), wanted);
        self.pinning = pinning;
        let (loaded, mut warnings) = pinned?;
        // These are warnings, because file errors would block the file's other objects and all
        // pruning.
        warnings.extend(desired.warnings.iter().cloned());
        Some(DesiredState {
            loaded,
            warnings,
            ..desired.clone()
        })
    }

    /// Returns whether any was started.
    fn start_lookups(&mut self, revision: &Revision) -> bool {
        let mut limits = BTreeMap::new();
        for (key, secrets) in self
            .wanted
            .get(revision)
            .into_iter()
            .flat_map(|it| &it.lookups)
        {
            if self.lookups.contains_key(key) {
                continue;
            }
            let registry = key.2.image.split_once('/').map(|it| it.0);
            let limit = limits
                .entry(registry)
                .or_insert_with(|| Arc::new(Semaphore::new(LOOKUPS_PER_REGISTRY)));
            let inputs = (
                Arc::clone(&self.port),
                key.clone(),
                secrets.clone(),
                Arc::clone(limit),
            );
            let refresh = (self.follows_tags && key.3.is_empty()).then_some(FOLLOW_INTERVAL);
            let job = Job::start(&self.changed, refresh, move |_| {
                let (port, (_, namespace, query, rules), secrets, limit) = inputs.clone();
                async move {
                    let _turn = limit.acquire().await;
                    let files = secrets.read().await?;
                    match rules.is_empty() {
                        true => port.resolve(&namespace, &query, &files).await,
                        false => port.verify(&namespace, &query, &files, &rules).await,
                    }
                }
            });
            self.lookups.insert(key.clone(), job);
        }
        !limits.is_empty()
    }

    /// Starts the downloads that the steps of a plan wait for.
    pub(crate) fn prefetch(&mut self, revision: &Revision, plan: &Plan) {
        if !plan.is_blocked {
            let waiting: BTreeSet<&ObjectKey> = plan.later.iter().map(|it| &it.object).collect();
            self.start_prefetches(revision, |it| waiting.contains(it));
        }
    }

    fn start_prefetches(&mut self, revision: &Revision, is_due: impl Fn(&ObjectKey) -> bool) {
        let Some(wanted) = self.wanted.get(revision) else {
            return;
        };
        for (key, inputs) in &wanted.prefetches {
            if self.prefetches.contains_key(key) || !is_due(&key.0) {
                continue;
            }
            let inputs = (Arc::clone(&self.port), inputs.clone());
            let job = Job::start(&self.changed, Some(REFRESH), move |progress| {
                let (port, (live, spec, secrets)) = inputs.clone();
                async move {
                    let report = |text| drop(progress.send_replace(text));
                    port.prefetch(&live, &spec, &secrets.read().await?, &report)
                        .await
                }
            });
            self.prefetches.insert(key.clone(), job);
        }
    }
}

/// Answers requests from the jobs' results, and records them.
struct JobResolver<'a> {
    images: &'a Images,
    revision: &'a Revision,
    loaded: &'a LoadedCommit,
    wanted: Wanted,
}

impl JobResolver<'_> {
    fn secrets(&self, object: &LoadedObject) -> Secrets {
        let named = object
            .pinned()
            .filter(|(file_ref, _)| file_ref.digest_at.ends_with("/pullSecret/digest"));
        let paths = named.filter_map(|(_, digest)| {
            self.loaded
                .referenced_files
                .path(&digest)
                .map(str::to_owned)
        });
        Secrets {
            git: Arc::clone(&self.images.git),
            revision: self.revision.clone(),
            paths: paths.collect(),
        }
    }

    fn look_up(
        &mut self,
        object: &LoadedObject,
        query: &ImageQuery,
        rules: &[KeyRule],
        activity: &str,
    ) -> Result<Digest, Delay> {
        let key = (
            self.revision.clone(),
            object.desired.key.namespace.clone(),
            query.clone(),
            rules.to_vec(),
        );
        let status = self.images.lookups.get(&key).and_then(Job::status);
        self.wanted.lookups.insert(key, self.secrets(object));
        let image = &query.image;
        status.unwrap_or_else(|| Err(Delay::transient(format!("{activity} image \"{image}\""))))
    }
}

impl Downloads for JobResolver<'_> {
    fn digest(&mut self, object: &LoadedObject, query: &ImageQuery) -> Result<Digest, Delay> {
        self.look_up(object, query, &[], "resolving")
    }

    fn verified(
        &mut self,
        object: &LoadedObject,
        query: &ImageQuery,
        rules: &[KeyRule],
    ) -> Result<(), Delay> {
        self.look_up(object, query, rules, "verifying").map(drop)
    }

    fn prefetched(
        &mut self,
        object: &LoadedObject,
        live: &ObjectKey,
        spec: Spec,
    ) -> Result<(), Delay> {
        let key = (object.desired.key.clone(), spec.digest());
        let status = self.images.prefetches.get(&key).and_then(Job::status);
        self.wanted
            .prefetches
            .insert(key, (live.clone(), spec, self.secrets(object)));
        status.unwrap_or_else(|| Err(Delay::transient("fetching what the new version needs")))
    }

    fn is_arriving(&self) -> bool {
        self.images.is_arriving
    }

    fn follows_tags(&self) -> bool {
        self.images.follows_tags
    }
}

/// Where a commit has the pull secrets of an object.
#[derive(Clone)]
struct Secrets {
    git: Arc<GitSource>,
    revision: Revision,
    paths: Vec<String>,
}

impl Secrets {
    async fn read(self) -> Result<SecretFiles, Delay> {
        let reading = tokio::task::spawn_blocking(move || {
            let files = self.git.at(self.revision);
            let read = |path: &String| {
                let bytes = files.read_at(path).map_err(Delay::transient)?.bytes;
                Ok((Digest::of(&bytes), bytes.to_vec()))
            };
            self.paths.iter().map(read).collect()
        });
        reading.await.map_err(Delay::transient)?
    }
}
