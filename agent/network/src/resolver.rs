//! The DNS configuration of a task.

use std::fs;
use std::net::Ipv4Addr;

use resolv_conf::{Config, ScopedIp};

/// The second file lists the servers behind systemd-resolved's loopback stub.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
/// musl ignores a longer line.
const MAX_LINE: usize = 254;

/// The host's `resolv.conf`, without the servers that a container cannot reach.
#[must_use]
pub fn resolv_conf() -> String {
    let mut files = FILES.iter().filter_map(|it| fs::read_to_string(it).ok());
    files.find_map(|it| reachable(&it)).unwrap_or_else(|| {
        tracing::warn!("containers have no DNS: the host has no IPv4 resolver outside loopback");
        "# The host has no IPv4 resolver outside loopback.\n".to_owned()
    })
}

/// Returns a `resolv.conf` for the agent's DNS server, with the search domains and options of the
/// host's file after `domains`.
#[must_use]
pub fn cluster_resolv_conf(server: Ipv4Addr, domains: &[&str], ndots: u8, of_host: &str) -> String {
    let (config, _invalid_lines) = Config::parse_with_errors(of_host.as_bytes());
    let mut search = Vec::from_iter(domains.iter().map(|it| (*it).to_owned()));
    for domain in config.get_last_search_or_domain().filter(|it| *it != ".") {
        if "search ".len() + search.join(" ").len() + domain.len() < MAX_LINE {
            search.push(domain.clone());
        }
    }
    // Copied as text, because the parser drops the options of resolvers other than glibc's.
    let lines = of_host.lines().filter_map(|it| {
        it.trim_start()
            .strip_prefix("options")?
            .split(['#', ';'])
            .next()
    });
    let ndots = format!("ndots:{ndots}");
    let mut options = vec![ndots.as_str()];
    options.extend(
        lines
            .flat_map(str::split_whitespace)
            .filter(|it| !it.starts_with("ndots:")),
    );
    format!(
        "nameserver {server}\nsearch {}\noptions {}\n",
        search.join(" "),
        options.join(" ")
    )
}

/// Returns a replacement for an `nsswitch.conf` with which glibc would bypass `resolv.conf`.
#[must_use]
pub fn cluster_nsswitch_conf(of_host: &str) -> Option<String> {
    let is_hosts = |line: &&str| line.split(':').next().map(str::trim) == Some("hosts");
    let (_, sources) = of_host
        .lines()
        .rfind(is_hosts)?
        .split('#')
        .next()?
        .split_once(':')?;
    let has = |name| sources.split([' ', '\t', '[']).any(|it| it == name);
    let hosts = match has("myhostname") {
        true => "hosts: files myhostname dns",
        false => "hosts: files dns",
    };
    let lines = of_host.lines().filter(|it| !is_hosts(it)).chain([hosts]);
    (has("resolve") || !has("dns")).then(|| lines.flat_map(|it| [it, "\n"]).collect())
}

/// Returns `None` if no server remains.
fn reachable(configuration: &str) -> Option<String> {
    let servers = |text: &str| Config::parse_with_errors(text.as_bytes()).0.nameservers;
    let is_reachable =
        |it: &ScopedIp| matches!(it, ScopedIp::V4(address) if !address.is_loopback());
    let lines = configuration.lines().filter(|line| {
        !line.trim_start().starts_with("nameserver") || servers(line).iter().any(is_reachable)
    });
    let kept: String = lines.flat_map(|line| [line, "\n"]).collect();
    (!servers(&kept).is_empty()).then_some(kept)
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
