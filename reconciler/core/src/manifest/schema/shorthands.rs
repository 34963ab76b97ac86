//! Rewrites the shorthands of a task template to the form that its schema describes: `env` as a
//! list, `readiness: none`, and unquoted integers and booleans in `env`, `args` and `user`.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::secret::SECRET_REF;

use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::ambiguous_scalars;
use crate::manifest::yaml::tree::{Content, Entry, Node, Scalar, ScalarType, truncate};

/// The collections of strings in a template.
const STRINGS: [&str; 6] = [
    "/run/env",
    "/run/args",
    "/health/command/args",
    "/readiness/command/args",
    "/health/http/headers",
    "/readiness/http/headers",
];

/// The document with the templates at these places of its `spec` rewritten, if that changes it.
pub(crate) fn expand(
    document: &Node,
    templates: &[String],
    errors: &mut Vec<SpanError>,
) -> Option<Node> {
    let mut expanded = document.clone();
    for template in templates {
        let Some(template) = expanded.at_mut(&format!("/spec{template}")) else {
            continue;
        };
        if let Some(env) = template.at_mut("/run/env") {
            errors.extend(env_to_mapping(env));
        }
        template.at_mut("/run/user").into_iter().for_each(quote);
        template
            .at_mut("/readiness")
            .into_iter()
            .for_each(none_to_mapping);
        for place in STRINGS {
            match template.at_mut(place).map(|node| &mut node.content) {
                Some(Content::Sequence(items)) => items.iter_mut().for_each(quote),
                Some(Content::Mapping(all)) => all.iter_mut().for_each(|it| quote(&mut it.value)),
                Some(Content::Scalar(_)) | None => {}
            }
        }
    }
    (expanded != *document).then_some(expanded)
}

/// Turns `none` into `{none: true}`.
fn none_to_mapping(node: &mut Node) {
    if node.as_text() != Some("none") {
        return;
    }
    let value = Node {
        content: Content::Scalar(Scalar {
            text: "true".to_owned(),
            is_plain: true,
            scalar_type: ScalarType::Bool(true),
        }),
        tag: None,
        ..*node
    };
    node.content = Content::Mapping(vec![Entry {
        key: "none".to_owned(),
        key_range: node.range(),
        value,
    }]);
}

/// Decimals are left to be rejected: a YAML formatter may turn `1.10` into `1.1`.
fn quote(node: &mut Node) {
    if let Content::Scalar(scalar) = &mut node.content
        && matches!(scalar.scalar_type, ScalarType::Bool(_) | ScalarType::Number)
        && !scalar.text.contains('.')
        && ambiguous_scalars::detect(&scalar.text).is_none()
    {
        (scalar.scalar_type, scalar.is_plain) = (ScalarType::Text, false);
    }
}

/// Turns a list of variables into a mapping, and returns an error for each item that is left out.
pub(crate) fn env_to_mapping(env: &mut Node) -> Vec<SpanError> {
    let Content::Sequence(items) = &env.content else {
        return Vec::new();
    };
    let (mut entries, mut errors, mut seen) = (Vec::new(), Vec::new(), BTreeMap::new());
    for item in items {
        match variable(item) {
            Err(error) => errors.push(error),
            Ok(entry) => match seen.insert(entry.key.clone(), item.position) {
                None => entries.push(entry),
                Some(earlier) => {
                    let message = format!("the variable {} is set twice", truncate(&entry.key));
                    let error = SpanError::at_value(Code::DuplicateKey, item, message, "keep one");
                    errors.push(error.with_related(earlier, "it is also set here"));
                }
            },
        }
    }
    env.content = Content::Mapping(entries);
    errors
}

fn variable(item: &Node) -> Result<Entry, SpanError> {
    let invalid = |message: &str| {
        let hint =
            "write NAME=value, {name: NAME, value: value} or {name: NAME, secretRef: secret}";
        SpanError::at_value(Code::WrongType, item, message, hint)
    };
    // Marked like an alias, so that no automatic edit replaces the whole item with a value.
    let part = |content| Node {
        content,
        alias_range: item.alias_range.or(Some(item.range())),
        tag: None,
        ..*item
    };
    if let Some(text) = item.as_text() {
        let unset = || invalid("this variable has no value, and tasks inherit none");
        let (name, value) = text.split_once('=').ok_or_else(unset)?;
        return Ok(Entry {
            key: name.to_owned(),
            key_range: item.range(),
            value: part(Content::Scalar(Scalar {
                text: value.to_owned(),
                is_plain: false,
                scalar_type: ScalarType::Text,
            })),
        });
    }
    let name = item
        .at("/name")
        .and_then(|it| Some((it.as_text()?, it.range())));
    let (name, key_range) = name.ok_or_else(|| invalid("this item of `env` has no `name`"))?;
    let fields = item.as_mapping().unwrap_or_default();
    let others: Vec<&Entry> = fields.iter().filter(|it| it.key != "name").collect();
    let value = match *others.as_slice() {
        [only] if only.key == "value" => only.value.clone(),
        [only] if only.key == SECRET_REF || only.key == "template" => {
            part(Content::Mapping(vec![only.clone()]))
        }
        [only] => {
            return Err(invalid(&format!(
                "`{}` is not supported in `env`",
                truncate(&only.key)
            )));
        }
        _ => {
            return Err(invalid(
                "a variable needs exactly one of `value`, `template` and `secretRef`",
            ));
        }
    };
    Ok(Entry {
        key: name.to_owned(),
        key_range,
        value,
    })
}
