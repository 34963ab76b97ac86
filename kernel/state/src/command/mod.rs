//! Commands: every change to the state, one file each, grouped by topic. `dispatch.rs` dispatches
//! them.

mod access;
mod agents;
mod cluster;
mod dispatch;
mod frameworks;
mod routes;
mod sources;
mod storage;
mod tasks;

pub use self::access::acknowledge_ca_rotation::AcknowledgeCaRotation;
pub use self::access::change_workload_ca::ChangeWorkloadCa;
pub use self::access::create_token::CreateToken;
pub use self::access::grant_role::GrantRole;
pub use self::access::lock_out::LockOut;
pub use self::access::record_audit::RecordAudit;
pub use self::access::record_task_access::{RecordTaskAccess, TaskTool};
pub use self::access::revoke_role::RevokeRole;
pub use self::access::revoke_token::RevokeToken;
pub use self::access::rotate_ca::RotateCa;
pub use self::access::set_provider::SetProvider;
pub use self::access::unlock::Unlock;
pub use self::access::use_token::UseToken;
pub use self::agents::agent_state::SetAgentState;
pub use self::agents::batch::{AgentBatch, AgentCommand};
pub use self::agents::node_health::{RecordNodeHealth, SetNetworkFault};
pub use self::agents::process_deadlines::{HealTasks, ProcessAgentDeadlines};
pub use self::agents::record_agent_drift::RecordAgentDrift;
pub use self::agents::record_proxy::RecordProxy;
pub use self::agents::record_unknown_tasks::RecordUnknownTasks;
pub use self::agents::register_agent::RegisterAgent;
pub use self::cluster::admit_member::AdmitMember;
pub use self::cluster::bootstrap::BootstrapCluster;
pub use self::cluster::change_upgrade::ChangeUpgrade;
pub use self::cluster::config::{RecordShipping, SetConfig};
pub use self::cluster::declare_all_lost::DeclareAllLost;
#[cfg(feature = "next")]
pub use self::cluster::note::Note;
pub use self::cluster::record_member::RecordMember;
pub use self::cluster::remove_member::RemoveMember;
pub use self::cluster::set_clock::SetClock;
pub use self::cluster::set_cluster_version::SetClusterVersion;
pub use self::dispatch::Command;
pub use self::frameworks::call_framework::CallFramework;
pub use self::frameworks::commit_turn::CommitTurn;
pub use self::frameworks::end_probation::EndProbation;
pub(crate) use self::frameworks::install_framework::built_in_conflict;
pub use self::frameworks::install_framework::{
    FailFramework, InstallFramework, activation_error, was_rolled_back,
};
pub use self::frameworks::isolate_workload::IsolateWorkload;
pub use self::frameworks::upgrade_framework::UpgradeFramework;
pub use self::routes::record_acme::RecordAcme;
pub use self::routes::record_route_statuses::RecordRouteStatuses;
pub use self::sources::record_alerts::{AlertTransition, RecordAlerts};
pub use self::sources::record_notified::RecordNotified;
pub(crate) use self::sources::set_field::set_at;
pub use self::storage::advance_volumes::AdvanceVolumes;
pub use self::storage::backups::RecordBackups;
pub use self::storage::forget_blobs::ForgetBlobs;
pub use self::storage::record_blobs::RecordBlobs;
pub use self::storage::record_volumes::RecordVolumes;
pub use self::storage::repositories::RecordRepository;
pub use self::tasks::enforce_quota::EnforceQuota;
pub use self::tasks::preempt::Preempt;
pub use self::tasks::record_statuses::RecordStatuses;
pub use self::tasks::record_task_messages::RecordTaskMessages;
pub use self::tasks::scale::{Scale, ScaleChange};
pub use crate::record::TaskMessageUpdate;
pub use crate::upgrade::AdvanceUpgrade;
