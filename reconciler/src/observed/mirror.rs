//! A local copy of the kernel's rows, limited to what planning and drift detection read.

mod instances;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use kelson_model::declared::{
    self, ForcePush, POLICY, SourceSpec, Tenancy, VerifyMode, is_for_reconciler,
};
use kelson_model::drift::{self, DriftItem, DriftState, Plane};
use kelson_model::feature::Feature;
use kelson_model::id::{Digest, Index, TaskId};
use kelson_model::lifecycle::Hook;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::overrides::Override;
use kelson_model::reason::KeptReason;
use kelson_model::source::{Kept, SourceRecord};
use kelson_model::spec::Spec;
use kelson_model::task::is_manually_stopped;
use kelson_model::time::WallTime;
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::manifest::{Kinds, LiveRoutes, Parameters, security_rules};
use kelson_reconciler_core::observed::{Observed, ObservedObject, ObservedTask};
use kelson_reconciler_core::plan::is_owned_by;

use self::instances::InstanceIndex;
pub(crate) use self::instances::{InstanceRow, Wakeups};
use super::rows::{self, RowError};
use crate::client::{Batch, Row, RowKind};
use crate::load::desired::LoadOptions;
use crate::load::kinds;
use crate::source::Limits;

/// The rows that the mirror needs.
pub const MIRRORED: [RowKind; 5] = [
    RowKind::Object,
    RowKind::Task,
    RowKind::Source,
    RowKind::Drift,
    RowKind::Framework,
];

/// The categories of state that a batch has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Changes {
    /// Inputs of a plan: specifications, owners and sources.
    pub objects: bool,
    /// Frameworks, which define the kinds.
    pub frameworks: bool,
    /// Externally stopped tasks, their replacements, and the drift ledger.
    pub drift: bool,
    /// The health of an object, or the ports that it serves.
    pub health: bool,
}

impl Changes {
    /// Whether nothing except health has changed.
    pub fn is_none(self) -> bool {
        !(self.objects || self.frameworks || self.drift)
    }
}

/// A counter for each category of [`Changes`].
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    objects: u64,
    frameworks: u64,
    drift: u64,
    health: u64,
}

impl Counts {
    fn add(&mut self, changes: Changes) {
        self.objects += u64::from(changes.objects);
        self.frameworks += u64::from(changes.frameworks);
        self.drift += u64::from(changes.drift);
        self.health += u64::from(changes.health);
    }

    fn since(self, before: Self) -> Changes {
        Changes {
            objects: self.objects != before.objects,
            frameworks: self.frameworks != before.frameworks,
            drift: self.drift != before.drift,
            health: self.health != before.health,
        }
    }
}

/// The frameworks, by their row's key.
pub(crate) type Frameworks = OrdMap<String, Arc<FrameworkRow>>;

/// The kernel's rows as of [`index`](Self::index). Cloning is O(1).
///
/// *Guarantees*: it holds no rows from before a watch restart. While
/// [`is_current`](Self::is_current) is false it is incomplete, and no decision may be based on it.
#[derive(Debug, Clone, Default)]
pub struct Mirror {
    /// The number of watch restarts that readers have requested.
    watch_generation: u64,
    index: Index,
    is_current: bool,
    /// Whether it has been complete once, so that further rows are live updates.
    has_synced: bool,
    counts: Counts,
    objects: Observed,
    /// The manually changed objects.
    manually_changed: Observed,
    /// The deleted objects that are still terminating.
    terminating: Observed,
    /// The unhealthy objects by source, with the least healthy last.
    unhealthy: OrdMap<Option<String>, OrdSet<(u8, ObjectKey)>>,
    /// The row's key of each object.
    object_keys: OrdMap<String, ObjectKey>,
    /// The tasks of slots in which one was stopped externally; the kernel sends no others. The end
    /// time is unknown for tasks that ended before this mirror started.
    tasks: OrdMap<TaskId, ObservedTask>,
    /// End times preserved across a watch restart, until the tasks' rows arrive again.
    known_end_times: OrdMap<TaskId, Option<WallTime>>,
    sources: OrdMap<String, Arc<SourceRecord>>,
    frameworks: Frameworks,
    /// The frameworks' kinds, compiled on first use.
    kinds: Arc<OnceLock<Arc<Kinds>>>,
    ledger: Arc<Vec<DriftItem>>,
    instances: InstanceIndex,
    /// Absent: the newest.
    cluster_version: Option<u32>,
}

