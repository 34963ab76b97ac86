//! TLS for public hosts: certificates from any CA, selected by server name (SNI).

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use kelson_http_client::HttpStream;
use kelson_model::time::WallTime;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{Acceptor, ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::error::TrustError;
use crate::tls;

/// Why PEM data cannot be served. No variant repeats the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The chain is missing or malformed.
    #[error("it has no valid PEM certificate")]
    Chain,
    /// The key is missing, malformed or encrypted.
    #[error("it has no unencrypted PEM private key")]
    Key,
    /// The key cannot sign for the certificate.
    #[error("its private key is unsupported or does not match the first certificate")]
    Mismatch,
}

/// A certificate chain with its private key.
#[derive(Debug, Clone)]
pub struct ServerCertificate {
    key: Arc<CertifiedKey>,
    /// The start of its validity.
    pub not_before: WallTime,
    /// The end of its validity.
    pub not_after: WallTime,
}

impl ServerCertificate {
    /// Reads a chain, leaf first, and a PKCS #8, PKCS #1 or SEC 1 key from one PEM document.
    ///
    /// # Errors
    /// A part is missing, or the two do not match.
    pub fn from_pem(pem: &[u8]) -> Result<Self, CertificateError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let chain = chain.map_err(|_| CertificateError::Chain)?;
        let leaf = chain.first().ok_or(CertificateError::Chain)?;
        let [not_before, not_after] = x509_parser::parse_x509_certificate(leaf)
            .map(|(_, leaf)| [leaf.validity().not_before, leaf.validity().not_after])
            .map_err(|_| CertificateError::Chain)?
            .map(|it| {
                WallTime(
                    u64::try_from(it.timestamp())
                        .unwrap_or(0)
                        .saturating_mul(1000),
                )
            });
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| CertificateError::Key)?;
        let key = CertifiedKey::from_der(chain, key, &tls::provider());
        let key = Arc::new(key.map_err(|_| CertificateError::Mismatch)?);
        Ok(Self {
            key,
            not_before,
            not_after,
        })
    }

    /// Whether it is within its validity.
    pub fn is_valid_at(&self, time: WallTime) -> bool {
        (self.not_before..self.not_after).contains(&time)
    }

    /// Whether a client with the CAs of this host accepts it for a name now.
    pub fn is_trusted_for(&self, host: &str) -> bool {
        crate::backend_tls::is_trusted(&self.key.cert, host)
    }

    pub(crate) fn leaf(&self) -> Option<&CertificateDer<'static>> {
        self.key.cert.first()
    }

    /// The DNS names of its leaf.
    pub fn names(&self) -> Vec<String> {
        let leaf = self
            .key
            .cert
            .first()
            .and_then(|it| x509_parser::parse_x509_certificate(it).ok());
        let names = leaf
            .as_ref()
            .and_then(|(_, it)| it.subject_alternative_name().ok()?);
        let mut found = Vec::new();
        for name in names.iter().flat_map(|it| &it.value.general_names) {
            if let x509_parser::extensions::GeneralName::DNSName(name) = name {
                found.push((*name).to_owned());
            }
        }
        found
    }

    /// Whether clients accept it for a host, which may be a wildcard.
    pub fn covers(&self, host: &str) -> bool {
        let name = ServerName::try_from(host.replace('*', "wildcard-match")).ok();
        let leaf = self
            .key
            .cert
            .first()
            .and_then(|it| ParsedCertificate::try_from(it).ok());
        leaf.zip(name)
            .is_some_and(|(leaf, name)| rustls::client::verify_server_name(&leaf, &name).is_ok())
    }
}

/// Accepts TLS 1.2 and 1.3, and offers HTTP/2 and HTTP/1.1.
#[derive(Clone)]
pub struct SniAcceptor(TlsAcceptor);

impl SniAcceptor {
    /// Calls `select` in each handshake with the server name, which is empty without SNI.
    ///
    /// # Errors
    /// The TLS provider lacks a protocol version.
    pub fn new(
        select: impl Fn(&str) -> Option<ServerCertificate> + Send + Sync + 'static,
    ) -> Result<Self, TrustError> {
        let mut config = ServerConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TrustError::creation("TLS", error))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Resolver(select)));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok(Self(Arc::new(config).into()))
    }

    /// Performs the handshake. The deadline is the caller's.
    ///
    /// # Errors
    /// The handshake fails, or the name has no certificate.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Box<dyn HttpStream>> {
        Ok(Box::new(self.0.accept(stream).await?))
    }
}

/// Returns the lower-case server name of a client's first message, which stays unread. It is empty
/// without SNI, or if that message is invalid. The deadline is the caller's.
///
/// # Errors
/// The connection fails.
pub async fn peek_server_name(stream: &TcpStream) -> io::Result<String> {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let length = stream.peek(&mut buffer).await?;
        let name = server_name(buffer.get(..length).unwrap_or_default());
        if name.is_some() || length == 0 || length == buffer.len() {
            return Ok(name.unwrap_or_default());
        }
        // A socket with unread bytes is always readable.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// `None` if the message is incomplete.
fn server_name(mut bytes: &[u8]) -> Option<String> {
    let mut acceptor = Acceptor::default();
    while acceptor.read_tls(&mut bytes).is_ok_and(|it| it > 0) && !bytes.is_empty() {}
    let Ok(accepted) = acceptor.accept() else {
        return Some(String::new());
    };
    accepted.map(|it| {
        let hello = it.client_hello();
        hello.server_name().unwrap_or_default().to_ascii_lowercase()
    })
}

struct Resolver<F>(F);

impl<F> fmt::Debug for Resolver<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

impl<F: Fn(&str) -> Option<ServerCertificate> + Send + Sync> ResolvesServerCert for Resolver<F> {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        (self.0)(hello.server_name().unwrap_or_default()).map(|it| it.key)
    }
}

/// The certificate that an operator has supplied for browsers, if any.
pub(crate) type PublicCertificate = tokio::sync::watch::Sender<Option<ServerCertificate>>;

/// Selects the public certificate for the names that it covers, and otherwise the member's own.
#[derive(Debug)]
pub(crate) struct MemberResolver {
    pub(crate) own: Arc<dyn ResolvesServerCert>,
    pub(crate) public: PublicCertificate,
}

impl ResolvesServerCert for MemberResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let public = self.public.borrow().clone();
        match public.filter(|it| hello.server_name().is_some_and(|name| it.covers(name))) {
            Some(public) => Some(public.key),
            None => self.own.resolve(hello),
        }
    }
}
