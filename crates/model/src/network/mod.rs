//! Service discovery, virtual IPs and ingress routes.

pub mod address_range;
pub mod discovery;
pub mod endpoints;
pub mod host_claims;
pub mod load;
pub mod policy;
pub mod policy_check;
pub mod roles;
pub mod route;
pub mod route_access;
pub mod route_filters;
pub mod route_validation;
pub mod task_network;