impl Mirror {
    /// Applies a batch. `now` is the end time of tasks that terminate in it.
    pub fn apply_batch(&mut self, batch: Batch, now: WallTime) -> Changes {
        let before = self.counts;
        if batch.is_restart {
            self.drop_rows();
        }
        // The end times of tasks in the initial snapshot are unknown.
        let seen = self.has_synced.then_some(now);
        for row in &batch.rows {
            match self.put(row, seen) {
                Ok(changes) => self.counts.add(changes),
                Err(error) => {
                    tracing::warn!(kind = row.kind.name(), key = row.key, %error, "cannot decode a row from the kernel");
                }
            }
        }
        self.index = batch.index;
        self.instances.wakeups.all |= batch.is_current && !self.has_synced;
        self.is_current = batch.is_current;
        self.has_synced |= batch.is_current;
        if batch.is_current {
            self.known_end_times.clear();
        }
        self.counts.since(before)
    }

    /// Drops all rows before switching to a new watch.
    pub(crate) fn restart(&mut self) {
        self.drop_rows();
        self.watch_generation += 1;
    }

    fn drop_rows(&mut self) {
        let mut known_end_times = std::mem::take(&mut self.known_end_times);
        let ended = self
            .tasks
            .values()
            .filter(|task| was_stopped_externally(task));
        known_end_times.extend(ended.map(|task| (task.id, task.ended_at)));
        *self = Self {
            watch_generation: self.watch_generation,
            counts: self.counts,
            known_end_times,
            ..Self::default()
        };
        self.counts.add(Changes {
            objects: true,
            frameworks: true,
            drift: true,
            health: true,
        });
    }

    /// The number of watch restarts that readers have requested.
    pub(crate) fn watch_generation(&self) -> u64 {
        self.watch_generation
    }

    /// The changes since an earlier clone.
    pub(crate) fn changes_since(&self, before: &Self) -> Changes {
        self.counts.since(before.counts)
    }

    fn put(&mut self, row: &Row, now: Option<WallTime>) -> Result<Changes, RowError> {
        let json = row.json.as_deref();
        match row.kind {
            RowKind::Object => {
                let known = self.object_keys.get(&row.key);
                let known = known.and_then(|it| self.objects.get(it)).map(|it| &it.spec);
                let object = json.map(|it| rows::object(it, known)).transpose()?;
                Ok(self.put_object(&row.key, object))
            }
            RowKind::Task => self.put_task(&row.key, json, now),
            RowKind::Source => {
                let record = json.map(serde_json::from_str::<SourceRecord>).transpose()?;
                let before = self.sources.get(&row.key).zip(record.as_ref());
                let is_changed = before.is_none_or(|(before, record)| {
                    let asked = before.asked;
                    **before
                        != SourceRecord {
                            asked,
                            ..record.clone()
                        }
                });
                replace(&mut self.sources, row.key.clone(), record);
                self.index_source(&row.key, is_changed);
                Ok(Changes {
                    objects: is_changed,
                    ..Changes::default()
                })
            }
            RowKind::Framework => {
                let framework = json.map(serde_json::from_str::<FrameworkRow>).transpose()?;
                let is_changed =
                    self.frameworks.get(&row.key).map(Arc::as_ref) != framework.as_ref();
                if is_changed {
                    replace(&mut self.frameworks, row.key.clone(), framework);
                    self.kinds = Arc::default();
                    self.instances.wakeups.all = true;
                }
                Ok(Changes {
                    frameworks: is_changed,
                    ..Changes::default()
                })
            }
            RowKind::Drift => {
                let ledger: Vec<DriftItem> = json
                    .map(serde_json::from_str)
                    .transpose()?
                    .unwrap_or_default();
                let is_changed = *self.ledger != ledger;
                self.wake_for_drift(&ledger);
                self.ledger = Arc::new(ledger);
                Ok(Changes {
                    drift: is_changed,
                    ..Changes::default()
                })
            }
            RowKind::Agent | RowKind::Event => Ok(Changes::default()),
        }
    }

