//! Parses and validates a scheduler's answer to `describe`.

use std::collections::BTreeSet;

use kelson_model::autoscale;
use kelson_model::framework::{Description, KindDescription};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::is_valid_name;
use kelson_model::restart::RestartRule;
use kelson_model::template::MAX_TEMPLATES;

use crate::limits;

/// Maximum number of kinds per framework.
const MAX_KINDS: usize = 64;
/// Maximum size of a JSON pointer.
const MAX_POINTER_BYTES: usize = 256;
/// Maximum size of a version string.
const MAX_VERSION_BYTES: usize = 64;

/// Parses and validates a description.
pub(crate) fn parse(text: &str) -> Result<Description, String> {
    if text.len() > limits::DESCRIPTION_BYTES {
        return Err(format!(
            "it has {} bytes, more than {}",
            text.len(),
            limits::DESCRIPTION_BYTES
        ));
    }
    let description: Description = serde_json::from_str(text).map_err(|error| error.to_string())?;
    check(&description)?;
    Ok(description)
}

fn check(description: &Description) -> Result<(), String> {
    let Description {
        name,
        version,
        kinds,
        config_schema,
    } = description;
    if !is_valid_name(name) {
        return Err(format!(
            "the name '{}' is not [a-z0-9-], 1 to 63 characters",
            crate::text::message(name, 80)
        ));
    }
    if version.is_empty() || version.len() > MAX_VERSION_BYTES {
        return Err(format!(
            "the version is not 1 to {MAX_VERSION_BYTES} bytes long"
        ));
    }
    if kinds.len() > MAX_KINDS {
        return Err(format!("there are more than {MAX_KINDS} kinds"));
    }
    if config_schema
        .as_ref()
        .is_some_and(|schema| !schema.is_object())
    {
        return Err("configSchema is not an object".to_owned());
    }
    let mut names = BTreeSet::new();
    for kind in kinds {
        check_kind(kind)?;
        if !names.insert(&kind.kind) {
            return Err(format!("the kind {} is declared twice", kind.kind));
        }
    }
    Ok(())
}

fn check_kind(description: &KindDescription) -> Result<(), String> {
    let KindDescription {
        kind,
        schema,
        templates,
        count,
    } = description;
    if !is_kind(kind) {
        return Err(format!(
            "the kind '{}' is not upper camel case, 1 to 63 letters and digits",
            crate::text::message(kind, 80)
        ));
    }
    if matches!(kind.as_str(), "Framework" | NAMESPACE) {
        return Err(format!("the kind {kind} is reserved by the kernel"));
    }
    if !schema.is_object() {
        return Err(format!("the schema of {kind} is not an object"));
    }
    RestartRule::of(description).map_err(|error| format!("{kind}: {error}"))?;
    if autoscale::is_enabled(schema) && count.as_ref().is_none_or(String::is_empty) {
        return Err(format!(
            "{kind}: {} needs a count field",
            autoscale::KEYWORD
        ));
    }
    if templates.len() > MAX_TEMPLATES {
        return Err(format!("{kind} has more than {MAX_TEMPLATES} templates"));
    }
    for pointer in templates.iter().chain(count) {
        if !is_pointer(pointer) {
            return Err(format!(
                "{kind}: '{}' is not a JSON pointer",
                crate::text::message(pointer, 80)
            ));
        }
    }
    Ok(())
}

fn is_kind(kind: &str) -> bool {
    kind.len() <= 63
        && kind.starts_with(|c: char| c.is_ascii_uppercase())
        && kind.bytes().all(|b| b.is_ascii_alphanumeric())
}

