//! Commands: every change to the state, one file each, grouped by topic. `catalogue.rs` dispatches
//! them.

mod access;
mod agents;
mod catalogue;
mod cluster;
mod frameworks;
mod routes;
mod sources;
mod storage;
mod tasks;

pub use self::access::create_token::CreateToken;
pub use self::access::follow_authorities::FollowAuthorities;
pub use self::access::grant_role::GrantRole;
pub use self::access::lock_out::LockOut;
pub use self::access::record_audit::RecordDeed;
pub use self::access::record_task_access::{RecordTaskAccess, TaskTool};
pub use self::access::replace_authority::ReplaceAuthority;
pub use self::access::revoke_role::RevokeRole;
pub use self::access::revoke_token::RevokeToken;
pub use self::access::set_provider::SetProvider;
pub use self::access::unlock::LetIn;
pub use self::access::use_token::UseToken;
pub use self::agents::agent_state::SetAgentState;
pub use self::agents::batch::{OfAgent, Together};
pub use self::agents::record_agent_drift::RecordAgentDrift;
pub use self::agents::record_proxy::RecordProxy;
pub use self::agents::record_unknown_tasks::RecordStrangers;
pub use self::agents::register_agent::RegisterAgent;
pub use self::agents::settle_agents::SettleAgents;
pub use self::catalogue::Command;
pub use self::cluster::admit_member::AdmitMember;
pub use self::cluster::bootstrap::FoundCluster;
pub use self::cluster::change_upgrade::ChangeUpgrade;
pub use self::cluster::dismiss_member::DismissMember;
#[cfg(feature = "next")]
pub use self::cluster::note::Note;
pub use self::cluster::record_member::RecordMember;
pub use self::cluster::set_clock::SetClock;
pub use self::cluster::set_cluster_version::SetClusterVersion;
pub use self::frameworks::call_framework::CallFramework;
pub use self::frameworks::commit_turn::CommitTurn;
pub use self::frameworks::end_probation::EndProbation;
pub(crate) use self::frameworks::install_framework::place_objection;
pub use self::frameworks::install_framework::{
    FailFramework, InstallFramework, framework_objection, has_gone_back,
};
pub use self::frameworks::isolate_workload::IsolateWorkload;
pub use self::frameworks::upgrade_framework::UpgradeFramework;
pub use self::routes::record_acme::RecordAcme;
pub use self::routes::record_route_statuses::RecordRouteStatuses;
pub use self::sources::record_notified::RecordTold;
pub(crate) use self::sources::set_field::set_at;
pub use self::storage::forget_blobs::ForgetBlobs;
pub use self::storage::record_blobs::RecordBlobs;
pub use self::storage::record_volumes::RecordVolumes;
pub use self::tasks::enforce_limit::EnforceLimit;
pub use self::tasks::preempt::Preempt;
pub use self::tasks::record_statuses::RecordStatuses;
pub use self::tasks::record_task_messages::RecordWords;
pub use crate::record::TaskWords;
pub use crate::upgrade::AdvanceUpgrade;
