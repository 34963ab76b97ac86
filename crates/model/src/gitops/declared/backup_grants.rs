//! What a source needs a grant for in a BackupStore.

use super::{Tenancy, has_prefix, source_name};

impl Tenancy {
    /// How to grant the location of a store.
    pub const BACKUP_HINT: &str =
        "list a prefix of it in `spec.may.backupUrls` where the source is declared";

    /// Why it may not declare a store at this location. A source that has every namespace is no
    /// tenant, and is restricted only by a list of its own.
    pub fn backup_denial(&self, location: &str) -> Option<String> {
        let (declaring, _) = self.chain.iter().find(|(_, may)| {
            let is_restricted = may.namespaces.is_some() || !may.backup_urls.is_empty();
            let covers = |it: &String| it == "*" || has_prefix(location, it.trim_end_matches('/'));
            is_restricted && !may.backup_urls.iter().any(covers)
        })?;
        Some(format!(
            "{} has no grant for the backup store {location}",
            source_name(declaring)
        ))
    }
}
