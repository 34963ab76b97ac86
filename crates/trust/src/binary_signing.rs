//! Signs and verifies Kelson binaries for self-upgrade.

use std::fmt;
use std::str::FromStr;

use kelson_model::cluster::{ProgramName, SignedProgram};
use kelson_model::time::WallTime;
use ring::signature::{ED25519, UnparsedPublicKey};

use crate::component_signing::{SIGNER_PREFIX, Signer, unhex};
use crate::error::TrustError;

/// The public key, `ed25519:…`, that must have signed any binary that a node accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedSigner([u8; 32]);

/// The message to sign. The first line provides domain separation. The version is last because it
/// is the only free-form field.
fn signed_message(name: &ProgramName, size: u64, at: WallTime) -> String {
    let ProgramName { version, digest } = name;
    format!("kelson program\n{digest}\n{size}\n{}\n{version}", at.0)
}

impl Signer {
    /// Signs a binary's version, digest and size with a timestamp.
    pub fn sign_binary(&self, name: ProgramName, size: u64, now: WallTime) -> SignedProgram {
        SignedProgram {
            signature: self.signature(&signed_message(&name, size, now)),
            name,
            size,
            signed_at: now,
        }
    }
}

impl PinnedSigner {
    /// Verifies a binary's signature.
    ///
    /// # Errors
    /// This signer did not sign it.
    pub fn check(&self, binary: &SignedProgram) -> Result<(), String> {
        let message = signed_message(&binary.name, binary.size, binary.signed_at);
        let key = UnparsedPublicKey::new(&ED25519, self.0);
        let signature = unhex::<64>(&binary.signature);
        let checked = signature.and_then(|it| key.verify(message.as_bytes(), &it).ok());
        checked.ok_or_else(|| format!("it is not signed by the pinned signer {self}"))
    }
}

impl fmt::Display for PinnedSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SIGNER_PREFIX}{}", hex::encode(self.0))
    }
}

impl FromStr for PinnedSigner {
    type Err = TrustError;

    fn from_str(text: &str) -> Result<Self, TrustError> {
        let key = text
            .trim()
            .strip_prefix(SIGNER_PREFIX)
            .and_then(unhex::<32>);
        let wanted = "it is not ed25519: and 64 hex digits, as `kelson cluster key` prints it";
        key.map(Self)
            .ok_or_else(|| TrustError::unusable("the binary signer", wanted))
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::Digest;

    use super::*;

    #[test]
    fn a_signature_binds_its_signer_file_version_and_time() {
        let folder = tempfile::tempdir().unwrap();
        let key = |name: &str| Signer::read_or_create(&folder.path().join(name)).unwrap();
        let pinned: PinnedSigner = key("ada").name().parse().unwrap();
        let name = ProgramName {
            version: "1.0.0".to_owned(),
            digest: Digest::of(b"kelson"),
        };
        let good = key("ada").sign_binary(name.clone(), 6, WallTime(7));
        assert_eq!(pinned.check(&good), Ok(()));
        let changes: [fn(&mut SignedProgram); 5] = [
            |it| it.name.version = "9.0.0".to_owned(),
            |it| it.name.digest = Digest::of(b"other"),
            |it| it.size = 7,
            |it| it.signed_at = WallTime(8),
            |it| it.signature.clear(),
        ];
        for change in changes {
            let mut changed = good.clone();
            change(&mut changed);
            assert!(pinned.check(&changed).is_err(), "{changed:?}");
        }
        let foreign = key("bob").sign_binary(name, 6, WallTime(7));
        assert!(pinned.check(&foreign).is_err());
    }
}
