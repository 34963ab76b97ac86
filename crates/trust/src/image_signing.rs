//! Verifies the signatures that cosign makes with a key pair.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kelson_model::task_security::public_key_body;
use ring::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P384_SHA256_ASN1, ECDSA_P384_SHA384_ASN1,
    RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey, VerificationAlgorithm,
};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The lengths of uncompressed points, in bytes.
const P256_POINT: usize = 65;
const P384_POINT: usize = 97;

/// A public key that signs images: ECDSA with P-256 or P-384, or RSA with PKCS #1 v1.5.
#[derive(Debug, Clone)]
pub struct ImageKey {
    algorithms: Vec<&'static dyn VerificationAlgorithm>,
    key: Vec<u8>,
}

impl ImageKey {
    /// Parses the content of `cosign.pub`. Returns `None` if it is damaged or of another type.
    pub fn parse(pem: &str) -> Option<Self> {
        let der = BASE64_STANDARD.decode(public_key_body(pem)?).ok()?;
        let (_, info) = SubjectPublicKeyInfo::from_der(&der).ok()?;
        let key = info.subject_public_key.data.to_vec();
        let algorithms: Vec<&'static dyn VerificationAlgorithm> = match info.parsed().ok()? {
            PublicKey::EC(_) if key.len() == P256_POINT => vec![&ECDSA_P256_SHA256_ASN1],
            // The hash depends on the version of cosign.
            PublicKey::EC(_) if key.len() == P384_POINT => {
                vec![&ECDSA_P384_SHA384_ASN1, &ECDSA_P384_SHA256_ASN1]
            }
            PublicKey::RSA(_) => vec![&RSA_PKCS1_2048_8192_SHA256],
            _ => return None,
        };
        Some(Self { algorithms, key })
    }

    /// Whether `signature`, in base64, is this key's signature of `message`.
    pub fn has_signed(&self, message: &[u8], signature: &str) -> bool {
        BASE64_STANDARD.decode(signature).is_ok_and(|signature| {
            self.algorithms.iter().any(|algorithm| {
                let key = UnparsedPublicKey::new(*algorithm, &self.key);
                key.verify(message, &signature).is_ok()
            })
        })
    }
}
