//! Placement rules: capacity, constraints, volumes, devices, preemption victims and quotas.
//!
//! Commands evaluate these rules when they are applied, so a change here changes `apply` and needs
//! a new cluster version. The allocator uses the same rules to make offers that commands accept.

mod capacity;
mod claims;
mod demand;
mod devices;
mod matchers;
mod pools;
mod quota_victims;
mod shared_volumes;
mod topology;
mod transfer_target;
mod victims;
mod volume_node;
mod volumes;

pub use self::capacity::{AgentCapacity, AgentRank, has_free_ports, scalar_size};
pub use self::demand::{demanded_template, may_launch};
pub use self::devices::FreeDevices;
pub(crate) use self::devices::{devices_of, oversubscribed_devices};
pub use self::matchers::{Matcher, Matchers, attribute, missing_capability};
pub use self::pools::is_in_pool;
pub(crate) use self::quota_victims::RequiredEvictions;
pub use self::quota_victims::{QuotaEviction, quota_victims};
pub(crate) use self::shared_volumes::SharedVolumes;
pub use self::shared_volumes::explain_shared_volumes;
pub use self::topology::{
    TopologyConstraint, TopologyConstraints, counts_across_versions, has_topology_constraints,
    is_still_eligible, max_tasks_under, tasks_by_agent,
};
pub(crate) use self::transfer_target::{Relocation, companions};
pub(crate) use self::victims::MAX_PREEMPTED_AGENTS;
pub use self::victims::{
    DisruptionBudgets, PreemptionOutcome, Preemptor, SpareCapacity, Victims, capacity_without,
    is_preemptible_by, resolve_count_or_percent,
};
pub(crate) use self::volume_node::can_enforce;
pub use self::volumes::{awaited_agent, replacement_agents, requested_volumes};
