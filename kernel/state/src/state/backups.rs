//! Which data is backed up, to which store and with which other objects, and what a restore test
//! copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::backup_spec::{BACKUP_STORE, BackupSpec, Retention};
use kelson_model::backup_status::BackupStatus;
use kelson_model::backup_store::StoreSpec;
use kelson_model::cluster::CLUSTER;
use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::request::Refusal;
use kelson_model::task::TaskState;
use kelson_model::volume::VolumeState;

use super::State;
use crate::record::{BackupRecord, SeriesName, Volume};
use crate::reply::refusal;
use crate::tasks::TaskRef;

/// The data of one series.
#[derive(Debug, Clone, Default)]
pub struct BackupTarget {
    /// How it is backed up.
    pub spec: BackupSpec,
    /// Its volume; those of all members for a group, and none for the control plane.
    pub volumes: Vec<Arc<Volume>>,
    /// Why it must not be backed up now.
    pub paused: Option<&'static str>,
}

impl State {
    /// Whether a key is of the built-in kind BackupStore, and not of a framework's.
    pub fn is_backup_store(&self, key: &ObjectKey) -> bool {
        key.kind == BACKUP_STORE
            && self
                .frameworks
                .values()
                .all(|it| it.kind(BACKUP_STORE).is_none())
            && self.objects.get(key).is_none_or(|it| it.workload.is_none())
    }

    pub(crate) fn serves_backup_store(&self, key: &ObjectKey) -> bool {
        self.has(Feature::Backups) && self.is_backup_store(key)
    }

    /// The objects that have a repository, each with the name of its store.
    pub fn backup_repositories(&self) -> impl Iterator<Item = (&ObjectKey, String)> {
        let stores = self
            .objects_of_kind(BACKUP_STORE)
            .filter(|it| self.serves_backup_store(it.0));
        let clusters = self.objects_of_kind(CLUSTER);
        stores
            .map(|(key, _)| (key, key.name.clone()))
            .chain(clusters.filter_map(|(key, _)| Some((key, self.backup_spec(key, "")?.store))))
    }

    /// A store that its namespace may use.
    ///
    /// # Errors
    /// It is missing, invalid or forbidden.
    pub fn backup_store(&self, namespace: &Namespace, name: &str) -> Result<StoreSpec, String> {
        let key = ObjectKey::new(BACKUP_STORE, namespace.clone(), name);
        let object = self
            .objects
            .get(&key)
            .filter(|_| self.serves_backup_store(&key));
        let spec = object.and_then(|it| StoreSpec::from_spec(&it.spec));
        let spec = spec.ok_or_else(|| format!("{key} is not declared"))?;
        spec.location()
            .map_err(|(field, why)| format!("spec.{field} of {key} {why}"))?;
        let forbids = |path: &&str| {
            let rules = self.declared(path).and_then(|it| it.security.as_ref());
            spec.is_directory() && rules.is_some_and(|it| it.forbids_host_paths())
        };
        if let Some(path) = namespace.ancestors().find(forbids) {
            return Err(format!(
                "{key} is a directory, but namespace \"{path}\" forbids access to host paths (security.allowHostPaths)"
            ));
        }
        Ok(spec)
    }

