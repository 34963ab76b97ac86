//! Connections of the HTTP client: in plain, or as whoever a file of credentials lets in.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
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

/// A connection to whoever serves.
pub(crate) enum Connection {
    Plain(TcpStream),
    Secure(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Connection {
    /// Speaks TLS over a connection to this address, which the certificate of the server names.
    pub(crate) fn secure(
        stream: TcpStream,
        address: IpAddr,
        tls: &Arc<ClientConfig>,
    ) -> io::Result<Self> {
        let session = ClientConnection::new(Arc::clone(tls), ServerName::from(address));
        let session = session.map_err(io::Error::other)?;
        Ok(Self::Secure(Box::new(StreamOwned::new(session, stream))))
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Secure(stream) => stream.get_ref(),
        }
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Secure(stream) => stream.read(buffer),
        }
    }
}

impl Write for Connection {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(buffer),
            Self::Secure(stream) => stream.write(buffer),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Secure(stream) => stream.flush(),
        }
    }
}
