//! The kernel's API: gRPC and JSON over HTTP on one port.
//!
//! `connections.rs` accepts a request, and `auth/` admits it. `routes.rs` maps HTTP routes to
//! `handlers/`, `lists/` and `summaries/`; `forward.rs` proxies those that only another member can
//! answer. Over gRPC, `agents/` serves agents, `grpc_service.rs` the reconciler, and
//! `relay_service.rs` other members.

pub(crate) mod agents;
pub(crate) mod auth;
pub(crate) mod connections;
pub(crate) mod forward;
pub(crate) mod git_port;
pub(crate) mod grpc_service;
pub(crate) mod handlers;
pub(crate) mod http;
mod ingress_addresses;
pub(crate) mod lists;
mod namespace_filter;
#[cfg(feature = "faults")]
mod next_version;
pub(crate) mod openapi;
pub(crate) mod package_port;
pub(crate) mod read_consistency;
pub(crate) mod relay_service;
mod rollback_plan;
mod rollback_warnings;
pub(crate) mod router;
pub(crate) mod routes;
pub(crate) mod serve;
mod served_ports;
mod source_rows;
pub(crate) mod summaries;
pub(crate) mod telemetry;
pub(crate) mod views;
pub(crate) mod watch;
pub(crate) mod websocket;

pub use agents::agent_service::run_dispatch;
pub use connections::spawn_acceptor;
pub use git_port::{GitCall, GitError, GitFuture, GitPort, Repositories};
pub use package_port::{
    InstallDelivery, InstallError, InstallReport, InstallRequest, InstalledPackages,
    PackageConnection, PackageEpisode, PackageInstance, PackageOption, PackagePort, PackageView,
};
pub use rollback_warnings::WithWarnings;
pub use serve::{run_api, serve_api, serve_with_ui};
pub use watch::{Batch, WatchRow, watch_states};
