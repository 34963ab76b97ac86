//! A member's keys, certificates and local secrets, and its log of denied requests. None of this is
//! in the Raft log or a snapshot. `api/auth` authenticates and authorizes requests.

pub(crate) mod denial_log;
pub(crate) mod keyring;
pub(crate) mod local_secrets;
pub(crate) mod oidc_keys;
pub(crate) mod secret_error;
pub(crate) mod tenant_limit;
pub(crate) mod trust_store;
