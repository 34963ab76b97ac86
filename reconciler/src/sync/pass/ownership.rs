//! The pass of an Environment that this cluster does not own, or is about to give up.

use std::sync::Arc;

use kelson_model::declared::SourceSpec;
use kelson_model::object::Sync;
use kelson_model::ownership::{ClusterRole, EarlierClusters, Ownership};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use super::Reconciler;
use crate::apply::source_status::StatusUpdate;
use crate::revision::earlier_clusters::Declared;
use crate::sync::retry::{PassError, blocking};

impl Reconciler {
    /// Reports why the source gets no new revision here. Returns `false` if it does get them.
    pub(super) async fn defer_to_cluster(
        &mut self,
        record: &SourceRecord,
        spec: &SourceSpec,
        now: WallTime,
    ) -> Result<bool, PassError> {
        let Some(ownership) = record.ownership.as_deref() else {
            // The leader is about to record its role.
            return Ok(spec.own_cluster().is_some());
        };
        if ownership.role == ClusterRole::Owner {
            return Ok(false);
        }
        let mut status = self.waiting_status(ownership, record);
        if ownership.role == ClusterRole::Leaving {
            self.hold_revision(status, record, now).await?;
            return Ok(true);
        }
        (self.health.progress, self.is_releasing) = (None, None);
        if ownership.role == ClusterRole::Claiming && self.selector.is_fetched() {
            status.outlook.earlier_clusters = Some(self.earlier_clusters(&record.name).await?);
        }
        self.report_status(status, record, now).await?;
        Ok(true)
    }

    /// Only a problem is a hold, because each one is announced to the source's recipients.
    fn waiting_status(&self, ownership: &Ownership, record: &SourceRecord) -> StatusUpdate {
        let newest = self.tip.clone().or_else(|| record.observed.clone());
        match ownership.hold(&record.name, newest.as_ref()) {
            Some(held) => StatusUpdate::held(newest, Sync::Unknown, held),
            None => StatusUpdate {
                observed: record.applied.clone(),
                ..StatusUpdate::default()
            },
        }
    }

    async fn earlier_clusters(&mut self, source: &str) -> Result<EarlierClusters, PassError> {
        let Some(declared) = Declared::of(source, &self.mirror) else {
            return Ok(EarlierClusters::default());
        };
        if let Some((_, known)) = self.earlier.as_ref().filter(|it| it.0 == declared) {
            return Ok(known.clone());
        }
        let (git, read) = (Arc::clone(&self.git), declared.clone());
        let found = blocking(move || read.earlier_clusters(&git)).await?;
        self.earlier = Some((declared, found.clone()));
        Ok(found)
    }
}
