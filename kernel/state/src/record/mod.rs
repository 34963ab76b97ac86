//! The kernel's records of tasks, agents, seats, frameworks, sources and clients.

mod access;
mod acme;
mod agent;
mod cluster;
mod framework;
mod probation;
mod service;
mod storage;
mod task;
pub mod upgrade;

pub use self::access::{
    Authorities, Deed, Grant, GrantKey, Joined, KeySource, LOCKED_FOR, Lockout, MOST_GRANTS,
    MOST_LOCKOUTS, MOST_TOKENS, Provider, TokenRecord,
};
pub use self::acme::{AcmeRecord, IssuedCertificate};
pub use self::agent::{Agent, Claim, Cordon, Drain, HeldDevice};
pub use self::cluster::{Client, MemberRecord, NamespaceRecord, Staged};
pub use self::framework::{
    CALL_PATIENCE, Call, Framework, Isolation, Seat, Talk, TaskWords, WorkloadFailure,
};
pub use self::probation::{DryRun, Foretold, MOST_STRIKES, Probation};
pub use self::service::{AddressPool, ServiceRecord, SubsetRecord};
pub use self::storage::{BlobRecord, MOST_BLOBS, Volume};
pub use self::task::{
    KEPT_FORGOTTEN, KEPT_TRIES_OF_SLOT, MOST_STRANGERS, STEADY, StopOrder, Stranger, Task,
};
