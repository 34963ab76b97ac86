//! Keeps the key of the workload CA in the replicated state, encrypted like a secret.
//!
//! *Guarantees*: the key is in no log, snapshot or backup unencrypted, and every member that has
//! the secret keys can issue certificates.

use kelson_kernel_runtime::blocking::blocking;
use kelson_model::object::Namespace;
use kelson_model::secret::SecretName;
use kelson_state::Reply;
use kelson_state::command::{ChangeWorkloadCa, Command};
use kelson_state::record::SealedCa;
use kelson_trust::{Plaintext, Secret, WorkloadIssuer, encrypt};

use super::secret_keys::secret_recipient;
use crate::handle::kernel::Kernel;
use crate::security::secret_error::OpenSecretError;

/// Generates a CA that is not stored yet.
pub(crate) async fn generate(kernel: &Kernel) -> Result<SealedCa, String> {
    let (certificate, key) = WorkloadIssuer::generate(kernel.wall()).map_err(message)?;
    let key = Plaintext::new(key.expose().as_bytes().to_vec()).map_err(message)?;
    seal(kernel, certificate, key).await
}

async fn seal(kernel: &Kernel, certificate: String, key: Plaintext) -> Result<SealedCa, String> {
    let recipient = secret_recipient(kernel).await?;
    let encrypted = blocking(move || encrypt(&secret_name(), &key, &[recipient])).await;
    Ok(SealedCa {
        certificate,
        encrypted: encrypted.map_err(message)?.map_err(message)?,
    })
}

async fn unseal(kernel: &Kernel, ca: &SealedCa) -> Result<Plaintext, OpenSecretError> {
    let file = ca.encrypted.clone().into_bytes();
    kernel.open_secret_file(&secret_name(), file).await
}

/// Decrypts the key of a CA.
pub(crate) async fn open(kernel: &Kernel, ca: &SealedCa) -> Result<WorkloadIssuer, String> {
    let key = unseal(kernel, ca).await.map_err(message)?;
    let key = Secret::new(key.as_text().unwrap_or_default());
    WorkloadIssuer::from_pem(&ca.certificate, &key).map_err(message)
}

/// Encrypts the stored keys for the newest secret key, so that an older one can be dropped.
pub(crate) async fn reseal(kernel: &Kernel) -> Result<(), String> {
    let Some(stored) = kernel.state().workload_ca.clone() else {
        return Ok(());
    };
    for ca in [Some(&stored.issuer), stored.next.as_ref()] {
        let Some(ca) = ca else { continue };
        let key = match unseal(kernel, ca).await {
            // It is lost already.
            Err(OpenSecretError::File(_)) => continue,
            other => other.map_err(message)?,
        };
        let sealed = seal(kernel, ca.certificate.clone(), key).await?;
        propose(kernel, ChangeWorkloadCa::Reseal(sealed)).await?;
    }
    Ok(())
}

/// Proposes a change as this member.
pub(crate) async fn propose(kernel: &Kernel, change: ChangeWorkloadCa) -> Result<(), String> {
    let command = Command::ChangeWorkloadCa(Box::new(change));
    if let Reply::Refused(refusal) = kernel.propose(command).await.map_err(message)? {
        return Err(refusal.message);
    }
    Ok(())
}

/// Not a valid name, so neither a manifest nor `kelson secret show` can refer to it.
fn secret_name() -> SecretName {
    SecretName {
        namespace: Namespace::default_namespace(),
        name: "kelson.workload-ca".to_owned(),
    }
}

fn message(error: impl ToString) -> String {
    error.to_string()
}
