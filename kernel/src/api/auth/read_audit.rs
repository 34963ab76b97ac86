//! Audits `logs` and `top`.
//!
//! *Guarantees:* repeated and concurrent reads share one row, and so one Raft entry. A read never
//! fails because its row cannot be committed; the member logs a warning instead.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::feature::Feature;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_state::Reply;
use kelson_state::authz::Requester;
use kelson_state::command::{Command, RecordAudit};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use crate::handle::kernel::Kernel;

/// How long a committed row covers further reads.
const INTERVAL: Duration = Duration::from_secs(600);
/// How long any other attempt does.
const RETRY: Duration = Duration::from_secs(30);
/// How long a read waits for its row.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// What is read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Read {
    Logs(ObjectKey),
    Usage(Option<Namespace>),
}

/// When each user's read is next audited.
type Expiries = BTreeMap<(Principal, Option<IpAddr>, Read), Instant>;

/// The reads that this member has audited recently; clones share them.
#[derive(Clone, Default)]
pub(crate) struct ReadAudit(Arc<Mutex<Expiries>>);

impl ReadAudit {
    fn expiries(&self) -> MutexGuard<'_, Expiries> {
        self.0.lock()
    }

    pub(crate) async fn record(&self, kernel: &Kernel, who: &Requester, read: Read) {
        if !kernel.state().has(Feature::ReadAudit) {
            return;
        }
        let (principal, now) = (Principal::new("anonymous", "api"), Instant::now());
        let key = (who.principal(principal.clone()), who.from(), read.clone());
        {
            let mut expiries = self.expiries();
            if expiries.get(&key).is_some_and(|it| *it > now) {
                return;
            }
            expiries.retain(|_, it| *it > now);
            expiries.insert(key.clone(), now + RETRY);
        }
        let row = match read {
            Read::Logs(object) => RecordAudit::ReadLogs(object),
            Read::Usage(namespace) => RecordAudit::ReadUsage(namespace),
        };
        let (audit, kernel, who) = (self.clone(), kernel.clone(), who.clone());
        // Spawned, so that a client cannot cancel the row that covers its next reads.
        let committing = tokio::spawn(async move {
            let proposal = kernel.propose_for(&who, principal, Command::RecordAudit(row.clone()));
            let reason = match timeout(RETRY, proposal).await {
                Ok(Ok(Reply::Refused(refusal))) => refusal.to_string(),
                Ok(Ok(_)) => {
                    audit.expiries().insert(key, now + INTERVAL);
                    return;
                }
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(?who, ?row, reason, "cannot commit a read to the audit log");
        });
        let _ = timeout(COMMIT_TIMEOUT, committing).await;
    }
}
