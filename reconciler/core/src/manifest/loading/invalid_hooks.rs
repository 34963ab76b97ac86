//! Finds `before` hooks in invalid files. A release waits for them as it does for a failed hook.

use kelson_model::lifecycle::{Hook, Lifecycle};
use kelson_model::object::{Namespace, ObjectKey};

use super::commit::LoadedCommit;
use super::pending_kinds::PendingDocument;

/// The key and wave of an object that is a `before` hook.
pub(super) fn before_hook(key: &ObjectKey, lifecycle: &Lifecycle) -> Option<(ObjectKey, i32)> {
    (lifecycle.hook == Some(Hook::Before)).then(|| (key.clone(), lifecycle.wave))
}

impl PendingDocument {
    pub(super) fn before_hook(&self) -> Option<(ObjectKey, i32)> {
        let (envelope, _) = self.object.as_ref()?;
        before_hook(&envelope.key, &envelope.lifecycle)
    }
}

impl LoadedCommit {
    /// Searches the text of an invalid file for hooks whose YAML or metadata could not be parsed.
    /// A misspelled phase counts as `before`, and any key with that value as `hook`.
    pub fn find_invalid_hooks(&mut self, text: &str) {
        for document in text.split("\n---").filter(|it| it.contains("kelson/")) {
            let entries = entries(document).filter(|(_, value)| *value == "before");
            let misspelled = entries.map(|(_, value)| value).next();
            let phase = scalar(document, "hook").or(misspelled);
            if phase.is_none_or(|it| ["after", "onFailure"].contains(&it))
                || scalar(document, "kind").is_some_and(|it| !it.eq_ignore_ascii_case("Job"))
            {
                continue;
            }
            let name = scalar(document, "name").unwrap_or("unnamed");
            if self.invalid_hooks.keys().any(|it| it.name == name) {
                continue;
            }
            let namespace = scalar(document, "namespace").and_then(|it| it.parse().ok());
            let namespace = namespace.unwrap_or_else(Namespace::default_namespace);
            let wave = scalar(document, "wave").and_then(|it| it.parse().ok());
            self.invalid_hooks
                .insert(ObjectKey::new("Job", namespace, name), wave.unwrap_or(0));
        }
    }
}

/// The value of the first `key: value` pair outside a comment, in block or flow style.
fn scalar<'a>(document: &'a str, key: &str) -> Option<&'a str> {
    entries(document).find_map(|(name, value)| (name == key).then_some(value))
}

fn entries<'a>(document: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let bare = |it: &'a str| it.trim().trim_matches(['"', '\'']);
    let lines = document.lines().filter_map(|line| line.split('#').next());
    lines
        .flat_map(|line| line.split(['{', '}', ',']))
        .filter_map(|entry| entry.split_once(':'))
        .map(move |(name, value)| (bare(name), bare(value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::decode_lossy;

    #[test]
    fn a_hook_is_found_under_a_misspelled_key_and_in_utf_16() {
        for (entry, hooks) in [
            ("hooks: before", 1),
            ("Hook: before", 1),
            ("hook: after", 0),
        ] {
            let text = format!("\u{feff}apiVersion: kelson/v1\nkind: Job\nlifecycle: {{{entry}}}");
            let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let mut loaded = LoadedCommit::default();
            loaded.find_invalid_hooks(&decode_lossy(&bytes));
            assert_eq!(loaded.invalid_hooks.len(), hooks, "{entry}");
        }
    }
}
