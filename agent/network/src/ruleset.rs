//! Changes one nftables table, and detects changes by other programs.
//!
//! Linux announces each transaction before it returns. So any transaction on the table beyond the
//! owner's is drift, and detecting it never lists the table. In the host's namespace, the table has
//! a twin (`twin.rs`). Packets pass both, so applying a rule twice must do no harm.

use std::io::{self, Read as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use netlink_packet_core::NLM_F_DUMP;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::Socket;

use crate::error::{NetworkError, during};
use crate::firewall;
use crate::nfnetlink::{self, Attributes, DATAGRAM, Family, Message};
use crate::twin::{self, Twin};

const NFTABLES_GROUP: u32 = 1 << 6;
const GET_TABLE: u16 = 0xa01;
const END_OF_TRANSACTION: u16 = 0xa0f;
/// The attribute that names the table, in every kind of object.
pub(crate) const TABLE: u16 = 1;

/// Whether rules or routes are as their owner left them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Integrity {
    /// They are.
    Intact,
    /// Notifications were lost.
    Unknown,
    /// Another program changed them.
    Changed,
}

/// A table, by default of the `ip` family. Its descriptor becomes readable when any table changes.
#[derive(Debug)]
pub struct Ruleset {
    table: String,
    family: Family,
    events: Socket,
    /// Whether Kelson has created the namespace, so that no other program manages its firewall.
    is_private: bool,
    twin: Option<Twin>,
    /// Set if the twin is persistent.
    data_dir: Option<PathBuf>,
    integrity: Integrity,
    /// Whether the transaction that is being read has been counted.
    is_counted: bool,
    have_mappings_changed: bool,
}

impl Ruleset {
    /// Starts to watch a table, and queues up to `backlog` bytes of notifications.
    ///
    /// # Errors
    /// The caller lacks `CAP_NET_ADMIN`.
    pub fn watch(table: &str, backlog: usize) -> Result<Self, NetworkError> {
        let subscribe = || {
            let socket = nfnetlink::open()?;
            rustix::net::bind(&socket, &SocketAddrNetlink::new(0, NFTABLES_GROUP))?;
            // Root of a user namespace cannot exceed the host's limit.
            set_socket_recv_buffer_size_force(&socket, backlog)
                .or_else(|_| socket.set_recv_buffer_size(backlog))?;
            socket.set_nonblocking(true)?;
            io::Result::Ok(socket)
        };
        Ok(Self {
            table: table.to_owned(),
            family: Family::Ip,
            events: subscribe().map_err(during("watch the nftables rules"))?,
            integrity: Integrity::Intact,
            is_private: crate::netns::is_entered(),
            twin: None,
            data_dir: None,
            is_counted: false,
            have_mappings_changed: false,
        })
    }

    /// Keeps the rules through firewall reloads after this process has exited, for as long as its
    /// executable and `data_dir` exist. For tables whose absence would let traffic pass.
    #[must_use]
    pub fn persistent(mut self, data_dir: &Path) -> Self {
        self.data_dir = Some(data_dir.to_owned());
        self
    }

    pub(crate) fn in_family(mut self, family: Family) -> Self {
        self.family = family;
        self
    }

