//! Predicts how a revision's Source and Environment manifests affect a dry run. A declaration is an
//! object of the source that contains its manifest. It takes effect as soon as that source applies
//! it, at whichever commit the declared source is, without waiting for a promotion.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::declared::{self, InstanceOrigin, declares_source};
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_model::source::{Fault, SourceRecord};
use kelson_reconciler_core::manifest::LoadedCommit;
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{Plan, SkipReason, StepKind, is_owned_by};
use kelson_reconciler_core::render::summary;

use super::fleets::waiting_step;
use super::planner::{Draft, Planner};
use super::source_name::{resolve_source, resolve_source_in};
use crate::dry_run::framework_changes::PredictedSource;
use crate::dry_run::offline::plan_source;
use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::planning::Lineage;
use crate::source::{ManifestLocation, SourceError, open_repository};

/// Maximum number of objects listed in a warning.
const MAX_LISTED: usize = 5;

/// Maximum number of other sources in one plan.
const MAX_RELATED: usize = 64;

/// The planned source, as the planned files declare it.
pub(super) struct PlannedDeclaration {
    /// The source that owns its declaration.
    declarer: SourceRecord,
    /// The rows after the declaring source has applied its declarations.
    pub(super) rows: Mirror,
    /// Whether its manifest was removed.
    is_dropped: bool,
    /// The value of [`Plan::fleet_step`].
    pub(super) fleet_step: Option<usize>,
}

/// The manifests that a source selects.
#[derive(PartialEq)]
struct ManifestSelection {
    repository: String,
    /// The URL and the commit selector.
    commits: Vec<Option<String>>,
    directory: Option<String>,
    overlay: Option<String>,
}

impl ManifestSelection {
    fn for_source(rows: &Mirror, source: &str) -> Self {
        let repository = rows.repository(source);
        let git = rows.declaration(&repository).git.unwrap_or_default();
        Self {
            repository,
            commits: vec![Some(git.url), git.branch, git.tag, git.commit, git.semver],
            directory: git.path,
            overlay: rows.declaration(source).overlay,
        }
    }
}

fn declarations(loaded: &LoadedCommit) -> impl Iterator<Item = &DesiredObject> {
    let objects = loaded.objects.iter().map(|it| &it.desired);
    objects.filter(|it| declares_source(&it.key.kind))
}

pub(super) fn warning(message: String, hint: &str) -> Fault {
    Fault::for_file(Code::SuspiciousValue, "", message, hint)
}

/// The rows once a source has applied the declarations among its manifests.
fn rows_after(before: &Mirror, source: &str, loaded: &LoadedCommit) -> Mirror {
    let is_owned = |wanted: &&DesiredObject| {
        let live = before.objects().get(&wanted.key);
        live.is_none_or(|live| is_owned_by(live, source))
    };
    let declared = declarations(loaded)
        .filter(is_owned)
        .map(|it| ObservedObject::assumed(it.key.clone(), it.spec.clone(), source));
    let mut rows = before.clone();
    rows.assume(declared.collect());
    rows
}

