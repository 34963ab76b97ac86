//! The kernel's records of tasks, agents, seats, frameworks, sources and clients.

mod access;
mod acme;
mod agent;
mod backup;
mod cluster;
mod config;
mod framework;
mod node_health;
mod probation;
mod service;
mod storage;
mod task;
mod task_network;
mod transfer;
pub mod upgrade;
mod workload;
mod workload_ca;

pub use self::access::{
    AuditRecord, Grant, GrantKey, JoinedNode, KeySource, LOCKOUT_DURATION, Lockout, MAX_GRANTS,
    MAX_LOCKOUTS, MAX_TOKENS, Provider, TokenRecord, TrustedCas,
};
pub use self::acme::{AcmeRecord, IssuedCertificate, OrderFailure};
pub use self::agent::{Agent, Claim, Cordon, Drain, HeldDevice};
pub use self::backup::{BackupRecord, KnownRepository, RepositoryStatus, SeriesName};
pub use self::cluster::{Client, MemberRecord, NamespaceRecord, Staged};
pub use self::config::{ConfigContent, ConfigRecord};
pub use self::framework::{
    CALL_TIMEOUT, Call, Framework, Isolation, Seat, TaskMailbox, TaskMessageUpdate, WorkloadFailure,
};
pub use self::node_health::{NetworkFault, NodeHealth};
pub use self::probation::{DryRun, MAX_STRIKES, Probation, SeatPrediction};
pub use self::service::{AddressPool, ServiceRecord, SubsetRecord};
pub use self::storage::{BlobRecord, MAX_BLOBS, Volume};
pub use self::task::{
    BACKOFF_RESET_AFTER, MAX_UNKNOWN_TASKS, RETAINED_FORGOTTEN, RETAINED_REFUSED_PER_SLOT,
    StopOrder, Task, UnknownTask,
};
pub use self::task_network::{BlockLease, TaskNetwork};
pub use self::transfer::{SlotKey, Transfer, TransferPart, TransferSource};
pub use self::workload::{EventClass, EventLogId, WorkloadRecord};
pub use self::workload_ca::{SealedCa, WorkloadCa};
