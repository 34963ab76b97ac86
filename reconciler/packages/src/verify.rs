//! Checks a change against the manifests that result from it.

use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{LoadedCommit, is_within};

use crate::change::Change;
use crate::confinement;
use crate::error::Error;

/// The kinds whose names are DNS names, which a namespace has only once.
const SERVICES: [&str; 3] = ["Service", "Stateful", "Daemon"];

/// The errors that a change causes, or that are in its files. The others are not its concern.
pub fn new_errors(change: &Change, before: &[Fault], after: &[Fault]) -> Vec<Fault> {
    let is_new = |fault: &&Fault| {
        let is_same = |it: &Fault| (&it.file, &it.message) == (&fault.file, &fault.message);
        change.files.contains_key(&fault.file) || !before.iter().any(is_same)
    };
    after.iter().filter(is_new).cloned().collect()
}

/// The objects of the instances that a change writes, dependencies first.
///
/// # Errors
/// Another workload has the name of one, or a package names a file outside its folder.
pub fn verify_objects(change: &Change, loaded: &LoadedCommit) -> Result<Vec<ObjectKey>, Error> {
    let mut keys = Vec::new();
    for instance in change.instances() {
        for object in loaded.objects.iter().filter(|it| instance.owns(it)) {
            confinement::reject(instance, confinement::source_faults(instance, object))?;
            let key = &object.desired.key;
            let mut others = loaded.objects.iter().filter(|it| !instance.owns(it));
            let namesake = others.find(|other| {
                let other = &other.desired.key;
                (&other.namespace, &other.name) == (&key.namespace, &key.name)
                    && [other, key]
                        .iter()
                        .all(|it| SERVICES.contains(&it.kind.as_str()))
            });
            if let Some(other) = namesake {
                let (other, file) = (&other.desired.key, &other.desired.origin.file);
                let message = format!("the name \"{}\" is taken by {other} in {file}", key.name);
                return Err(Error::name_taken(message));
            }
            keys.push(key.clone());
        }
        let waiting = loaded.waiting.iter();
        let waiting = waiting.filter(|it| is_within(&it.origin.file, &instance.folder));
        keys.extend(waiting.map(|it| it.key.clone()));
    }
    Ok(keys)
}
