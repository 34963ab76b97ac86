//! Reads the name servers of a `resolv.conf` file.

use std::io::Read as _;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::Path;

use kelson_model::text::trim_input;
use resolv_conf::{Config, ScopedIp};

/// As many as glibc and musl use.
const MAX_SERVERS: usize = 3;
const MAX_BYTES: u64 = 64 << 10;

/// Skips invalid lines, as the C library does, and the address of this server.
pub(crate) fn name_servers(path: &Path, own: SocketAddr) -> std::io::Result<Vec<SocketAddr>> {
    let mut content = Vec::new();
    match std::fs::File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?.take(MAX_BYTES).read_to_end(&mut content)?,
    };
    let is_own = |server: &SocketAddr| match own.ip().is_unspecified() {
        true => server.port() == own.port() && super::forward::is_local(server.ip()),
        false => *server == own,
    };
    let content = String::from_utf8_lossy(&content);
    let content = trim_input(&content).replace('\r', "\n");
    let (config, _invalid_lines) =
        Config::parse_with_errors(with_numeric_zones(&content).as_bytes());
    let servers = config
        .nameservers
        .iter()
        .filter_map(socket_address)
        .filter(|it| !is_own(it));
    Ok(servers.take(MAX_SERVERS).collect())
}

fn socket_address(server: &ScopedIp) -> Option<SocketAddr> {
    let ScopedIp::V6(address, Some(interface)) = server else {
        return Some((IpAddr::from(server), 53).into());
    };
    let scope = interface.parse().ok()?;
    Some(SocketAddrV6::new(*address, 53, 0, scope).into())
}

/// Replaces each `%INTERFACE` with its index. The parser rejects names such as `br-lan`.
fn with_numeric_zones(content: &str) -> String {
    let is_separator = |it: char| it.is_whitespace() || "#;".contains(it);
    let replace = |word: &str| {
        let (address, zone) = word.split_once('%')?;
        let (interface, rest) = zone.split_at(zone.trim_end_matches(is_separator).len());
        let index = std::fs::read_to_string(format!("/sys/class/net/{interface}/ifindex")).ok()?;
        Some(format!("{address}%{}{rest}", index.trim()))
    };
    let words = content.split_inclusive(is_separator);
    words
        .map(|it| replace(it).unwrap_or_else(|| it.to_owned()))
        .collect()
}