    /// Adds or replaces objects as if the kernel had reported them, for a dry run.
    pub fn assume(&mut self, objects: Vec<ObservedObject>) {
        for object in objects {
            let changes = self.put_object(&object.key.to_string(), Some((object, false)));
            self.counts.add(changes);
        }
    }

    fn put_object(&mut self, row: &str, object: Option<(ObservedObject, bool)>) -> Changes {
        let key = object.as_ref().map(|it| &it.0.key);
        let key = key.or_else(|| self.object_keys.get(row)).cloned();
        let former = key.as_ref().and_then(|it| self.owner_of(it));
        let changes = self.store_object(row, object);
        if let Some(key) = key {
            self.index_object(&key, former.as_deref(), changes);
        }
        changes
    }

    fn store_object(&mut self, row: &str, object: Option<(ObservedObject, bool)>) -> Changes {
        let key = match &object {
            Some((object, _)) => self.object_keys.insert(row.to_owned(), object.key.clone()),
            None => self.object_keys.remove(row),
        };
        let was_terminating = key.as_ref().and_then(|key| self.terminating.remove(key));
        let was_ordered =
            (was_terminating.as_ref()).is_some_and(|it| self.has_ordered_removal(&it.key));
        let has_gone = was_ordered && object.is_none();
        let mut before = key.and_then(|key| self.remove_object(&key));
        let mut changes = Changes {
            // Once it is gone, a manifest that was rejected as a change to it becomes a creation.
            objects: before.is_some() || has_gone,
            health: was_terminating.is_some(),
            ..Changes::default()
        };
        let Some((object, is_terminating)) = object else {
            return changes;
        };
        let key = object.key.clone();
        if is_terminating {
            self.terminating.insert(key, object);
            return changes;
        }
        if is_unhealthy(&object) {
            let unhealthy = self.unhealthy.entry(object.source.clone()).or_default();
            unhealthy.insert((object.health.severity(), key.clone()));
        }
        if object.by_hand.is_some() {
            self.manually_changed.insert(key.clone(), object.clone());
        }
        if let Some(before) = &mut before {
            changes.health = std::mem::replace(&mut before.health, object.health) != object.health;
            changes.health |= before.served_ports != object.served_ports;
            before.served_ports.clone_from(&object.served_ports);
            before.good_generation = object.good_generation;
        }
        changes.objects = before.as_ref() != Some(&object);
        self.objects.insert(key, object);
        changes
    }

    fn remove_object(&mut self, key: &ObjectKey) -> Option<ObservedObject> {
        let object = self.objects.remove(key)?;
        self.manually_changed.remove(key);
        if let Some(unhealthy) = self.unhealthy.get_mut(&object.source) {
            unhealthy.remove(&(object.health.severity(), key.clone()));
            if unhealthy.is_empty() {
                self.unhealthy.remove(&object.source);
            }
        }
        Some(object)
    }

    fn put_task(
        &mut self,
        row: &str,
        json: Option<&str>,
        now: Option<WallTime>,
    ) -> Result<Changes, RowError> {
        let Some(json) = json else {
            let id: TaskId = row.parse()?;
            let gone = self.tasks.remove(&id);
            return Ok(Changes {
                drift: gone.as_ref().is_some_and(was_stopped_externally),
                ..Changes::default()
            });
        };
        let mut task = rows::task(json)?;
        let before = self.tasks.get(&task.id);
        let is_changed = before.is_none_or(|before| before.state != task.state);
        if was_stopped_externally(&task) {
            let known = before.filter(|before| was_stopped_externally(before));
            let known = known.map(|before| before.ended_at);
            let known = known.or_else(|| self.known_end_times.remove(&task.id));
            task.ended_at = known.unwrap_or(now);
        }
        if is_changed {
            self.wake_owner(&task.workload);
        }
        self.tasks.insert(task.id, task);
        Ok(Changes {
            drift: is_changed,
            ..Changes::default()
        })
    }