    /// Deletes a table of the `ip` family, if it exists.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn delete(table: &str) -> Result<(), NetworkError> {
        Self::delete_in(Family::Ip, table)
    }

    pub(crate) fn delete_in(family: Family, table: &str) -> Result<(), NetworkError> {
        firewall::apply(&deletion(family, table))?;
        twin::delete_persistent(family, table, None).map_err(during("delete the copy of a table"))
    }

    /// Deletes the table and runs a script that defines it, in one transaction.
    ///
    /// # Errors
    /// `nft` failed, and nothing has changed; or an outdated twin cannot be deleted.
    pub fn replace(&mut self, script: &str) -> Result<(), NetworkError> {
        self.read_events(0);
        firewall::apply(&(deletion(self.family, &self.table) + script))?;
        self.integrity = Integrity::Intact;
        self.read_events(1);
        if !self.is_private
            && let Err(error) = self.replace_twin(script)
        {
            tracing::warn!(%error, table = self.table, "a firewall reload will interrupt this table");
        }
        if !self.is_private && self.data_dir.is_some() {
            twin::delete_persistent(self.family, &self.table, self.twin.as_ref())
                .map_err(during("delete the outdated copy of a table"))?;
        }
        Ok(())
    }

    /// A separate transaction, so that one of the two tables is always at rest.
    fn replace_twin(&mut self, script: &str) -> Result<(), NetworkError> {
        self.twin.take_if(|it| !it.is_alive());
        let mut twin = self.twin.take().map_or_else(
            || Twin::create(self.family, &self.table, self.data_dir.as_deref()),
            Ok,
        )?;
        twin.replace(script)?;
        self.twin = Some(twin);
        // As for the table itself, an overflow by this transaction is no reason to rebuild.
        self.read_events(0);
        if self.integrity == Integrity::Unknown {
            self.integrity = Integrity::Intact;
        }
        Ok(())
    }

    /// Runs a script that changes the table, in one transaction.
    ///
    /// # Errors
    /// `nft` failed, and nothing has changed.
    pub fn update(&mut self, script: &str) -> Result<(), NetworkError> {
        if !script.is_empty() {
            self.read_events(0);
            match &mut self.twin {
                Some(twin) => twin.update_both(script)?,
                None => firewall::apply(script)?,
            }
            self.read_events(1);
        }
        Ok(())
    }

    /// Returns whether the table is intact since [`Self::replace`].
    pub fn integrity(&mut self) -> Integrity {
        self.read_events(0);
        if self.twin.take_if(|it| !it.is_alive()).is_some() {
            self.integrity = Integrity::Changed;
        }
        self.integrity
    }

    /// Returns whether [`crate::HostPorts`] may have changed since the last call.
    pub fn take_mapping_change(&mut self) -> bool {
        self.read_events(0);
        std::mem::take(&mut self.have_mappings_changed)
    }

    /// Returns whether events that have already been read show drift or changed port mappings.
    #[must_use]
    pub fn needs_attention(&self) -> bool {
        self.have_mappings_changed || self.integrity == Integrity::Changed
    }

    fn read_events(&mut self, own: usize) {
        let (mut buffer, mut transactions, mut has_lost) = (vec![0; DATAGRAM], 0, false);
        loop {
            match self.events.read(&mut buffer) {
                Ok(length) => transactions += self.count(buffer.get(..length).unwrap_or_default()),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => has_lost = true,
                Err(error) => {
                    has_lost |= error.kind() != io::ErrorKind::WouldBlock;
                    break;
                }
            }
        }
        if has_lost {
            (self.is_counted, self.have_mappings_changed) = (false, true);
        }
        if transactions > own {
            self.integrity = Integrity::Changed;
        } else if has_lost && own == 0 && !self.is_private {
            // An overflow by the owner's transaction would recur with every rebuild.
            self.integrity = self.integrity.max(Integrity::Unknown);
        }
    }

    /// Counts the transactions that start to change the table in a datagram.
    fn count(&mut self, datagram: &[u8]) -> usize {
        let mut transactions = 0;
        for message in Message::all(datagram) {
            if message.kind == END_OF_TRANSACTION {
                self.is_counted = false;
            } else if let Some(table) = message
                .of_family(self.family)
                .and_then(|it| it.get(TABLE)?.string())
            {
                self.have_mappings_changed |= firewall::is_port_table(table);
                if table == self.table && !self.is_counted {
                    self.is_counted = true;
                    transactions += 1;
                }
            }
        }
        transactions
    }
}

impl AsFd for Ruleset {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }
}

fn deletion(family: Family, table: &str) -> String {
    format!("add table {family} {table}\ndelete table {family} {table}\n")
}

/// Lists the tables of a family.
pub(crate) fn table_names(family: Family) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    nfnetlink::request(
        &nfnetlink::open()?,
        family,
        GET_TABLE,
        NLM_F_DUMP,
        &[],
        |table| {
            names.extend(
                table
                    .get(TABLE)
                    .and_then(Attributes::string)
                    .map(str::to_owned),
            );
        },
    )?;
    Ok(names)
}
