//! Finds the files of an instance's secrets, and generates the missing ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use kelson_model::secret::{KeysReport, SECRETS_DIRECTORY, SecretName, SecretStorage, key_id};
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::decode_text;
use kelson_trust::{CertificateAuthority, Plaintext, Secret, encrypt};

use crate::change::Change;
use crate::derived_secret::{DerivedSecret, SecretValues};
use crate::error::{Cause, Error};
use crate::format::{Generator, SecretSpec};
use crate::instance::Instance;
use crate::repository::{Repository, joined};

const RECIPIENTS: &str = "recipients";
const HEAD: &str = "# The public keys for which secrets are encrypted, here and below.\n";

/// A secret that has no file yet, or is rotated.
#[derive(Debug, Clone)]
pub(crate) struct MissingSecret {
    pub(crate) name: SecretName,
    generator: Generator,
    derived: Option<DerivedSecret>,
    /// The file with its previous value.
    replaces: Option<String>,
}

impl MissingSecret {
    pub(crate) fn new(
        instance: &Instance,
        key: &str,
        spec: &SecretSpec,
        replaces: Option<String>,
    ) -> Result<Self, Error> {
        let name = instance.secret(key);
        if replaces.as_deref().is_some_and(|it| !is_encrypted(it)) {
            let message = format!("cannot replace the secret {name}: it is stored on the members");
            return Err(Error::new(Cause::Conflict, message, "change it there"));
        }
        Ok(Self {
            name,
            generator: spec.generate,
            derived: DerivedSecret::new(instance, key, spec)?,
            replaces,
        })
    }

    fn inputs(&self) -> impl Iterator<Item = &SecretName> {
        self.derived.iter().flat_map(DerivedSecret::inputs)
    }

    fn generate(&self, inputs: &SecretValues, now: WallTime) -> Result<Plaintext, Error> {
        let value = match (&self.derived, self.generator) {
            (Some(derived), _) => return derived.render(inputs),
            (None, Generator::Password | Generator::Template | Generator::Bcrypt) => {
                Secret::random::<16>()
            }
            (None, Generator::CertificateAuthority) => {
                CertificateAuthority::generate(&self.name.name, now).map(|it| it.to_pem())
            }
        };
        let value = value.map_err(|error| self.failed(&error))?;
        Plaintext::new(value.expose().as_bytes().to_vec()).map_err(|error| self.failed(&error))
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> Error {
        let message = format!("cannot generate the secret {}: {why}", self.name);
        Error::new(Cause::Unreadable, message, "")
    }
}

/// Whether a secret's file holds its value, and is not a marker.
pub(crate) fn is_encrypted(path: &str) -> bool {
    path.ends_with(SecretStorage::Encrypted.extension())
}

/// An item of [`Change::outdated`].
pub(crate) fn outdated(name: &SecretName, why: &str) -> String {
    format!("the secret {name} would keep its old value: {why}")
}

/// A directory and those above it, down to the root, which is empty.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let above = path
        .rmatch_indices('/')
        .filter_map(|(at, _)| path.get(..at));
    [path].into_iter().chain(above).chain([""])
}

impl Repository {
    /// The file that the manifests of its instances resolve a secret to.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub fn secret_file(&self, secret: &SecretName) -> Result<Option<String>, Error> {
        for directory in ancestors(&self.packages()) {
            for path in SecretStorage::ALL.map(|kept| joined(directory, &secret.path(kept))) {
                if self.read(&path)?.is_some() {
                    return Ok(Some(path));
                }
            }
        }
        Ok(None)
    }
}

/// The nearest `secrets` directory in use, or the one at the root.
fn directory(repository: &Repository) -> Result<String, Error> {
    for directory in ancestors(&repository.packages()).map(|it| joined(it, SECRETS_DIRECTORY)) {
        if !repository.paths_below(&directory)?.is_empty() {
            return Ok(directory);
        }
    }
    Ok(SECRETS_DIRECTORY.to_owned())
}

/// The list of recipients that would apply to a secret, if only the commit has it.
fn deleted_recipients(
    working: &Repository,
    committed: &Repository,
    secret: &SecretName,
) -> Result<Option<String>, Error> {
    for folder in [directory(working)?, directory(committed)?] {
        for namespace in ancestors(secret.namespace.as_str()) {
            let path = joined(&folder, &joined(namespace, RECIPIENTS));
            if working.read(&path)?.is_some() {
                break;
            }
            if committed.read(&path)?.is_some() {
                return Ok(Some(path));
            }
        }
    }
    Ok(None)
}

impl Change {
    /// The secrets that [`Self::generate_secrets`] will add.
    pub fn missing_secrets(&self) -> Vec<SecretName> {
        self.missing.iter().map(|it| it.name.clone()).collect()
    }

