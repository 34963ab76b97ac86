//! The kernel's API: gRPC and JSON over HTTP on one port.
//!
//! - Serving: `connections.rs` accepts connections, `routes.rs` lists the HTTP routes, and
//!   `openapi/` describes them. `read_consistency.rs` decides how fresh a response is, and
//!   `forward.rs` proxies requests that only another member can answer.
//! - Agents: `agent_service.rs` serves sessions, `multiplexing.rs` carries many on one stream,
//!   `status_updates.rs` proposes their updates, and `task_messages.rs` passes messages from tasks
//!   to schedulers.
//! - Clients: `grpc_service.rs` serves gRPC, `watch.rs` produces watch rows for both protocols, and
//!   `views.rs` renders JSON. `lists/` filters and pages, and `summaries/` aggregates for the web
//!   UI. `task_access.rs` serves exec and port-forward over `websocket.rs`.
//! - Security: `access_control.rs` authenticates callers and maps routes to roles, and
//!   `revocation.rs` closes streams that lose authorization. `grants.rs`, `tokens.rs`,
//!   `enrollment.rs`, `ca.rs` and `audit.rs` serve the administrative routes.
//!
//! The other modules each serve the routes that they are named after.

mod access_control;
mod agent_service;
mod attach;
mod audit;
mod backup;
mod ca;
mod connections;
mod dependencies;
mod endpoints;
mod enrollment;
mod forward;
mod frameworks;
mod git;
mod git_port;
mod grants;
mod grpc_service;
mod history;
mod http;
mod images;
mod lists;
mod logs;
mod members;
mod monitoring;
mod multiplexing;
#[cfg(feature = "faults")]
mod next_version;
mod openapi;
mod origin_check;
mod package_port;
mod packages;
mod previews;
mod queries;
mod read_audit;
mod read_consistency;
mod revocation;
mod routes;
mod secrets;
mod serve;
mod sources;
mod status_updates;
mod streaming;
mod summaries;
mod task_access;
mod task_messages;
mod tokens;
mod upgrade;
mod usage;
mod views;
mod watch;
mod websocket;
mod why;
mod writes;

#[cfg(test)]
pub(crate) use agent_service::AgentService;
pub use agent_service::run_dispatch;
pub(crate) use ca::push_keys;
pub use connections::spawn_acceptor;
pub use git_port::{GitCall, GitError, GitFuture, GitPort};
#[cfg(feature = "faults")]
pub(crate) use next_version::receiving_member;
pub use package_port::{
    InstallDelivery, InstallError, InstallReport, InstallRequest, InstalledPackages,
    PackageConnection, PackageInstance, PackageOption, PackagePort, PackageView,
};
pub(crate) use secrets::secret_recipient;
pub use serve::{run_api, serve_api, serve_with_ui};
