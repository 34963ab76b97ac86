//! The secrets of repositories: their files (`file.rs`), and the keys that open them (`ring.rs`).

mod file;
mod memory;
mod ring;

pub use file::{AgeKey, Plaintext, SecretError, encrypt, kept_in, on_members};
pub use memory::{in_memory, path_of_open};
pub use ring::{Keyring, KeyringFile};
