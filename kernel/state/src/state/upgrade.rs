//! Stores the single row for cluster upgrades.

use std::sync::Arc;

use kelson_model::cluster::CLUSTER;
use kelson_model::object::ObjectKey;

use super::State;
use crate::record::upgrade::Upgrade;

impl State {
    /// A copy of the row, or an empty one.
    pub(crate) fn upgrade_or_default(&self) -> Upgrade {
        self.upgrade.as_deref().cloned().unwrap_or_default()
    }

    pub(crate) fn put_upgrade(&mut self, upgrade: Upgrade) {
        let known = self.upgrade.as_deref();
        if known.is_none_or(|it| it.condition != upgrade.condition || it.spec != upgrade.spec) {
            // The Cluster's health is derived from it.
            let all = self.objects_of_kind(CLUSTER).map(|(key, _)| key.clone());
            for key in all.collect::<Vec<ObjectKey>>() {
                self.journal.touch_object(self.records.index, &key);
            }
        }
        self.records.upgrade = Some(Arc::new(upgrade));
    }
}
