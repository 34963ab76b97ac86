//! Schemas and checks of the kinds and fields that no framework defines.

pub(crate) mod agent_pool;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod cluster_history;
mod fleet;
pub(crate) mod framework;
pub(crate) mod git;
pub(crate) mod git_url;
pub(crate) mod lifecycle;
pub(crate) mod namespace;
pub(crate) mod priority;
pub(crate) mod resource;
pub(crate) mod route;
pub(crate) mod route_schema;
pub(crate) mod signatures;
pub(crate) mod source;
pub(crate) mod task_security;
pub(crate) mod version_range;
pub(crate) mod volume;
