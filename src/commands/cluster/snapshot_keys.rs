//! The keys in `kelson snapshot`: including them, decrypting them, and warning without them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_api_client::user;
use kelson_kernel::backup::{BackupPassword, BackupSecrets, secrets_of_backup};
use kelson_model::backup::{BackupKeysAnswer, BackupKeysRequest};
use kelson_model::principal::Principal;
use kelson_model::secret::SecretName;
use kelson_trust::{
    AgeKey, BackupIdentity, BackupKeys, BackupRecipients, KeyringFile, in_memory, path_of_open,
};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, sanitize};
use crate::processes::directory_owner::as_owner;
use crate::processes::kernel::default_seal_file;

/// Maximum number of secrets that a warning names.
const MAX_NAMED: usize = 3;

/// How `save` encrypts the keys.
#[derive(Debug, Args)]
pub(super) struct EncryptFlags {
    /// Encrypt the secret keys and the CA key with the passphrase in this file: one line of at
    /// least 12 ASCII characters [default: the password of the Cluster's `backup`]
    #[arg(long, value_name = "FILE", conflicts_with = "recipient")]
    passphrase_file: Option<PathBuf>,
    /// Encrypt the keys for this public key from `age-keygen -pq`; repeatable
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Omit the keys, so that the snapshot restores no secret
    #[arg(long, conflicts_with_all = ["passphrase_file", "recipient"])]
    pub(super) without_keys: bool,
}

impl EncryptFlags {
    /// Refuses to overwrite the passphrase, which earlier snapshots need too.
    pub(super) fn check_output(&self, output: &Path) -> Result<()> {
        let passphrase = self
            .passphrase_file
            .as_ref()
            .and_then(|it| it.canonicalize().ok());
        if passphrase.is_some() && passphrase == output.canonicalize().ok() {
            let message = format!(
                "{} is the passphrase file; choose another output file",
                output.display()
            );
            return Err(Failure::usage(message).into());
        }
        Ok(())
    }

    /// The recipients, if a flag names any.
    pub(super) fn recipients(&self) -> Result<Option<BackupRecipients>> {
        Ok(match &self.passphrase_file {
            Some(file) => Some(BackupRecipients::from_passphrase_file(file)?),
            None if self.recipient.is_empty() => None,
            None => Some(BackupRecipients::from_public_keys(&self.recipient)?),
        })
    }
}

/// How `restore` and `inspect` decrypt the keys.
#[derive(Debug, Args)]
#[group(id = "decrypt", multiple = false)]
pub(super) struct DecryptFlags {
    /// Decrypt the snapshot's keys with the passphrase in this file
    #[arg(long, value_name = "FILE")]
    pub(super) passphrase_file: Option<PathBuf>,
    /// Decrypt the snapshot's keys with this age identity file
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

impl DecryptFlags {
    /// Decrypts a snapshot's keys, if a flag asks for it.
    pub(super) fn keys(&self, found: &BackupSecrets) -> Result<Option<BackupKeys>> {
        let identity = match (&self.passphrase_file, &self.identity) {
            (Some(file), _) => BackupIdentity::from_passphrase_file(file)?,
            (None, Some(file)) => BackupIdentity::from_identity_file(file)?,
            (None, None) => return Ok(None),
        };
        let file = found.keys.as_ref().ok_or_else(|| {
            Failure::new(Exit::Refused, "this snapshot was saved without keys")
                .with_hint("omit --passphrase-file and --identity")
        })?;
        let keys = BackupKeys::decrypt(file, &identity);
        Ok(Some(keys.map_err(|error| {
            Failure::new(Exit::Refused, error.to_string())
        })?))
    }
}

/// The seal of a member's secret keys.
#[derive(Debug, Args)]
pub(super) struct SealFlag {
    /// Seal of the secret keys in --data-dir [default: ~/.config/kelson/seal]
    #[arg(long, env = "KELSON_SEAL", hide_env_values = true, value_name = "FILE")]
    pub(super) seal: Option<PathBuf>,
}

impl SealFlag {
    pub(super) fn keyring_in(&self, data_dir: &Path) -> Result<KeyringFile> {
        Ok(KeyringFile::new(
            data_dir,
            self.seal.as_deref(),
            default_seal_file().as_deref(),
        )?)
    }

