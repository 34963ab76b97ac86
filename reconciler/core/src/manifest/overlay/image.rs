//! Images: another tag or digest in the fields that are called `image`, of whatever kind.
//!
//! No other text is looked at: `redis:6379` in a task's environment is an address.

use super::lay::Budget;
use crate::manifest::diagnostics::error::Flaw;
use crate::manifest::yaml::tree::{Content, Meaning, Node, Scalar};

/// Carries out one item of `images` on a document's specification; says whether that names it.
pub(super) fn replace(document: &mut Node, item: &Node, budget: &mut Budget) -> Result<bool, Flaw> {
    let (Content::Mapping(entries), Some((name, new))) = (&mut document.content, wanted(item))
    else {
        return Ok(false);
    };
    match entries.iter_mut().find(|entry| entry.key == "spec") {
        Some(spec) => below(&mut spec.value, name, &new, budget),
        None => Ok(false),
    }
}

/// The name of an image and what it becomes, which stands where its version is written.
fn wanted(item: &Node) -> Option<(&str, Node)> {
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
        meaning: Meaning::Text,
    });
    Some((
        name,
        Node {
            content,
            ..*version
        },
    ))
}

fn below(node: &mut Node, name: &str, new: &Node, budget: &mut Budget) -> Result<bool, Flaw> {
    let mut is_any = false;
    match &mut node.content {
        Content::Scalar(_) => {}
        Content::Sequence(items) => {
            for item in items {
                is_any |= below(item, name, new, budget)?;
            }
        }
        Content::Mapping(entries) => {
            for entry in entries {
                if entry.key == "image" && entry.value.as_text().map(name_of) == Some(name) {
                    budget.pay_for(new, new)?;
                    entry.value = new.clone();
                    is_any = true;
                }
                is_any |= below(&mut entry.value, name, new, budget)?;
            }
        }
    }
    Ok(is_any)
}

/// An image without tag and digest; a colon before a slash begins the port of its registry.
fn name_of(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(before, _)| before);
    let tagged = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.map_or(image, |(name, _)| name)
}
