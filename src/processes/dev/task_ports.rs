//! Gives each `kelson dev` of a host its own range of task ports.
//!
//! The first gets the agents' default range, and the others a block below it. A range is claimed
//! with an abstract socket, which belongs to the network namespace as ports do.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

use anyhow::Result;
use kelson_model::agent::PortRange;

use crate::exit::Failure;
use crate::files;
use crate::processes::port_range::{DEFAULT_PORT_RANGE, parse_range};

/// The range of the last start, so that tasks keep their ports.
const FILE: &str = "port-range";
const BLOCK: u16 = 500;
const BLOCKS: u16 = 20;

/// Selects a range, which stays claimed while the socket is open. If none is free, it is the
/// previous one, where a task that collides is retried on another port.
pub(super) fn claim(data_dir: &Path) -> Result<(PortRange, Option<UnixDatagram>)> {
    let default = parse_range(DEFAULT_PORT_RANGE).map_err(Failure::usage)?;
    let saved = std::fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
    let previous = parse_range(&saved).unwrap_or(default);
    let has_tasks = !kelson_agent::running_tasks(&data_dir.join("agent")).is_empty();
    // Tasks can outlive their `dev`, or belong to an ordinary agent.
    let claimed = kelson_agent::claimed_ports();
    let is_unused = |range: PortRange| {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, range.first));
        !bound.is_err_and(|it| it.kind() == ErrorKind::AddrInUse)
            && !claimed
                .iter()
                .any(|it| (range.first..=range.last).contains(it))
    };
    let blocks = (1..=BLOCKS)
        .map(|it| default.first - it * BLOCK)
        .map(|first| PortRange {
            first,
            last: first + BLOCK - 1,
        });
    for range in [previous, default].into_iter().chain(blocks) {
        let name = format!("{}-{}", range.first, range.last);
        let address = SocketAddr::from_abstract_name(format!("kelson/port-range/{name}"))?;
        if let Ok(socket) = UnixDatagram::bind_addr(&address)
            && (range == previous && has_tasks || is_unused(range))
        {
            if range != previous {
                files::replace(&data_dir.join(FILE), name.as_bytes())?;
            }
            return Ok((range, Some(socket)));
        }
    }
    Ok((previous, None))
}
