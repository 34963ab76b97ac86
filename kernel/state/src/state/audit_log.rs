//! Retention of the audit log.
//!
//! *Guarantees*: a full log evicts the oldest row of the tenant that uses the most bytes, so a
//! tenant cannot reduce another to less than it uses itself. Rows have no tenant before cluster
//! version 3, which makes the log a plain ring.

use std::sync::Arc;

use imbl::OrdMap;

use super::{Records, State};
use crate::record::Deed;

/// The bytes that the log takes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Usage {
    total: usize,
    by_tenant: OrdMap<String, usize>,
}

impl Usage {
    pub(super) fn of(records: &Records) -> Self {
        let mut usage = Self::default();
        records.audit.iter().for_each(|row| usage.add(row));
        usage
    }

    fn add(&mut self, row: &Deed) {
        self.total += row.bytes();
        *self.by_tenant.entry(row.tenant.clone()).or_default() += row.bytes();
    }

    fn remove(&mut self, row: &Deed) {
        self.total = self.total.saturating_sub(row.bytes());
        let used = self.by_tenant.remove(&row.tenant).unwrap_or(0);
        if used > row.bytes() {
            self.by_tenant
                .insert(row.tenant.clone(), used - row.bytes());
        }
    }

    fn largest(&self) -> Option<&String> {
        let largest = self.by_tenant.iter().max_by_key(|(_, bytes)| **bytes);
        largest.map(|(tenant, _)| tenant)
    }
}

impl State {
    /// Appends a row, and evicts rows while the log exceeds a limit.
    pub(crate) fn push_deed(&mut self, deed: Deed) {
        let (records, usage) = (&mut *self.records, &mut self.audit_usage);
        usage.add(&deed);
        records.audit.push_back(Arc::new(deed));
        while records.audit.len() > Deed::KEPT || usage.total > Deed::KEPT_BYTES {
            let tenant = usage.largest();
            let oldest = records
                .audit
                .iter()
                .position(|row| Some(&row.tenant) == tenant);
            let Some(evicted) = oldest.map(|it| records.audit.remove(it)) else {
                break;
            };
            usage.remove(&evicted);
            records.audit_floor = records.audit_floor.max(evicted.index);
        }
    }
}
