//! Resolves a secret's value by decrypting its file or reading the local store.

use std::io::Read as _;

use kelson_model::id::Digest;
use kelson_model::secret::{KeyView, MAX_FILE, SecretName, SecretStorage};
use kelson_trust::{Plaintext, SecretError, storage_of};

use crate::handle::kernel::Kernel;
use crate::security::secret_error::OpenSecretError;
use kelson_kernel_runtime::blocking::blocking;

impl Kernel {
    /// This member's decryption keys.
    pub fn secret_keys(&self) -> Vec<KeyView> {
        self.keys().ring().keys()
    }

    /// Checks that this member could provide a secret's value, without running a command. Blocks.
    ///
    /// # Errors
    /// The file cannot be decrypted, or the local value is missing.
    pub fn check_secret(&self, secret: &SecretName, file: &[u8]) -> Result<(), OpenSecretError> {
        let storage = storage_of(file)?;
        let check = |secret: &SecretName| -> Result<(), OpenSecretError> {
            match storage {
                SecretStorage::Encrypted => Ok(self.keys().check_decrypts(secret, file)?),
                SecretStorage::OnMembers => self.secret_store().origin(secret).map(drop),
            }
        };
        check(secret).or_else(|error| check(&self.shared_secret(secret, error)?))
    }

    /// The secret that a fleet shares under this name, if the error shows that the file is not the
    /// namespace's own. Otherwise returns the error.
    fn shared_secret(
        &self,
        secret: &SecretName,
        error: OpenSecretError,
    ) -> Result<SecretName, OpenSecretError> {
        let is_other = matches!(
            error,
            OpenSecretError::File(SecretError::WrongName) | OpenSecretError::NotStored(_)
        );
        let shared = is_other.then(|| self.state().shared_secret(secret));
        shared.flatten().ok_or(error)
    }

    /// Returns the value of the secret whose file is the blob `digest`.
    ///
    /// # Errors
    /// See [`OpenSecretError`].
    pub async fn open_secret(
        &self,
        secret: &SecretName,
        digest: &Digest,
    ) -> Result<Plaintext, OpenSecretError> {
        self.open_secret_file(secret, self.secret_file(digest).await?)
            .await
    }

    /// The value of a secret whose file need not be stored yet.
    pub(crate) async fn open_secret_file(
        &self,
        secret: &SecretName,
        file: Vec<u8>,
    ) -> Result<Plaintext, OpenSecretError> {
        match self.open_as(secret, file.clone()).await {
            Ok(value) => Ok(value),
            Err(error) => {
                let shared = self.shared_secret(secret, error)?;
                self.open_as(&shared, file).await
            }
        }
    }

    async fn open_as(
        &self,
        secret: &SecretName,
        file: Vec<u8>,
    ) -> Result<Plaintext, OpenSecretError> {
        if storage_of(&file)? == SecretStorage::OnMembers {
            return self.secret_store().read(secret).await;
        }
        let (ring, secret) = (self.keys().ring(), secret.clone());
        let opened = blocking(move || ring.open(&secret, &file)).await;
        Ok(opened.map_err(unavailable)??)
    }

    /// Reads a blob, up to one byte beyond the size limit of a secret file.
    pub(crate) async fn secret_file(&self, digest: &Digest) -> Result<Vec<u8>, OpenSecretError> {
        let blob = self.open_blob(digest).await.map_err(unavailable)?;
        let read = blocking(move || {
            let mut file = Vec::new();
            let read = blob.take(MAX_FILE as u64 + 1).read_to_end(&mut file);
            read.map(|_| file)
        });
        read.await.map_err(unavailable)?.map_err(unavailable)
    }
}

fn unavailable(error: impl ToString) -> OpenSecretError {
    OpenSecretError::Unavailable(error.to_string())
}
