//! The DNS configuration of a container.

use std::fs;
use std::net::Ipv4Addr;

/// The second file lists the servers behind systemd-resolved's loopback stub.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// The host's `resolv.conf`, without the servers that a container cannot reach.
#[must_use]
pub fn resolv_conf() -> String {
    let mut files = FILES.iter().filter_map(|it| fs::read_to_string(it).ok());
    files.find_map(|it| reachable(&it)).unwrap_or_else(|| {
        tracing::warn!("containers have no DNS: the host has no IPv4 resolver outside loopback");
        "# The host has no IPv4 resolver outside loopback.\n".to_owned()
    })
}

/// Returns `None` if no server remains.
fn reachable(configuration: &str) -> Option<String> {
    let (mut kept, mut has_server) = (String::new(), false);
    for line in configuration.lines() {
        let mut words = line.split_whitespace();
        if words.next() == Some("nameserver") {
            let address = words.next().and_then(|it| it.parse::<Ipv4Addr>().ok());
            if address.is_none_or(|it| it.is_loopback()) {
                continue;
            }
            has_server = true;
        }
        kept.extend([line, "\n"]);
    }
    has_server.then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_ipv6_servers_are_left_out() {
        let stub = "search lan\nnameserver 127.0.0.53\nnameserver ::1\n";
        assert_eq!(reachable(stub), None);
        let kept = reachable(&format!("{stub}nameserver\t192.0.2.1"));
        assert_eq!(kept.as_deref(), Some("search lan\nnameserver\t192.0.2.1\n"));
    }
}
