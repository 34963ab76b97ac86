//! How a command finds its cluster and credentials, and reports that it is reconnecting. The
//! requests themselves are in `kelson-client`.

pub(crate) mod contexts;
mod credentials;
mod discovery;
mod retry;

pub(crate) use credentials::own_file as own_credentials;
pub(crate) use discovery::{address_here, dev_here, living_here};
pub(crate) use retry::Patience;
