//! Removes the port mappings that other agents of this host have left behind.
//!
//! An agent's table outlives it, so that its containers stay reachable. If they end too, and the
//! agent never returns, the table would keep diverting their ports from the next listener.

use std::path::Path;

use crate::container_table::{Table, table_name};
use crate::error::{NetworkError, during};
use crate::firewall::{apply, is_port_table};
use crate::host_ports::HostPorts;
use crate::netlink::Netlink;
use crate::nfnetlink::Family;
use crate::ruleset::table_names;
use crate::subnet::Subnet;
use crate::veth::interface_of;

/// Unmaps each port whose container and agent are both gone. `data_dir` is the caller's own.
///
/// # Errors
/// A table cannot be read, or `nft` failed.
pub fn release_orphaned_ports(data_dir: &Path) -> Result<(), NetworkError> {
    let failed = during("read the port mappings of other agents");
    let own = table_name(data_dir);
    // An agent that cannot use nftables has no such predecessor.
    let mut tables = table_names(Family::Ip).unwrap_or_default();
    tables.retain(|it| is_port_table(it));
    // A twin's name extends that of its original, and it exists only while its agent runs.
    let is_alone = |name: &&String| {
        let mut family = tables.iter().filter(|it| it.starts_with(*name));
        name.len() == own.len() && family.all(|it| it == *name)
    };
    for name in tables.iter().filter(is_alone).filter(|it| **it != own) {
        let table = Table {
            name: name.clone(),
            host: None,
            subnet: Subnet::default(),
            is_rootless: false,
        };
        let (netlink, mut script) = (Netlink::open().map_err(&failed)?, String::new());
        for (address, port) in HostPorts::of_table(name).map_err(&failed)? {
            let link = netlink.index_of(&interface_of(address));
            if link.is_err_and(|it| it.raw_os_error() == Some(libc::ENODEV)) {
                tracing::info!(table = name, port = port.host, "unmapping an orphaned port");
                let protocol = if port.is_udp { "udp" } else { "tcp" };
                script += &table.unmap((protocol, port.host), port.scope);
            }
        }
        if !script.is_empty() {
            apply(&script)?;
        }
    }
    Ok(())
}
