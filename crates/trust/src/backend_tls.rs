//! TLS from the ingress to tasks and authentication services.

use std::io;
use std::sync::{Arc, LazyLock};

use kelson_http_client::HttpStream;
use kelson_model::route_filters::BackendTls;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;

use crate::tls::provider;
use crate::unverified::AcceptAny;

static SYSTEM_ROOTS: LazyLock<Arc<Verifier>> =
    LazyLock::new(|| Arc::new(Verifier::new(system_roots())));

/// Reads the CAs of this host, or `SSL_CERT_FILE`.
pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "cannot read a system CA certificate");
    }
    found.certs
}

/// Whether the CAs of this host accept a chain for a name now.
pub(crate) fn is_trusted(chain: &[CertificateDer<'_>], host: &str) -> bool {
    let parts = chain.split_first().zip(ServerName::try_from(host).ok());
    parts.is_some_and(|((leaf, rest), name)| {
        SYSTEM_ROOTS
            .verify_server_cert(leaf, rest, &name, &[], UnixTime::now())
            .is_ok()
    })
}

/// Verifies against these PEM certificates, or else the system's. `None` if none is valid.
pub(crate) fn verifier_for(ca: Option<&str>) -> Option<Arc<dyn ServerCertVerifier>> {
    let Some(pem) = ca else {
        return Some(Arc::<Verifier>::clone(&SYSTEM_ROOTS));
    };
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let verifier = Some(Verifier::new(parsed.ok()?)).filter(|it| !it.roots.is_empty())?;
    Some(Arc::new(verifier))
}

/// Starts TLS 1.2 or 1.3 with the servers of one name.
#[derive(Clone)]
pub struct BackendConnector {
    name: ServerName<'static>,
    http1: TlsConnector,
    http2: TlsConnector,
}

impl BackendConnector {
    /// Expects certificates for `host`, unless the settings have a server name.
    ///
    /// # Errors
    /// The name or the CA is invalid.
    pub fn new(settings: &BackendTls, host: &str) -> Result<Self, String> {
        let verifier: Arc<dyn ServerCertVerifier> = match &settings.ca {
            _ if settings.insecure_skip_verify => Arc::new(AcceptAny),
            ca => {
                verifier_for(ca.as_deref()).ok_or("`backendTls.ca` has no valid PEM certificate")?
            }
        };
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|it| it.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        let [http1, http2] = ["http/1.1", "h2"].map(|protocol| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.into()];
            TlsConnector::from(Arc::new(config))
        });
        let name = settings.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned()).map_err(|it| format!("{name:?}: {it}"))?;
        Ok(Self { name, http1, http2 })
    }

    /// Performs the handshake. The deadline is the caller's.
    ///
    /// # Errors
    /// It fails, or the certificate is not trusted.
    pub async fn connect(
        &self,
        stream: Box<dyn HttpStream>,
        is_http2: bool,
    ) -> io::Result<Box<dyn HttpStream>> {
        let connector = if is_http2 { &self.http2 } else { &self.http1 };
        Ok(Box::new(
            connector.connect(self.name.clone(), stream).await?,
        ))
    }
}

#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    /// A server may present one of these itself. `openssl req -x509` marks a self-signed
    /// certificate as a CA, which path validation rejects as a leaf.
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(pinned: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pinned.iter().cloned());
        Self {
            roots,
            pinned,
            algorithms: provider().signature_verification_algorithms,
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.pinned.iter().all(|it| **it != **leaf) {
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
