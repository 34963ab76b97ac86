//! Trust: the cluster's own CA, certificates, tokens and credentials, and the connections that rest
//! on them.
//!
//! This room decides whom a machine believes and how it shows who it is: what a certificate says
//! (`identity.rs`, `authority.rs`), what a token is (`token.rs`), what lies in files (`keyed.rs`,
//! `credentials.rs`), which connections come about (`tls.rs`, `entrance.rs`, `listener.rs`,
//! `dialer.rs`). What the tokens of an identity provider say is read in `provider/`, and the
//! signatures of webhooks are made in `shared.rs`; `secrets/` has those of repositories and their
//! keys. It never decides what somebody may do, keeps no list of tokens and makes no cryptography
//! of its own: keys, signatures and handshakes are those of rcgen, rustls, ring and age. Read
//! `identity.rs` first, then `authority.rs`, then `tls.rs`.

mod acme;
mod addresses;
mod authority;
mod beginnings;
mod bundle;
mod chain;
mod connection;
mod credentials;
mod dialer;
mod entrance;
mod error;
mod files;
mod identity;
mod key;
mod keyed;
mod listener;
mod programs;
mod provider;
mod secret;
mod secrets;
mod server_certificate;
mod shared;
mod signer;
mod strangers;
mod tls;
mod token;
mod unverified;

pub use acme::{AcmeAccount, AcmeError};
pub use addresses::{Address, Addresses, ParseAddressError};
pub use authority::{Authority, MACHINE_LIFE, MAX_HOSTS, MAX_REQUEST, PERSON_LIFE, key_of_request};
pub use bundle::CaBundle;
pub use connection::Connection;
pub use credentials::{Credentials, Proof};
pub use dialer::{DialError, Dialer};
pub use entrance::Entrance;
pub use error::TrustError;
pub use identity::{Certified, Identity, member_host};
pub use kelson_http::{HttpClient, HttpError, HttpStream};
pub use key::PrivateKey;
pub use keyed::{KeyedCertificate, TrustFolder, is_due};
pub use listener::{Limits, Listener, Peer, PlainOutsideError};
pub use programs::PinnedSigner;
pub use provider::{
    Answer, BadToken, Call, CallError, Expected, FetchError, Fetcher, Provided, ProviderKeys,
};
pub use secret::Secret;
pub use secrets::{
    AgeKey, Keyring, KeyringFile, Plaintext, SecretError, encrypt, in_memory, kept_in, on_members,
    path_of_open,
};
pub use server_certificate::{CertificateError, ServerCertificate, SniAcceptor};
pub use signer::{Signer, check_certified};
pub use strangers::{Place, Strangers};
pub use tls::{ClientTls, Protocol, ServerTls, explain, install_tls_provider, is_rejection};
pub use token::{ParseTokenError, Token, hash_of, is_same_hash};
pub use unverified::connect_unverified;
