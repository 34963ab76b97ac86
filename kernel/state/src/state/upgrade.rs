//! The one row that upgrades have.

use std::sync::Arc;

use kelson_model::cluster::CLUSTER;
use kelson_model::object::ObjectKey;

use super::State;
use crate::record::upgrade::Upgrade;

impl State {
    /// A copy of it; an empty one where there is none yet.
    pub(crate) fn upgrade_to_change(&self) -> Upgrade {
        self.upgrade.as_deref().cloned().unwrap_or_default()
    }

    pub(crate) fn put_upgrade(&mut self, upgrade: Upgrade) {
        let known = self.upgrade.as_deref();
        if known.is_none_or(|it| it.said != upgrade.said || it.spec != upgrade.spec) {
            // How its object does is read from it.
            let all = self.objects_of_kind(CLUSTER).map(|(key, _)| key.clone());
            for key in all.collect::<Vec<ObjectKey>>() {
                self.journal.touch_object(self.records.index, &key);
            }
        }
        self.records.upgrade = Some(Arc::new(upgrade));
    }
}
