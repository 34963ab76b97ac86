//! Overrides the tag or digest in fields named `image`, for any kind.
//!
//! Other strings are ignored: `redis:6379` in a task's environment is an address.

use super::render::Budget;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::tree::{Content, Node, Scalar, ScalarType};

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
    let (sign, version) = match item.at("/tag") {
        Some(tag) => (':', tag),
        None => ('@', item.at("/digest")?),
    };
    // A variable may have made it a number.
    let Content::Scalar(scalar) = &version.content else {
        return None;
    };
    let content = Content::Scalar(Scalar {
        text: format!("{name}{sign}{}", scalar.text),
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

/// Strips the tag and digest. A colon before a slash starts the registry's port.
fn image_name(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(before, _)| before);
    let tagged = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.map_or(image, |(name, _)| name)
}
