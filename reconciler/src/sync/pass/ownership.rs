//! The pass of an Environment that this cluster does not own, or is about to give up.

use std::sync::Arc;

use kelson_model::cluster_move::Preflight;
use kelson_model::code::Code;
use kelson_model::declared::SourceSpec;
use kelson_model::id::Revision;
use kelson_model::image_pins::Delay;
use kelson_model::object::Sync;
use kelson_model::ownership::{ClusterRole, EarlierClusters, Ownership};
use kelson_model::source::{Fault, SourceRecord};
use kelson_model::text;
use kelson_model::time::WallTime;
use kelson_reconciler_core::window::closed;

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
        if ownership.role.is_owner() {
            let landed = record.landed();
            self.selector.skips_landed =
                landed.is_some_and(|it| self.selector.skips_landed || self.reporter.is_refused(it));
            return Ok(ownership.is_stopped());
        }
        let mut status = self.waiting_status(ownership, record);
        (self.health.progress, self.is_releasing) = (None, None);
        if ownership.role == ClusterRole::Claiming && self.selector.is_fetched() {
            status.outlook.earlier_clusters = Some(self.earlier_clusters(&record.name).await?);
        }
        let running = record
            .remote()
            .and_then(|it| it.deployment.applied.as_ref());
        if let Some(revision) = running.filter(|_| ownership.arrival.is_some()) {
            let obstacle = self.obstacle(revision, record, spec, now).await?;
            status.outlook.preflight = Some(Preflight {
                revision: revision.clone(),
                is_failure: obstacle.as_ref().is_some_and(|it| it.is_failure),
                obstacle: obstacle.map(|it| text::message(&it.message)),
            });
        } else if ownership.arrival.is_some() {
            // A takeover starts the revision that the silent source has last reported.
            status.outlook.preflight = record.outlook.preflight.clone();
        }
        self.report_status(status, record, now).await?;
        Ok(true)
    }

    /// Only a problem is a hold, because each one is announced to the source's recipients.
    fn waiting_status(&self, ownership: &Ownership, record: &SourceRecord) -> StatusUpdate {
        let (tip, observed) = (self.tip.clone(), record.observed.clone());
        // Forwarding concerns no commit, so it is not announced again for each.
        let revision = match ownership.observation.is_blocked {
            true => tip.or(observed),
            false => observed.or(tip),
        };
        match ownership.hold(&record.name, revision.as_ref()) {
            Some(held) => StatusUpdate::held(revision, Sync::Unknown, held),
            None => StatusUpdate::default(),
        }
    }

    /// Why a revision could not start at once, if the Environment arrived now.
    async fn obstacle(
        &mut self,
        revision: &Revision,
        record: &SourceRecord,
        spec: &SourceSpec,
        now: WallTime,
    ) -> Result<Option<Delay>, PassError> {
        let tenancy = self.mirror.tenancy(&record.name);
        let suspension = self.mirror.suspension(record, now);
        let denial = (suspension.map(|(source, it)| format!("{source} is {it}")))
            .or_else(|| record.pinned(now).map(|it| format!("it is {it}")))
            .or_else(|| tenancy.and_then(|it| it.orphan_denial()));
        if let Some(why) = denial {
            return Ok(Some(Delay::failure(why)));
        }
        if !self.selector.may_read(revision).await {
            let short = revision.short();
            let why = format!("the commit {short} is not fetched, or not signed as required");
            return Ok(Some(Delay::transient(why)));
        }
        let desired = match self.revisions.desired(revision, &self.mirror).await? {
            Ok(desired) => self.images.pin(desired, &self.mirror, record).await,
            Err(error) => return Ok(Some(Delay::failure(error))),
        };
        self.has_transient_error = desired.has_transient_error;
        let window = closed(&spec.windows, now);
        if let Some(opens) = window.as_ref().and_then(|it| it.opens) {
            self.selector.wake_at(opens);
        }
        let delays = desired.loaded.delayed.iter();
        let delay = delays.min_by_key(|it| !it.1.is_failure);
        let delay = delay.map(|(key, it)| Delay {
            message: format!("{key}: {}", it.message),
            is_failure: it.is_failure,
        });
        let fault = desired.loaded.faults.first().map(describe);
        Ok(fault
            .or(delay)
            .or_else(|| window.map(|it| Delay::transient(it.message))))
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

fn describe(fault: &Fault) -> Delay {
    let hint = match fault.code == Code::BadSecret {
        true => "; encrypt it for the target too, with `kelson secret rotate --also KEY`",
        false => "",
    };
    Delay::failure(format!("{}: {}{hint}", fault.file, fault.message))
}

/// An owner keeps deploying an Environment that names another cluster, but is not in sync.
pub(super) fn report_departure(status: &mut StatusUpdate, record: &SourceRecord) {
    let ownership = record.ownership.as_deref();
    if let Some(ownership) = ownership.filter(|it| it.role == ClusterRole::Leaving) {
        let held = ownership.hold(&record.name, status.observed.as_ref());
        status.holds.extend(held);
        if status.sync == Sync::Synced {
            status.sync = Sync::OutOfSync;
        }
    }
}
