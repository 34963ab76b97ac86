//! Finds the files of an instance's secrets, and generates the missing ones.

use std::collections::BTreeMap;

use kelson_model::secret::{KeysReport, SECRETS_DIRECTORY, SecretName, SecretStorage, key_id};
use kelson_model::time::WallTime;
use kelson_trust::{CertificateAuthority, Plaintext, Secret, encrypt};

use crate::change::Change;
use crate::error::{Cause, Error};
use crate::format::{Generator, SecretSpec};
use crate::instance::Instance;
use crate::options::fill;
use crate::repository::{Repository, joined};

const RECIPIENTS: &str = "recipients";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";
const HEAD: &str = "# The public keys for which secrets are encrypted, here and below.\n";

/// A secret that has no file yet, or is rotated.
#[derive(Debug, Clone)]
pub(crate) struct MissingSecret {
    pub(crate) name: SecretName,
    generator: Generator,
    /// Its template, in which only `$(secrets.KEY)` is left.
    template: String,
    key: String,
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
        let encrypted = SecretStorage::Encrypted.extension();
        if replaces.as_ref().is_some_and(|it| !it.ends_with(encrypted)) {
            let message = format!("cannot replace the secret {name}: it is stored on the members");
            return Err(Error::new(Cause::Conflict, message, "change it there"));
        }
        let zone = Vec::from_iter(instance.namespace.as_str().rsplit('/')).join(".");
        let template = spec.template.as_deref().unwrap_or_default();
        Ok(Self {
            name,
            generator: spec.generate,
            template: fill(&template.replace("$(zone)", &zone), &instance.values()?),
            key: key.to_owned(),
            replaces,
        })
    }
}

/// A directory and those above it, down to the root, which is empty.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let above = path
        .rmatch_indices('/')
        .filter_map(|(at, _)| path.get(..at));
    [path].into_iter().chain(above).chain([""])
}

/// The file that the manifests of an instance resolve a secret to.
pub(crate) fn file_of(
    repository: &Repository,
    secret: &SecretName,
) -> Result<Option<String>, Error> {
    for directory in ancestors(&repository.packages()) {
        for path in SecretStorage::ALL.map(|kept| joined(directory, &secret.path(kept))) {
            if repository.read(&path)?.is_some() {
                return Ok(Some(path));
            }
        }
    }
    Ok(None)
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

/// `inputs` holds the latest value of each key. An instance's templates follow its other secrets.
fn generate(
    secret: &MissingSecret,
    inputs: &mut BTreeMap<String, Secret>,
    now: WallTime,
) -> Result<Plaintext, String> {
    let value = match secret.generator {
        Generator::Password => Secret::random::<16>(),
        Generator::CertificateAuthority => {
            CertificateAuthority::generate(&secret.name.name, now).map(|it| it.to_pem())
        }
        Generator::Template => {
            let mut text = secret.template.clone();
            for (key, value) in &*inputs {
                // A CA's key follows its certificate.
                let public = value.expose().split_inclusive(CERTIFICATE_END).next();
                text = text.replace(&format!("$(secrets.{key})"), public.unwrap_or_default());
            }
            Ok(Secret::new(text))
        }
    };
    let value = value.map_err(|error| error.to_string())?;
    let plaintext = Plaintext::new(value.expose().as_bytes().to_vec());
    inputs.insert(secret.key.clone(), value);
    plaintext.map_err(|error| error.to_string())
}

impl Change {
    /// The secrets that [`Self::generate_secrets`] will add.
    pub fn missing_secrets(&self) -> Vec<SecretName> {
        self.missing.iter().map(|it| it.name.clone()).collect()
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
            let deleted = match file_of(committed, &secret.name)? {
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
    /// # Errors
    /// No key is known, or the cluster could not decrypt the secrets.
    pub fn generate_secrets(
        &mut self,
        repository: &Repository,
        cluster: Option<&KeysReport>,
        now: WallTime,
    ) -> Result<(), Error> {
        let mut inputs = BTreeMap::new();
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
            let failed = |why: String| {
                Error::new(
                    Cause::Unreadable,
                    format!("cannot generate the secret {name}: {why}"),
                    "",
                )
            };
            let value = generate(&secret, &mut inputs, now).map_err(failed)?;
            let file =
                encrypt(name, &value, &keys).map_err(|it| failed(format!("{list}: {it}")))?;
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
                let text = String::from_utf8_lossy(&bytes);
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
