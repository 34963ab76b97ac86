//! TLS 1.3 configurations for members and their clients.

use std::sync::Arc;

use kelson_model::id::Digest;
use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, ServerConfig, SignatureScheme};
use tokio::sync::watch;

use crate::bundle::CaBundle;
use crate::cert_store::KeyedCertificate;
use crate::epoch::EpochFence;
use crate::error::TrustError;
use crate::identity::member_host;
use crate::server_certificate::{MemberResolver, PublicCertificate, ServerCertificate};

/// The application protocol, negotiated with ALPN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, for gRPC.
    Http2,
    /// HTTP/2 between members, for Raft only.
    Raft,
}

impl Protocol {
    pub(crate) fn name(self) -> Vec<u8> {
        match self {
            Self::Http1 => b"http/1.1".to_vec(),
            Self::Http2 => b"h2".to_vec(),
            Self::Raft => b"kelson-log".to_vec(),
        }
    }
}

/// A member's server certificate and trusted client CAs.
///
/// Clones share the configuration, and a replacement applies from the next handshake.
#[derive(Debug, Clone)]
pub struct ServerTls {
    settings: watch::Sender<ServerSettings>,
    public: PublicCertificate,
    /// This member's own epoch.
    epoch: u64,
    fence: EpochFence,
}

/// The current configuration.
#[derive(Debug)]
struct ServerSettings {
    config: Arc<ServerConfig>,
    /// The names of the trusted CAs.
    trusted: Vec<Vec<u8>>,
}

impl ServerSettings {
    fn new(
        identity: &KeyedCertificate,
        bundle: &CaBundle,
        public: &PublicCertificate,
    ) -> Result<Self, TrustError> {
        Ok(Self {
            config: Arc::new(server_config(identity, bundle, public)?),
            trusted: bundle.names(),
        })
    }
}

impl ServerTls {
    /// Serves as `identity` and trusts client certificates from `bundle`. They are optional, and
    /// the API decides what a client without one may do.
    ///
    /// # Errors
    /// The certificates are unusable for TLS.
    pub fn new(identity: &KeyedCertificate, bundle: &CaBundle) -> Result<Self, TrustError> {
        let public = PublicCertificate::new(None);
        let settings = watch::Sender::new(ServerSettings::new(identity, bundle, &public)?);
        let epoch = identity.info().identity.epoch;
        Ok(Self {
            settings,
            public,
            epoch,
            fence: EpochFence::new(epoch),
        })
    }

    /// The highest epoch of this member and of those that have connected to it.
    pub fn fence(&self) -> &EpochFence {
        &self.fence
    }

    /// Records another member's epoch, and returns whether it is this member's.
    pub(crate) fn admits_epoch(&self, epoch: u64) -> bool {
        self.fence.raise(epoch);
        epoch == self.epoch
    }

    /// Serves `certificate` to clients whose server name (SNI) it covers. Nodes and the CLI send no
    /// server name, so they keep getting the member's own certificate.
    pub fn set_public_certificate(&self, certificate: ServerCertificate) {
        self.public.send_replace(Some(certificate));
    }

    /// Replaces the certificate and bundle for new handshakes. Open connections last until their
    /// client certificate expires or its CA is removed.
    ///
    /// # Errors
    /// See [`ServerTls::new`]. Nothing changes on failure.
    pub fn replace(
        &self,
        identity: &KeyedCertificate,
        bundle: &CaBundle,
    ) -> Result<(), TrustError> {
        self.settings
            .send_replace(ServerSettings::new(identity, bundle, &self.public)?);
        Ok(())
    }

    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.settings.borrow().config)
    }

    /// Waits until the named CA is no longer trusted.
    pub(crate) fn ca_removed(&self, name: Vec<u8>) -> impl Future<Output = ()> + Send + use<> {
        let mut settings = self.settings.subscribe();
        async move {
            let is_gone = |settings: &ServerSettings| !settings.trusted.contains(&name);
            if settings.wait_for(is_gone).await.is_err() {
                // The server configuration was dropped.
                std::future::pending().await
            }
        }
    }
}

/// A client's trusted CAs and optional certificate. Clones share the configuration.
#[derive(Debug, Clone)]
pub struct ClientTls {
    current: Arc<RwLock<(Arc<ClientConfig>, ServerName<'static>)>>,
    protocol: Protocol,
    fence: EpochFence,
}

impl ClientTls {
    /// Trusts only members of the cluster of `bundle`, and presents `identity` if given.
    ///
    /// # Errors
    /// The certificates are unusable for TLS.
    pub fn new(
        bundle: &CaBundle,
        identity: Option<&KeyedCertificate>,
        protocol: Protocol,
    ) -> Result<Self, TrustError> {
        Ok(Self {
            current: Arc::new(RwLock::new(client_config(bundle, identity, protocol)?)),
            protocol,
            fence: EpochFence::new(identity.map_or(0, |it| it.info().identity.epoch)),
        })
    }

