//! TLS to a server outside the cluster, with an optional private CA and client certificate.

use std::io;
use std::sync::Arc;

use kelson_http_client::HttpStream;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::backend_tls::{system_roots, verifier_for};
use crate::error::TrustError;
use crate::tls::provider;

/// The client settings of TLS 1.2 or 1.3, without ALPN.
pub struct ExternalTls(Arc<ClientConfig>);

impl ExternalTls {
    /// Trusts `ca`, or else the system's CAs. `client` has a certificate chain and its key.
    ///
    /// # Errors
    /// One of them is not valid PEM. The message quotes neither.
    pub fn new(ca: Option<&str>, client: Option<&str>) -> Result<Self, String> {
        let verifier = verifier_for(ca).ok_or("`ca.pem` has no valid PEM certificate")?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|it| it.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let Some(pem) = client.map(str::as_bytes) else {
            return Ok(Self(Arc::new(builder.with_no_client_auth())));
        };
        let chain = CertificateDer::pem_slice_iter(pem).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(pem).ok();
        let config = key.and_then(|key| builder.with_client_auth_cert(chain, key).ok());
        let config =
            config.ok_or("`client.pem` must have a certificate and its unencrypted key")?;
        Ok(Self(Arc::new(config)))
    }

    /// Trusts the system's CAs, which it reads now, and the certificates in `extra_pem`.
    ///
    /// # Errors
    /// The configuration cannot be built, which does not happen in practice.
    pub fn with_system_roots(extra_pem: &[u8]) -> Result<Self, TrustError> {
        let extra = CertificateDer::pem_slice_iter(extra_pem).flatten();
        Self::with_roots(system_roots().into_iter().chain(extra))
    }

    /// Trusts only these CAs.
    ///
    /// # Errors
    /// The configuration cannot be built, which does not happen in practice.
    pub fn with_roots(
        authorities: impl IntoIterator<Item = CertificateDer<'static>>,
    ) -> Result<Self, TrustError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TrustError::creation("TLS", error))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self(Arc::new(config)))
    }

    pub(crate) fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.0)
    }

    /// Performs the handshake. The deadline is the caller's.
    ///
    /// # Errors
    /// It fails, or the certificate is not valid for `host`.
    pub async fn connect(
        &self,
        host: &str,
        stream: Box<dyn HttpStream>,
    ) -> io::Result<Box<dyn HttpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.0));
        Ok(Box::new(connector.connect(name, stream).await?))
    }
}
