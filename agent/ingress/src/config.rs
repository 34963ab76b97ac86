//! Settings and limits.

use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use kelson_agent_catalog::HoldLimits;
use rustix::process::{Resource, getrlimit};

/// For the head of a request.
pub(crate) const MAX_HEADER_BYTES: u32 = 64 << 10;

/// The settings of an ingress.
#[derive(Debug, Clone)]
pub struct Config {
    /// Holds certificates, keys and password files across restarts.
    pub state_dir: PathBuf,
    /// Load balancers whose forwarding headers are kept.
    pub trusted_proxies: Vec<IpNet>,
    /// Load balancers whose connections start with a PROXY protocol header.
    pub proxy_protocol: Vec<IpNet>,
    /// The number of threads that serve connections. With 0, the caller's runtime serves them.
    pub workers: usize,
    /// Limits on clients.
    pub limits: Limits,
    /// What is recorded about requests.
    pub telemetry: Telemetry,
}

/// What is recorded about requests.
#[derive(Debug, Clone)]
pub struct Telemetry {
    /// The agent's data directory, which holds the history and the access log.
    pub data_dir: PathBuf,
    /// Whether requests are counted by Route, workload and generation.
    pub metrics: bool,
    /// Whether each request is logged.
    pub access_log: bool,
    /// Whether requests and responses get an `X-Request-Id`.
    pub request_ids: bool,
}

/// Limits on clients.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Open client connections. Further clients wait to be accepted.
    pub connections: u32,
    /// The time for a TLS handshake, and again for the headers of the first request.
    pub first_request: Duration,
    /// How long a client may neither complete request headers nor read a response.
    pub idle: Duration,
    /// How long connections may stay open after a shutdown.
    pub drain: Duration,
    /// Limits on requests that wait for a task of an autoscaled service.
    pub hold: HoldLimits,
}

impl Default for Limits {
    fn default() -> Self {
        // A client also needs a backend connection, and DNS shares the process.
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections = u32::try_from(files / 3).unwrap_or(u32::MAX).min(32_768);
        let mut hold = HoldLimits::default();
        hold.requests = hold.requests.min(u64::from(connections / 2));
        Self {
            connections,
            hold,
            first_request: Duration::from_secs(10),
            idle: Duration::from_secs(80),
            drain: Duration::from_secs(300),
        }
    }
}