impl Planner<'_> {
    /// The other sources that get the planned commit in this cluster, whose name is `cluster`, each
    /// with the location of its manifests. They include the Environments that the commit declares.
    pub fn related_sources(
        &self,
        draft: &Draft,
        cluster: Option<&str>,
    ) -> Vec<(String, ManifestLocation)> {
        let own = &draft.record;
        let existing = self.live.sources().filter(|it| {
            it.name != own.name && self.shares_commits(own, it) && self.is_visible(it)
        });
        let existing = existing.filter(|it| self.deploys(it, draft));
        let mut names = BTreeSet::from_iter(existing.map(|it| it.name.clone()));
        let rows = rows_after(self.live, &own.name, &draft.desired.loaded);
        let repository = rows.repository(&own.name);
        let added = declarations(&draft.desired.loaded).map(|it| declared::source_name(&it.key));
        let is_new = |it: &String| self.live.source(it).is_none() && self.scope.is_none();
        let added = added.filter(|it| is_new(it) && rows.repository(it) == repository);
        names.extend(added.filter(|name| {
            let spec = rows.declaration(name);
            spec.own_cluster().is_none_or(|it| Some(it) == cluster)
        }));
        // The plan of a fleet lists all of its instances that change.
        let mut names = Vec::from_iter(names);
        let has_file = |name: &str| {
            let instance = self.live.instance(name);
            instance.is_some_and(|it| it.instance.file().is_some())
        };
        names.sort_by_key(|it| has_file(it));
        let located = names.into_iter().take(MAX_RELATED).map(|name| {
            let mut location = self.location.clone();
            let is_elsewhere = rows.repository(&name) != repository;
            location.path.take_if(|_| is_elsewhere);
            (name, location)
        });
        located.collect()
    }

    /// The [related sources](Self::related_sources) that are instances of the planned one.
    pub fn related_instances(&self, draft: &Draft) -> Vec<(String, ManifestLocation)> {
        let names = self.live.instances_of(&draft.record.name).map(|it| it.0);
        let records = names.filter_map(|name| self.live.source(name));
        let records = records.filter(|it| self.is_visible(it) && self.deploys(it, draft));
        let located = records.map(|it| (it.name.clone(), self.location.clone()));
        located.take(MAX_RELATED).collect()
    }

    /// A namespace's plan cannot read the declarations of other sources.
    fn is_visible(&self, record: &SourceRecord) -> bool {
        self.scope
            .is_none_or(|scope| scope.hidden_declaration(&record.name).is_none())
    }

    /// Whether this cluster would deploy the planned files for a source of their repository. A
    /// preview follows its own branch, and the fleet's plan deletes an instance that has no file.
    fn deploys(&self, record: &SourceRecord, draft: &Draft) -> bool {
        let instance = self.live.instance(&record.name);
        !record.is_remote()
            && instance.is_none_or(|it| match &it.instance.from {
                InstanceOrigin::Branch(branch) => self.is_on_branch(branch, record),
                InstanceOrigin::File(path) => draft.files.read_at(path).is_ok(),
            })
    }

    /// The full name of the source that `requested` means in a namespace, which may be an
    /// Environment that only these files declare. A name that selects none is returned unchanged.
    pub fn qualify(&self, requested: &str, namespace: &Namespace) -> String {
        let names = self.live.sources().map(|it| it.name.as_str());
        let existing = resolve_source_in(Some(requested), names, namespace).ok();
        let is_settled = requested.contains('/')
            || existing.is_some_and(|name| {
                declared::source_key(name).is_none_or(|key| key.namespace == *namespace)
            });
        let own = ObjectKey::new(declared::ENVIRONMENT, namespace.clone(), requested);
        let own = declared::source_name(&own);
        match !is_settled && self.new_declaration(&own).is_some() {
            true => own,
            false => existing.unwrap_or(requested).to_owned(),
        }
    }

    /// The declaration of an existing source in these files, or `None` if it is declared elsewhere.
    pub(super) fn existing_declaration(&self, record: &SourceRecord) -> Option<PlannedDeclaration> {
        // No commit declares a preview.
        let instance = self.live.instance(&record.name);
        if instance.is_some_and(|it| it.instance.branch().is_some()) {
            return None;
        }
        let key = declared::source_key(&record.name)?;
        let owner = self.live.objects().get(&key)?.source.as_deref()?;
        let declarer = self.live.source(owner)?;
        if !self.shares_commits(record, declarer) {
            return None;
        }
        let uses_given_path = self.shares_repository(record, declarer);
        // An instance is generated from its fleet's declaration, which these files may change too.
        let fleet = instance.and_then(|_| self.existing_declaration(declarer));
        let before = fleet.as_ref().map_or(self.live, |it| &it.rows);
        let read = self.read(before, owner, self.location, uses_given_path);
        let loaded = read.ok()?.desired.loaded;
        Some(PlannedDeclaration {
            declarer: declarer.clone(),
            rows: rows_after(before, owner, &loaded),
            is_dropped: loaded.faults.is_empty() && loaded.object(&key).is_none(),
            fleet_step: before
                .fleet(owner)
                .zip(loaded.object(&key))
                .and_then(|(fleet, it)| waiting_step(&fleet, &it.desired)),
        })
    }

    /// An Environment of this repository that only these files declare.
    pub(super) fn new_declaration(
        &self,
        requested: &str,
    ) -> Option<(SourceRecord, PlannedDeclaration)> {
        let mut here = self
            .live
            .sources()
            .filter(|it| self.uses_this_repository(it));
        here.find_map(|declarer| {
            let read = self.read(self.live, &declarer.name, self.location, true);
            let loaded = read.ok()?.desired.loaded;
            let keys = declarations(&loaded).map(|it| &it.key);
            let keys = keys.filter(|key| !self.live.objects().contains_key(*key));
            let names: Vec<String> = keys.map(declared::source_name).collect();
            let name = resolve_source(Some(requested), names.iter().map(String::as_str)).ok()?;
            let rows = rows_after(self.live, &declarer.name, &loaded);
            let read_from = self.live.source(&rows.repository(name));
            let record = SourceRecord {
                name: name.to_owned(),
                branch: read_from
                    .filter(|it| self.uses_this_repository(it))?
                    .branch
                    .clone(),
                ..SourceRecord::default()
            };
            let declared = PlannedDeclaration {
                declarer: declarer.clone(),
                rows,
                is_dropped: false,
                fleet_step: None,
            };
            Some((record, declared))
        })
    }

    /// The source in whose name the preview is requested. The kernel checks it against the active
    /// permissions. A declaring source has all permissions of the declared one, but may not change
    /// its objects.
    pub(super) fn preview_source(
        &self,
        name: &str,
        declared: Option<&PlannedDeclaration>,
    ) -> Option<String> {
        let permissions = |rows: &Mirror| rows.load_options(name).map(|it| it.tenancy);
        let Some(declared) = declared.filter(|it| permissions(&it.rows) != permissions(self.live))
        else {
            return Some(name.to_owned());
        };
        let has_objects = self.live.objects().values().any(|it| is_owned_by(it, name));
        (!has_objects).then(|| declared.declarer.name.clone())
    }

    /// Warns of when a plan takes effect, and of its side effects on this source and those that it
    /// declares.
    pub(super) fn warnings(
        &self,
        record: &SourceRecord,
        declared: Option<&PlannedDeclaration>,
        desired: &DesiredState,
        plan: &Plan,
    ) -> Vec<Fault> {
        let (name, mut warnings) = (record.name.as_str(), Vec::new());
        let then = rows_after(self.live, name, &desired.loaded);
        let others = self.live.sources();
        let others = others.filter(|it| it.name != name && !it.is_remote());
        warnings.extend(others.filter_map(|it| self.immediate_effect(it, record, &then)));
        if let Some(PlannedDeclaration { declarer, rows, .. }) = declared {
            warnings.extend(self.immediate_effect(record, declarer, rows));
        }
        if declared.is_some_and(|it| it.is_dropped) {
            let message = format!("no manifest declares {name} any more: it will not apply this");
            let hint = match self.live.fleet(name) {
                Some(_) => "its instances are deleted after confirmation",
                None => "its objects become orphans, or are deleted under `onRemove: delete`",
            };
            warnings.push(warning(message, hint));
        }
        if !plan.has_changes() {
            return warnings;
        }
        warnings.extend(self.unclaimed_deletion(name, plan));
        warnings.extend(self.fleet_warnings(plan, &desired.loaded));
        if self.preview_source(name, declared).is_none() {
            let message =
                format!("the permissions of {name} change, so starts and stops are not shown");
            warnings.push(warning(message, "merge the change of `may` first"));
        }
        let rows = declared.map_or(self.live, |it| &it.rows);
        let pinned = record.pin(self.now).map(|(revision, _)| revision);
        if record.is_remote() {
            let message = format!("{name} does not run in this cluster, so all of it looks new");
            warnings.push(warning(
                message,
                "plan against its own cluster, with --context",
            ));
        }
        let is_followed = pinned.is_some() && pinned == desired.revision.as_ref();
        if let Some(before) = rows
            .declaration(name)
            .preceding_environment(name)
            .filter(|_| !is_followed)
        {
            let message = format!("{name} gets this commit only when it is promoted");
            warnings.push(warning(message, &format!("it comes after {before}")));
        }
        warnings
    }

    /// Warns of an unconfirmed deletion that may be the first half of a move to another Source.
    fn unclaimed_deletion(&self, name: &str, plan: &Plan) -> Option<Fault> {
        let repository = self.live.repository(name);
        let others = self.live.sources();
        let mut others = others.filter(|it| self.live.repository(&it.name) != repository);
        others.find_map(|other| {
            let permissions = self.live.tenancy(&other.name)?;
            let step = plan.all_steps().find(|it| {
                it.kind == StepKind::Delete
                    && it.held.is_none()
                    && permissions.key_denial(&it.object).is_none()
            })?;
            Some(warning(
                format!("{} will be deleted: no other source claims it", step.object),
                "to move it, add it to the new source first, or set `prune: confirm`",
            ))
        })
    }

    /// Warns of the immediate effect on a source whose manifest selection differs in the rows
    /// `then`, after a revision of `declarer`.
    fn immediate_effect(
        &self,
        record: &SourceRecord,
        declarer: &SourceRecord,
        then: &Mirror,
    ) -> Option<Fault> {
        let name = record.name.as_str();
        let (before, after) = (
            ManifestSelection::for_source(self.live, name),
            ManifestSelection::for_source(then, name),
        );
        let pinned = record.pin(self.now).map(|(revision, _)| revision);
        let awaits_promotion = pinned.is_none() && then.declaration(name).after.is_some();
        // An instance gets its declaration with its fleet's release, and has a plan of its own.
        let is_instance = self.live.instance(name).is_some();
        if before == after || record.applied.is_none() || awaits_promotion || is_instance {
            return None;
        }
        let is_same_commit =
            before.repository == after.repository && before.commits == after.commits;
        let mut location = self.location.clone();
        let own = record.observed.as_ref();
        let at = pinned.or_else(|| own.filter(|_| !self.shares_commits(record, declarer)));
        location.reference = at.map(ToString::to_string).or(location.reference);
        let uses_given_path = self.shares_repository(record, declarer);
        let read = is_same_commit.then(|| self.read(then, name, &location, uses_given_path).ok());
        let outcome = match read.flatten() {
            Some(read) => self.outcome(record, then, &read)?,
            None => {
                "its manifests cannot be read from here; it will prune objects that they do not \
                declare"
                    .to_owned()
            }
        };
        let at = at.filter(|_| is_same_commit);
        let at = at.map_or(String::new(), |it| format!(", for {}", it.short()));
        Some(warning(
            format!(
                "the declaration of {name} changes, which takes effect immediately{at}: {outcome}"
            ),
            "a declaration takes effect without promotion, and a rollback does not undo it; at a \
             promoted or pinned revision, deletions need confirmation; see docs/gitops/overrides.md",
        ))
    }

    /// Summarizes in one line what a source would do with these manifests, or `None` if nothing.
    fn outcome(
        &self,
        record: &SourceRecord,
        then: &Mirror,
        read: &PredictedSource,
    ) -> Option<String> {
        let PredictedSource { desired, kinds } = read;
        if let Some(fault) = desired.errors().first() {
            return Some(format!("it would have an error: {}", fault.message));
        }
        let mut desired = desired.clone();
        super::images::pin(&mut desired, then, kinds, None);
        let (desired, lineage, now) = (&desired, Lineage::FastForward, self.now);
        let plan_by = |rows: &Mirror| plan_source(desired, rows, record, Some(kinds), lineage, now);
        let plan = match self.scope {
            Some(scope) => scope.plan((&desired.loaded, record.name.as_str()), then, plan_by),
            None => plan_by(then),
        };
        let deleted = plan.all_steps().filter(|it| it.kind == StepKind::Delete);
        // An object that only might be transferred may still be deleted.
        let undecided = plan
            .report
            .iter()
            .filter(|it| it.why == SkipReason::Transferring);
        let going = (deleted.map(|it| &it.object)).chain(undecided.map(|it| &it.object));
        let mut going: Vec<String> = going.map(ToString::to_string).collect();
        if going.len() > MAX_LISTED {
            let more = going.split_off(MAX_LISTED).len();
            going.push(format!("{more} more"));
        }
        let removes = (!going.is_empty()).then(|| format!("it removes {}", going.join(", ")));
        let changes = plan.has_changes().then(|| summary(&plan));
        let holds = plan.holds.iter().map(|it| format!("held as {}", it.reason));
        let parts: Vec<String> = removes.into_iter().chain(changes).chain(holds).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Loads the manifests of a source. With `uses_given_path`, a directory given by the user also
    /// applies to it.
    fn read(
        &self,
        rows: &Mirror,
        source: &str,
        location: &ManifestLocation,
        uses_given_path: bool,
    ) -> Result<PredictedSource, SourceError> {
        let mut location = location.clone();
        location.path = rows
            .manifest_directory(source)
            .or(location.path.filter(|_| uses_given_path));
        let files = location.open_with(rows.limits(source))?;
        let reading = rows.load_options(source).unwrap_or_default();
        self.checker.check(files.as_ref(), rows, reading)
    }

    /// Whether a source has applied a commit of this repository.
    fn uses_this_repository(&self, record: &SourceRecord) -> bool {
        let git = open_repository(&self.location.repo, None).ok();
        let applied = git.zip(record.applied.as_ref());
        applied.is_some_and(|(git, applied)| git.commit(applied).is_ok())
    }

    fn shares_repository(&self, one: &SourceRecord, other: &SourceRecord) -> bool {
        self.live.repository(&one.name) == self.live.repository(&other.name)
    }

    /// Whether a commit merged for one source also reaches the other.
    fn shares_commits(&self, one: &SourceRecord, other: &SourceRecord) -> bool {
        self.shares_repository(one, other)
            || one.branch == other.branch
                && self.uses_this_repository(one)
                && self.uses_this_repository(other)
    }
}