    /// Trusts only members whose CA has this fingerprint, and presents no certificate. For clients
    /// that have only a token.
    ///
    /// # Errors
    /// The TLS configuration cannot be built, which does not happen in practice.
    pub fn pinned(authority: &Digest, protocol: Protocol) -> Result<Self, TrustError> {
        let provider = provider();
        let verifier = PinnedVerifier {
            authority: authority.clone(),
            algorithms: provider.signature_verification_algorithms,
            provider: Arc::clone(&provider),
        };
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| TrustError::creation("TLS", error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        // The verifier derives the real name from the CA.
        let host = host_of("any")?;
        Ok(Self {
            current: Arc::new(RwLock::new((
                Arc::new(with_client_defaults(config, protocol)),
                host,
            ))),
            protocol,
            fence: EpochFence::default(),
        })
    }

    /// Replaces the bundle and certificate for new connections.
    ///
    /// # Errors
    /// See [`ClientTls::new`]. Nothing changes on failure.
    pub fn replace(
        &self,
        bundle: &CaBundle,
        identity: Option<&KeyedCertificate>,
    ) -> Result<(), TrustError> {
        let next = client_config(bundle, identity, self.protocol)?;
        *self.current.write() = next;
        Ok(())
    }

    /// The lowest epoch that this client accepts from a member.
    pub fn fence(&self) -> &EpochFence {
        &self.fence
    }

    pub(crate) fn current(&self) -> (Arc<ClientConfig>, ServerName<'static>) {
        let current = self.current.read();
        current.clone()
    }
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn server_config(
    identity: &KeyedCertificate,
    bundle: &CaBundle,
    public: &PublicCertificate,
) -> Result<ServerConfig, TrustError> {
    let unusable = |error: String| TrustError::unusable("the certificate of this member", error);
    let roots = Arc::new(bundle.roots()?);
    let clients = WebPkiClientVerifier::builder_with_provider(roots, provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| TrustError::unusable("the CA bundle", error))?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| unusable(error.to_string()))?
        .with_client_cert_verifier(clients)
        // Send the whole chain, because a joining node has only the CA's fingerprint.
        .with_single_cert(identity.chain().to_vec(), identity.key().to_der())
        .map_err(|error| unusable(error.to_string()))?;
    config.cert_resolver = Arc::new(MemberResolver {
        own: Arc::clone(&config.cert_resolver),
        public: public.clone(),
    });
    config.alpn_protocols = [Protocol::Http2, Protocol::Http1, Protocol::Raft]
        .map(Protocol::name)
        .to_vec();
    // Disable resumption, so that a client that is no longer trusted cannot return with a ticket.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client_config(
    bundle: &CaBundle,
    identity: Option<&KeyedCertificate>,
    protocol: Protocol,
) -> Result<(Arc<ClientConfig>, ServerName<'static>), TrustError> {
    let unusable = |error: rustls::Error| TrustError::unusable("the certificate", error);
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(unusable)?
        .with_root_certificates(bundle.roots()?);
    let config = match identity {
        Some(identity) => {
            let own = identity.chain().iter().take(1).cloned().collect();
            config
                .with_client_auth_cert(own, identity.key().to_der())
                .map_err(unusable)?
        }
        None => config.with_no_client_auth(),
    };
    let host = host_of(bundle.cluster())?;
    Ok((Arc::new(with_client_defaults(config, protocol)), host))
}

fn with_client_defaults(mut config: ClientConfig, protocol: Protocol) -> ClientConfig {
    config.alpn_protocols = vec![protocol.name()];
    config.enable_sni = false;
    config.resumption = rustls::client::Resumption::disabled();
    config
}

fn host_of(cluster: &str) -> Result<ServerName<'static>, TrustError> {
    ServerName::try_from(member_host(cluster))
        .map_err(|error| TrustError::unusable("the name of the cluster", error))
}

/// Accepts a server whose chain contains the pinned CA and a member certificate issued by it.
#[derive(Debug)]
struct PinnedVerifier {
    authority: Digest,
    algorithms: WebPkiSupportedAlgorithms,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let general = |why: &dyn ToString| rustls::Error::General(why.to_string());
        let is_pinned = |der: &&CertificateDer<'_>| Digest::of(der) == self.authority;
        let authority = intermediates
            .iter()
            .find(is_pinned)
            .ok_or_else(|| general(&"its CA is not the one that the token names"))?;
        let bundle =
            CaBundle::new(vec![authority.clone().into_owned()]).map_err(|error| general(&error))?;
        let roots = Arc::new(bundle.roots().map_err(|error| general(&error))?);
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&self.provider))
                .build()
                .map_err(|error| general(&error))?;
        let host = host_of(bundle.cluster()).map_err(|error| general(&error))?;
        verifier.verify_server_cert(end_entity, &[], &host, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General(
            "TLS 1.2 is not supported".to_owned(),
        ))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether TLS rejected a certificate or the protocol, on either side, so that a retry is useless.
/// A connection that was closed, reset or timed out is not a rejection: the peer is unavailable.
pub fn is_rejection(error: &std::io::Error) -> bool {
    use rustls::{AlertDescription as Alert, Error};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        None | Some(Error::AlertReceived(Alert::CloseNotify | Alert::UserCanceled)) => false,
        Some(_) => true,
    }
}

/// Explains a failed handshake to the user.
pub fn explain(error: &std::io::Error) -> String {
    use rustls::{AlertDescription as Alert, CertificateError as Bad, Error};
    let found = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    let Some(found) = found else {
        return error.to_string();
    };
    let message = match found {
        Error::InvalidCertificate(Bad::UnknownIssuer) => {
            "its certificate is not from the CA of this cluster"
        }
        Error::InvalidCertificate(Bad::Expired | Bad::ExpiredContext { .. }) => {
            "its certificate has expired, or this machine's clock is wrong"
        }
        Error::InvalidCertificate(Bad::NotValidYet | Bad::NotValidYetContext { .. }) => {
            "its certificate is not valid yet: this machine's clock is behind"
        }
        Error::InvalidCertificate(
            Bad::NotValidForName
            | Bad::NotValidForNameContext { .. }
            | Bad::InvalidPurpose
            | Bad::InvalidPurposeContext { .. },
        ) => "its certificate is not that of a member of this cluster",
        Error::InvalidMessage(_) => "it does not speak TLS",
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError | Alert::BadCertificate) => {
            "it does not trust this certificate, which is from another cluster"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "this certificate has expired, or the clock of the kernel's machine is wrong"
        }
        Error::General(why) => why,
        other => return other.to_string(),
    };
    message.to_owned()
}
