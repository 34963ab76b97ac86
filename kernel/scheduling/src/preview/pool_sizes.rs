//! Computes how many nodes each AgentPool needs, for an autoscaler outside the cluster.
//!
//! *Flow:* `growth.rs` adds nodes to a fork, one pool after another, and runs the real schedulers.
//! `shrinking.rs` then finds the nodes whose tasks fit on others. `pools.rs` reads the pools.
//!
//! *Guarantees:*
//! - A new node counts only if a scheduler launches a task on it, so a pending task counts for at
//!   most one pool.
//! - The result is a total. It stays the same while the nodes that it calls for join.
//! - A pool that grows gives up no node.
//! - No scheduler runs unless a pending task could go on a new node.
//!
//! *Assumes:* a new node is like the pool's newest one in some zone.

mod growth;
mod pools;
mod shrinking;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use kelson_model::agent::AgentState;
use kelson_model::pool::PoolSize;
use kelson_scheduler_api::SchedulerHost;

use self::pools::Pools;
use super::Fork;

/// The size of each pool, by key. It blocks, and stops early once `is_cancelled` is set.
pub fn pool_sizes(
    mut fork: Fork,
    host: &dyn SchedulerHost,
    is_cancelled: Arc<AtomicBool>,
) -> Vec<PoolSize> {
    fork.is_cancelled = is_cancelled;
    let before = fork.state.clone();
    let pools = Pools::read(&before);
    let growth = growth::grow(&mut fork, host, &pools);
    let after = &fork.state;
    let kept = Vec::from_iter(pools.all.iter().map(|pool| {
        let members = pool.members.iter();
        members.filter(|it| pools.is_counted(after, it.id)).count() as u64
    }));
    let spare = pools.all.iter().zip(&kept).zip(&growth);
    let spare = spare.map(
        |((pool, kept), growth)| match pool.is_fixed || growth.nodes > 0 {
            true => 0,
            false => kept.saturating_sub(pool.at_least),
        },
    );
    let unneeded = shrinking::unneeded(after, before.last_agent, &pools, spare.collect());
    let sizes = pools.all.iter().zip(kept).zip(growth);
    let sizes = sizes.map(|((pool, kept), growth)| {
        let members = || pool.members.iter();
        let own = members().filter(|it| unneeded.contains(&it.id));
        let own = Vec::from_iter(own.map(|it| it.id.to_string()));
        let needed = kept.saturating_sub(own.len() as u64) + growth.nodes;
        PoolSize {
            pool: pool.key.clone(),
            ready: members().filter(|it| it.state == AgentState::Ready).count() as u64,
            needed: needed.max(pool.at_least),
            pending_tasks: growth.tasks,
            unneeded: own,
            can_grow: !pool.shapes.is_empty(),
        }
    });
    sizes.collect()
}
