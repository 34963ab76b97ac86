//! Installs and updates one table together with its twin, and decides when it must be rebuilt.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use super::id::TableId;
use super::nft;
use super::transaction::Transaction;
use super::twin::{self, Twin};
use super::watcher::{Integrity, Watcher};
use crate::error::{NetworkError, during};

/// The complete content of a table whose rules are fixed.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) definition: String,
    /// Each with the name of its set.
    pub(crate) elements: BTreeSet<(&'static str, String)>,
}

/// A table that this process owns. Its methods block, and its descriptor becomes readable when any
/// table changes.
#[derive(Debug)]
pub struct Table {
    id: TableId,
    watcher: Watcher,
    /// Whether Kelson has created the namespace, so that no other program manages its firewall.
    is_private: bool,
    twin: Option<Twin>,
    /// Set if the twin is persistent.
    data_dir: Option<PathBuf>,
    /// What [`Self::sync`] has installed; `None` if the table must be rebuilt.
    synced: Option<Contents>,
}

impl Table {
    /// Starts to watch a table in the caller's namespace, and changes nothing yet.
    ///
    /// A table whose absence would let traffic pass survives firewall reloads even after this
    /// process has exited, for as long as its executable and `data_dir` exist.
    ///
    /// # Errors
    /// The caller lacks `CAP_NET_ADMIN`.
    pub fn open(id: TableId, data_dir: &Path) -> Result<Self, NetworkError> {
        let is_private = crate::netns::is_entered();
        Ok(Self {
            id,
            watcher: Watcher::new(id, is_private).map_err(during("watch the nftables rules"))?,
            is_private,
            twin: None,
            data_dir: id.kind.fails_open().then(|| data_dir.to_owned()),
            synced: None,
        })
    }

