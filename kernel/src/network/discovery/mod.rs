//! Service discovery: streams services, endpoints and routes from any member to agents.
//!
//! *Flow*: `indexer.rs` follows the change journal and maintains a `catalog.rs`, with agent host
//! names resolved by `hosts.rs`. `hub.rs` publishes each version and marks the changed names for
//! their subscribers. `subscription.rs` diffs those names against what one agent last received, and
//! `stream.rs` sends the result. `peers.rs` picks the nodes that each proxy probes, and
//! `removal.rs` collects the proxies' acknowledgements for a stopping task. `load.rs` passes their
//! load reports on to the leader.
//!
//! *Guarantees*: a stream starts behind a read barrier, so it never takes an agent back in time.
//! Nothing is queued for a slow agent: it gets the latest version of each changed name. A change
//! costs work only for the subscribers of its name, and nothing runs without subscribers. Every
//! agent gets all node records once; when it reconnects, it gets only their changes.

mod catalog;
mod hosts;
mod hub;
mod indexer;
mod load;
#[cfg(test)]
mod load_tests;
mod nodes;
mod peers;
mod policy;
mod removal;
mod stream;
mod subscription;

pub(crate) use stream::DiscoveryService;
