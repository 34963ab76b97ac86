//! Encodes and parses PEM certificate chains.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::error::TrustError;

/// Maximum certificates in a chain.
const MAX_CHAIN: usize = 4;

/// One certificate as PEM.
pub(crate) fn to_pem(der: &[u8]) -> String {
    pem::encode(&pem::Pem::new("CERTIFICATE", der))
}

/// Parses a chain, leaf first.
pub(crate) fn from_pem(text: &str) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    let unusable = |why: String| TrustError::unusable("the certificate", why);
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|error| unusable(error.to_string()))?;
    if chain.is_empty() || chain.len() > MAX_CHAIN {
        return Err(unusable(format!("it has {} parts", chain.len())));
    }
    Ok(chain)
}
