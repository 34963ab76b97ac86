//! Finds the deletions of a plan that are really moves to another source or to a skipped file.
//!
//! The deleting source reads the other sources' manifests in its own copy of the repository. The
//! answer therefore does not depend on whether they are pinned, suspended, slow or not yet created.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kelson_model::declared::{self, MAX_SOURCES, Tenancy, declares_source};
use kelson_model::id::Revision;
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::spec::Spec;
use kelson_reconciler_core::fleet::Fleet;
use kelson_reconciler_core::manifest::{Parameters, SkippedPath, is_within};
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{Plan, Reservation, ReservationCause, StepKind, branch};

use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::source::{GitSource, Limits, Search};

/// Maximum number of revisions that a plan is compared with to find moved files.
const MAX_COMPARISONS: usize = 16;

/// The part of a commit that a source reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Selection {
    pub(crate) directory: Option<String>,
    pub(crate) overlay: Option<String>,
    pub(crate) parameters: Parameters,
}

impl Selection {
    fn for_source(source: &str, rows: &Mirror) -> Self {
        let spec = rows.declaration(source);
        Self {
            directory: rows.manifest_directory(source),
            parameters: Parameters::of(&spec),
            overlay: spec.overlay,
        }
    }
}

/// What a selection declares. The default is that of an unreadable one.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    keys: BTreeSet<ObjectKey>,
    /// The Sources and Environments among them.
    sources: Vec<(ObjectKey, Spec)>,
    /// The objects with `movedFrom`, by their former key.
    successors: BTreeMap<ObjectKey, ObjectKey>,
    invalid_moves: BTreeSet<ObjectKey>,
    links: Vec<SkippedPath>,
    directories: BTreeSet<String>,
    is_complete: bool,
}

impl Inventory {
    pub(crate) fn from_desired(desired: &DesiredState) -> Self {
        let loaded = &desired.loaded;
        let keys = loaded.wanted().into_iter();
        let objects = loaded.objects.iter().map(|it| &it.desired);
        let renames =
            objects.filter_map(|it| Some((it.lifecycle.previous_key(&it.key)?, it.key.clone())));
        Self {
            keys: keys
                .chain(loaded.in_invalid_files.keys())
                .cloned()
                .collect(),
            sources: sources_in(desired),
            successors: renames.collect(),
            invalid_moves: loaded.invalid_moves.clone(),
            links: loaded.links.clone(),
            directories: desired.directories.clone(),
            is_complete: loaded.faults.is_empty(),
        }
    }

    fn claim(&self, key: &ObjectKey) -> Option<ReservationCause> {
        if self.keys.contains(key) {
            return Some(ReservationCause::Declared);
        }
        let is_linked = self.links.iter().any(|it| it.declares(key));
        is_linked.then_some(ReservationCause::Linked)
    }

    /// Whether an object has a successor here that the source may own and that is not healthy yet.
    fn has_pending_successor(&self, key: &ObjectKey, permissions: &Tenancy, rows: &Mirror) -> bool {
        self.successors.get(key).is_some_and(|new| {
            let live = rows.objects().get(new);
            permissions.key_denial(new).is_none()
                && live.is_none_or(|it| it.health != Health::Healthy)
        })
    }
}

fn sources_in(desired: &DesiredState) -> Vec<(ObjectKey, Spec)> {
    let objects = desired.loaded.objects.iter().map(|it| &it.desired);
    let sources = objects
        .filter(|it| declares_source(&it.key.kind))
        .take(MAX_SOURCES);
    sources
        .map(|it| (it.key.clone(), it.spec.clone()))
        .collect()
}

/// Reads a selection of one commit.
pub(crate) type Reader<'a> = dyn FnMut(&Selection, Limits) -> Arc<Inventory> + 'a;

/// The reservations that the sources of one commit place on a plan's deletions.
pub(crate) struct Findings {
    pub(crate) reserved: BTreeSet<Reservation>,
    /// The manifest directories, each with whether one of its sources may own a deleted object.
    directories: BTreeMap<String, bool>,
}

/// The objects that a plan deletes.
pub(crate) struct Deletions {
    keys: Vec<ObjectKey>,
    source: String,
    mirror: Mirror,
    /// The Sources and Environments in the planned manifests.
    sources: Vec<(ObjectKey, Spec)>,
    /// The overlays with a literal namespace, whose errors concern no other namespace.
    overlays: Vec<(String, Namespace)>,
    directories: BTreeSet<String>,
}

impl Deletions {
    /// Returns `None` if the plan deletes nothing.
    pub(crate) fn from_plan(
        plan: &Plan,
        source: &str,
        desired: &DesiredState,
        mirror: &Mirror,
    ) -> Option<Self> {
        let steps = plan.all_steps().filter(|it| it.kind == StepKind::Delete);
        let keys: Vec<ObjectKey> = steps.map(|it| it.object.clone()).collect();
        (!keys.is_empty()).then(|| Self {
            keys,
            source: source.to_owned(),
            mirror: mirror.clone(),
            sources: sources_in(desired),
            overlays: desired.overlays.clone(),
            directories: desired.directories.clone(),
        })
    }

