//! Stores blob records, finds the blobs that rows reference, and checks that members have them.
//!
//! *Guarantees:* nothing that references a blob without a quorum is staged, accepted or activated,
//! and no referenced blob is garbage-collected. *Limits:* a kind without a framework references no
//! blobs. If its framework arrives later, its objects may reference missing ones, which their tasks
//! report.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::backup_spec::{self, BACKUP_STORE};
use kelson_model::cluster::CLUSTER;
use kelson_model::code::Code;
use kelson_model::declared::SOURCE;
use kelson_model::feature::Feature;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;
use kelson_model::route::RouteSpec;
use kelson_model::secret::{SECRET_REF, SOURCE_SECRET_POINTERS, SecretName};
use kelson_model::spec::Spec;
use kelson_model::template::TaskTemplate;
use serde_json::Value;

use super::State;
use super::workloads::template_of;
use crate::record::BlobRecord;
use crate::reply::refusal;

/// The prefix of every digest in a specification.
const DIGEST_PREFIX: &str = "sha256:";

impl State {
    pub(crate) fn put_blob(&mut self, digest: Digest, record: BlobRecord) {
        self.records.blobs.insert(digest, record);
    }

    pub(crate) fn drop_blob(&mut self, digest: &Digest) {
        self.records.blobs.remove(digest);
    }

    /// The blobs that a specification references: a framework's component, task files and secrets.
    pub fn blobs_of(&self, key: &ObjectKey, spec: &Spec) -> BTreeSet<Digest> {
        if !spec.text().contains(DIGEST_PREFIX) {
            return BTreeSet::new();
        }
        if is_framework(key) {
            return framework_blobs(spec).collect();
        }
        if key.kind == SOURCE {
            return source_secrets(spec).filter_map(|it| pinned(&it)).collect();
        }
        if self.has_backup_secrets(key) {
            return backup_secrets(key, spec).map(|it| it.1).collect();
        }
        if self.serves_route(key) {
            return route_secrets(spec).iter().filter_map(pinned).collect();
        }
        let spec = spec.value();
        let pointers = self.template_reader(key).programs(&spec);
        let files = pointers.iter().filter_map(|pointer| {
            let files = spec.pointer(&format!("{pointer}/run/files"))?;
            files.as_array()
        });
        let variables = pointers.iter().filter_map(|pointer| {
            let variables = spec.pointer(&format!("{pointer}/run/env"))?;
            Some(variables.as_object()?.values())
        });
        let logins = pointers.iter().filter(|_| self.has(Feature::PullSecrets));
        let logins = logins.filter_map(|it| spec.pointer(&format!("{it}/run/pullSecret")));
        let all = files.flatten().chain(variables.flatten()).chain(logins);
        all.filter_map(pinned).collect()
    }

    /// The secrets that may be requested, with their blobs: those of active specifications and of
    /// live tasks.
    pub fn secrets_in_use(&self) -> BTreeSet<(SecretName, Digest)> {
        let mut used = BTreeSet::new();
        for (key, object) in self.objects.iter() {
            let has_any = |template: &Arc<TaskTemplate>| template.secrets().next().is_some();
            if !(object.history.iter()).any(|it| it.templates.iter().any(has_any)) {
                continue;
            }
            // It may roll back to its last good generation, or revert a manual edit, automatically.
            let may_run = |number| [object.generation, object.good_generation].contains(&number);
            let newest = object.history.iter();
            let newest = newest.filter(|it| may_run(it.number) || object.by_hand.is_some());
            let newest = newest.flat_map(|generation| generation.templates.iter().cloned());
            let live = object.workload.into_iter().flat_map(|it| self.tasks_of(it));
            let live = live.filter(|task| !task.state().is_terminal());
            for template in newest.chain(live.filter_map(|task| template_of(self, task))) {
                let secrets = template.secrets();
                used.extend(secrets.filter_map(|(name, digest)| Some(use_of(key, name, digest?))));
            }
        }
        used.extend(self.secrets_of_sources());
        used.extend(self.secrets_of_routes());
        used.extend(self.secrets_of_backups());
        used
    }

    fn secrets_of_sources(&self) -> impl Iterator<Item = (SecretName, Digest)> {
        self.objects_of_kind(SOURCE).flat_map(|(key, object)| {
            source_secrets(&object.spec).filter_map(move |it| {
                Some(use_of(key, it.get(SECRET_REF)?.as_str()?, &pinned(&it)?))
            })
        })
    }

    fn has_backup_secrets(&self, key: &ObjectKey) -> bool {
        self.has(Feature::Backups) && (key.kind == CLUSTER || self.is_backup_store(key))
    }

    fn secrets_of_backups(&self) -> impl Iterator<Item = (SecretName, Digest)> {
        let all = self
            .objects_of_kind(BACKUP_STORE)
            .chain(self.objects_of_kind(CLUSTER));
        all.filter(|it| self.has_backup_secrets(it.0))
            .flat_map(|(key, object)| {
                backup_secrets(key, &object.spec).chain(backup_secrets(key, object.accepted_spec()))
            })
    }

