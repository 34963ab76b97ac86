//! Compose's rules for merging a file or service into another.

use crate::tree::{Content, Node};

/// The fields that are a mapping, or a list of `KEY=VALUE`.
const KEYED: [&str; 6] = [
    "environment",
    "labels",
    "annotations",
    "args",
    "sysctls",
    "additional_contexts",
];
/// The fields that are a list, or one string.
const LISTED: [&str; 6] = [
    "env_file",
    "label_file",
    "dns",
    "dns_opt",
    "dns_search",
    "tmpfs",
];

/// The entries of a field that may also be a list of `KEY=VALUE` or `KEY`.
pub(super) fn pairs(node: &Node) -> Vec<(String, Node)> {
    let listed = node.items().iter().filter_map(|item| {
        let text = item.text()?;
        Some(match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), item.with_text(value)),
            None => (text, item.with_null()),
        })
    });
    listed.chain(node.owned_entries()).collect()
}

/// What makes an item of a list replace an earlier one.
fn identity(key: &str, item: &Node) -> Option<String> {
    let text = item
        .peek()
        .or_else(|| item.first(&["target", "source"]).peek())?;
    Some(match key {
        "volumes" | "devices" => text
            .split(':')
            .nth(1)
            .unwrap_or(&text)
            .trim_end_matches('/')
            .to_owned(),
        "secrets" | "configs" => text,
        // Equal paths can start in different directories.
        "env_file" => return None,
        _ => item.peek()?,
    })
}

/// Spells out the short forms that would merge differently.
fn expanded(key: &str, node: &Node) -> Node {
    let entry = |key: &str, value: Node| value.with_entries([(key.to_owned(), value.clone())]);
    match (key, node.content()) {
        ("build", Content::Scalar(_)) if node.exists() => entry("context", node.clone()),
        ("networks", Content::Sequence(_)) => node.with_entries(pairs(node)),
        ("depends_on", Content::Sequence(_)) => {
            let started = |(name, at): (String, Node)| {
                (name, entry("condition", at.with_text("service_started")))
            };
            node.with_entries(pairs(node).into_iter().map(started))
        }
        ("extra_hosts", Content::Mapping(_)) => {
            let lines = node.entries().flat_map(|(name, it)| {
                it.texts()
                    .into_iter()
                    .map(move |address| it.with_text(&format!("{name}={address}")))
            });
            node.with_items(lines.collect())
        }
        (_, Content::Scalar(_)) if node.exists() && LISTED.contains(&key) => {
            node.with_items(vec![node.clone()])
        }
        _ => node.clone(),
    }
}

/// Merges the values of the field `key`, which is empty for a name that the user chose.
pub(super) fn merge(key: &str, base: &Node, over: &Node) -> Node {
    if over.tag() == "override"
        || !base.exists()
        || ["command", "entrypoint", "test"].contains(&key)
    {
        return over.clone();
    }
    let (base, over) = (expanded(key, base), expanded(key, over));
    match (base.content(), over.content()) {
        _ if !over.exists() => base,
        (Content::Mapping(_), Content::Mapping(_)) => merge_entries(key, &base, &over),
        (_, Content::Sequence(_) | Content::Mapping(_)) if KEYED.contains(&key) => {
            merge_entries(key, &base, &over)
        }
        (Content::Sequence(old), Content::Sequence(new)) => {
            let mut items = old.clone();
            for item in new {
                let wanted = identity(key, item);
                match items
                    .iter_mut()
                    .find(|it| wanted.is_some() && identity(key, it) == wanted)
                {
                    Some(earlier) => *earlier = item.clone(),
                    None => items.push(item.clone()),
                }
            }
            base.with_items(items)
        }
        _ => over,
    }
}

fn merge_entries(parent: &str, base: &Node, over: &Node) -> Node {
    let has_names = [
        "services",
        "volumes",
        "networks",
        "secrets",
        "configs",
        "depends_on",
    ]
    .contains(&parent);
    let mut entries = pairs(base);
    for (key, value) in pairs(over) {
        match entries.iter_mut().rfind(|it| it.0 == key) {
            // The tag stays, since it also applies to the files before this one.
            Some(entry)
                if KEYED.contains(&parent) || [entry.1.tag(), value.tag()].contains(&"reset") =>
            {
                entry.1 = value
            }
            Some(entry) => entry.1 = merge(if has_names { "" } else { &key }, &entry.1, &value),
            None => entries.push((key, value)),
        }
    }
    base.with_entries(entries)
}

/// Removes the values with the tag `!reset`.
pub(super) fn without_resets(node: &Node) -> Node {
    if !node.is_mapping() {
        return node.clone();
    }
    let kept = node.entries().filter(|it| it.1.tag() != "reset");
    node.with_entries(kept.map(|it| (it.0.clone(), without_resets(it.1))))
}