    /// Checks every source, both as the cluster declares it and as the commit does.
    ///
    /// With `git`, a source with another URL is read too if it may be a clone of that repository.
    pub(crate) fn reserve(&self, git: Option<&GitSource>, read: &mut Reader<'_>) -> Findings {
        let mut directories: BTreeMap<_, _> = self
            .directories
            .iter()
            .map(|it| (it.clone(), true))
            .collect();
        let own = Selection::for_source(&self.source, &self.mirror);
        let own_branch = branch(&self.source, self.mirror.objects());
        let mut states = VecDeque::from([self.mirror.clone()]);
        states.extend(with_declarations(&self.mirror, &self.source, &self.sources));
        let (mut seen, mut reserved) = (BTreeMap::new(), BTreeSet::new());
        // Declarations can nest without end, but a cluster accepts only this many.
        for _ in 0..=MAX_SOURCES {
            let Some(rows) = states.pop_front() else {
                break;
            };
            for name in source_names(&rows) {
                if let Some(fleet) = rows.fleet(&name) {
                    if branch(&name, rows.objects()) == own_branch {
                        reserved.extend(self.reserve_for_fleet(&fleet, &rows, read));
                    }
                    continue;
                }
                let Some(permissions) = rows.tenancy(&name) else {
                    continue;
                };
                let selection = Selection::for_source(&name, &rows);
                let is_sibling = branch(&name, rows.objects()) == own_branch;
                let overlay = selection.overlay.as_ref();
                let overlay = overlay.filter(|_| selection.parameters.namespace.is_none());
                let overlay =
                    overlay.filter(|_| is_sibling && selection.directory == own.directory);
                let keys = self.candidates(&permissions, overlay);
                let visit = (selection.clone(), is_sibling, permissions.clone());
                let visits: &mut Vec<_> = seen.entry(name.clone()).or_default();
                if is_sibling && selection == own || visits.contains(&visit) {
                    continue;
                }
                visits.push(visit);
                let is_readable = is_sibling
                    || selection != own
                        && git.is_some_and(|it| self.is_clone(&name, &rows, it, read));
                let found = match is_readable {
                    true => read(&selection, rows.limits(&name)),
                    false => Arc::default(),
                };
                if is_sibling || rows.source(&name).is_some_and(|it| it.observed.is_some()) {
                    states.extend(with_declarations(&rows, &name, &found.sources));
                }
                let uncertain = if is_sibling {
                    (!found.is_complete).then_some(ReservationCause::Unreadable)
                } else {
                    self.is_starting(&name)
                        .then_some(ReservationCause::Starting)
                };
                for directory in &found.directories {
                    *directories.entry(directory.clone()).or_default() |= !keys.is_empty();
                }
                for key in &self.keys {
                    let cause = if found.has_pending_successor(key, &permissions, &self.mirror) {
                        Some(ReservationCause::Renamed)
                    } else if found.invalid_moves.contains(key) && !declares_source(&key.kind) {
                        Some(ReservationCause::Unreadable)
                    } else if keys.contains(key) {
                        // A broken source must not block its own removal.
                        found
                            .claim(key)
                            .or_else(|| uncertain.clone().filter(|_| !declares_source(&key.kind)))
                    } else {
                        None
                    };
                    reserved.extend(cause.map(|cause| Reservation {
                        object: key.clone(),
                        cause,
                        source: name.clone(),
                    }));
                }
            }
        }
        Findings {
            reserved,
            directories,
        }
    }

    /// Reserves what the instances of a fleet declare, whether or not they exist yet. Only those in
    /// the namespaces of the deleted objects are read.
    fn reserve_for_fleet(
        &self,
        fleet: &Fleet,
        rows: &Mirror,
        read: &mut Reader<'_>,
    ) -> Vec<Reservation> {
        let name = declared::source_name(&fleet.key);
        let reservations = self.keys.iter().filter_map(|key| {
            let instance = fleet.instance_in(&key.namespace)?;
            let source = declared::source_name(&fleet.key_of(&instance.name));
            if source == self.source {
                return None;
            }
            let (overlay, parameters) = fleet.selection(&instance).ok()?;
            let selection = Selection {
                directory: rows.manifest_directory(&name),
                overlay,
                parameters,
            };
            Some(Reservation {
                object: key.clone(),
                cause: read(&selection, rows.limits(&name)).claim(key)?,
                source,
            })
        });
        reservations.collect()
    }

