//! Encrypted secrets in repositories: their file format (`encryption.rs`) and decryption keys
//! (`keyring.rs`).

mod backup_keys;
mod encryption;
mod keyring;
mod memory;

pub use backup_keys::{BackupCa, BackupIdentity, BackupKeys, BackupRecipients, read_passphrase};
pub use encryption::{AgeKey, Plaintext, SecretError, encrypt, on_members, storage_of};
pub use keyring::{Keyring, KeyringFile};
pub use memory::{in_memory, path_of_open};