    /// The log index that the rows reflect.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Increases with every change that can affect a plan or a drift scan. Their results stay valid
    /// while it is unchanged.
    pub fn version(&self) -> u64 {
        self.counts.objects + self.counts.frameworks + self.counts.drift
    }

    /// Whether the rows are complete.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    /// The objects, except terminating ones.
    pub fn objects(&self) -> &Observed {
        &self.objects
    }

    /// The manually changed objects.
    pub fn manually_changed(&self) -> &Observed {
        &self.manually_changed
    }

    /// The deleted objects whose tasks are still stopping.
    pub fn terminating(&self) -> impl Iterator<Item = &ObservedObject> {
        self.terminating.values()
    }

    /// The objects for which a manifest is an update. Includes those in an ordered removal, which
    /// can still be cancelled.
    pub fn changeable(&self) -> Observed {
        let mut all = self.objects.clone();
        for object in self
            .terminating()
            .filter(|it| self.has_ordered_removal(&it.key))
        {
            all.insert(object.key.clone(), object.clone());
        }
        all
    }

    fn has_ordered_removal(&self, key: &ObjectKey) -> bool {
        let described = self.frameworks().filter_map(|it| it.description.as_ref());
        let mut kinds = described.flat_map(|it| &it.kinds);
        kinds.any(|it| it.kind == key.kind && it.has_ordered_removal())
    }

    /// The least healthy object of a source, if any is unhealthy.
    pub(crate) fn least_healthy(
        &self,
        source: &str,
        except: &BTreeSet<ObjectKey>,
    ) -> Option<&ObservedObject> {
        // An object without a recorded source may belong to this one.
        let owners = [Some(source.to_owned()), None];
        let worst = owners.iter().filter_map(|owner| {
            let mut unhealthy = self.unhealthy.get(owner)?.iter().rev();
            let (_, key) = unhealthy.find(|(_, key)| !except.contains(key))?;
            self.objects.get(key).filter(|it| is_owned_by(it, source))
        });
        worst.max_by_key(|it| it.health.severity())
    }

    /// An object's specification and owner.
    fn find(&self, key: &ObjectKey) -> Option<(&Spec, Option<&str>)> {
        let object = self.objects.get(key)?;
        Some((&object.spec, object.source.as_deref()))
    }

    /// A source's declaration with the settings that it inherits, or the defaults if it has none.
    pub fn declaration(&self, source: &str) -> SourceSpec {
        declared::effective_spec(source, |key| self.find(key)).unwrap_or_default()
    }

    /// The source whose repository an Environment reads, or an instance's fleet if that has a
    /// suspension.
    pub(crate) fn parent(&self, source: &str) -> Option<&SourceRecord> {
        let fleet = self
            .instance(source)
            .and_then(|it| self.sources.get(&it.fleet));
        if instances::suspension(fleet).is_some() {
            return fleet.map(Arc::as_ref);
        }
        self.source(&declared::parent_of(source, |key| self.find(key))?)
    }

