//! Detects changes to a table by other programs.
//!
//! Linux announces each transaction before it returns. So any transaction on the table beyond the
//! owner's is drift, and detecting it never lists the table.

use std::io::{self, Read as _};

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::Socket;

use super::id::{Kind, TABLE, TableId};
use crate::nfnetlink::{self, DATAGRAM, Message};

const NFTABLES_GROUP: u32 = 1 << 6;
const END_OF_TRANSACTION: u16 = 0xa0f;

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

#[derive(Debug)]
pub(super) struct Watcher {
    table: String,
    kind: Kind,
    pub(super) events: Socket,
    /// Whether only Kelson's own transactions can overflow the queue.
    is_private: bool,
    pub(super) integrity: Integrity,
    /// Whether the transaction that is being read has been counted.
    is_counted: bool,
    pub(super) have_mappings_changed: bool,
}

impl Watcher {
    pub(super) fn new(id: TableId, is_private: bool) -> io::Result<Self> {
        let (events, backlog) = (nfnetlink::open()?, id.kind.backlog());
        rustix::net::bind(&events, &SocketAddrNetlink::new(0, NFTABLES_GROUP))?;
        // Root of a user namespace cannot exceed the host's limit.
        set_socket_recv_buffer_size_force(&events, backlog)
            .or_else(|_| events.set_recv_buffer_size(backlog))?;
        events.set_nonblocking(true)?;
        Ok(Self {
            table: id.to_string(),
            kind: id.kind,
            events,
            is_private,
            integrity: Integrity::Intact,
            is_counted: false,
            have_mappings_changed: false,
        })
    }

    /// Reads the queued notifications, among which `own` transactions are the owner's.
    pub(super) fn read(&mut self, own: usize) {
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
                .of_family(self.kind.family())
                .and_then(|it| it.get(TABLE)?.string())
            {
                self.have_mappings_changed |= Kind::Containers.parse(table).is_some();
                if table == self.table && !self.is_counted {
                    self.is_counted = true;
                    transactions += 1;
                }
            }
        }
        transactions
    }
}
