//! Finds out which secrets a backup depends on, and whether it has their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kelson_model::cluster::CLUSTER;
use kelson_model::id::Digest;
use kelson_model::secret::{SecretName, SecretStorage};

use super::read::{Backup, BackupError, read};

/// The secrets in use in a backup's state.
#[derive(Debug, Default)]
pub struct BackupSecrets {
    /// The backup's encrypted keys, if it has them.
    pub keys: Option<Vec<u8>>,
    /// Secrets that need the cluster's keys.
    pub encrypted: BTreeSet<SecretName>,
    /// Secrets whose values the operator provides on each member. No backup has them.
    pub external: BTreeSet<SecretName>,
    /// Whether it has ACME keys, which need the cluster's keys too.
    pub has_acme: bool,
    /// The entries of the cluster configuration that need them.
    pub config: Vec<String>,
    /// The password of the Cluster's `backup`, unless it is external.
    pub password: Option<BackupPassword>,
}

/// The secret with the password of the control plane's backups.
#[derive(Debug)]
pub struct BackupPassword {
    /// Its name.
    pub name: SecretName,
    /// Its encrypted file.
    pub file: Vec<u8>,
}

/// Reads a whole backup for its secrets.
///
/// # Errors
/// The backup is corrupt, truncated or from a newer version.
pub fn secrets_of_backup(path: &Path) -> Result<BackupSecrets, BackupError> {
    let (mut markers, mut files) = (BTreeSet::new(), BTreeMap::new());
    let Backup { state, keys, .. } = read(path, |blob| {
        let storage = kelson_trust::storage_of(blob);
        if storage == Ok(SecretStorage::OnMembers) {
            markers.insert(Digest::of(blob));
        } else if storage.is_ok() {
            files.insert(Digest::of(blob), blob.to_vec());
        }
        Ok(())
    })?;
    let mut clusters = state
        .backup_repositories()
        .filter(|it| it.0.kind == CLUSTER);
    let password = clusters.find_map(|(key, _)| {
        let secret = state.backup_spec(key, "")?.password?;
        Some(BackupPassword {
            file: files.remove(&secret.digest?)?,
            name: SecretName {
                namespace: key.namespace.clone(),
                name: secret.secret_ref,
            },
        })
    });
    let mut found = BackupSecrets {
        keys,
        password,
        has_acme: !state.acme.is_empty(),
        config: state
            .config
            .iter()
            .filter(|it| !it.1.content.encrypted.is_empty())
            .map(|it| it.0.clone())
            .collect(),
        ..BackupSecrets::default()
    };
    for (name, digest) in state.secrets_in_use() {
        match markers.contains(&digest) {
            true => found.external.insert(name),
            false => found.encrypted.insert(name),
        };
    }
    Ok(found)
}
