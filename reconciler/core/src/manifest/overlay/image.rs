//! Overrides the tag and digest in fields named `image`, for any kind.
//!
//! Other strings are ignored: `redis:6379` in a task's environment is an address.

use serde_json::{Value, json};

use super::image_reference::image_name;
use super::render::Budget;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::tree::{Content, Node, Scalar, ScalarType};

/// The JSON Schema of an item of `images`.
pub(super) fn image_schema() -> Value {
    let text = |about: &str| json!({"description": about, "type": "string", "maxLength": 1024});
    let track = json!({
        "description": "Follows the registry, and commits the highest matching tag with its digest.",
        "type": "object",
        "additionalProperties": false,
        "oneOf": [{"required": ["semver"]}, {"required": ["pattern"]}],
        "properties": {
            "semver": text("A version range, such as '^1' or '>=1.2, <2'."),
            "pattern": text("A regular expression for the whole tag. Tags are ordered by its first group, if it has one, with numbers compared by value."),
            "pullRequest": {
                "description": "Name of a forge receiver that opens a pull request for each update. Default: commit to the tracked branch.",
                "type": "string", "format": "name",
            },
        },
    });
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["name"],
        "properties": {
            "name": text("Image name without tag or digest. At least one object must use it."),
            "tag": text("Sets the image to NAME:TAG."),
            "digest": text("Sets the image to NAME@DIGEST. Beside a tag, it decides what runs."),
            "track": track,
        },
    })
}

/// Applies one item of `images` to a document's specification. Returns whether it matched.
pub(super) fn replace(
    document: &mut Node,
    item: &Node,
    budget: &mut Budget,
) -> Result<bool, SpanError> {
    let (Content::Mapping(entries), Some((name, new))) =
        (&mut document.content, parse_override(item))
    else {
        return Ok(false);
    };
    match entries.iter_mut().find(|entry| entry.key == "spec") {
        Some(spec) => replace_in(&mut spec.value, name, &new, budget),
        None => Ok(false),
    }
}

/// The image name and the replacement node, which has the position of the tag or digest.
fn parse_override(item: &Node) -> Option<(&str, Node)> {
    let name = item.at("/name")?.as_text()?;
    let (tag, digest) = (item.at("/tag"), item.at("/digest"));
    let part = |sign: char, node: Option<&Node>| match node.map(|it| &it.content) {
        // A variable may have made it a number.
        Some(Content::Scalar(scalar)) => Some(format!("{sign}{}", scalar.text)),
        Some(Content::Sequence(_) | Content::Mapping(_)) => None,
        None => Some(String::new()),
    };
    let version = tag.or(digest)?;
    let content = Content::Scalar(Scalar {
        text: format!("{name}{}{}", part(':', tag)?, part('@', digest)?),
        is_plain: false,
        scalar_type: ScalarType::Text,
    });
    Some((
        name,
        Node {
            content,
            tag: None,
            ..*version
        },
    ))
}

fn replace_in(
    node: &mut Node,
    name: &str,
    new: &Node,
    budget: &mut Budget,
) -> Result<bool, SpanError> {
    let mut is_any = false;
    match &mut node.content {
        Content::Scalar(_) => {}
        Content::Sequence(items) => {
            for item in items {
                is_any |= replace_in(item, name, new, budget)?;
            }
        }
        Content::Mapping(entries) => {
            for entry in entries {
                if entry.key == "image" && entry.value.as_text().map(image_name) == Some(name) {
                    budget.charge_copy(new, new)?;
                    entry.value = new.clone();
                    is_any = true;
                }
                is_any |= replace_in(&mut entry.value, name, new, budget)?;
            }
        }
    }
    Ok(is_any)
}
