//! How a command finds its cluster and credentials, and reports that it is reconnecting. The
//! requests themselves are in `kelson-api-client`.

pub(crate) mod contexts;
mod credentials_lookup;
mod discovery;
mod retry;

pub(crate) use credentials_lookup::{default_file as own_credentials, user_directory};
pub(crate) use discovery::{is_cluster_configured, local_dev, local_dev_at, resolve_address};
pub(crate) use retry::OutageRetry;
