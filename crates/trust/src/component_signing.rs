//! Signs and verifies the certificates of scheduler components that passed certification.
//!
//! A signed certificate is JSON: the `summary` that `kelson framework certify` prints, its
//! `signer`, and an Ed25519 `signature` of the summary. Signing is deterministic.

use std::path::Path;

use kelson_model::certification::{CertificationRequirement, Level};
use kelson_model::id::Digest;
use rcgen::{KeyPair, PKCS_ED25519};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::TrustError;
use crate::files;
use crate::redacted_string::Secret;

/// A signer's name is this prefix followed by its public key.
pub(crate) const SIGNER_PREFIX: &str = "ed25519:";
/// A domain separator, so that the key's other signatures cannot be mistaken for these.
const PURPOSE: &str = "kelson certificate of a component\n";
/// Maximum size of a certificate.
const MAX_BYTES: usize = 1 << 20;

/// A private key that signs component certificates or binaries. `Debug` shows only its public part.
#[derive(Debug)]
pub struct Signer(Ed25519KeyPair);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Signed {
    summary: Value,
    signer: String,
    signature: String,
}

/// The fields of a summary that verification needs.
#[derive(Deserialize)]
struct Awarded {
    component: Digest,
    level: Option<Level>,
}

impl Signer {
    /// Reads a key: Ed25519 as PKCS #8 in PEM.
    ///
    /// # Errors
    /// The file cannot be read, or holds no such key.
    pub fn read(file: &Path) -> Result<Self, TrustError> {
        let text = Secret::new(files::read(file)?);
        let what = || format!("the key in {}", file.display());
        let block = pem::parse(text.expose()).map_err(|why| TrustError::unusable(what(), why))?;
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(block.contents());
        pair.map(Self)
            .map_err(|_| TrustError::unusable(what(), "it is not an Ed25519 key"))
    }

    /// Like [`Self::read`], but generates a missing key with mode 0600.
    ///
    /// # Errors
    /// The key is invalid or cannot be read or written.
    pub fn read_or_create(file: &Path) -> Result<Self, TrustError> {
        if files::read_if_exists(file)?.map(Secret::new).is_none() {
            let pair = KeyPair::generate_for(&PKCS_ED25519);
            let pair = pair.map_err(|error| TrustError::creation("a key", error))?;
            files::replace(file, Secret::new(pair.serialize_pem()).expose())?;
        }
        Self::read(file)
    }

    /// The signer's name as used in manifests.
    pub fn name(&self) -> String {
        format!(
            "{SIGNER_PREFIX}{}",
            hex::encode(self.0.public_key().as_ref())
        )
    }

    /// Signs a string and returns the signature in hex.
    pub(crate) fn signature(&self, text: &str) -> String {
        hex::encode(self.0.sign(text.as_bytes()).as_ref())
    }

    /// The signed certificate of a summary.
    pub fn sign(&self, summary: Value) -> String {
        let signature = self.signature(&format!("{PURPOSE}{summary}"));
        let signed = Signed {
            summary,
            signer: self.name(),
            signature,
        };
        format!("{:#}\n", serde_json::json!(signed))
    }
}

/// Verifies a component's certificate against a Framework's requirements.
///
/// # Errors
/// A message that explains the mismatch.
pub fn check_certified(
    file: &[u8],
    component: &Digest,
    wanted: &CertificationRequirement,
) -> Result<(), String> {
    let path = &wanted.path;
    let signed = Some(file).filter(|file| file.len() <= MAX_BYTES);
    let signed = signed.and_then(|file| serde_json::from_slice::<Signed>(file).ok());
    let none = || format!("{path} is not a signed certificate");
    let Signed {
        summary,
        signer,
        signature,
    } = signed.ok_or_else(none)?;
    let key = signer.strip_prefix(SIGNER_PREFIX).and_then(unhex::<32>);
    let (key, signature) = key.zip(unhex::<64>(&signature)).ok_or_else(none)?;
    let message = format!("{PURPOSE}{summary}");
    let checked = UnparsedPublicKey::new(&ED25519, key).verify(message.as_bytes(), &signature);
    checked.map_err(|_| format!("{path} was changed after it was signed"))?;
    if !wanted.signers.contains(&signer) {
        return Err(format!(
            "{path} is signed by {signer}, who is not a trusted signer"
        ));
    }
    let awarded = Awarded::deserialize(summary).map_err(|_| none())?;
    if awarded.component != *component {
        return Err(format!(
            "{path} is for another component, {}",
            awarded.component
        ));
    }
    match awarded.level {
        Some(level) if level >= wanted.level => Ok(()),
        Some(level) => Err(format!(
            "{path} awards {level}, but {} is required",
            wanted.level
        )),
        None => Err(format!("{path} awards no level")),
    }
}

pub(crate) fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    hex::decode(text).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn a_certificate_binds_its_component_level_and_signer() {
        let folder = tempfile::tempdir().unwrap();
        let key = |name: &str| Signer::read_or_create(&folder.path().join(name)).unwrap();
        let component = Digest::of(b"birds");
        let wanted = CertificationRequirement {
            level: Level::Beta,
            signers: vec![key("ada").name()],
            path: "c.json".to_owned(),
            digest: None,
        };
        let of = |level: Value| json!({"component": component, "level": level});
        let good = key("ada").sign(of("production".into()));
        assert_eq!(good, key("ada").sign(of("production".into())));
        assert_eq!(
            check_certified(good.as_bytes(), &component, &wanted),
            Ok(())
        );
        let alpha = key("ada").sign(of("alpha".into()));
        let other = json!({"component": Digest::of(b"crows"), "level": "beta"});
        for (file, why) in [
            (alpha.replace("alpha", "beta"), "was changed"),
            (alpha, "awards alpha"),
            (key("ada").sign(of(Value::Null)), "awards no level"),
            (key("ada").sign(other), "another component"),
            (key("bob").sign(of("beta".into())), "not a trusted signer"),
            (of("beta".into()).to_string(), "not a signed certificate"),
            (
                good + &" ".repeat(2 * MAX_BYTES),
                "not a signed certificate",
            ),
        ] {
            let message = check_certified(file.as_bytes(), &component, &wanted).unwrap_err();
            assert!(message.contains(why), "{message}");
        }
    }
}
