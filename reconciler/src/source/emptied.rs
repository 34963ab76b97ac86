//! Finds manifests that were emptied or commented out instead of removed.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;
use kelson_reconciler_core::manifest::{MAX_FILE_BYTES, decode_lossy};

use super::listing::ManifestSource;
use super::skipped::is_ignored;

/// What is left of the removed objects in a manifest file.
#[derive(Debug)]
pub(crate) struct Remnants {
    is_empty: bool,
    /// The values after `kind:` and `name:` in comment lines. Comments mix prose with YAML, so
    /// they are not parsed.
    kinds: BTreeSet<String>,
    names: BTreeSet<String>,
}

impl Remnants {
    /// Returns `None` if the file is missing or ignored.
    pub(crate) fn read(source: &dyn ManifestSource, path: &str) -> Option<Self> {
        let file = source.read_at(path).ok()?;
        if file.bytes.len() > MAX_FILE_BYTES || is_ignored(source, "", path) {
            return None;
        }
        let text = decode_lossy(&file.bytes);
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let (comments, content): (Vec<&str>, Vec<&str>) = lines.partition(|it| it.starts_with('#'));
        let is_separator = |it: char| it.is_whitespace() || "#{},\"'".contains(it);
        let words = comments.iter().flat_map(|it| it.split(is_separator));
        let words = words.filter(|it| !it.is_empty());
        let values = |field: &str| {
            let pairs = words.clone().zip(words.clone().skip(1));
            pairs
                .filter(|(key, _)| *key == field)
                .map(|(_, value)| value.to_owned())
                .collect()
        };
        Some(Self {
            is_empty: content.iter().all(|it| matches!(*it, "" | "---" | "...")),
            kinds: values("kind:"),
            names: values("name:"),
        })
    }

    /// Whether the file is empty, or has this object in its comments.
    pub(crate) fn covers(&self, key: &ObjectKey) -> bool {
        self.is_empty || self.kinds.contains(&key.kind) && self.names.contains(&key.name)
    }
}
