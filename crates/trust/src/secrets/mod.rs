//! Encrypted secrets in repositories: their file format (`file.rs`) and decryption keys
//! (`keyring.rs`).

mod file;
mod keyring;
mod memory;

pub use file::{AgeKey, Plaintext, SecretError, encrypt, on_members, storage_of};
pub use keyring::{Keyring, KeyringFile};
pub use memory::{in_memory, path_of_open};
