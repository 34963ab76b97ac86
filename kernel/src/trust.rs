//! What a member of a cluster of several machines believes others by, and certifies them with.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use kelson_model::id::{Digest, Index};
use kelson_trust::{
    Addresses, Authority, CaBundle, ClientTls, ParseAddressError, PinnedSigner, Protocol,
    TrustError, TrustFolder,
};
use tokio::sync::{Mutex, MutexGuard, Notify, watch};
use tonic::transport::Channel;

use kelson_kernel_raft::{DialError, Dialer, Lane, endpoint};

/// The CAs of the cluster and the key of the one that certifies, as this member holds them. Clones
/// are the same one.
#[derive(Debug, Clone)]
pub struct Trust {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// Where the keys are kept.
    folder: TrustFolder,
    address: String,
    held: RwLock<Held>,
    /// The entry that says so; 0: it is as the cluster was founded.
    since: watch::Sender<Index>,
    /// Told of each key that comes.
    keys: Notify,
    /// Held from when a key is kept until the log has answered for it.
    keeping: Mutex<()>,
}

#[derive(Debug)]
struct Held {
    bundle: CaBundle,
    /// The one that certifies.
    authority: Arc<Authority>,
    /// The one that may take its place.
    next: Option<Arc<Authority>>,
}

/// Whom machines have to believe, and be certified by.
#[derive(Debug, Clone)]
pub struct Believed {
    /// The CAs.
    pub bundle: CaBundle,
    /// The fingerprint of the one that certifies.
    pub certifies: Digest,
    /// The entry that says so; 0: it is as the cluster was founded.
    pub since: Index,
}

impl Trust {
    /// Takes what a folder holds, in which it keeps what changes, and the address at which others
    /// reach this member.
    ///
    /// # Errors
    /// The keys of the CAs cannot be read.
    pub fn new(folder: TrustFolder, bundle: CaBundle, address: String) -> Result<Self, TrustError> {
        let (authority, next) = folder.authorities()?;
        let held = Held {
            bundle,
            authority: Arc::new(authority),
            next: next.map(Arc::new),
        };
        let inner = Inner {
            folder,
            address,
            held: RwLock::new(held),
            since: watch::Sender::new(Index(0)),
            keys: Notify::new(),
            keeping: Mutex::default(),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    fn held(&self) -> RwLockReadGuard<'_, Held> {
        let held = self.inner.held.read();
        held.unwrap_or_else(PoisonError::into_inner)
    }

    fn hold(&self) -> RwLockWriteGuard<'_, Held> {
        let held = self.inner.held.write();
        held.unwrap_or_else(PoisonError::into_inner)
    }

    /// Whom the cluster believes, as far as this member has followed.
    pub fn believed(&self) -> Believed {
        // Read first: what is held is never older than it says.
        let since = *self.inner.since.borrow();
        let held = self.held();
        Believed {
            bundle: held.bundle.clone(),
            certifies: held.authority.fingerprint(),
            since,
        }
    }

    /// What certifies.
    pub fn authority(&self) -> Arc<Authority> {
        Arc::clone(&self.held().authority)
    }

    /// The CA with this fingerprint, where its key is held here.
    pub(crate) fn key_of(&self, fingerprint: &Digest) -> Option<Arc<Authority>> {
        let held = self.held();
        let mut all = std::iter::once(&held.authority).chain(&held.next);
        let found = all.find(|authority| authority.fingerprint() == *fingerprint);
        found.cloned()
    }

    /// Whose signature a program needs here.
    pub(crate) fn signer(&self) -> Result<Option<PinnedSigner>, TrustError> {
        self.inner.folder.signer()
    }

    /// Where others reach this member, `host:port`.
    pub fn address(&self) -> &str {
        &self.inner.address
    }

    /// Sees the entry about the CAs that this member has followed last; 0: none.
    pub fn watch(&self) -> watch::Receiver<Index> {
        self.inner.since.subscribe()
    }

    /// Waits until a key has come since this was asked last.
    pub(crate) async fn key_has_come(&self) {
        self.inner.keys.notified().await;
    }

    /// Waits until no key is kept that the log does not know of yet: another one would take its
    /// place, and nobody would have the key of a CA that the log names.
    pub(crate) async fn keeping(&self) -> MutexGuard<'_, ()> {
        self.inner.keeping.lock().await
    }

    /// Keeps the key of a CA that may come to certify; see [`Trust::keeping`].
    ///
    /// # Errors
    /// It cannot be written.
    pub(crate) fn keep_next(&self, next: Authority) -> Result<(), TrustError> {
        let mut held = self.hold();
        self.inner.folder.save_next_authority(&next)?;
        held.next = Some(Arc::new(next));
        drop(held);
        self.inner.keys.notify_one();
        Ok(())
    }

    /// Believes these CAs, of which `certifies` certifies from now on; its key is held here.
    ///
    /// # Errors
    /// The key cannot be written.
    pub(crate) fn follow(
        &self,
        bundle: CaBundle,
        certifies: &Digest,
        since: Index,
    ) -> Result<(), TrustError> {
        let mut held = self.hold();
        let next = held.next.clone();
        if let Some(next) = next.filter(|next| next.fingerprint() == *certifies) {
            self.inner.folder.save_authority(&next)?;
            held.authority = next;
            held.next = None;
        }
        held.bundle = bundle;
        drop(held);
        self.inner.since.send_replace(since);
        Ok(())
    }
}

/// Reaches other members over TLS: each address has to be answered by the member that is meant.
#[derive(Debug, Clone)]
pub struct SecureDialer {
    tls: ClientTls,
}

impl SecureDialer {
    /// Shows who this member is by `tls`, and believes whom it believes.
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
            Lane::Urgent | Lane::Bulk => Protocol::Log,
            Lane::Api => Protocol::Http2,
        };
        let tls = self.tls.clone();
        let dialer = kelson_trust::Dialer::secure_to(&name, addresses, tls, protocol);
        Ok(endpoint("http", address)?.connect_with_connector_lazy(dialer))
    }
}
