//! Mutual TLS between the agents of a cluster.
//!
//! An agent's certificate is only for clients and names no host, so both sides verify it as a
//! client certificate, and then check its subject. Each handshake reads the node's files, and so
//! follows renewals and CA rotations.
//!
//! *Caveats*: an agent that has joined no cluster has no certificate. Its streams are in clear
//! text, like its session with the kernel on loopback.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kelson_model::access::Role;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, ServerConfig, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::cert_store::{KeyedCertificate, TrustDirectory};
use crate::identity::CertificateInfo;
use crate::tls::provider;

/// A connection between two agents.
pub trait AgentStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> AgentStream for T {}

/// Authenticates connections as the agent of a data directory.
#[derive(Debug, Clone)]
pub struct AgentTls(PathBuf);

impl AgentTls {
    /// Reads nothing yet.
    pub fn new(data_dir: &Path) -> Self {
        Self(data_dir.to_owned())
    }

    async fn load(&self) -> io::Result<Option<(KeyedCertificate, Arc<dyn ClientCertVerifier>)>> {
        let directory = TrustDirectory::new(&self.0);
        let loaded = tokio::task::spawn_blocking(move || directory.load()).await?;
        let Some((own, bundle)) = loaded.map_err(io::Error::other)? else {
            return Ok(None);
        };
        let roots = Arc::new(bundle.roots().map_err(io::Error::other)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
        Ok(Some((own, verifier.map_err(io::Error::other)?)))
    }

    /// Accepts a connection from any agent of the cluster.
    ///
    /// # Errors
    /// The handshake fails, or the client is no such agent.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Box<dyn AgentStream>> {
        let Some((own, verifier)) = self.load().await? else {
            return Ok(Box::new(stream));
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .and_then(|it| {
                it.with_client_cert_verifier(verifier)
                    .with_single_cert(own.chain().to_vec(), own.key().to_der())
            })
            .map_err(io::Error::other)?;
        config.send_tls13_tickets = 0;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
        agent_of(stream.get_ref().1.peer_certificates())?;
        Ok(Box::new(stream))
    }

    /// Opens a connection to an agent whose ID `is_expected` accepts.
    ///
    /// # Errors
    /// The handshake fails, or the server is no such agent.
    pub async fn connect(
        &self,
        stream: TcpStream,
        is_expected: impl FnOnce(&str) -> bool,
    ) -> io::Result<Box<dyn AgentStream>> {
        let Some((own, verifier)) = self.load().await? else {
            return Ok(Box::new(stream));
        };
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .and_then(|it| {
                it.dangerous()
                    .with_custom_certificate_verifier(Arc::new(AsClient(verifier)))
                    .with_client_auth_cert(own.chain().to_vec(), own.key().to_der())
            })
            .map_err(io::Error::other)?;
        let name = ServerName::from(stream.peer_addr()?.ip());
        let stream = TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await?;
        let agent = agent_of(stream.get_ref().1.peer_certificates())?;
        match is_expected(&agent) {
            true => Ok(Box::new(stream)),
            false => Err(io::Error::other(format!(
                "{agent} is not the agent at that address"
            ))),
        }
    }
}

/// The ID in a verified chain.
fn agent_of(chain: Option<&[CertificateDer<'_>]>) -> io::Result<String> {
    let info = chain.and_then(|it| CertificateInfo::read(it.first()?).ok());
    let identity = info
        .map(|it| it.identity)
        .filter(|it| it.role == Role::Agent);
    let identity = identity.ok_or_else(|| io::Error::other("its certificate is not an agent's"))?;
    Ok(identity.name)
}

/// Verifies a server's certificate as that of a client.
#[derive(Debug)]
struct AsClient(Arc<dyn ClientCertVerifier>);

impl ServerCertVerifier for AsClient {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.verify_client_cert(end_entity, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::time::WallTime;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{CertificateAuthority, Identity, NODE_CERT_LIFETIME};

    /// Whether a client that expects `agt_1` receives what a server sends.
    async fn is_delivered(server: &Path, client: &Path) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serve = async {
            let mut stream = AgentTls::new(server)
                .accept(listener.accept().await?.0)
                .await?;
            stream.write_all(b"role").await?;
            stream.shutdown().await
        };
        let read = async {
            let (stream, mut text) = (TcpStream::connect(listener.local_addr()?).await?, [0; 4]);
            let mut stream = AgentTls::new(client)
                .connect(stream, |it| it == "agt_1")
                .await?;
            stream.read_exact(&mut text).await?;
            io::Result::Ok(text)
        };
        tokio::join!(serve, read).1.is_ok_and(|it| it == *b"role")
    }

    #[tokio::test]
    async fn only_the_expected_agent_is_believed_and_only_agents_are_served() {
        let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap();
        let now = WallTime(since_epoch.as_secs() * 1000);
        let [ours, other] = [(); 2].map(|()| CertificateAuthority::generate("cls", now).unwrap());
        let node = |issuer: &CertificateAuthority, role, name: &str| {
            let identity = Identity {
                cluster: "cls".to_owned(),
                role,
                name: name.to_owned(),
                epoch: 0,
            };
            let own = issuer
                .issue(&identity, &[], now, NODE_CERT_LIFETIME)
                .unwrap();
            let directory = tempfile::tempdir().unwrap();
            let bundle = ours.bundle().unwrap().with(&issuer.bundle().unwrap());
            TrustDirectory::new(directory.path())
                .save(&own, &bundle.unwrap())
                .unwrap();
            directory
        };
        let (one, two) = (
            node(&ours, Role::Agent, "agt_1"),
            node(&ours, Role::Agent, "agt_2"),
        );
        assert!(is_delivered(one.path(), two.path()).await);
        assert!(!is_delivered(two.path(), one.path()).await);
        for stranger in [
            node(&other, Role::Agent, "agt_1"),
            node(&ours, Role::Admin, "agt_1"),
        ] {
            assert!(!is_delivered(stranger.path(), two.path()).await);
            assert!(!is_delivered(one.path(), stranger.path()).await);
        }
        let uncertified = tempfile::tempdir().unwrap();
        assert!(!is_delivered(uncertified.path(), two.path()).await);
        assert!(is_delivered(uncertified.path(), uncertified.path()).await);
    }
}
