//! The agent's nftables table. Each script is one transaction.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::error::{NetworkError, during};
use crate::subnet::{INTERFACE, Subnet};

/// `tcp` or `udp`, and a port of the host.
pub(crate) type HostPort = (&'static str, u16);

/// The fixed parts of the table.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) host: Option<Ipv4Addr>,
    pub(crate) subnet: Subnet,
}

impl Table {
    /// Deletes the table, whether it exists or not.
    pub(crate) fn delete(&self) -> String {
        format!("add table ip {0}\ndelete table ip {0}\n", self.name)
    }

    /// Replaces the table with one that maps no port.
    pub(crate) fn replace(&self) -> String {
        let (name, subnet, veth) = (&self.name, self.subnet, format!("\"{INTERFACE}*\""));
        // Behind NAT, the advertised address is not one of the host's own.
        let is_own = |it: &Ipv4Addr| !it.is_unspecified() && UdpSocket::bind((*it, 0)).is_ok();
        let to_host = match self.host.filter(is_own) {
            Some(host) => format!("ip daddr {{ {host}, {} }}", subnet.gateway()),
            None => "fib daddr type local".to_owned(),
        };
        let dnat = format!("{to_host} dnat ip addr . port to meta l4proto . th dport map @ports");
        self.delete()
            + &format!(
                "table ip {name} {{
                    map ports {{ type inet_proto . inet_service : ipv4_addr . inet_service; }}
                    chain guard {{
                        type filter hook prerouting priority -300
                        iifname {veth} ip daddr 127.0.0.0/8 drop
                        iifname {veth} ip saddr 127.0.0.0/8 drop
                        iifname {veth} fib saddr . iif oif missing drop
                    }}
                    chain inbound {{
                        type nat hook prerouting priority -100
                        ip daddr != 127.0.0.0/8 {dnat}
                    }}
                    chain from_host {{
                        type nat hook output priority -100
                        {dnat}
                    }}
                    chain unpublished {{
                        type filter hook forward priority 0
                        ct state established,related accept
                        ct status dnat accept
                        oifname {veth} iifname != {veth} drop
                    }}
                    chain outbound {{
                        type nat hook postrouting priority 100
                        ip saddr {subnet} ip daddr != {subnet} masquerade
                        ip saddr {subnet} oifname {veth} ct status dnat masquerade
                        ip saddr 127.0.0.0/8 oifname {veth} masquerade
                    }}
                }}\n"
            )
    }

    /// Fails if the table is gone.
    pub(crate) fn probe(&self) -> String {
        format!("list chain ip {} guard\n", self.name)
    }

    pub(crate) fn map(&self, (protocol, port): HostPort, to: SocketAddrV4) -> String {
        let (name, address, target) = (&self.name, to.ip(), to.port());
        format!("add element ip {name} ports {{ {protocol} . {port} : {address} . {target} }}\n")
    }

    pub(crate) fn unmap(&self, (protocol, port): HostPort) -> String {
        format!(
            "delete element ip {} ports {{ {protocol} . {port} }}\n",
            self.name
        )
    }
}

/// Checks that this host has the programs that container networking needs.
///
/// # Errors
/// Says what to install.
pub fn check() -> Result<(), NetworkError> {
    find_nft().map(drop)
}

fn find_nft() -> Result<PathBuf, NetworkError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    let mut candidates = folders.map(|folder| folder.join("nft"));
    candidates
        .find(|it| it.is_file())
        .ok_or(NetworkError::NoNft)
}

pub(crate) fn apply(script: &str) -> Result<(), NetworkError> {
    let mut nft = Command::new(find_nft()?)
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(during("run nft"))?;
    let written = nft
        .stdin
        .take()
        .map(|mut it| it.write_all(script.as_bytes()));
    let output = nft.wait_with_output().map_err(during("run nft"))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let first: Vec<&str> = message.lines().take(2).map(str::trim).collect();
        return Err(NetworkError::Rejected(first.join(": ")));
    }
    written.unwrap_or(Ok(())).map_err(during("write to nft"))
}
