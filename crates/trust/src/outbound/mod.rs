//! HTTP to services outside the cluster, on reqwest.
//!
//! `client.rs` has the builder that every such client starts from, and `proxies.rs` its proxies.
//! `fetcher.rs` sends single requests that carry credentials. `redactor.rs` turns a response into
//! the text of an error.

mod aws_signer;
mod client;
mod fetcher;
mod headers;
mod proxies;
mod redactor;
mod retry_after;

pub use aws_signer::AwsSigner;
pub use client::{is_loopback_url, outbound_client, read_up_to, root_cause};
pub use fetcher::{Fetcher, OutboundError, OutboundRequest, OutboundResponse};
pub use headers::parse_headers;
pub use proxies::Proxies;
pub use redactor::Redactor;
pub use retry_after::retry_after;
