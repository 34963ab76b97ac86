//! Patches as their standards have them, on plain JSON and with no code of the product.

use serde_json::{Map, Value};

/// RFC 7386.
pub(crate) fn merge_patch(document: Value, patch: &Value) -> Value {
    let Value::Object(changes) = patch else {
        return patch.clone();
    };
    let mut fields = match document {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };
    for (key, change) in changes {
        let before = fields.remove(key).unwrap_or_default();
        if !change.is_null() {
            fields.insert(key.clone(), merge_patch(before, change));
        }
    }
    Value::Object(fields)
}

/// RFC 6902; `None` if the patch fails. An Overlay's schema requires at least one operation, none
/// with an unknown field, and no pointer to the whole document.
pub(crate) fn json_patch(mut document: Value, patch: &Value) -> Option<Value> {
    for operation in patch.as_array().filter(|it| !it.is_empty())? {
        let mut fields = operation.as_object()?.iter();
        let is_known = fields.all(|(key, value)| match key.as_str() {
            "path" | "from" => value.as_str().is_some_and(|it| it.starts_with('/')),
            key => key == "op" || key == "value",
        });
        let text = |key: &str| operation.get(key)?.as_str();
        let (op, path) = (text("op").filter(|_| is_known)?, text("path")?);
        let value = match op {
            "add" => operation.get("value")?.clone(),
            "copy" => document.pointer(text("from")?)?.clone(),
            "move" if path.starts_with(&format!("{}/", text("from")?)) => return None,
            "move" => remove(&mut document, text("from")?)?,
            "replace" => remove(&mut document, path).and(operation.get("value").cloned())?,
            "remove" => {
                remove(&mut document, path)?;
                continue;
            }
            "test" if document.pointer(path)? == operation.get("value")? => continue,
            _ => return None,
        };
        add(&mut document, path, value)?;
    }
    Some(document)
}

fn remove(document: &mut Value, path: &str) -> Option<Value> {
    document.pointer(path)?;
    match holder(document, path)? {
        (Value::Object(fields), key) => fields.remove(&key),
        (Value::Array(items), key) => Some(items.remove(key.parse().ok()?)),
        _ => None,
    }
}

fn add(document: &mut Value, path: &str, value: Value) -> Option<()> {
    match holder(document, path)? {
        (Value::Object(fields), key) => drop(fields.insert(key, value)),
        (Value::Array(items), key) if key == "-" => items.push(value),
        (Value::Array(items), key) => {
            let at = (0..=items.len()).find(|at| at.to_string() == key)?;
            items.insert(at, value);
        }
        _ => return None,
    }
    Some(())
}

fn holder<'a>(document: &'a mut Value, path: &str) -> Option<(&'a mut Value, String)> {
    let (above, last) = path.rsplit_once('/')?;
    let key = last.replace("~1", "/").replace("~0", "~");
    Some((document.pointer_mut(above)?, key))
}
