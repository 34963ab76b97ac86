//! Opening a secret on a member.

use std::io::Read as _;

use kelson_model::id::Digest;
use kelson_model::secret::{FOLDER, Kept, KeyView, MAX_FILE, SecretName};
use kelson_trust::{Plaintext, SecretError, kept_in};

use crate::kernel::Kernel;
use kelson_kernel_runtime::blocking::blocking;

/// Why a member has no value for a secret. Nothing of one stands in it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unopened {
    /// Its file is not one that this member opens.
    #[error(transparent)]
    File(#[from] SecretError),
    /// Its file says that the members hold it, and this one does not.
    #[error("there is no {FOLDER}/{0}.value or .command in the member's data folder")]
    NotHeld(SecretName),
    /// Its file or its value cannot be had at the moment.
    #[error("{0}")]
    Away(String),
}

impl Unopened {
    /// Whether it may be opened later as it is: keys and values may still be on their way.
    pub fn may_pass(&self) -> bool {
        match self {
            Self::File(error) => *error == SecretError::NoKey,
            Self::NotHeld(_) | Self::Away(_) => true,
        }
    }
}

impl Kernel {
    /// The keys that this member opens secrets with.
    pub fn secret_keys(&self) -> Vec<KeyView> {
        self.keys().ring().keys()
    }

    /// Whether this member could give the value of a secret with this file; no program is run for
    /// that. Blocks.
    ///
    /// # Errors
    /// Why not.
    pub fn check_secret(&self, secret: &SecretName, file: &[u8]) -> Result<(), Unopened> {
        match kept_in(file)? {
            Kept::Encrypted => Ok(self.keys().try_on(secret, file)?),
            Kept::OnMembers => self.held().origin(secret).map(drop),
        }
    }

    /// The value of a secret whose file is this blob.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn open_secret(
        &self,
        secret: &SecretName,
        digest: &Digest,
    ) -> Result<Plaintext, Unopened> {
        self.open_secret_file(secret, self.secret_file(digest).await?)
            .await
    }

    /// The value of a secret whose file need not be stored yet.
    pub(crate) async fn open_secret_file(
        &self,
        secret: &SecretName,
        file: Vec<u8>,
    ) -> Result<Plaintext, Unopened> {
        if kept_in(&file)? == Kept::OnMembers {
            return self.held().read(secret).await;
        }
        let (ring, secret) = (self.keys().ring(), secret.clone());
        let opened = blocking(move || ring.open(&secret, &file)).await;
        Ok(opened.map_err(away)??)
    }

    /// A blob, as far as it can be the file of a secret.
    pub(crate) async fn secret_file(&self, digest: &Digest) -> Result<Vec<u8>, Unopened> {
        let blob = self.open_blob(digest).await.map_err(away)?;
        let read = blocking(move || {
            let mut file = Vec::new();
            let read = blob.take(MAX_FILE as u64 + 1).read_to_end(&mut file);
            read.map(|_| file)
        });
        read.await.map_err(away)?.map_err(away)
    }
}

fn away(error: impl ToString) -> Unopened {
    Unopened::Away(error.to_string())
}
