//! The arguments of `kelson setup`, and the roles that follow from them.

use std::net::IpAddr;

use anyhow::Result;
use clap::Args;
use kelson_api_client::parse_addresses;
use kelson_model::access::Role;
use kelson_model::quantity::Millis;
use kelson_model::report::API_VERSION;
use kelson_trust::PinnedSigner;
use serde::Serialize;
use serde_json::json;

use super::join_tokens::{self, JoinTokens};
use super::retry::Deadline;
use super::unit::Unit;
use super::{agent, member, preflight};
use crate::commands::security::login::parse_token;
use crate::exit::{Exit, Failure};
use crate::output::{Format, print};
use crate::processes::host_address;
use crate::processes::joining::JoinOptions;

const DEFAULT_PORT: u16 = 7460;

/// The arguments of `setup`.
#[derive(Debug, Args)]
pub(crate) struct Setup {
    /// Comma-separated members of the cluster to join [default: create a cluster]
    #[arg(requires = "token", value_parser = parse_members, value_name = "HOST[:PORT]")]
    members: Option<String>,
    /// Join token; its role makes this node a member or an agent
    #[arg(
        long,
        env = "KELSON_TOKEN",
        hide_env_values = true,
        requires = "members"
    )]
    token: Option<String>,
    /// This node's address [default: that of the route to the members, or of the default route]
    #[arg(long, value_name = "IP")]
    pub(super) address: Option<IpAddr>,
    /// The port of this node's member
    #[arg(long, default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) port: u16,
    /// Node name; each member needs its own [default: from the host name]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Also run an agent on this member
    #[arg(long)]
    agent: bool,
    /// Run a new agent as the user kelson-agent instead of root; it cannot listen on ports below
    /// `net.ipv4.ip_unprivileged_port_start`
    #[arg(long)]
    pub(super) rootless: bool,
    /// Have the agent drain and leave the cluster at shutdown, and be removed if the node vanishes
    #[arg(long)]
    pub(super) ephemeral: bool,
    /// Public key from `kelson cluster key` that must sign the new cluster's upgrade binaries
    #[arg(long, conflicts_with = "members")]
    pub(super) signer: Option<PinnedSigner>,
    /// How long to wait for the cluster and for this node
    #[arg(long, default_value = "10m", value_name = "DURATION")]
    timeout: Millis,
    /// Flags for the agent to remember, such as --attribute rack=r7
    #[arg(last = true, value_name = "AGENT FLAGS")]
    pub(super) agent_flags: Vec<String>,
}

/// A member or an agent that is ready.
#[derive(Debug, Serialize)]
pub(super) struct Node {
    pub(super) id: String,
    pub(super) address: String,
}

/// Adds the default port where it is missing.
fn parse_members(text: &str) -> Result<String> {
    let complete = |host: &str| match host.parse::<IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, DEFAULT_PORT).to_string(),
        Err(_) if host.ends_with(']') || !host.contains(':') => format!("{host}:{DEFAULT_PORT}"),
        Err(_) => host.to_owned(),
    };
    let members = Vec::from_iter(text.split(',').map(str::trim).map(complete)).join(",");
    parse_addresses(&members)?;
    Ok(members)
}

impl Setup {
    pub(super) fn own_address(&self, join: Option<&JoinOptions<'_>>) -> Result<IpAddr> {
        Ok(match (self.address, join) {
            (Some(given), _) => given,
            (None, Some(join)) => host_address::towards(&parse_addresses(join.addresses)?)?,
            (None, None) => host_address::of_default_route()?,
        })
    }

    /// Whether to set up a member, and an agent. Without a token, a node keeps the roles that it
    /// has, and only an unused one creates a cluster.
    fn roles(&self, of_token: Option<Role>) -> Result<(bool, bool), Failure> {
        let is_joining = |unit: Unit| !unit.has_identity() && unit.trust().is_joining();
        let (has_member, has_agent) = (Unit::Kernel.has_identity(), Unit::Agent.has_identity());
        let (is_member, is_agent) = match of_token {
            Some(Role::Member) => (true, self.agent),
            Some(Role::Agent) => (false, true),
            Some(role) => return Err(Failure::usage(format!("a token with the role {role} cannot join a node"))
                .with_hint("create one with `kelson token create --role agent` or `--role member`")),
            None if !has_member && (is_joining(Unit::Kernel) || is_joining(Unit::Agent)) => return Err(Failure::usage("this node has started to join a cluster")
                .with_hint("pass that cluster's address and --token, or empty the data directory in /var/lib/kelson")),
            None => (has_member || !has_agent, has_agent || self.agent),
        };
        if !is_agent && (self.rootless || self.ephemeral || !self.agent_flags.is_empty()) {
            return Err(Failure::usage(
                "--rootless, --ephemeral and the flags after -- apply only to an agent",
            )
            .with_hint("add --agent, or set a member's flags in /etc/kelson/kelson.env"));
        }
        Ok((is_member, is_agent))
    }
}

pub(crate) fn run(arguments: &Setup, format: Format) -> Result<Exit> {
    let deadline = Deadline::after(arguments.timeout);
    let token = arguments.token.as_deref().map(parse_token).transpose()?;
    let join = arguments
        .members
        .as_deref()
        .zip(token.as_ref())
        .map(|(addresses, token)| JoinOptions {
            addresses,
            token,
            takes_over: false,
        });
    let lock = preflight::lock_host(deadline)?;
    let settings = agent::given_settings(arguments)?;
    let (is_member, is_agent) = arguments.roles(token.as_ref().map(|it| it.role))?;
    [Unit::Kernel, Unit::Agent]
        .into_iter()
        .try_for_each(Unit::ensure_data_is_present)?;
    let units = [
        is_member.then_some(Unit::Kernel),
        is_agent.then_some(Unit::Agent),
    ];
    units
        .into_iter()
        .flatten()
        .try_for_each(preflight::prepare)?;

    let (mut member, mut tokens) = (None, None);
    if is_member {
        let (node, count) = member::set_up(arguments, join.as_ref(), &lock, deadline)?;
        (member, tokens) = (Some(node), JoinTokens::get(count == 1, deadline)?);
    }
    let agent = is_agent
        .then(|| match &member {
            None => agent::set_up(arguments, settings, join.as_ref(), deadline),
            Some(_) if Unit::Agent.has_identity() => {
                agent::set_up(arguments, settings, None, deadline)
            }
            Some(own) => {
                let token = parse_token(&join_tokens::create(Role::Agent, 1, deadline)?)?;
                let join = JoinOptions {
                    addresses: &own.address,
                    token: &token,
                    takes_over: false,
                };
                agent::set_up(arguments, settings, Some(&join), deadline)
            }
        })
        .transpose()?;

    let report = json!({"apiVersion": API_VERSION, "kind": "NodeSetup", "member": member, "agent": agent, "tokens": tokens});
    print(format, &report, |_| {
        let mut text = String::new();
        for (role, node) in [("member", &member), ("agent", &agent)] {
            text.extend(
                node.iter()
                    .map(|it| format!("{role} {} is ready at {}\n", it.id, it.address)),
            );
        }
        text.extend(
            tokens
                .iter()
                .zip(&member)
                .map(|(tokens, own)| tokens.instructions(&own.address)),
        );
        text
    })?;
    Ok(Exit::Success)
}
