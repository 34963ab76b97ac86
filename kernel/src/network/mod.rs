//! The control plane of service networking: endpoints for the proxies, and Routes with their
//! certificates.

pub(crate) mod autoscaled;
pub(crate) mod discovery;
pub(crate) mod ingress;
pub(crate) mod reachability;