    /// Checks the stores among the objects that a command has just written.
    ///
    /// # Errors
    /// One is invalid, or not granted to its source.
    pub(crate) fn check_backup_stores<'a>(
        &self,
        written: impl Iterator<Item = &'a ObjectKey>,
        tenancy: &Tenancy,
    ) -> Result<(), Refusal> {
        for key in written.filter(|it| self.serves_backup_store(it)) {
            let Some(spec) = self
                .objects
                .get(key)
                .and_then(|it| StoreSpec::from_spec(&it.spec))
            else {
                continue;
            };
            let location = spec.location().map_err(|(field, why)| {
                refusal(
                    Code::BadValue,
                    format!("spec.{field} of {key} {why}"),
                    "see `kelson explain BackupStore`",
                )
            })?;
            if let Some(why) = tenancy.backup_denial(&location) {
                return Err(refusal(Code::BeyondRights, why, Tenancy::BACKUP_HINT));
            }
        }
        Ok(())
    }

    /// How an object's volumes of this name are backed up, if they are. A Volume and a Cluster
    /// have one setting.
    pub fn backup_spec(&self, key: &ObjectKey, volume: &str) -> Option<BackupSpec> {
        let object = self
            .objects
            .get(key)
            .filter(|_| self.has(Feature::Backups))?;
        if key.kind == CLUSTER || self.is_shared_volume(key) {
            return BackupSpec::of_object(&object.spec).filter(BackupSpec::is_on);
        }
        let named = object
            .newest_templates()
            .flat_map(|it| &it.volumes)
            .filter(|it| it.name == volume);
        named
            .filter_map(|it| it.backup.as_deref())
            .find(|it| it.is_on())
            .cloned()
    }

    /// The retention that goes with [`Self::backup_spec`]. It is read from the specification,
    /// since a stored template does not show which counts were omitted.
    pub fn backup_retention(&self, key: &ObjectKey, volume: &str) -> Option<Retention> {
        let spec = self.objects.get(key)?.spec.value();
        if key.kind == CLUSTER || self.is_shared_volume(key) {
            return spec.get("backup").map(Retention::declared);
        }
        let places = self.template_reader(key).pointers(&spec);
        let volumes = places
            .iter()
            .filter_map(|it| spec.pointer(it)?.get("volumes")?.as_array());
        volumes
            .flatten()
            .filter(|it| it.get("name").is_some_and(|name| name == volume))
            .filter_map(|it| it.get("backup"))
            .find(|it| it.get("store").is_some_and(|store| store != ""))
            .map(Retention::declared)
    }

    /// The objects that may have backups.
    pub fn backup_owners(&self) -> BTreeSet<&ObjectKey> {
        let repositories = self.backup_repositories().map(|it| it.0);
        let volumes = self.volumes.values().map(|it| &it.object);
        volumes
            .chain(repositories)
            .chain(self.backups.keys())
            .collect()
    }

    /// The series of an object.
    pub fn backup_targets(&self, key: &ObjectKey) -> BTreeMap<SeriesName, BackupTarget> {
        let mut targets = BTreeMap::<SeriesName, BackupTarget>::new();
        if key.kind == CLUSTER
            && let Some(spec) = self.backup_spec(key, "")
        {
            targets.entry(SeriesName::default()).or_default().spec = spec;
        }
        for volume in self.volumes_of(key).filter(|it| it.orphaned.is_none()) {
            if let Some(spec) = self.backup_spec(key, &volume.name)
                && self
                    .volume_of(key, volume.slot, &volume.name)
                    .is_some_and(|it| it.id == volume.id)
            {
                let slot =
                    (spec.role.is_none() && !self.is_shared_volume(key)).then_some(volume.slot);
                let target = targets.entry((volume.name.clone(), slot)).or_default();
                target.volumes.push(Arc::clone(volume));
                target.spec = spec;
            }
        }
        for target in targets.values_mut() {
            target.paused = self.backup_pause(key, target);
        }
        targets
    }

    fn backup_pause(&self, key: &ObjectKey, target: &BackupTarget) -> Option<&'static str> {
        let all = |test: &dyn Fn(&Volume) -> bool| {
            !target.volumes.is_empty() && target.volumes.iter().all(|it| test(it))
        };
        let object = self.objects.get(key)?;
        // A workload that cannot run its tasks is not at rest, and its backups fail visibly.
        let is_at_rest = object.is_removed
            || matches!(object.status.health, Health::Healthy | Health::Suspended);
        if self
            .backup_store(&key.namespace, &target.spec.store)
            .is_ok_and(|it| it.read_only)
        {
            Some("its store is read-only")
        } else if all(&|it| it.state == VolumeState::Creating) {
            Some("it has no data yet")
        } else if target.spec.dump.is_some()
            && is_at_rest
            && all(&|it| self.users_of(it).next().is_none())
        {
            Some(match object.status.health == Health::Suspended {
                true => "it has no task to run the dump while it is suspended",
                false => BackupStatus::WITHOUT_TASK,
            })
        } else {
            None
        }
    }

    /// Ranks the origin of a backup in a store: highest this cluster, then those that it was
    /// restored from, and lowest any other, such as a staging copy.
    pub fn backup_origin_rank(&self, store: &ObjectKey, cluster: &str) -> Option<usize> {
        let record = self.backups.get(store).into_iter();
        record
            .flat_map(|it| &it.repository.predecessors)
            .chain([&self.cluster])
            .position(|it| it == cluster)
    }

    /// The same for a restore of the object `key`. All clusters rank alike once its Environment has
    /// changed its owner, because this cluster's backups may be from before it ran elsewhere.
    pub fn restore_origin_rank(
        &self,
        key: &ObjectKey,
        store: &ObjectKey,
        cluster: &str,
    ) -> Option<usize> {
        let source = self.objects.get(key).and_then(|it| it.source.as_deref());
        let ownership = source.and_then(|it| self.ownership(it));
        let has_moved = ownership.is_some_and(|it| it.epoch > 1);
        self.backup_origin_rank(store, cluster)
            .filter(|_| !has_moved)
    }

    /// Whether a backup of `owner` is of the object `key`, possibly from before its `movedFrom`.
    pub fn owns_backup(&self, key: &ObjectKey, owner: &ObjectKey) -> bool {
        let former = || self.objects.get(key)?.lifecycle.previous_key(key);
        owner == key || former().as_ref() == Some(owner) && !self.objects.contains_key(owner)
    }

    /// The status of every series.
    pub fn backup_statuses(&self) -> impl Iterator<Item = &BackupStatus> {
        self.backups.values().flat_map(|it| it.series.values())
    }

    /// Writes a record, or deletes an empty one.
    pub(crate) fn put_backups(&mut self, key: &ObjectKey, record: BackupRecord) {
        match record == BackupRecord::default() {
            true => self.records.backups.remove(key),
            false => self.records.backups.insert(key.clone(), record),
        };
    }

    /// The dependencies that belong to an object of a package, each before those that depend on it.
    /// Such a dependency is in `lifecycle.dependsOn` and the same namespace, and is named
    /// `OBJECT-SUFFIX`, as packages name those that an instance does not share.
    pub fn own_dependencies(&self, key: &ObjectKey) -> Vec<ObjectKey> {
        let object = self
            .objects
            .get(key)
            .filter(|_| self.has(Feature::DumpLoads) && self.is_from_package(key));
        let declared = object.into_iter().flat_map(|it| &it.lifecycle.depends_on);
        let mut found = Vec::new();
        for dependency in declared.map(|it| it.key(key)) {
            // Names grow, so the recursion ends.
            let suffix = dependency.name.strip_prefix(&key.name);
            if dependency.namespace == key.namespace
                && suffix.is_some_and(|it| it.starts_with('-'))
                && !found.contains(&dependency)
                && self
                    .objects
                    .get(&dependency)
                    .is_some_and(|it| !it.is_removed)
            {
                for it in self.own_dependencies(&dependency) {
                    found.extend((!found.contains(&it)).then_some(it));
                }
                found.push(dependency);
            }
        }
        found
    }

    /// The running tasks that serve a volume's data. Those that run to completion are left out.
    pub fn servers_of<'a>(&'a self, volume: &'a Volume) -> Vec<TaskRef<'a>> {
        let is_server = |task: &TaskRef<'_>| {
            let Some(object) = self.object_of(task.workload()) else {
                return false;
            };
            let templates = self.slot_templates(object, task.slot());
            task.state() == TaskState::Running
                && task.stop().is_none()
                && !matches!(object.key.kind.as_str(), "Job" | "CronJob")
                && templates
                    .iter()
                    .any(|it| it.index == task.template() && it.is_long_running)
        };
        self.users_of(volume).filter(is_server).collect()
    }

    /// The tasks of which an agent runs a copy for a restore test.
    pub(crate) fn tasks_copied_by(&self, agent: AgentId) -> impl Iterator<Item = TaskId> + '_ {
        let tests = self.backup_statuses().filter_map(|it| it.test.running);
        tests.filter_map(move |it| it.task.filter(|_| it.agent == Some(agent)))
    }

    /// Whether an agent runs a task, or a copy of it.
    pub fn runs_task_or_copy(&self, agent: AgentId, task: TaskRef<'_>) -> bool {
        agent == task.agent() || self.tasks_copied_by(agent).any(|it| it == task.id())
    }
}