    /// Reads a stopped member's keys.
    pub(super) fn read_keys(&self, data_dir: &Path) -> Result<BackupKeys> {
        let home = kelson_kernel::kernel_dir(data_dir);
        let file = self.keyring_in(&home)?;
        as_owner(&home, || Ok(BackupKeys::collect(file.read()?, &home)?))
    }
}

/// Fetches a running cluster's keys under a one-time key, so that no member sees the passphrase.
pub(super) async fn fetch_keys(context: &Context) -> Result<BackupKeys> {
    let key = AgeKey::generate();
    let request = BackupKeysRequest {
        principal: Principal::new(&user(), "cli"),
        recipient: key.public(),
    };
    let answer: BackupKeysAnswer = context
        .client()
        .await?
        .post_as("/v1/snapshot/keys", &request)
        .await?;
    Ok(BackupKeys::decrypt(answer.file.as_bytes(), &key.into())?)
}

/// The secret that encrypts the keys of a snapshot when no flag does; `None` if it needs no keys.
///
/// # Errors
/// It needs them, and the cluster has no such secret.
pub(super) fn default_password(snapshot: &Path) -> Result<Option<BackupPassword>> {
    let why = match secrets_of_backup(snapshot) {
        Ok(found) => match lost_secrets(&found) {
            Some(lost) if found.password.is_none() => {
                format!("without keys, a snapshot cannot restore secrets ({lost})")
            }
            _ => return Ok(found.password),
        },
        Err(error) => format!("cannot tell whether the snapshot needs the secret keys: {error}"),
    };
    let hint = "pass --passphrase-file or --recipient to encrypt them, or --without-keys";
    Err(Failure::new(Exit::Refused, why).with_hint(hint).into())
}

/// Encrypts the keys with the value of a secret, which they decrypt.
pub(super) fn encrypt_for(keys: &BackupKeys, password: &BackupPassword) -> Result<String> {
    let name = sanitize(&password.name.to_string());
    let encrypted = || {
        let value = keys.keyring.open(&password.name, &password.file)?;
        let file = in_memory(value.expose())?;
        let recipients = BackupRecipients::from_passphrase_file(path_of_open(&file).as_ref())?;
        anyhow::Ok(keys.encrypt(&recipients)?)
    };
    let encrypted = encrypted().with_context(|| {
        format!("cannot encrypt the keys with the secret {name}; pass --passphrase-file")
    })?;
    eprint_line(&format!(
        "the passphrase of the keys is the value of the secret {name}"
    ));
    Ok(encrypted)
}

/// Names what a snapshot cannot restore for lack of keys.
fn lost_secrets(found: &BackupSecrets) -> Option<String> {
    let mut lost = names(&found.encrypted);
    lost.extend(found.has_acme.then(|| "ACME keys".to_owned()));
    lost.extend(found.config.iter().cloned());
    (found.keys.is_none() && !lost.is_empty()).then(|| lost.join(", "))
}

/// Warns of the secrets that a snapshot cannot restore. `remedy` is for missing keys.
pub(super) fn warn_of_lost_secrets(found: &BackupSecrets, remedy: &str) {
    if let Some(lost) = lost_secrets(found) {
        eprint_line(&format!(
            "warning: without keys, this snapshot cannot restore secrets ({lost}); {remedy}"
        ));
    }
    if !found.external.is_empty() {
        let external = names(&found.external).join(", ");
        eprint_line(&format!(
            "warning: no snapshot includes external secrets ({external}); a restored member needs \
             its `secrets` directory"
        ));
    }
}

fn names(secrets: &BTreeSet<SecretName>) -> Vec<String> {
    let named = secrets
        .iter()
        .take(MAX_NAMED)
        .map(|it| sanitize(&it.to_string()));
    let more = secrets.len().saturating_sub(MAX_NAMED);
    named
        .chain((more > 0).then(|| format!("{more} more")))
        .collect()
}
