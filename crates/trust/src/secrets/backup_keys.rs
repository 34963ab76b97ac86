//! The keys that a backup can include, encrypted with age for a passphrase or public keys.
//!
//! The plaintext is NUL-separated: the keyring and, if the cluster has a CA, that CA with its key,
//! the CA bundle, the recovery epoch and the signer of binaries.

use std::io::ErrorKind;
use std::path::Path;

use age::{pq, scrypt};
use kelson_model::text::trim_input;

use super::encryption::{AgeKey, decrypt_armored, encrypt_armored};
use super::keyring::Keyring;
use crate::binary_signing::PinnedSigner;
use crate::bundle::CaBundle;
use crate::ca::CertificateAuthority;
use crate::cert_store::TrustDirectory;
use crate::error::TrustError;
use crate::files;
use crate::redacted_string::Secret;

/// Minimum length of a new passphrase, in characters.
const MIN_PASSPHRASE: usize = 12;
/// age's default limit depends on the host's speed, so a slow one could not restore a backup.
const MAX_WORK_FACTOR: u8 = 22;
/// For keys that exist only inside a repository, which stretches the same password. age's default
/// would take a second and up to a gigabyte of the leader for each backup.
const NESTED_WORK_FACTOR: u8 = 10;

/// The key material that a cluster keeps outside its replicated state.
#[derive(Debug)]
pub struct BackupKeys {
    /// The keys that decrypt secrets.
    pub keyring: Keyring,
    /// Absent in a development cluster.
    pub ca: Option<BackupCa>,
}

/// What a member needs to be trusted by a cluster's nodes and users.
#[derive(Debug)]
pub struct BackupCa {
    /// The issuing CA.
    pub authority: CertificateAuthority,
    /// The trusted CAs.
    pub bundle: CaBundle,
    /// The recovery epoch.
    pub epoch: u64,
    /// The signer of upgrade binaries.
    pub signer: Option<PinnedSigner>,
}

impl BackupKeys {
    /// Combines a keyring with the CA in a member's data directory.
    ///
    /// # Errors
    /// The trust directory is unreadable.
    pub fn collect(keyring: Keyring, data_dir: &Path) -> Result<Self, TrustError> {
        let trust = TrustDirectory::new(data_dir);
        let ca = match trust.load()? {
            Some((own, bundle)) => Some(BackupCa {
                authority: trust.load_cas()?.0,
                bundle,
                epoch: own.info().identity.epoch,
                signer: trust.signer()?,
            }),
            None => None,
        };
        Ok(Self { keyring, ca })
    }

    /// Encrypts the keys as an armored age file.
    ///
    /// # Errors
    /// Encryption failed.
    pub fn encrypt(&self, recipients: &BackupRecipients) -> Result<String, TrustError> {
        let mut parts = vec![self.keyring.to_text()];
        if let Some(ca) = &self.ca {
            let signer = ca
                .signer
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default();
            let public = format!("\0{}\0{}\0{signer}", ca.bundle.to_pem(), ca.epoch);
            parts.extend([
                Secret::new("\0"),
                ca.authority.to_pem(),
                Secret::new(public),
            ]);
        }
        let parts: Vec<&[u8]> = parts.iter().map(|it| it.expose().as_bytes()).collect();
        let file = encrypt_armored(recipients.0.iter().map(|it| &**it as _), &parts);
        file.ok_or_else(|| TrustError::creation("the encrypted keys", "age rejects the recipients"))
    }

    /// Decrypts the output of [`Self::encrypt`].
    ///
    /// # Errors
    /// The identity does not match, or the content is invalid.
    pub fn decrypt(file: &[u8], identity: &BackupIdentity) -> Result<Self, TrustError> {
        let unusable = |why| TrustError::unusable("the snapshot's keys", why);
        let invalid = || unusable("their format is unknown");
        let plain = decrypt_armored(identity.0.iter().map(|it| &**it as _), file);
        let plain = plain.map_err(|_| unusable("the passphrase or identity does not match"))?;
        let mut parts = str::from_utf8(&plain).map_err(|_| invalid())?.split('\0');
        let keyring = parts
            .next()
            .and_then(|it| Keyring::from_text(&Secret::new(it)));
        let ca = match *parts.collect::<Vec<_>>() {
            [] => None,
            [authority, bundle, epoch, signer] => Some(BackupCa {
                authority: CertificateAuthority::from_pem(&Secret::new(authority))?,
                bundle: CaBundle::from_pem(bundle)?,
                epoch: epoch.parse().map_err(|_| invalid())?,
                signer: (!signer.is_empty()).then(|| signer.parse()).transpose()?,
            }),
            _ => return Err(invalid()),
        };
        Ok(Self {
            keyring: keyring.ok_or_else(invalid)?,
            ca,
        })
    }
}