    /// Adds the objects that skipped files declare.
    pub(crate) fn with_skipped(
        &self,
        findings: Findings,
        git: Option<&GitSource>,
        mut search: impl FnMut(Search) -> Arc<[SkippedPath]>,
    ) -> BTreeSet<Reservation> {
        let Findings {
            mut reserved,
            directories,
        } = findings;
        for (directory, _) in directories.iter().filter(|(_, may_own)| **may_own) {
            let files = search(Search::Below(directory.clone()));
            // The innermost manifest directory decides: it can itself be a dot directory.
            let owner = |path: &str| directories.keys().rfind(|it| is_within(path, it));
            let files: Vec<_> = files
                .iter()
                .filter(|it| owner(&it.path) == Some(directory))
                .collect();
            reserved.extend(self.keys.iter().filter_map(|key| {
                let file = files.iter().find(|it| it.declares(key))?;
                Some(Reservation {
                    object: key.clone(),
                    cause: ReservationCause::Skipped(file.path.clone()),
                    source: self.source.clone(),
                })
            }));
        }
        for (since, keys) in self.by_last_revision(git).into_iter().take(MAX_COMPARISONS) {
            let directories = directories.keys().cloned().collect();
            let files = search(Search::Outside { directories, since });
            reserved.extend(keys.into_iter().filter_map(|key| {
                let file = files.iter().find(|it| it.declares(key))?;
                Some(Reservation {
                    object: key.clone(),
                    cause: ReservationCause::MovedOut(file.path.clone()),
                    source: self.source.clone(),
                })
            }));
        }
        reserved
    }

    /// Groups the objects by the last revision that is known to have their files. That is the
    /// applied one, unless it has deferred their deletion.
    fn by_last_revision(&self, git: Option<&GitSource>) -> BTreeMap<Revision, Vec<&ObjectKey>> {
        let record = self.mirror.source(&self.source);
        let applied = record.and_then(|it| it.applied.as_ref());
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for key in &self.keys {
            let Some((live, git)) = self.mirror.objects().get(key).zip(git) else {
                continue;
            };
            let has_file = |revision: &&Revision| {
                let origin = live.origin.as_ref();
                origin.is_none_or(|it| git.blob_at(revision, &it.file).is_ok())
            };
            if let Some(revision) = applied.filter(has_file).or(live.revision.as_ref()) {
                groups.entry(revision.clone()).or_default().push(key);
            }
        }
        groups
    }

    /// The deleted objects that a source is permitted to own and that its overlay can produce.
    fn candidates(&self, permissions: &Tenancy, overlay: Option<&String>) -> BTreeSet<&ObjectKey> {
        let only = self.overlays.iter().find(|(it, _)| Some(it) == overlay);
        let keys = self.keys.iter();
        keys.filter(|key| only.is_none_or(|(_, namespace)| key.namespace == *namespace))
            .filter(|key| permissions.key_denial(key).is_none())
            .collect()
    }

    /// Whether a source with another URL appears to track this repository and branch.
    fn is_clone(
        &self,
        source: &str,
        rows: &Mirror,
        git: &GitSource,
        read: &mut Reader<'_>,
    ) -> bool {
        let record = rows.source(source);
        let Some((record, seen)) = record.and_then(|it| Some((it, it.observed.as_ref()?))) else {
            return true;
        };
        let own = rows.source(&self.source);
        if own.is_none_or(|it| it.branch != record.branch) {
            return false;
        }
        // A clone that is ahead has a commit that this one lacks, but its objects are found here.
        let mut is_found = |name: &str| {
            let found = read(&Selection::for_source(name, rows), rows.limits(name));
            let mut live = found.keys.iter().filter_map(|key| rows.objects().get(key));
            live.any(|it| it.source.as_deref() == Some(name))
        };
        git.commit(seen).is_ok() || is_found(source) || is_found(&rows.repository(source))
    }

    fn is_starting(&self, source: &str) -> bool {
        let record = self.mirror.source(source);
        declared::source_key(source).is_some()
            && record.is_none_or(|it| {
                it.observed.is_none() && it.holds.is_empty() && it.errors.is_empty()
            })
    }
}

/// The rows once `owner` has applied these declarations; `None` if that changes nothing.
fn with_declarations(rows: &Mirror, owner: &str, sources: &[(ObjectKey, Spec)]) -> Option<Mirror> {
    let permissions = rows.tenancy(owner)?;
    let changed: Vec<ObservedObject> = sources
        .iter()
        .filter(|(key, spec)| rows.objects().get(key).is_none_or(|it| it.spec != *spec))
        .filter(|(key, spec)| permissions.object_denial(key, spec).is_none())
        .map(|(key, spec)| ObservedObject::assumed(key.clone(), spec.clone(), owner))
        .collect();
    (!changed.is_empty()).then(|| {
        let mut rows = rows.clone();
        rows.assume(changed);
        rows
    })
}

/// The sources that have a status or a declaration, except instances.
fn source_names(rows: &Mirror) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = rows.sources().map(|it| it.name.clone()).collect();
    for kind in [declared::SOURCE, declared::ENVIRONMENT] {
        let first = ObjectKey::new(kind, Namespace::lower_bound(), "");
        let keys = rows.objects().range(first..).map(|(key, _)| key);
        names.extend(
            keys.take_while(|it| it.kind == kind)
                .map(declared::source_name),
        );
    }
    names.retain(|it| rows.instance(it).is_none());
    names
}
