//! Lists the fields of each mapping in a schema that normalization can add or remove. Most fields
//! have no default, and searching them all again for each document is slow.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::normalize::{ABSENT_IF_EMPTY, default_of};

/// The names of those fields, by the address of their `properties`. It is valid for one schema,
/// which must not change.
#[derive(Debug, Default)]
pub(crate) struct DefaultedFields(BTreeMap<usize, Vec<String>>);

impl DefaultedFields {
    pub(crate) fn of(root: &Value) -> Self {
        let (mut names, mut pending) = (BTreeMap::new(), vec![root]);
        while let Some(schema) = pending.pop() {
            if let Some(properties) = schema.get("properties").and_then(Value::as_object) {
                let defaulted = properties.iter().filter(|(_, it)| {
                    default_of(root, it).is_some() || it.get(ABSENT_IF_EMPTY).is_some()
                });
                let defaulted = defaulted.map(|(name, _)| name.clone()).collect();
                names.insert(address(properties), defaulted);
            }
            pending.extend(schema.as_object().into_iter().flat_map(Map::values));
            pending.extend(schema.as_array().into_iter().flatten());
        }
        Self(names)
    }

    /// The name and schema of each such field of a mapping.
    pub(super) fn within<'a>(
        &'a self,
        schema: &'a Value,
    ) -> impl Iterator<Item = (&'a String, &'a Value)> {
        let properties = schema.get("properties").and_then(Value::as_object);
        let names = properties.and_then(|it| self.0.get(&address(it)));
        let field = move |name: &'a String| properties?.get_key_value(name);
        names.into_iter().flatten().filter_map(field)
    }
}

fn address(properties: &Map<String, Value>) -> usize {
    std::ptr::from_ref(properties).addr()
}
