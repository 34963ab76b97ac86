//! The TLS configuration of the HTTP client, from a credentials file.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;

/// Reads a file of credentials with a certificate.
pub(crate) fn tls(credentials: &Path) -> Result<Arc<ClientConfig>> {
    let text =
        fs::read_to_string(credentials).with_context(|| format!("no {}", credentials.display()))?;
    let stored: Value = serde_json::from_str(&text)?;
    let pem = |field: &str| {
        let text = stored.get(field).and_then(Value::as_str);
        text.with_context(|| format!("no {field} in {}", credentials.display()))
    };
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(pem("authorities")?.as_bytes()) {
        roots.add(authority?)?;
    }
    let own = pem("certificate")?.as_bytes();
    let certificate = CertificateDer::from_pem_slice(own)?;
    let key = PrivateKeyDer::from_pem_slice(own)?;
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
