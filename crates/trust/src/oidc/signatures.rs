//! A verify-only jsonwebtoken backend on ring, which avoids a second cryptography library.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::signature as by;

/// The accepted algorithms, which are all asymmetric.
pub(super) const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// Installs this backend. Call it before using jsonwebtoken.
pub(super) fn use_ring() {
    static RING: CryptoProvider = CryptoProvider {
        signer_factory: signer,
        verifier_factory: verifier,
        key_utils: KeyUtils::new_unimplemented(),
    };
    // This fails only if a backend is already installed.
    let _ = RING.install_default();
}

fn signer(_: &Algorithm, _: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    Err(ErrorKind::UnsupportedAlgorithm.into())
}

/// How a signature is checked.
#[derive(Clone, Copy)]
enum Check {
    Rsa(&'static by::RsaParameters),
    Other(&'static dyn by::VerificationAlgorithm),
}

struct Signature {
    algorithm: Algorithm,
    check: Check,
    key: DecodingKey,
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    use AlgorithmFamily::{Ec, Ed, Rsa};
    let (family, check) = match algorithm {
        Algorithm::RS256 => (Rsa, Check::Rsa(&by::RSA_PKCS1_2048_8192_SHA256)),
        Algorithm::RS384 => (Rsa, Check::Rsa(&by::RSA_PKCS1_2048_8192_SHA384)),
        Algorithm::RS512 => (Rsa, Check::Rsa(&by::RSA_PKCS1_2048_8192_SHA512)),
        Algorithm::PS256 => (Rsa, Check::Rsa(&by::RSA_PSS_2048_8192_SHA256)),
        Algorithm::PS384 => (Rsa, Check::Rsa(&by::RSA_PSS_2048_8192_SHA384)),
        Algorithm::PS512 => (Rsa, Check::Rsa(&by::RSA_PSS_2048_8192_SHA512)),
        Algorithm::ES256 => (Ec, Check::Other(&by::ECDSA_P256_SHA256_FIXED)),
        Algorithm::ES384 => (Ec, Check::Other(&by::ECDSA_P384_SHA384_FIXED)),
        Algorithm::EdDSA => (Ed, Check::Other(&by::ED25519)),
        _ => return Err(ErrorKind::UnsupportedAlgorithm.into()),
    };
    if key.family() != family {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(Signature {
        algorithm: *algorithm,
        check,
        key: key.clone(),
    }))
}

impl Verifier<Vec<u8>> for Signature {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Error> {
        let checked = match (self.check, self.key.kind()) {
            (Check::Rsa(parameters), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                by::RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            (Check::Other(algorithm), DecodingKeyKind::SecretOrDer(key)) => {
                by::UnparsedPublicKey::new(algorithm, key).verify(message, signature)
            }
            (Check::Rsa(_), DecodingKeyKind::SecretOrDer(_))
            | (Check::Other(_), DecodingKeyKind::RsaModulusExponent { .. }) => {
                return Err(Error::new());
            }
        };
        checked.map_err(|_| Error::new())
    }
}

impl JwtVerifier for Signature {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
