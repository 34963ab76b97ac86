//! Stores the keyring for secrets and replicates it to all members.
//!
//! *Flow:* each member pushes its keyring to those that have not acknowledged it, and merges the
//! ones it receives. *Guarantees:* a keyring is only pushed to a member's address in the log and is
//! never served on request. It is durable before it is used or acknowledged. A member that lost its
//! keyring recovers it, because it pushes an empty one on startup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use kelson_model::id::{Digest, MemberId};
use kelson_model::secret::{KeyView, SecretName};
use kelson_trust::{Keyring, KeyringFile, SecretError, TrustError};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::api::push_keys;
use crate::kernel::Kernel;
use kelson_kernel_raft::Role;
use kelson_kernel_runtime::blocking::blocking;

/// Interval between checks for members that lack keys.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum cached decryption results.
const MAX_CACHED: usize = 10_000;

type DecryptCache = BTreeMap<(SecretName, Digest), Result<(), SecretError>>;

/// This member's keyring and its replication state.
#[derive(Debug)]
pub(crate) struct SecretKeys {
    file: KeyringFile,
    ring: watch::Sender<Arc<Keyring>>,
    /// Held while the ring is changed.
    changing: Mutex<()>,
    /// Which files decrypt with the current keyring.
    decrypt_cache: Mutex<DecryptCache>,
    /// What each member has acknowledged last.
    acknowledged: Mutex<BTreeMap<MemberId, Vec<KeyView>>>,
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
    pub(super) fn check_decrypts(
        &self,
        secret: &SecretName,
        file: &[u8],
    ) -> Result<(), SecretError> {
        let mut decrypt_cache = self
            .decrypt_cache
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if decrypt_cache.len() >= MAX_CACHED {
            decrypt_cache.clear();
        }
        let known = decrypt_cache.entry((secret.clone(), Digest::of(file)));
        known
            .or_insert_with(|| self.ring().open(secret, file).map(drop))
            .clone()
    }

    /// Modifies the keyring. Blocks on the disk if it changed.
    fn change(&self, change: impl FnOnce(&mut Keyring)) -> Result<(), TrustError> {
        let _guard = self.changing.lock();
        let before = self.ring();
        let mut ring = Keyring::clone(&before);
        change(&mut ring);
        if ring.keys() != before.keys() {
            self.file.save(&ring)?;
            self.ring.send_replace(Arc::new(ring));
            self.decrypt_cache
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clear();
        }
        Ok(())
    }

    fn acknowledged(&self) -> std::sync::MutexGuard<'_, BTreeMap<MemberId, Vec<KeyView>>> {
        self.acknowledged
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kernel {
    /// Modifies this member's keyring durably.
    ///
    /// # Errors
    /// It could not be saved, and is unchanged.
    pub(crate) async fn change_keys(
        &self,
        change: impl FnOnce(&mut Keyring) + Send + 'static,
    ) -> Result<(), String> {
        let kernel = self.clone();
        let changed = blocking(move || kernel.keys().change(change)).await;
        let changed = changed.map_err(|error| error.to_string())?;
        changed.map_err(|error| error.to_string())
    }

    /// Merges another member's keyring.
    ///
    /// # Errors
    /// It could not be saved.
    pub(crate) async fn merge_keys(&self, ring: Keyring) -> Result<(), String> {
        let theirs = ring.keys();
        self.change_keys(|own| own.merge(ring)).await?;
        if self.keys().ring().keys() != theirs {
            self.keys().acknowledged().clear();
        }
        Ok(())
    }

    /// Pushes the keyring to members that may lack it. Returns those that did not acknowledge.
    pub(crate) async fn distribute_keys(&self) -> BTreeSet<MemberId> {
        let (state, ring) = (self.state(), self.keys().ring());
        let (own, keys) = (MemberId(self.member().id()), ring.keys());
        let others = state.active_members().filter(|member| member.id != own);
        let lacks = |id| self.keys().acknowledged().get(&id) != Some(&keys);
        let pushes = others.filter(|member| lacks(member.id)).map(|member| {
            let (id, address) = (member.id, member.description.address.clone());
            let (text, keys) = (ring.to_text(), keys.clone());
            async move {
                if !push_keys(self, id.0, &address, "/v1/secrets/ring", &text).await {
                    return Some(id);
                }
                self.keys().acknowledged().insert(id, keys);
                None
            }
        });
        let pushes: Vec<_> = pushes.collect();
        join_all(pushes).await.into_iter().flatten().collect()
    }

    /// Distributes the keyring and returns the members that lack it.
    ///
    /// # Errors
    /// No majority of the voters, excluding `leaving`, holds it.
    pub(crate) async fn ensure_keys_replicated(
        &self,
        leaving: Option<MemberId>,
    ) -> Result<BTreeSet<MemberId>, String> {
        let living: BTreeSet<MemberId> = self.state().active_members().map(|it| it.id).collect();
        // Pushes from a dismissed member are rejected. It distributed its keys before the
        // dismissal.
        let is_dismissed = !living.contains(&MemberId(self.member().id())) && leaving.is_some();
        if is_dismissed || self.keys().ring().keys().is_empty() {
            return Ok(BTreeSet::new());
        }
        let (lacking, members) = (self.distribute_keys().await, self.member().members());
        let voters = members.iter().filter(|one| one.role == Role::Voter);
        let voters = voters.map(|one| MemberId(one.id));
        let voters = voters.filter(|id| Some(*id) != leaving && living.contains(id));
        let (without, with): (Vec<_>, Vec<_>) = voters.partition(|id| lacking.contains(id));
        match without.first().filter(|_| without.len() >= with.len()) {
            Some(first) => Err(format!("{first} has not received the secret keys")),
            None => Ok(lacking),
        }
    }
}

/// Continuously replicates this member's keys to the others.
pub async fn run_key_sync(kernel: Kernel) {
    let mut rings = kernel.keys().ring.subscribe();
    loop {
        kernel.distribute_keys().await;
        tokio::select! {
            _ = rings.changed() => {}
            () = sleep(SYNC_INTERVAL) => {}
        }
    }
}
