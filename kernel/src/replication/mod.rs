//! Keeps members alike in what the Raft log does not carry: blobs, loaded components, secret keys
//! and the CA key. It also detects a member whose state has diverged.

pub(crate) mod blobs;
pub(crate) mod ca_rotation;
pub(crate) mod component_loader;
pub(crate) mod divergence;
pub(crate) mod secret_keys;
pub(crate) mod secret_values;
pub(crate) mod workload_ca;
