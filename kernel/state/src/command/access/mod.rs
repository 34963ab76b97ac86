//! Commands for tokens, roles, lockouts, identity providers, CAs and the audit log.

pub(super) mod create_token;
pub(super) mod follow_authorities;
pub(super) mod grant_role;
pub(super) mod lock_out;
pub(super) mod record_audit;
pub(super) mod record_task_access;
pub(super) mod replace_authority;
pub(super) mod revoke_role;
pub(super) mod revoke_token;
pub(super) mod set_provider;
pub(super) mod unlock;
pub(super) mod use_token;
