//! Types that all crates share: IDs, quantities, objects, task templates, requests and reports.
//!
//! This crate defines how values are named, parsed, printed and compared. It reads no clock, does
//! no I/O and depends on no other Kelson crate. Files are grouped in folders by topic, and every
//! module is exported at the root: `workloads/task.rs` is `kelson_model::task`.
//!
//! Read [`object`] first (desired state), then [`template`] (what a task runs) and [`task`] (its
//! status). [`code`] is the registry of error codes, and [`feature`] that of cluster versions.

mod api;
pub mod code;
pub mod feature;
mod gitops;
pub mod metrics;
mod network;
mod nodes;
mod scheduling;
mod security;
mod values;
mod workloads;

pub use api::{
    dependencies, event, loss, preview, report, repository, request, selector, summary, tunnel,
    usage, view,
};
pub use gitops::{
    alert, cluster_move, declared, drift, history, outlook, overrides, ownership, prune_guard,
    reason, rollback, soak, source,
};
pub use network::{
    address_range, discovery, endpoints, host_claims, load, policy, policy_check, roles, route,
    route_access, route_filters, route_validation, task_network,
};
pub use nodes::{agent, backup, cluster, config, doctor, member, node_health, pool, session};
pub use scheduling::{guarantee_check, moves, namespace, placement, priority};
pub use security::{
    access, audit, ca, enrol, grant, grants, principal, secret, task_security, token, workload_ca,
};
pub use values::{id, quantity, resources, spec, text, time};
pub use workloads::{
    autoscale, backup_schedule, backup_spec, backup_status, backup_store, backup_test, capability,
    certification, framework, image_pins, interpolation, lifecycle, limits, object, release,
    restart, task, template, template_fields, template_reader, volume, volume_transfer,
    workload_record,
};
