//! The audit log and its retention.
//!
//! *Guarantees*: a full log evicts the oldest row of the tenant that uses the most bytes, so a
//! tenant cannot reduce another to less than it uses itself. Rows have no tenant before cluster
//! version 3, which makes the log a plain ring. An eviction does not scan the rows.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::id::Index;

use super::{Records, State};
use crate::record::AuditRecord;

/// The retained audit rows, oldest first. An entry of the Raft log adds at most one.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuditLog(OrdMap<Index, Arc<AuditRecord>>);

impl AuditLog {
    /// The number of rows.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All rows.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<AuditRecord>> {
        self.0.values()
    }

    /// The rows of the entries after `index`.
    pub fn after(&self, index: Index) -> impl Iterator<Item = &Arc<AuditRecord>> {
        let later = self.0.range((Bound::Excluded(index), Bound::Unbounded));
        later.map(|(_, row)| row)
    }

    /// The oldest row.
    pub fn front(&self) -> Option<&Arc<AuditRecord>> {
        self.0.get_min().map(|(_, row)| row)
    }

    /// The newest row.
    pub fn last(&self) -> Option<&Arc<AuditRecord>> {
        self.0.get_max().map(|(_, row)| row)
    }

    pub(crate) fn rows(&self) -> &OrdMap<Index, Arc<AuditRecord>> {
        &self.0
    }

    pub(crate) fn push_back(&mut self, row: Arc<AuditRecord>) {
        self.0.insert(row.index, row);
    }
}

/// The bytes that the log takes, and whose they are.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Usage {
    total: usize,
    by_tenant: OrdMap<String, Share>,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Share {
    bytes: usize,
    rows: OrdSet<Index>,
}

impl Usage {
    pub(super) fn from_records(records: &Records) -> Self {
        let mut usage = Self::default();
        records.audit.iter().for_each(|row| usage.add(row));
        usage
    }

    fn add(&mut self, row: &AuditRecord) {
        self.total += row.bytes();
        let share = self.by_tenant.entry(row.tenant.clone()).or_default();
        share.bytes += row.bytes();
        share.rows.insert(row.index);
    }

    fn remove(&mut self, row: &AuditRecord) {
        self.total = self.total.saturating_sub(row.bytes());
        let Some(share) = self.by_tenant.get_mut(&row.tenant) else {
            return;
        };
        share.bytes = share.bytes.saturating_sub(row.bytes());
        share.rows.remove(&row.index);
        if share.rows.is_empty() {
            self.by_tenant.remove(&row.tenant);
        }
    }

    /// The oldest row of the tenant that uses the most bytes.
    fn next_to_evict(&self) -> Option<&Index> {
        let largest = self.by_tenant.values().max_by_key(|share| share.bytes)?;
        largest.rows.get_min()
    }
}

impl State {
    /// Appends a row, and evicts rows while the log exceeds a limit.
    pub(crate) fn push_audit_record(&mut self, record: AuditRecord) {
        let (records, usage) = (&mut *self.records, &mut self.audit_usage);
        usage.add(&record);
        records.audit.push_back(Arc::new(record));
        while records.audit.len() > AuditRecord::MAX_RETAINED
            || usage.total > AuditRecord::MAX_RETAINED_BYTES
        {
            let oldest = usage.next_to_evict();
            let Some(evicted) = oldest.and_then(|index| records.audit.0.remove(index)) else {
                break;
            };
            usage.remove(&evicted);
            records.audit_floor = records.audit_floor.max(evicted.index);
        }
    }
}
