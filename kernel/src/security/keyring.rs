//! This member's keyring for secrets, on disk and in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{Digest, MemberId};
use kelson_model::secret::{KeyView, SecretName};
use kelson_trust::{Keyring, KeyringFile, SecretError, TrustError};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum cached decryption results.
const MAX_CACHED: usize = 10_000;

type DecryptCache = BTreeMap<(SecretName, Digest), Result<(), SecretError>>;

/// This member's keyring and its replication state.
#[derive(Debug)]
pub(crate) struct SecretKeys {
    pub(crate) file: KeyringFile,
    pub(crate) ring: watch::Sender<Arc<Keyring>>,
    /// Held while the ring is changed.
    pub(crate) changing: Mutex<()>,
    /// Which files decrypt with the current keyring.
    pub(crate) decrypt_cache: Mutex<DecryptCache>,
    /// What each member has acknowledged last.
    pub(crate) acknowledged: Mutex<BTreeMap<MemberId, Vec<KeyView>>>,
}

impl SecretKeys {
    /// Loads the keyring from a file.
    pub(crate) fn open(file: KeyringFile) -> Result<Self, TrustError> {
        Ok(Self {
            ring: watch::Sender::new(Arc::new(file.load()?)),
            file,
            changing: Mutex::default(),
            decrypt_cache: Mutex::default(),
            acknowledged: Mutex::default(),
        })
    }

    /// The ring as it is now.
    pub(crate) fn ring(&self) -> Arc<Keyring> {
        Arc::clone(&self.ring.borrow())
    }

    /// Checks that a secret file decrypts. The result is cached, because an invalid commit is
    /// validated repeatedly. Blocks.
    pub(crate) fn check_decrypts(
        &self,
        secret: &SecretName,
        file: &[u8],
    ) -> Result<(), SecretError> {
        let mut decrypt_cache = self.decrypt_cache.lock();
        if decrypt_cache.len() >= MAX_CACHED {
            decrypt_cache.clear();
        }
        let known = decrypt_cache.entry((secret.clone(), Digest::of(file)));
        known
            .or_insert_with(|| self.ring().open(secret, file).map(drop))
            .clone()
    }

    /// Modifies the keyring. Blocks on the disk if it changed.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Keyring)) -> Result<(), TrustError> {
        let _guard = self.changing.lock();
        let before = self.ring();
        let mut ring = Keyring::clone(&before);
        change(&mut ring);
        if ring.keys() != before.keys() {
            self.file.save(&ring)?;
            self.ring.send_replace(Arc::new(ring));
            self.decrypt_cache.lock().clear();
        }
        Ok(())
    }

    pub(crate) fn acknowledged(
        &self,
    ) -> parking_lot::MutexGuard<'_, BTreeMap<MemberId, Vec<KeyView>>> {
        self.acknowledged.lock()
    }
}