/// Who can decrypt a backup's keys.
pub struct BackupRecipients(Vec<Box<dyn age::Recipient + Send + Sync>>);

impl BackupRecipients {
    /// Takes the password of the encrypted repository that will hold the backup.
    ///
    /// # Errors
    /// It is not one long enough line.
    pub fn for_repository(password: &str) -> Result<Self, TrustError> {
        let password = trim_input(password);
        if password.len() < MIN_PASSPHRASE
            || !password.is_ascii()
            || password.contains(['\n', '\r'])
        {
            let why = format!("it must be one line of at least {MIN_PASSPHRASE} ASCII characters");
            return Err(TrustError::unusable(
                "the control plane's password",
                why.as_str(),
            ));
        }
        let mut recipient = scrypt::Recipient::new(password.into());
        recipient.set_work_factor(NESTED_WORK_FACTOR);
        Ok(Self(vec![Box::new(recipient)]))
    }

    /// Parses age public keys.
    ///
    /// # Errors
    /// One is invalid.
    pub fn from_public_keys(keys: &[String]) -> Result<Self, TrustError> {
        let parsed = keys
            .iter()
            .map(|it| Some(Box::new(it.trim().parse::<pq::Recipient>().ok()?) as _));
        let parsed = parsed.collect::<Option<_>>().map(Self);
        let why = "expected age1pq1…, as generated by `age-keygen -pq`";
        parsed.ok_or_else(|| TrustError::unusable("the recipients", why))
    }

    /// Reads a passphrase.
    ///
    /// # Errors
    /// The file is unreadable, or does not hold one long enough line.
    pub fn from_passphrase_file(path: &Path) -> Result<Self, TrustError> {
        let passphrase = read_passphrase(path)?;
        // Accented letters have several encodings, so a retyped passphrase might not match.
        if passphrase.expose().len() < MIN_PASSPHRASE || !passphrase.expose().is_ascii() {
            return Err(bad_file(
                path,
                &format!("a passphrase needs at least {MIN_PASSPHRASE} characters, all ASCII"),
            ));
        }
        Ok(Self(vec![Box::new(scrypt::Recipient::new(
            passphrase.expose().into(),
        ))]))
    }
}

/// What decrypts a backup's keys.
pub struct BackupIdentity(Vec<Box<dyn age::Identity + Send + Sync>>);

impl From<AgeKey> for BackupIdentity {
    fn from(key: AgeKey) -> Self {
        Self(vec![Box::new(key.0)])
    }
}

impl BackupIdentity {
    /// Reads the private keys in the output of `age-keygen`.
    ///
    /// # Errors
    /// The file is unreadable or has no key.
    pub fn from_identity_file(path: &Path) -> Result<Self, TrustError> {
        let mut keys = Self(Vec::new());
        for word in read_text(path)?.expose().split_whitespace() {
            if let Ok(key) = word.parse::<pq::Identity>() {
                keys.0.push(Box::new(key));
            }
        }
        if keys.0.is_empty() {
            return Err(bad_file(
                path,
                "it has no valid AGE-SECRET-KEY-PQ-1… line from `age-keygen -pq`",
            ));
        }
        Ok(keys)
    }

    /// Reads a passphrase.
    ///
    /// # Errors
    /// The file is unreadable or does not hold one line.
    pub fn from_passphrase_file(path: &Path) -> Result<Self, TrustError> {
        let mut key = scrypt::Identity::new(read_passphrase(path)?.expose().into());
        key.set_max_work_factor(MAX_WORK_FACTOR);
        Ok(Self(vec![Box::new(key)]))
    }
}

fn bad_file(path: &Path, why: &str) -> TrustError {
    TrustError::unusable(path.display().to_string(), why)
}

/// Reads a file without its byte order mark and surrounding whitespace, which depend on the editor.
fn read_text(path: &Path) -> Result<Secret, TrustError> {
    let not_text = || bad_file(path, "it is not UTF-8 text; save it as UTF-8");
    match files::read(path).map(Secret::new) {
        Err(TrustError::Io { source, .. }) if source.kind() == ErrorKind::InvalidData => {
            Err(not_text())
        }
        Ok(text) if text.expose().contains('\0') => Err(not_text()),
        text => Ok(Secret::new(trim_input(text?.expose()))),
    }
}

/// Reads a passphrase.
///
/// # Errors
/// The file is unreadable or does not hold one line.
pub fn read_passphrase(path: &Path) -> Result<Secret, TrustError> {
    let text = read_text(path)?;
    if text.expose().is_empty() || text.expose().contains(['\n', '\r']) {
        return Err(bad_file(
            path,
            "it must hold the passphrase as its only line",
        ));
    }
    Ok(text)
}