/// Whether `text` is a JSON pointer (RFC 6901).
fn is_pointer(text: &str) -> bool {
    text.len() <= MAX_POINTER_BYTES
        && (text.is_empty() || text.starts_with('/'))
        && text
            .split('~')
            .skip(1)
            .all(|rest| rest.starts_with(['0', '1']))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;
    use crate::question::Question;
    use crate::question::tests::is_published;
    use serde_json::Value;

    /// Parses a description, and asserts that the published schema agrees on its validity.
    fn read(description: &Value) -> Result<Description, String> {
        let text = description.to_string();
        let read = parse(&text);
        let is_published = is_published(Question::Describe, "{}", &text);
        assert_eq!(read.is_ok(), is_published, "{text}: {read:?}");
        read
    }

    fn with_kind(kind: Value) -> Result<Description, String> {
        read(&json!({"name": "birds", "version": "1", "kinds": [kind]}))
    }

    #[test]
    fn a_complete_description_is_accepted() {
        let flock =
            json!({"kind": "Flock", "schema": {}, "templates": ["", "/a/b~1c"], "count": "/birds"});
        assert_eq!(with_kind(flock).unwrap().kinds.len(), 1);
    }

    #[test]
    fn a_specification_without_a_usable_template_is_rejected() {
        let pair = json!({"kind": "Pair", "schema": {}, "templates": ["/hen", "/cock"]});
        let described = with_kind(pair).unwrap();
        let told = |spec: Value| crate::template::unreadable(&spec, described.kinds.first());
        let bird = json!({"run": {"command": "sing"}});
        assert_eq!(told(json!({"hen": bird, "cock": bird})), []);
        let lacks_one = told(json!({"hen": bird, "cock": {"command": "sing"}}));
        let problem = lacks_one.first().unwrap();
        assert_eq!((lacks_one.len(), problem.pointer.as_str()), (1, "/cock"));
        assert!(problem.message.contains("`run`"), "{problem:?}");
        assert_eq!(told(json!({})).len(), 2);
    }

    #[test]
    fn an_invalid_description_is_rejected_with_the_offending_field() {
        let flock = |key: &str, value: serde_json::Value| {
            let mut kind = json!({"kind": "Flock", "schema": {}, "templates": [""]});
            kind.as_object_mut().unwrap().insert(key.to_owned(), value);
            with_kind(kind).unwrap_err()
        };
        assert!(flock("kind", json!("flock")).contains("upper camel case"));
        assert!(flock("kind", json!("Framework")).contains("reserved by the kernel"));
        assert!(flock("kind", json!(NAMESPACE)).contains("reserved by the kernel"));
        assert!(flock("schema", json!(true)).contains("not an object"));
        assert!(flock("templates", json!(["run"])).contains("'run' is not a JSON pointer"));
        assert!(flock("count", json!("/a~2")).contains("not a JSON pointer"));
        assert!(flock("colour", json!("red")).contains("colour"));
        assert!(parse(&"x".repeat(300_000)).unwrap_err().contains("bytes"));
        let named = |name: &str| read(&json!({"name": name, "version": "1"}));
        assert!(named("B").unwrap_err().contains("'B'"));
    }

    #[test]
    fn the_limits_match_the_published_schema() {
        let described = |kinds: usize, templates: usize, pointer: usize, version: usize| {
            let pointer = format!("/{}", "a".repeat(pointer - 1));
            let kind = |number: usize| {
                let templates = vec![&pointer; templates];
                json!({"kind": format!("Kind{number}"), "schema": {}, "templates": templates})
            };
            let kinds: Vec<Value> = (0..kinds).map(kind).collect();
            read(&json!({"name": "birds", "version": "1".repeat(version), "kinds": kinds})).is_ok()
        };
        assert!(described(MAX_KINDS, MAX_TEMPLATES, 8, MAX_VERSION_BYTES));
        assert!(described(1, 1, MAX_POINTER_BYTES, 1));
        assert!(!described(MAX_KINDS + 1, 1, 1, 1));
        assert!(!described(1, MAX_TEMPLATES + 1, 1, 1));
        assert!(!described(1, 1, MAX_POINTER_BYTES + 1, 1));
        assert!(!described(1, 1, 1, MAX_VERSION_BYTES + 1));
        assert!(!described(1, 1, 1, 0));
        let least = r#"{"name":"birds","version":"1","kinds":[]}"#;
        let filled = |bytes: usize| parse(&(" ".repeat(bytes - least.len()) + least));
        assert!(filled(limits::DESCRIPTION_BYTES).is_ok());
        assert!(filled(limits::DESCRIPTION_BYTES + 1).is_err());
    }
}
