//! Tests the agent with real programs, real shims and a fake kernel.
//!
//! One program, so that it is linked once. A file that is not named here is not tested, which
//! `cargo xtask layers` refuses.

mod adoption;
mod blobs;
mod broken_shim;
mod conformance;
mod container_options;
mod containers;
mod crashes;
mod dependencies;
mod devices;
mod full_disk;
mod health;
mod health_protocols;
mod inheritance;
mod lifecycle;
mod limits;
mod mounts;
mod ports;
mod pressure;
mod requests;
mod restarts;
mod sandbox;
mod session;
mod stuck;
mod support;
mod systemd;
mod taken_over;
mod task_messages;
mod task_user;
mod termination;
mod volumes;