    /// The override that suspends a whole source, with the name of the source that it is set on.
    pub fn suspension<'a>(
        &'a self,
        record: &'a SourceRecord,
        now: WallTime,
    ) -> Option<(&'a str, &'a Override)> {
        if let Some(own) = record.suspension(None, now) {
            return Some((&record.name, own));
        }
        let parent = self.parent(&record.name)?;
        Some((&parent.name, record.inherited_suspension(parent, now)?))
    }

    /// The digest of a source's directory and overlay.
    pub(crate) fn selection(&self, source: &str) -> Option<Digest> {
        declared::selection_digest(source, |key| self.find(key))
    }

    /// Whether a source's overlay or path has changed since it applied its objects.
    pub(crate) fn has_new_selection(&self, record: &SourceRecord) -> bool {
        record.selection.is_some() && record.selection != self.selection(&record.name)
    }

    /// The source whose repository `source` reads.
    pub fn repository(&self, source: &str) -> String {
        let (at, _) = declared::repository_of(source, |name| {
            let object = self.objects.get(&declared::source_key(name)?)?;
            Some((
                SourceSpec::from_spec(&object.spec).ok()?,
                object.source.clone()?,
            ))
        });
        at
    }

    /// The manifest directory of a declared source, if its repository sets one.
    pub fn manifest_directory(&self, source: &str) -> Option<String> {
        self.declaration(&self.repository(source)).git?.path
    }

    /// The limits on reading a source's commits.
    pub fn limits(&self, source: &str) -> Limits {
        match self.declaration(&self.repository(source)).git {
            Some(git) => Limits::for_remote(&git),
            None => Limits::default(),
        }
    }

    /// A source's force-push policy. One that requires signatures always holds rewritten history.
    pub(crate) fn force_push(&self, source: &str) -> ForcePush {
        let spec = self.declaration(&self.repository(source));
        match spec.verify.mode {
            VerifyMode::Head | VerifyMode::Strict => ForcePush::Hold,
            VerifyMode::Off | VerifyMode::Warn => spec.force_push,
        }
    }

    /// A source's permissions, or `None` if it is no longer declared.
    pub(crate) fn tenancy(&self, source: &str) -> Option<Tenancy> {
        let mut tenancy = Tenancy::resolve(source, |key| self.find(key))?;
        if (self.cluster_version).is_some_and(|it| !Feature::InheritedRouteGrants.is_in(it)) {
            tenancy.revoke_inherited_routes();
        }
        Some(tenancy)
    }

    /// Makes permissions follow the rules of a cluster version, which no row has.
    pub fn set_cluster_version(&mut self, version: Option<u32>) {
        self.cluster_version = version;
    }

    /// The options for loading a source's manifests, or `None` if it is no longer declared.
    pub fn load_options(&self, source: &str) -> Option<LoadOptions> {
        let tenancy = self.tenancy(source)?;
        let first = ObjectKey::new(POLICY, Namespace::lower_bound(), "");
        let policies = self.objects.range(first..).map(|(_, object)| object);
        let policies = policies.take_while(|it| it.key.kind == POLICY);
        // A nested source's policies cannot restrict the source that granted its permissions, or
        // block their revocation.
        let is_below = |policy: &ObservedObject| match self
            .tenancy(policy.source.as_deref().unwrap_or_default())
        {
            Some(owner) => owner.is_delegated_from(source),
            None => declared::source_key(source).is_none(),
        };
        let policies = policies.filter(|it| is_owned_by(it, source) || !is_below(it));
        let policies: Vec<&ObservedObject> = policies.collect();
        let select = |is_own: bool| {
            let some = policies
                .iter()
                .filter(|it| is_owned_by(it, source) == is_own);
            some.map(|it| (it.key.clone(), it.spec.clone())).collect()
        };
        let first = ObjectKey::new(NAMESPACE, Namespace::lower_bound(), "");
        let namespaces = self.objects.range(first..).map(|(_, object)| object);
        let security = namespaces
            .take_while(|it| it.key.kind == NAMESPACE)
            .filter(|it| !is_owned_by(it, source) && it.spec.text().contains("\"security\""))
            .filter_map(|it| security_rules(&it.key, &it.spec));
        let spec = self.declaration(source);
        Some(LoadOptions {
            tenancy,
            parameters: Parameters::of(&spec),
            fleet: spec.each.and_then(|_| self.fleet(source)),
            overlay: spec.overlay,
            policies: select(false),
            own_policies: select(true),
            security: Some(security.collect()),
            routes: LiveRoutes::from_observed(&self.objects, |it| is_owned_by(it, source)),
        })
    }

    /// A digest of the manual changes to these objects, as of these rows.
    pub fn manual_changes_digest<'a>(
        &self,
        keys: impl IntoIterator<Item = &'a ObjectKey>,
    ) -> Digest {
        let changed = keys
            .into_iter()
            .filter_map(|key| self.manually_changed.get(key));
        drift::manual_changes_digest(changed.map(|object| (&object.key, object.generation)))
    }

    /// The kernel's record of a source.
    pub fn source(&self, name: &str) -> Option<&SourceRecord> {
        self.sources.get(name).map(Arc::as_ref)
    }

    /// Sets a source's claims on other sources' objects to those that it will report after reading
    /// a commit.
    pub fn assume_claims(&mut self, source: &str, wanted: Vec<ObjectKey>) {
        let Some(mut record) = self.source(source).cloned() else {
            return;
        };
        let claim = |object: ObjectKey| Kept {
            object,
            reason: KeptReason::OtherSource,
            message: String::new(),
        };
        record.kept = wanted.into_iter().map(claim).collect();
        record.waiting_more = 0;
        replace(&mut self.sources, source.to_owned(), Some(record));
    }

    /// The records of all sources.
    pub fn sources(&self) -> impl Iterator<Item = &SourceRecord> {
        self.sources.values().map(Arc::as_ref)
    }

    /// The frameworks, by their row's key.
    pub fn frameworks(&self) -> impl Iterator<Item = &FrameworkRow> {
        self.frameworks.values().map(Arc::as_ref)
    }

    pub(crate) fn framework_rows(&self) -> &Frameworks {
        &self.frameworks
    }

    /// The kinds that manifests may have.
    pub(crate) fn kinds(&self) -> &Arc<Kinds> {
        self.kinds
            .get_or_init(|| Arc::new(kinds::from_frameworks(self.frameworks())))
    }

    /// The drift ledger without the agents' findings, which the kernel maintains.
    pub fn ledger(&self) -> Vec<DriftItem> {
        let ours = self.ledger.iter().filter(|item| item.plane != Plane::Agent);
        ours.cloned().collect()
    }

    /// The externally stopped tasks and the others in their slots. `now` substitutes for unknown
    /// end times.
    pub fn tasks_of_interest(&self, now: WallTime) -> Vec<ObservedTask> {
        let healed = self
            .ledger
            .iter()
            .filter(|item| item.state == DriftState::Healed)
            .count();
        // A full ledger has dropped items, and a task with an unknown end time may be one of them.
        let unseen = if healed >= DriftItem::MAX_HEALED {
            WallTime(0)
        } else {
            now
        };
        let tasks = self.tasks.values().map(|task| {
            let unseen = was_stopped_externally(task).then_some(unseen);
            ObservedTask {
                ended_at: task.ended_at.or(unseen),
                ..task.clone()
            }
        });
        tasks.collect()
    }
}

/// Whether an object prevents its revision from counting as healthy. A suspended object is in its
/// desired state, a failure hook may have failed for an earlier revision, and the health of a
/// namespace or a nested source does not depend on this revision.
fn is_unhealthy(object: &ObservedObject) -> bool {
    let kind = &object.key.kind;
    !matches!(object.health, Health::Healthy | Health::Suspended)
        && object.lifecycle.hook != Some(Hook::OnFailure)
        && kind != NAMESPACE
        && !is_for_reconciler(kind)
}

/// Whether a task was stopped manually or killed externally.
fn was_stopped_externally(task: &ObservedTask) -> bool {
    task.state.is_terminal() && is_manually_stopped(task.stop_reason, task.exit.as_ref())
}

fn replace<V>(map: &mut OrdMap<String, Arc<V>>, key: String, value: Option<V>) {
    match value {
        Some(value) => {
            map.insert(key, Arc::new(value));
        }
        None => {
            map.remove(&key);
        }
    }
}

#[cfg(test)]
#[path = "mirror_tests.rs"]
mod tests;
