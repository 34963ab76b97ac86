//! Removes the port mappings that other agents of this host have left behind.
//!
//! An agent's table outlives it, so that its containers stay reachable. If they end too, and the
//! agent never returns, the table would keep diverting their ports from the next listener.

use std::path::Path;

use crate::error::{NetworkError, during};
use crate::host_ports::HostPorts;
use crate::netlink::Netlink;
use crate::nftables::rules::containers;
use crate::nftables::{Kind, Table, TableId, Transaction};
use crate::veth::interface_of;

/// Unmaps each port whose container and agent are both gone. `data_dir` is the caller's own.
///
/// # Errors
/// A table cannot be read, or `nft` failed.
pub fn release_orphaned_ports(data_dir: &Path) -> Result<(), NetworkError> {
    let failed = during("read the port mappings of other agents");
    for table in TableId::of(Kind::Containers, data_dir).orphaned_siblings() {
        let (netlink, mut change) = (Netlink::open().map_err(&failed)?, Transaction::default());
        for (address, port) in HostPorts::of_table(table).map_err(&failed)? {
            let link = netlink.index_of(&interface_of(address));
            if link.is_err_and(|it| it.raw_os_error() == Some(libc::ENODEV)) {
                tracing::info!(%table, port = port.host, "unmapping an orphaned port");
                let protocol = if port.is_udp { "udp" } else { "tcp" };
                containers::unmap(&mut change, (protocol, port.host), port.scope);
            }
        }
        Table::update_orphan(table, &change)?;
    }
    Ok(())
}