    /// Deletes a table and its persistent twins, if they exist.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn delete(id: TableId) -> Result<(), NetworkError> {
        Self::delete_orphan(id)?;
        twin::delete_persistent(id, None).map_err(during("delete the copy of a table"))
    }

    /// Deletes another agent's table, but no twin that the agent may just have created.
    pub(crate) fn delete_orphan(id: TableId) -> Result<(), NetworkError> {
        nft::apply(&deletion(id))
    }

    /// Changes another agent's table, which has no twin.
    pub(crate) fn update_orphan(id: TableId, change: &Transaction) -> Result<(), NetworkError> {
        match change.is_empty() {
            true => Ok(()),
            false => nft::apply(&change.render(&id.qualified())),
        }
    }

    /// Replaces the table with a definition from [`super::rules`], and fills it.
    ///
    /// In the host's namespace, all of it is one transaction. Without root, `nft` cannot send more
    /// than about 200 kB at once, so only the first of `contents` accompanies the definition.
    ///
    /// # Errors
    /// `nft` failed, or an outdated twin cannot be deleted.
    pub fn install(
        &mut self,
        definition: &str,
        contents: &[Transaction],
    ) -> Result<(), NetworkError> {
        let first = contents.split_at_checked(1).filter(|_| self.is_private);
        let (first, rest) = first.unwrap_or((contents, &[]));
        let script = |table: &str, flags: &str| {
            let changes = String::from_iter(first.iter().map(|it| it.render(table)));
            format!("table {table} {{ {flags}\n{definition}\n}}\n{changes}")
        };
        self.watcher.read(0);
        nft::apply(&(deletion(self.id) + &script(&self.id.qualified(), "")))?;
        self.watcher.integrity = Integrity::Intact;
        self.watcher.read(1);
        if self.is_private {
            return rest.iter().try_for_each(|it| self.update(it));
        }
        if let Err(error) = self.install_twin(script) {
            tracing::warn!(%error, table = %self.id, "a firewall reload will interrupt this table");
        }
        if self.data_dir.is_some() {
            twin::delete_persistent(self.id, self.twin.as_ref())
                .map_err(during("delete the outdated copy of a table"))?;
        }
        Ok(())
    }

    /// A separate transaction, so that one of the two tables is always at rest.
    fn install_twin(&mut self, script: impl Fn(&str, &str) -> String) -> Result<(), NetworkError> {
        let mut twin = match self
            .twin
            .take()
            .and_then(|mut it| it.is_alive().then_some(it))
        {
            Some(twin) => twin,
            None => Twin::create(self.id, self.data_dir.as_deref())?,
        };
        let table = twin.qualified();
        let script = script(&table, twin::FLAGS);
        twin.run(&format!("delete table {table}\n{script}"))?;
        self.twin = Some(twin);
        // As for the table itself, an overflow by this transaction is no reason to rebuild.
        self.watcher.read(0);
        if self.watcher.integrity == Integrity::Unknown {
            self.watcher.integrity = Integrity::Intact;
        }
        Ok(())
    }

    /// Changes the table and its twin atomically.
    ///
    /// # Errors
    /// `nft` failed, and nothing has changed.
    pub fn update(&mut self, change: &Transaction) -> Result<(), NetworkError> {
        if change.is_empty() {
            return Ok(());
        }
        let script = change.render(&self.id.qualified());
        self.watcher.read(0);
        match &mut self.twin {
            Some(twin) => twin.run(&(script + &change.render(&twin.qualified())))?,
            None => nft::apply(&script)?,
        }
        self.watcher.read(1);
        Ok(())
    }

    /// Brings the table to `wanted`, by changing only elements if it can. Returns whether it has
    /// reverted a change by another program. After an error, the next call rebuilds the table.
    pub(crate) fn sync(&mut self, wanted: Contents) -> Result<bool, NetworkError> {
        let old = self.synced.take();
        let integrity = old.as_ref().map(|_| self.check());
        let old = old.filter(|it| {
            integrity == Some(Integrity::Intact) && it.definition == wanted.definition
        });
        let none = BTreeSet::new();
        let present = old.as_ref().map_or(&none, |it| &it.elements);
        let mut change = Transaction::default();
        for (set, element) in present.difference(&wanted.elements) {
            change.delete_element(set, element);
        }
        for (set, element) in wanted.elements.difference(present) {
            change.add_element(set, element);
        }
        match old {
            Some(_) => self.update(&change)?,
            None => self.install(&wanted.definition, &[change])?,
        }
        self.synced = Some(wanted);
        Ok(integrity == Some(Integrity::Changed))
    }

    /// Returns whether the table is as [`Self::sync`] left it.
    pub(crate) fn is_synced(&mut self) -> bool {
        self.synced.is_some() && self.integrity() == Integrity::Intact
    }

    /// Returns whether the table is intact since [`Self::install`].
    pub fn integrity(&mut self) -> Integrity {
        self.watcher.read(0);
        if self.twin.take_if(|it| !it.is_alive()).is_some() {
            self.watcher.integrity = Integrity::Changed;
        }
        self.watcher.integrity
    }

    /// As [`Self::integrity`], for a caller that rebuilds a table that is not intact: it logs why.
    pub fn check(&mut self) -> Integrity {
        let (integrity, table) = (self.integrity(), self.id);
        match integrity {
            Integrity::Intact => {}
            Integrity::Unknown => tracing::info!(%table, "missed nftables events; rebuilding"),
            Integrity::Changed => tracing::warn!(%table, "restoring a changed nftables table"),
        }
        integrity
    }

    /// Returns whether [`crate::HostPorts`] may have changed since the last call.
    pub fn take_mapping_change(&mut self) -> bool {
        self.watcher.read(0);
        std::mem::take(&mut self.watcher.have_mappings_changed)
    }

    /// Returns whether events that have already been read show drift or changed port mappings.
    #[must_use]
    pub fn needs_attention(&self) -> bool {
        self.watcher.have_mappings_changed || self.watcher.integrity == Integrity::Changed
    }
}

impl AsFd for Table {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.watcher.events.as_fd()
    }
}

/// Adding the table first tolerates its absence.
fn deletion(id: TableId) -> String {
    let table = id.qualified();
    format!("add table {table}\ndelete table {table}\n")
}
