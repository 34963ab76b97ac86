//! Secret keys and values on a member.
//!
//! `keyring.rs` replicates the keys, `local_store.rs` reads values that an operator provides, and
//! `decrypt.rs` resolves a secret from either. `api/secrets.rs` authorizes access. None of this is
//! in the log or a snapshot.

mod decrypt;
mod keyring;
mod local_store;

pub use decrypt::OpenSecretError;
pub(crate) use keyring::SecretKeys;
pub use keyring::run_key_sync;
pub(crate) use local_store::LocalSecrets;
