//! The budgets that the workloads of a seat share: state, and messages that wait for tasks.
//!
//! Isolated and removed workloads are exempt, since the others cannot wait for them to free
//! anything. The exemption is capped, so a seat stays bounded.

use std::collections::BTreeMap;

use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_scheduler_api::MAX_WAITING_BYTES;

use super::State;
use crate::record::Seat;

/// The cap on exempt bytes, as a multiple of the budget.
const EXEMPT_BUDGETS: u64 = 2;

/// Who uses how many bytes of a budget.
#[derive(Debug, Clone, Default)]
pub struct BudgetUsage {
    /// The configured limit.
    pub budget: u64,
    /// Bytes of isolated and removed workloads.
    pub exempt: u64,
    /// All other bytes. `None` has those that belong to no workload.
    pub owners: BTreeMap<Option<WorkloadId>, u64>,
}

impl BudgetUsage {
    /// The limit for the whole seat, including its exempt bytes.
    pub fn limit(&self) -> u64 {
        self.budget.saturating_add(self.exempt.min(self.cap()))
    }

    /// Whether isolating another workload would free any of the budget.
    pub fn can_exempt_more(&self) -> bool {
        self.exempt < self.cap()
    }

    fn cap(&self) -> u64 {
        self.budget.saturating_mul(EXEMPT_BUDGETS)
    }
}

impl Seat {
    /// The workload that a state key belongs to. Every SDK uses `of/WORKLOAD/NAME`.
    pub fn key_owner(key: &str) -> Option<WorkloadId> {
        let (id, _) = key.strip_prefix("of/")?.split_once('/')?;
        id.parse().ok().map(WorkloadId)
    }

    /// What a key and its value count towards `limits.state`.
    pub fn pair_bytes(key: &str, value: &[u8]) -> u64 {
        u64::try_from(key.len() + value.len()).unwrap_or(u64::MAX)
    }

    /// Deletes the state of a workload.
    pub fn delete_state_of(&mut self, workload: WorkloadId) {
        let (pairs, prefix) = (self.pairs.clone(), format!("of/{}/", workload.0));
        let own = pairs.range(prefix.clone()..);
        for (key, value) in own.take_while(|(key, _)| key.starts_with(&prefix)) {
            self.pairs.remove(key);
            self.pairs_size = self.pairs_size.saturating_sub(Self::pair_bytes(key, value));
        }
    }
}

impl State {
    /// The limit on a seat's state in its next turn. Scans the keys only near the limit.
    pub fn state_limit(&self, seat: &Seat) -> u64 {
        let Some(limits) = self.frameworks.get(&seat.id.framework).map(|it| &it.limits) else {
            return 0;
        };
        match seat.pairs_size.saturating_add(limits.state_writes.0) < limits.state.0 {
            true => limits.state.0,
            false => self.state_usage(seat).limit(),
        }
    }

    /// The usage of `limits.state`.
    pub fn state_usage(&self, seat: &Seat) -> BudgetUsage {
        let framework = self.frameworks.get(&seat.id.framework);
        let pairs = seat.pairs.iter();
        let sizes = pairs.map(|(key, value)| (Seat::key_owner(key), Seat::pair_bytes(key, value)));
        self.budget_usage(seat, framework.map_or(0, |it| it.limits.state.0), sizes)
    }

    /// The usage of the budget for messages that wait for tasks.
    pub fn message_usage(&self, seat: &Seat) -> BudgetUsage {
        let sizes = seat.recipients.iter().map(|(_, task)| {
            let owner = self.tasks.get(*task).map(|it| it.workload());
            (owner, seat.mailboxes.get(task).map_or(0, |it| it.size()))
        });
        self.budget_usage(seat, MAX_WAITING_BYTES, sizes)
    }

    /// Whether the bytes of a workload are exempt from the budgets of a seat.
    pub fn is_budget_exempt(&self, seat: &Seat, workload: WorkloadId) -> bool {
        let object = self.own_object(&seat.id, workload).ok();
        self.has(Feature::WorkloadIsolation)
            && (seat.isolated.contains_key(&workload) || object.is_none_or(|it| it.is_removed))
    }

    fn budget_usage(
        &self,
        seat: &Seat,
        budget: u64,
        sizes: impl Iterator<Item = (Option<WorkloadId>, u64)>,
    ) -> BudgetUsage {
        let mut owners: BTreeMap<Option<WorkloadId>, u64> = BTreeMap::new();
        for (owner, bytes) in sizes {
            *owners.entry(owner).or_default() += bytes;
        }
        let total: u64 = owners.values().sum();
        owners.retain(|owner, _| owner.is_none_or(|it| !self.is_budget_exempt(seat, it)));
        BudgetUsage {
            budget,
            exempt: total - owners.values().sum::<u64>(),
            owners,
        }
    }
}
