//! Commands for tokens, roles, lockouts, identity providers, CAs and the audit log.

pub(super) mod acknowledge_ca_rotation;
mod audit_target;
pub(super) mod change_workload_ca;
pub(super) mod create_token;
pub(super) mod grant_role;
pub(super) mod lock_out;
pub(super) mod record_audit;
pub(super) mod record_task_access;
pub(super) mod revoke_role;
pub(super) mod revoke_token;
pub(super) mod rotate_ca;
pub(super) mod set_provider;
pub(super) mod unlock;
pub(super) mod use_token;

pub use self::acknowledge_ca_rotation::AcknowledgeCaRotation;
pub use self::change_workload_ca::ChangeWorkloadCa;
pub use self::create_token::CreateToken;
pub use self::grant_role::GrantRole;
pub use self::lock_out::LockOut;
pub use self::record_audit::RecordAudit;
pub use self::record_task_access::{RecordTaskAccess, TaskTool};
pub use self::revoke_role::RevokeRole;
pub use self::revoke_token::RevokeToken;
pub use self::rotate_ca::RotateCa;
pub use self::set_provider::SetProvider;
pub use self::unlock::Unlock;
pub use self::use_token::UseToken;
