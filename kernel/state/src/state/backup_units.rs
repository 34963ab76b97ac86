//! Which objects are backed up and restored together.

use kelson_model::feature::Feature;
use kelson_model::object::ObjectKey;

use super::State;

impl State {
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
}
