//! Commands for tokens, roles, lockouts, identity providers, CAs and the audit log.

pub(super) mod acknowledge_ca_rotation;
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
