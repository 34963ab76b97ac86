//! The reverse proxy that serves Routes.
//!
//! It reads the agent's catalog and never contacts the kernel. `updater.rs` compiles the catalog
//! into `table.rs`. `listener.rs` hands each connection to a thread (`workers.rs`). A request
//! passes `connection.rs`, `request.rs`, `access.rs`, `translate.rs` and `forward.rs`, which picks
//! a task (`balancer.rs`, `backend_health.rs`) and borrows a connection to it (`pool.rs`). TCP
//! routes are in `tcp.rs`, and metrics and the access log in `telemetry/`. `dispatch.rs` counts and
//! holds the requests of autoscaled services.
//!
//! Imports have no cycle. The routing table and all that it contains know nothing of connections:
//! they take a `peer.rs` or a part of `shared.rs`, never a `client.rs`.

mod access;
mod backend_connection;
mod backend_health;
mod backend_stream;
mod balancer;
mod body;
mod certificates;
mod client;
mod client_stream;
mod config;
mod connection;
mod dialer;
mod dispatch;
mod exchange;
mod filters;
mod forward;
mod forward_auth;
mod frames;
mod headers;
mod http2;
mod ingress;
mod interim;
mod listener;
mod origin;
mod passwords;
mod path;
mod peer;
mod pool;
mod proxy_protocol;
mod rate_limit;
mod rejection;
mod replay;
mod request;
mod response;
mod rule;
mod shared;
mod sticky;
mod stream_state;
mod table;
mod tcp;
mod tcp_listeners;
mod tcp_sockets;
mod telemetry;
mod translate;
mod updater;
mod workers;

pub use config::{Config, Limits, Telemetry};
pub use dialer::BackendSockets;
pub use ingress::Ingress;
pub use request::HEALTH_PATH;
