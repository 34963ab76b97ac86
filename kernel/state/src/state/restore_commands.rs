//! Decides what a restore does with a dump, and which masks it runs.

use kelson_model::backup_spec::BackupSpec;
use kelson_model::object::ObjectKey;
use kelson_model::volume_transfer::{BackupOrigin, RestoreCommands};

use super::State;

impl State {
    /// The commands that complete the restore of a backup into the volume `name` of `key`. Without
    /// `load` among them, the volume gets the backup's files.
    ///
    /// What the target does not declare comes from the object that was backed up, because a copy
    /// of a workload often has no backups of its own.
    ///
    /// # Errors
    /// The backup is a dump that nothing would load.
    pub fn restore_commands(
        &self,
        key: &ObjectKey,
        name: &str,
        origin: &BackupOrigin,
    ) -> Result<Option<RestoreCommands>, String> {
        let own = self.declared_backup(key, name);
        let source = self.declared_backup(&origin.object, &origin.volume);
        let specs = || own.iter().chain(&source);
        let mut dumps = specs().filter_map(|it| it.dump.as_ref());
        let loader = dumps.find(|it| it.load.is_some() || it.load_at_start == Some(true));
        let load = match (&origin.dump, loader) {
            (Some(_), Some(dump)) => dump.load.clone(),
            (Some(file), None) if !self.is_from_package(key) => {
                return Err(format!(
                    "the backup is the dump {file}, and volume '{name}' of {key} has no `backup.dump.load` to load it"
                ));
            }
            (Some(_), None) | (None, _) => None,
        };
        let is_masked = (origin.mask).unwrap_or(origin.object.namespace != key.namespace);
        let masks = specs().rev().filter_map(|it| it.mask.clone());
        let mut masks = Vec::from_iter(masks.filter(|_| is_masked));
        masks.dedup();
        let timeout = specs().find_map(|it| it.timeout);
        Ok(
            (load.is_some() || !masks.is_empty()).then(|| RestoreCommands {
                load,
                masks,
                workload: specs().next().and_then(|it| it.workload.clone()),
                timeout: timeout.unwrap_or(BackupSpec::DEFAULT_TIMEOUT),
            }),
        )
    }

    /// The `backup` of a volume, even if it names no store.
    fn declared_backup(&self, key: &ObjectKey, name: &str) -> Option<BackupSpec> {
        let object = self.objects.get(key)?;
        if self.is_shared_volume(key) {
            return BackupSpec::of_object(&object.spec);
        }
        let volumes = object.newest_templates().flat_map(|it| &it.volumes);
        let mut named = volumes.filter(|it| it.name == name);
        self.backup_spec(key, name)
            .or_else(|| named.find_map(|it| it.backup.as_deref().cloned()))
    }

    /// Whether an object's manifest is in the vendored copy of a package. A package's servers load
    /// a dump from their volume when they start, unless it declares `load`.
    pub(super) fn is_from_package(&self, key: &ObjectKey) -> bool {
        let origin = self.objects.get(key).and_then(|it| it.origin.as_ref());
        let path = Vec::from_iter(origin.into_iter().flat_map(|it| it.file.split('/')));
        path.windows(3)
            .any(|it| matches!(it, ["packages", _, "base" | "profiles"]))
    }
}
