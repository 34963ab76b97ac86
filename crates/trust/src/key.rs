//! Private keys and their certificate signing requests.

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::error::TrustError;
use crate::redacted_string::Secret;

/// The P-256 private key of a member, agent, user or CA. `Debug` does not reveal it.
pub struct PrivateKey {
    pub(crate) pair: KeyPair,
}

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PrivateKey(secret)")
    }
}

impl PrivateKey {
    /// Generates a key.
    ///
    /// # Errors
    /// The random source failed.
    pub fn generate() -> Result<Self, TrustError> {
        let pair = KeyPair::generate().map_err(|error| TrustError::creation("a key", error))?;
        Ok(Self { pair })
    }

    /// Parses a PEM key.
    ///
    /// # Errors
    /// The key is malformed or in an unsupported format.
    pub fn from_pem(pem: &Secret) -> Result<Self, TrustError> {
        let pair = KeyPair::from_pem(pem.expose())
            .map_err(|error| TrustError::unusable("the key", error))?;
        Ok(Self { pair })
    }

    /// As PEM.
    pub fn to_pem(&self) -> Secret {
        Secret::new(self.pair.serialize_pem())
    }

    /// Creates a PEM certificate signing request. It only proves possession of the key; the CA
    /// decides the certificate's content.
    ///
    /// # Errors
    /// Signing failed.
    pub fn csr(&self) -> Result<String, TrustError> {
        let failed = |error| TrustError::creation("the certificate request", error);
        let request = CertificateParams::default().serialize_request(&self.pair);
        request.map_err(failed)?.pem().map_err(failed)
    }

    pub(crate) fn to_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.pair.serialize_der()))
    }
}
