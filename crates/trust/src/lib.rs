//! The cluster's CA, certificates, tokens, credentials and TLS connections.
//!
//! This crate authenticates peers. It defines certificates (`identity.rs`, `ca.rs`), tokens
//! (`token.rs`), their files (`cert_store.rs`, `credentials_file.rs`) and connections (`tls.rs`,
//! `acceptor.rs`, `listener.rs`, `dialer.rs`). `oidc/` verifies an identity provider's tokens,
//! `outbound/` is the HTTP client for outside services, `hmac_signing.rs` signs webhooks, and
//! `secrets/` encrypts secrets in repositories. It does not authorize or store a list of tokens.
//! Cryptography comes from rcgen, rustls, ring and age, except for the password hashes of
//! `htpasswd.rs`. Read `identity.rs` first, then `ca.rs` and `tls.rs`.

mod acceptor;
mod acme;
mod addresses;
mod agent_tls;
mod backend_tls;
mod binary_signing;
mod bundle;
mod ca;
mod cert_store;
mod chain;
mod component_signing;
mod connection;
mod connection_limit;
mod credentials_file;
mod dialer;
mod epoch;
mod error;
mod external_tls;
mod files;
mod github_app;
mod handshakes;
mod hmac_signing;
mod htpasswd;
mod identity;
mod image_signing;
mod key;
mod listener;
mod oidc;
mod outbound;
mod peer_tls;
mod redacted_string;
mod secrets;
mod server_certificate;
mod tls;
mod token;
mod unverified;
mod workload_ca;

pub use acceptor::PortAcceptor;
pub use acme::{AcmeAccount, AcmeError, RenewalWindow};
pub use addresses::{Address, Addresses, ParseAddressError};
pub use agent_tls::{AgentStream, AgentTls};
pub use backend_tls::BackendConnector;
pub use binary_signing::PinnedSigner;
pub use bundle::CaBundle;
pub use ca::{
    CertificateAuthority, MAX_CSR_BYTES, MAX_HOSTS, NODE_CERT_LIFETIME, USER_CERT_LIFETIME,
    csr_key_digest,
};
pub use cert_store::{KeyedCertificate, TrustDirectory, needs_renewal};
pub use component_signing::{Signer, check_certified};
pub use connection::Connection;
pub use connection_limit::{ConnectionLimiter, ConnectionPermit};
pub use credentials_file::{ClientAuth, Credentials};
pub use dialer::{DialError, Dialer};
pub use epoch::{EpochFence, next_epoch};
pub use error::TrustError;
pub use external_tls::ExternalTls;
pub use github_app::github_app_jwt;
pub use htpasswd::{Htpasswd, HtpasswdError};
pub use identity::{CertificateInfo, Identity, member_host};
pub use image_signing::ImageKey;
pub use kelson_http_client::{HttpClient, HttpError, HttpStream};
pub use key::PrivateKey;
pub use listener::{Listener, ListenerLimits, Peer, TlsRequiredError};
pub use oidc::{ExpectedClaims, FetchError, OidcIdentity, OidcTokenError, ProviderKeys};
pub use outbound::{
    AwsSigner, Fetcher, OutboundError, OutboundRequest, OutboundResponse, Proxies, Redactor,
    is_loopback_url, outbound_client, parse_headers, read_up_to, retry_after, root_cause,
};
pub use peer_tls::PeerIdentity;
pub use redacted_string::Secret;
pub use secrets::{
    AgeKey, BackupCa, BackupIdentity, BackupKeys, BackupRecipients, Keyring, KeyringFile,
    Plaintext, SecretError, encrypt, in_memory, on_members, path_of_open, read_passphrase,
    storage_of,
};
pub use server_certificate::{CertificateError, ServerCertificate, SniAcceptor, peek_server_name};
pub use tls::{ClientTls, Protocol, ServerTls, explain, is_rejection};
pub use token::{ParseTokenError, Token, hash_of, is_same_hash};
pub use unverified::connect_unverified;
pub use workload_ca::WorkloadIssuer;
