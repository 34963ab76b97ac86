//! Load generators and peer servers for the `network` benchmark.

pub(crate) mod arrivals;
pub(crate) mod dns;
pub(crate) mod peers;
pub(crate) mod wrk;
