//! Indexes the Environments that have a rare setting, so that no query visits every instance.

use imbl::{OrdMap, OrdSet};
use kelson_model::declared::ENVIRONMENT;
use kelson_model::object::ObjectKey;

use crate::object::Object;

/// The candidates for queries about Environments. Callers parse each to confirm the match.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct EnvironmentIndex {
    /// Those that may have `after`.
    pub(super) promoted: OrdSet<ObjectKey>,
    /// Those that may have `cluster`.
    pub(super) placed: OrdSet<ObjectKey>,
    /// The `namespace` in the accepted specification of each that has one.
    namespaces: OrdMap<ObjectKey, String>,
    by_namespace: OrdMap<String, OrdSet<ObjectKey>>,
}

impl EnvironmentIndex {
    /// Indexes an object, if it is an Environment.
    pub(super) fn put(&mut self, object: &Object) {
        let key = &object.key;
        if key.kind != ENVIRONMENT {
            return;
        }
        self.forget(key);
        let text = object.spec.text();
        if text.contains("\"after\"") {
            self.promoted.insert(key.clone());
        }
        if text.contains("\"cluster\"") {
            self.placed.insert(key.clone());
        }
        let namespace = object.accepted_spec().pointer("/namespace");
        if let Some(namespace) = namespace.as_ref().and_then(|it| it.as_str()) {
            self.namespaces.insert(key.clone(), namespace.to_owned());
            let keys = self.by_namespace.entry(namespace.to_owned()).or_default();
            keys.insert(key.clone());
        }
    }

    /// Forgets a key that no longer has an object.
    pub(super) fn forget(&mut self, key: &ObjectKey) {
        if key.kind != ENVIRONMENT {
            return;
        }
        self.promoted.remove(key);
        self.placed.remove(key);
        if let Some(namespace) = self.namespaces.remove(key)
            && let Some(keys) = self.by_namespace.get_mut(&namespace)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.by_namespace.remove(&namespace);
            }
        }
    }

    /// Those that deploy to this namespace, by key.
    pub(super) fn deploying_to(&self, namespace: &str) -> Option<&OrdSet<ObjectKey>> {
        self.by_namespace.get(namespace)
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::object::Namespace;
    use serde_json::{Value, json};

    use super::*;

    fn environment(name: &str, spec: Value) -> Object {
        Object {
            key: ObjectKey::new(ENVIRONMENT, Namespace::default_namespace(), name),
            spec: spec.into(),
            ..crate::object::tests::object(json!({}).into())
        }
    }

    #[test]
    fn only_environments_with_a_setting_are_candidates_for_it() {
        let counts = |index: &EnvironmentIndex| {
            let in_shop = index.deploying_to("shop").map_or(0, OrdSet::len);
            (index.promoted.len(), index.placed.len(), in_shop)
        };
        let mut index = EnvironmentIndex::default();
        for name in ["a", "b", "c"] {
            index.put(&environment(name, json!({"namespace": name})));
        }
        let instances = index.clone();
        assert_eq!(counts(&index), (0, 0, 0));
        let spec = json!({"after": "staging", "cluster": "eu", "namespace": "shop"});
        let prod = environment("prod", spec);
        index.put(&prod);
        assert_eq!(counts(&index), (1, 1, 1));
        index.put(&environment("prod", json!({"cluster": "eu"})));
        assert_eq!(counts(&index), (0, 1, 0));
        index.put(&prod);
        index.forget(&prod.key);
        assert_eq!(index, instances);
    }
}
