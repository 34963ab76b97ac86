//! Authentication and access control of API requests. The rules themselves are in
//! `kelson_state::authz`.

pub(crate) mod access_control;
pub(crate) mod authentication;
pub(crate) mod origin_check;
pub(crate) mod read_audit;
pub(crate) mod revocation;
