//! Accept rules for task traffic in the iptables chains that Docker and ufw set to drop.
//!
//! A packet must pass every chain of its hook, so no rule in Kelson's own tables can do this.
//!
//! *Guarantees*: only rules with this agent's comment are added or deleted. Those for inbound
//! traffic are inserted at the top once. Those for outbound traffic are appended, so that they
//! override only the chain's policy.

use std::io;
use std::path::Path;
use std::process::Command;

use ipnet::Ipv4Net;

use crate::error::{NetworkError, during};
use crate::nftables::find_program;
use crate::subnet::INTERFACE;

/// The rules of one agent. Its methods block.
#[derive(Debug, Clone)]
pub struct HostFirewall {
    /// The start of the comment. The rest identifies the rule.
    owner: String,
    /// Each with its chain.
    rules: Vec<(&'static str, String)>,
    /// The end of `FORWARD`, in order.
    outbound: Vec<String>,
}

impl HostFirewall {
    /// Accepts the traffic of containers, and that from `nodes` to task ports. Without `nodes`, it
    /// has no rules.
    #[must_use]
    pub fn new(data_dir: &Path, nodes: &[Ipv4Net], (first, last): (u16, u16)) -> Self {
        let id = crc32c::crc32c(data_dir.as_os_str().as_encoded_bytes());
        let (from, to) = (format!("-i {INTERFACE}+"), format!("-o {INTERFACE}+"));
        let (mut rules, mut outbound) = (Vec::new(), Vec::new());
        if !nodes.is_empty() {
            rules.extend([
                (
                    "INPUT",
                    format!("{from} -m conntrack --ctstate DNAT,ESTABLISHED,RELATED"),
                ),
                (
                    "FORWARD",
                    format!("{to} -m conntrack --ctstate ESTABLISHED,RELATED"),
                ),
            ]);
            // Docker relies on the policy to protect the unpublished ports on its bridges.
            outbound.extend(
                ["-o docker0 -j RETURN", "-o br-+ -j RETURN", "-j ACCEPT"]
                    .map(|it| format!("{from} {it}")),
            );
            for source in nodes.iter().map(|it| format!("-s {it}")).chain([from]) {
                rules.extend(
                    ["tcp", "udp"]
                        .map(|it| ("INPUT", format!("{source} -p {it} --dport {first}:{last}"))),
                );
            }
            rules.extend(nodes.iter().map(|it| {
                (
                    "FORWARD",
                    format!("-s {it} {to} -m conntrack --ctstate DNAT"),
                )
            }));
        }
        Self {
            owner: format!("kelson_{id:08x}_"),
            rules,
            outbound,
        }
    }

    /// Also accepts the tunnel's port from `nodes`, and the probes inside the tunnel.
    #[must_use]
    pub fn with_tunnel(mut self, nodes: &[Ipv4Net], port: u16) -> Self {
        let outer = nodes
            .iter()
            .map(|it| format!("-s {it} -p udp --dport {port}"));
        let all = outer.chain([format!("-i {INTERFACE}-+ -p icmp")]);
        self.rules.extend(all.map(|it| ("INPUT", it)));
        self
    }

    /// Adds the missing rules and deletes this agent's others. Returns whether any was missing.
    ///
    /// # Errors
    /// `iptables` is missing or failed.
    pub fn apply(&self) -> Result<bool, NetworkError> {
        let mut was_missing = false;
        for chain in ["INPUT", "FORWARD"] {
            let listed = iptables(&format!("-S {chain}"))?;
            let mut surplus = Vec::from_iter(listed.lines().filter(|it| it.contains(&self.owner)));
            let inserted = self
                .rules
                .iter()
                .filter(|it| it.0 == chain)
                .map(|(_, it)| format!("-I {chain} {it} -j ACCEPT"));
            let appended = self
                .outbound
                .iter()
                .filter(|_| chain == "FORWARD")
                .map(|it| format!("-A {chain} {it}"));
            let mut has_appended = false;
            for rule in inserted.chain(appended) {
                let comment = format!("{}{:08x}", self.owner, crc32c::crc32c(rule.as_bytes()));
                if !has_appended
                    && let Some(at) = surplus.iter().position(|it| it.contains(&comment))
                {
                    surplus.swap_remove(at);
                } else {
                    iptables(&format!("{rule} -m comment --comment {comment}"))?;
                    (was_missing, has_appended) = (true, rule.starts_with("-A"));
                }
            }
            for rule in surplus {
                iptables(&rule.replacen("-A", "-D", 1).replace('"', ""))?;
            }
        }
        Ok(was_missing)
    }
}

fn iptables(arguments: &str) -> Result<String, NetworkError> {
    let run = || {
        let program =
            find_program("iptables").ok_or_else(|| io::Error::other("it is not installed"))?;
        let output = Command::new(program)
            .args(["--wait", "5"])
            .args(arguments.split_whitespace())
            .output()?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(io::Error::other(
                String::from_utf8_lossy(&output.stderr)
                    .trim()
                    .replace('\n', "; "),
            )),
        }
    };
    run().map_err(during("run iptables"))
}
