//! A member's trusted CAs and CA keys, and the TLS dialer for connections between members.

use std::sync::Arc;

use kelson_model::id::{Digest, Index};
use kelson_trust::{
    Addresses, CaBundle, CertificateAuthority, ClientTls, ParseAddressError, PinnedSigner,
    Protocol, TrustDirectory, TrustError,
};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Mutex, MutexGuard, Notify, watch};
use tonic::transport::Channel;

use kelson_kernel_raft::{DialError, Dialer, Lane, endpoint};

/// A shared handle to this member's CA bundle and the issuing CA's key.
#[derive(Debug, Clone)]
pub struct MemberTrust {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// Where the keys are kept.
    directory: TrustDirectory,
    address: String,
    cas: RwLock<CaSet>,
    epoch: u64,
    /// The log index of this CA set, or 0 if unchanged since bootstrap.
    since: watch::Sender<Index>,
    /// Notified when a CA key arrives.
    keys: Notify,
    /// Held from storing a key until the proposal that announces it is answered.
    rotation: Mutex<()>,
}

#[derive(Debug)]
struct CaSet {
    bundle: CaBundle,
    /// The issuing CA.
    authority: Arc<CertificateAuthority>,
    /// Its successor during a rotation.
    next: Option<Arc<CertificateAuthority>>,
}

/// The CAs that nodes must trust, and the one that must issue their certificates.
#[derive(Debug, Clone)]
pub struct TrustedCas {
    /// The CAs.
    pub bundle: CaBundle,
    /// The fingerprint of the issuing CA.
    pub issuer: Digest,
    /// The log index of this CA set, or 0 if unchanged since bootstrap.
    pub since: Index,
}

impl MemberTrust {
    /// Loads the CA keys from `directory`, which also stores later changes. `address` is this
    /// member's advertised address.
    ///
    /// # Errors
    /// The CA keys cannot be read.
    pub fn new(
        directory: TrustDirectory,
        bundle: CaBundle,
        address: String,
    ) -> Result<Self, TrustError> {
        let (authority, next) = directory.load_cas()?;
        let cas = CaSet {
            bundle,
            authority: Arc::new(authority),
            next: next.map(Arc::new),
        };
        let inner = Inner {
            epoch: directory
                .load()?
                .map_or(0, |(own, _)| own.info().identity.epoch),
            directory,
            address,
            cas: RwLock::new(cas),
            since: watch::Sender::new(Index(0)),
            keys: Notify::new(),
            rotation: Mutex::default(),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    fn read_cas(&self) -> RwLockReadGuard<'_, CaSet> {
        self.inner.cas.read()
    }

    fn write_cas(&self) -> RwLockWriteGuard<'_, CaSet> {
        self.inner.cas.write()
    }

    /// The CAs that this member currently trusts.
    pub fn trusted_cas(&self) -> TrustedCas {
        // Read the index first, so that the bundle is never older than it.
        let since = *self.inner.since.borrow();
        let cas = self.read_cas();
        TrustedCas {
            bundle: cas.bundle.clone(),
            issuer: cas.authority.fingerprint(),
            since,
        }
    }

    /// The CA that issues certificates.
    pub fn issuing_ca(&self) -> Arc<CertificateAuthority> {
        Arc::clone(&self.read_cas().authority)
    }

    /// The CA with this fingerprint, where its key is held here.
    pub(crate) fn ca_with_key(&self, fingerprint: &Digest) -> Option<Arc<CertificateAuthority>> {
        let cas = self.read_cas();
        let mut all = std::iter::once(&cas.authority).chain(&cas.next);
        let found = all.find(|authority| authority.fingerprint() == *fingerprint);
        found.cloned()
    }

    /// The pinned signer of release binaries, if any.
    pub(crate) fn signer(&self) -> Result<Option<PinnedSigner>, TrustError> {
        self.inner.directory.signer()
    }

    /// This member's recovery epoch, which joining members inherit.
    pub(crate) fn epoch(&self) -> u64 {
        self.inner.epoch
    }

    /// Where others reach this member, `host:port`.
    pub fn address(&self) -> &str {
        &self.inner.address
    }

    /// Watches the index of the last CA change that this member adopted, or 0.
    pub fn watch(&self) -> watch::Receiver<Index> {
        self.inner.since.subscribe()
    }

    /// Waits for a key, unless one has arrived since the previous call.
    pub(crate) async fn key_received(&self) {
        self.inner.keys.notified().await;
    }

    /// Waits until no stored key is waiting for its log entry. Otherwise a second key could
    /// overwrite it, and the log would name a CA whose key no member has.
    pub(crate) async fn lock_rotation(&self) -> MutexGuard<'_, ()> {
        self.inner.rotation.lock().await
    }

    /// Stores the next CA's key; see [`Self::lock_rotation`].
    ///
    /// # Errors
    /// The key cannot be written.
    pub(crate) fn store_next_ca(&self, next: CertificateAuthority) -> Result<(), TrustError> {
        let mut cas = self.write_cas();
        self.inner.directory.save_next_ca(&next)?;
        cas.next = Some(Arc::new(next));
        drop(cas);
        self.inner.keys.notify_one();
        Ok(())
    }

    /// Trusts `bundle` and switches to `issuer`, whose key this member must hold.
    ///
    /// # Errors
    /// The key cannot be written.
    pub(crate) fn set_trusted(
        &self,
        bundle: CaBundle,
        issuer: &Digest,
        since: Index,
    ) -> Result<(), TrustError> {
        let mut cas = self.write_cas();
        let next = cas.next.clone();
        if let Some(next) = next.filter(|next| next.fingerprint() == *issuer) {
            self.inner.directory.save_ca(&next)?;
            cas.authority = next;
            cas.next = None;
        }
        cas.bundle = bundle;
        drop(cas);
        self.inner.since.send_replace(since);
        Ok(())
    }
}

/// Connects to other members over TLS and verifies that the peer is the intended member.
#[derive(Debug, Clone)]
pub struct SecureDialer {
    tls: ClientTls,
}

impl SecureDialer {
    /// Uses the client certificate and trusted CAs of `tls`.
    pub fn new(tls: ClientTls) -> Self {
        Self { tls }
    }
}

impl Dialer for SecureDialer {
    fn dial(&self, member: u64, address: &str, lane: Lane) -> Result<Channel, DialError> {
        let addresses: Addresses =
            address
                .parse()
                .map_err(|error: ParseAddressError| DialError {
                    address: address.to_owned(),
                    reason: error.to_string(),
                })?;
        let name = format!("mbr_{member}");
        let protocol = match lane {
            Lane::Urgent | Lane::Bulk => Protocol::Raft,
            Lane::Api => Protocol::Http2,
        };
        let tls = self.tls.clone();
        let dialer = kelson_trust::Dialer::secure_to(&name, addresses, tls, protocol);
        Ok(endpoint("http", address)?.connect_with_connector_lazy(dialer))
    }
}