    fn secrets_of_routes(&self) -> impl Iterator<Item = (SecretName, Digest)> {
        self.routes().flat_map(|(object, _)| {
            [&object.spec, object.accepted_spec()]
                .into_iter()
                .flat_map(route_secrets)
                .filter_map(move |holder| {
                    Some(use_of(
                        &object.key,
                        holder.get(SECRET_REF)?.as_str()?,
                        &pinned(&holder)?,
                    ))
                })
        })
    }

    /// All blobs referenced by active specifications, retained generations, staged objects and
    /// uploaded binaries.
    pub fn referenced_blobs(&self) -> BTreeSet<Digest> {
        let generations = self.objects.values().flat_map(|object| &object.history);
        let templates = generations.flat_map(|generation| &generation.templates);
        let digests = templates.flat_map(|template| {
            let files = template.files().map(|file| file.digest.as_ref());
            files.chain(template.secrets().map(|(_, digest)| digest))
        });
        let mut referenced: BTreeSet<Digest> = digests.flatten().cloned().collect();
        referenced.extend(self.secrets_of_sources().map(|(_, digest)| digest));
        referenced.extend(self.secrets_of_routes().map(|(_, digest)| digest));
        referenced.extend(self.secrets_of_backups().map(|(_, digest)| digest));
        let frameworks = self.objects_of_kind("Framework");
        let generations = frameworks.flat_map(|(_, object)| &object.history);
        referenced.extend(generations.flat_map(|generation| framework_blobs(&generation.spec)));
        // An active component's generation may no longer be retained.
        let from_git = self.frameworks.values().filter(|one| !one.is_built_in);
        let from_git = from_git.chain(self.probations.values().map(|it| &it.before));
        referenced.extend(from_git.filter_map(|framework| framework.component.clone()));
        let programs = self.upgrade.iter().flat_map(|upgrade| &upgrade.binaries);
        referenced.extend(programs.flat_map(|program| &program.parts).cloned());
        for object in self.staged.values().flat_map(|staged| &staged.objects) {
            referenced.extend(self.blobs_of(&object.key, &object.spec));
        }
        referenced
    }

    /// Checks that the cluster has every blob that an object references.
    ///
    /// # Errors
    /// One is missing.
    pub(crate) fn check_blobs(&self, key: &ObjectKey, spec: &Spec) -> Result<(), Refusal> {
        let referenced = self.blobs_of(key, spec);
        referenced
            .iter()
            .try_for_each(|digest| self.check_blob(key, digest))
    }

    /// Checks that the cluster has a blob that `key` references.
    ///
    /// # Errors
    /// It is missing.
    pub(crate) fn check_blob(&self, key: &ObjectKey, digest: &Digest) -> Result<(), Refusal> {
        if !self.has(Feature::BlobRecords) || self.blobs.contains_key(digest) {
            return Ok(());
        }
        Err(refusal(
            Code::BlobMissing,
            format!("{key} refers to {digest}, which the members do not have"),
            "upload the file, then retry",
        ))
    }
}

fn is_framework(key: &ObjectKey) -> bool {
    key.kind == "Framework"
}

/// A framework's component and its certificate.
fn framework_blobs(spec: &Spec) -> impl Iterator<Item = Digest> + '_ {
    let places = ["/digest", "/certified/digest"].into_iter();
    places.filter_map(|place| spec.pointer(place)?.as_str()?.parse().ok())
}

/// The secret references of a Source.
fn source_secrets(spec: &Spec) -> impl Iterator<Item = Value> + '_ {
    let places = SOURCE_SECRET_POINTERS.into_iter();
    places.filter_map(|place| spec.pointer(place))
}

/// The secret references of a Route.
fn route_secrets(spec: &Spec) -> Vec<Value> {
    let route = RouteSpec::from_spec(spec).unwrap_or_default();
    route
        .secret_pointers()
        .filter_map(|it| spec.pointer(&it))
        .collect()
}

/// The secrets of a BackupStore or Cluster.
fn backup_secrets(key: &ObjectKey, spec: &Spec) -> impl Iterator<Item = (SecretName, Digest)> {
    backup_spec::secret_pointers(&key.kind)
        .iter()
        .filter_map(move |place| {
            let holder = spec.pointer(place)?;
            Some(use_of(
                key,
                holder.get(SECRET_REF)?.as_str()?,
                &pinned(&holder)?,
            ))
        })
}

fn use_of(key: &ObjectKey, name: &str, digest: &Digest) -> (SecretName, Digest) {
    let (namespace, name) = (key.namespace.clone(), name.to_owned());
    (SecretName { namespace, name }, digest.clone())
}

fn pinned(file: &Value) -> Option<Digest> {
    file.get("digest")?.as_str()?.parse().ok()
}
