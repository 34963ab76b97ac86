//! Mutual TLS between two processes that exchange one-time certificates over a trusted channel.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};

use crate::key::PrivateKey;
use crate::tls::provider;

const NAME: &str = "peer.kelson.invalid";

/// A key that exists only in memory, with a self-signed certificate. Its operations block.
#[derive(Debug)]
pub struct PeerIdentity {
    key: PrivateKey,
    certificate: CertificateDer<'static>,
}

fn trusting(certificate: &[u8]) -> io::Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate.into()).map_err(io::Error::other)?;
    Ok(Arc::new(roots))
}

impl PeerIdentity {
    /// Generates an identity.
    ///
    /// # Errors
    /// The random source failed.
    pub fn generate() -> io::Result<Self> {
        let key = PrivateKey::generate().map_err(io::Error::other)?;
        let signed = rcgen::CertificateParams::new([NAME.to_owned()])
            .and_then(|it| it.self_signed(&key.pair));
        let certificate = signed.map_err(io::Error::other)?.der().clone();
        Ok(Self { key, certificate })
    }

    /// The certificate to give to the peer, as DER.
    pub fn certificate(&self) -> Vec<u8> {
        self.certificate.to_vec()
    }

    /// Completes a handshake as the server.
    ///
    /// # Errors
    /// The connection failed, or the client lacks the key of `peer`.
    pub fn accept<S: Read + Write>(
        &self,
        mut socket: S,
        peer: &[u8],
    ) -> io::Result<impl Read + Write + use<S>> {
        let clients = WebPkiClientVerifier::builder_with_provider(trusting(peer)?, provider());
        let config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(clients.build().map_err(io::Error::other)?)
            .with_single_cert(vec![self.certificate.clone()], self.key.to_der());
        let mut connection = config
            .and_then(|it| ServerConnection::new(Arc::new(it)))
            .map_err(io::Error::other)?;
        connection.complete_io(&mut socket)?;
        match connection.is_handshaking() {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(StreamOwned::new(connection, socket)),
        }
    }

    /// Completes a handshake as the client.
    ///
    /// # Errors
    /// The connection failed, or the server lacks the key of `peer`.
    pub fn connect<S: Read + Write>(
        &self,
        mut socket: S,
        peer: &[u8],
    ) -> io::Result<impl Read + Write + use<S>> {
        let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_root_certificates(trusting(peer)?)
            .with_client_auth_cert(vec![self.certificate.clone()], self.key.to_der());
        let mut connection = config
            .and_then(|it| ClientConnection::new(Arc::new(it), name))
            .map_err(io::Error::other)?;
        connection.complete_io(&mut socket)?;
        match connection.is_handshaking() {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(StreamOwned::new(connection, socket)),
        }
    }
}
