//! The reasons why a secret's value is unavailable.

use kelson_model::secret::{SECRETS_DIRECTORY, SecretName};
use kelson_trust::SecretError;

/// Why a secret's value is unavailable. It never contains any part of the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenSecretError {
    /// This member cannot decrypt the file.
    #[error(transparent)]
    File(#[from] SecretError),
    /// The value should be stored on the members, but this one lacks it.
    #[error("there is no {SECRETS_DIRECTORY}/{0}.value or .command in the member's data folder")]
    NotStored(SecretName),
    /// The file or value is temporarily unavailable.
    #[error("{0}")]
    Unavailable(String),
}

impl OpenSecretError {
    /// Whether a retry may succeed, since keys and values may still arrive.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::File(error) => *error == SecretError::NoKey,
            Self::NotStored(_) | Self::Unavailable(_) => true,
        }
    }
}