    /// The existing secrets that the missing ones are derived from, each with its encrypted file.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub fn secret_inputs(
        &self,
        repository: &Repository,
    ) -> Result<BTreeMap<SecretName, Bytes>, Error> {
        let mut files = BTreeMap::new();
        let inputs = self.missing.iter().flat_map(MissingSecret::inputs);
        for input in inputs.filter(|it| !self.generated.contains(it)) {
            if let Some(path) = repository.secret_file(input)?.filter(|it| is_encrypted(it)) {
                files.extend(repository.read(&path)?.map(|it| (input.clone(), it)));
            }
        }
        Ok(files)
    }

    /// Checks that [`Self::generate_secrets`] would replace no committed file.
    ///
    /// # Errors
    /// A missing secret, or its list of recipients, is committed but not in the working tree.
    pub fn check_deleted_secrets(
        &self,
        working: &Repository,
        committed: &Repository,
    ) -> Result<(), Error> {
        for secret in &self.missing {
            let deleted = match committed.secret_file(&secret.name)? {
                Some(path) if secret.replaces.is_none() => Some(path),
                _ => deleted_recipients(working, committed, &secret.name)?,
            };
            if let Some(path) = deleted {
                let message = format!("{path} is committed, but missing from the working tree");
                let hint = format!(
                    "restore it with `git checkout HEAD -- {path}`, or commit its deletion"
                );
                return Err(Error::new(Cause::Conflict, message, hint));
            }
        }
        Ok(())
    }

    /// Adds the missing secrets, encrypted for the repository's `recipients`. Without that file,
    /// it adds one with the cluster's key.
    ///
    /// `values` holds those [`Self::secret_inputs`] that the caller could decrypt. They are
    /// encrypted again only for the cluster, because any committer can add a recipient. A secret
    /// that lacks an input is reported in [`Self::outdated`] if it exists, and else in the notes.
    ///
    /// # Errors
    /// No key is known, or the cluster could not decrypt the secrets.
    pub fn generate_secrets(
        &mut self,
        repository: &Repository,
        cluster: Option<&KeysReport>,
        mut values: SecretValues,
        now: WallTime,
    ) -> Result<(), Error> {
        for secret in std::mem::take(&mut self.missing) {
            let (directory, name) = (directory(repository)?, &secret.name);
            let (list, keys) = self.recipients(repository, &directory, name, cluster)?;
            let known = cluster.into_iter().flat_map(|it| &it.items);
            let mut usable = known.filter(|it| !it.dropped);
            if cluster.is_some() && !usable.any(|it| keys.iter().any(|key| key_id(key) == it.key)) {
                let message =
                    format!("{list} has no key of this cluster, so it could not decrypt {name}");
                let hint = format!("add one with `kelson secret keys --public >> {list}`");
                return Err(Error::new(Cause::Conflict, message, hint));
            }
            let is_of_cluster = |key: &String| {
                let mut known = cluster.into_iter().flat_map(|it| &it.items);
                known.any(|it| !it.dropped && key_id(key) == it.key)
            };
            let is_usable = |it: &SecretName| {
                values.contains_key(it)
                    && (self.generated.contains(it) || keys.iter().all(is_of_cluster))
            };
            if let Some(input) = secret.inputs().find(|it| !is_usable(it)) {
                let why = format!(
                    "it needs the value of {input}; afterwards, pass that value to `kelson secret \
                     encrypt {} -n {}`",
                    input.name, input.namespace
                );
                match secret.replaces {
                    Some(_) => self.outdated.push(outdated(name, &why)),
                    None => self
                        .notes
                        .push(format!("the secret {name} is not generated: {why}")),
                }
                continue;
            }
            let value = secret.generate(&values, now)?;
            let file = encrypt(name, &value, &keys);
            let file = file.map_err(|it| secret.failed(&format!("{list}: {it}")))?;
            values.insert(name.clone(), value);
            if secret.replaces.is_some() {
                self.notes.push(format!("the secret {name} is replaced"));
            }
            let path = format!(
                "{directory}/{name}.{}",
                SecretStorage::Encrypted.extension()
            );
            self.files
                .insert(secret.replaces.unwrap_or(path), Some(file.into()));
        }
        Ok(())
    }

    /// The path and the keys of the nearest list of recipients.
    fn recipients(
        &mut self,
        repository: &Repository,
        directory: &str,
        secret: &SecretName,
        cluster: Option<&KeysReport>,
    ) -> Result<(String, Vec<String>), Error> {
        for namespace in ancestors(secret.namespace.as_str()) {
            let path = joined(directory, &joined(namespace, RECIPIENTS));
            if let Some(bytes) = repository.read(&path)? {
                let text = decode_text(&bytes).map_err(|error| {
                    Error::new(
                        Cause::Unreadable,
                        format!("cannot read {path}: {error}"),
                        "",
                    )
                })?;
                let lines = text.lines().map(str::trim);
                let keys = lines.filter(|it| !it.is_empty() && !it.starts_with('#'));
                return Ok((path, keys.map(str::to_owned).collect()));
            }
        }
        let path = joined(directory, RECIPIENTS);
        let Some(KeysReport { recipient, .. }) = cluster else {
            let message =
                format!("cannot encrypt the secret {secret} without a cluster's public key");
            let hint = format!(
                "start `kelson dev`, or put the output of `kelson secret keys --public` in {path}"
            );
            return Err(Error::new(Cause::Request, message, hint));
        };
        self.files
            .insert(path.clone(), Some(format!("{HEAD}{recipient}\n").into()));
        Ok((path, vec![recipient.clone()]))
    }
}
