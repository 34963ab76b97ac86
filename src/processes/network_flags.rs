//! The flags of `agent` and `dev` that configure DNS, the ingress and the firewall.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use anyhow::Result;
use clap::Args;
use kelson_agent_proxy::{Settings, TELEMETRY, parse_network};
use kelson_model::object::is_valid_name;
use serde::{Deserialize, Serialize};

use crate::exit::Failure;

/// Turns off a remembered or default setting.
const NONE: &str = "none";
// Not read by clap, which would take it for an argument that conflicts with `agent join`.
const UPSTREAM_VARIABLE: &str = "KELSON_DNS_UPSTREAM";

#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NetworkFlags {
    /// DNS listen address, for UDP and TCP; port 0 picks a free port [default: 127.0.0.1:0]
    #[arg(long, value_name = "HOST:PORT")]
    dns: Option<String>,
    /// Comma-separated DNS servers for names outside the cluster, or none
    /// [default: `KELSON_DNS_UPSTREAM`, then /etc/resolv.conf]
    #[arg(long, value_name = "IP[:PORT]", value_delimiter = ',')]
    dns_upstream: Vec<String>,
    /// Also serve Mesos-DNS names in this zone, such as mesos [default: none]
    #[arg(long, value_name = "DOMAIN")]
    dns_mesos_domain: Option<String>,
    /// HTTP listen address for Routes, or none [default: 127.0.0.1:0 for dev, none for agent]
    #[arg(long, value_name = "HOST:PORT")]
    ingress: Option<String>,
    /// HTTPS listen address for Routes [default: none]
    #[arg(long, value_name = "HOST:PORT")]
    ingress_tls: Option<String>,
    /// Load balancers whose forwarding headers the ingress trusts; repeatable [default: none]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    ingress_trusted_proxy: Vec<String>,
    /// Load balancers whose connections start with a PROXY protocol header; repeatable
    /// [default: none]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ingress_proxy_protocol: Vec<String>,
    /// What the ingress records, or none [default: metrics,access-log,request-id]
    #[arg(long, value_name = "FEATURE", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ingress_telemetry: Vec<String>,
    /// Listen address for DNS and ingress metrics, without authentication [default: none]
    #[arg(long, value_name = "HOST:PORT")]
    proxy_metrics: Option<String>,
    /// Keep iptables (Docker, ufw) open for containers, and for task ports from these networks;
    /// needs root [default: none]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    firewall_allow: Vec<String>,
}

impl NetworkFlags {
    /// Fills in omitted flags.
    pub(crate) fn or(self, saved: Self) -> Self {
        let or = |given: Vec<String>, saved| if given.is_empty() { saved } else { given };
        Self {
            dns: self.dns.or(saved.dns),
            dns_upstream: or(self.dns_upstream, saved.dns_upstream),
            dns_mesos_domain: self.dns_mesos_domain.or(saved.dns_mesos_domain),
            ingress: self.ingress.or(saved.ingress),
            ingress_tls: self.ingress_tls.or(saved.ingress_tls),
            ingress_trusted_proxy: or(self.ingress_trusted_proxy, saved.ingress_trusted_proxy),
            ingress_proxy_protocol: or(self.ingress_proxy_protocol, saved.ingress_proxy_protocol),
            ingress_telemetry: or(self.ingress_telemetry, saved.ingress_telemetry),
            proxy_metrics: self.proxy_metrics.or(saved.proxy_metrics),
            firewall_allow: or(self.firewall_allow, saved.firewall_allow),
        }
    }

    /// Fills in the defaults of `dev`.
    pub(crate) fn for_dev(&self) -> Self {
        self.clone().or(Self {
            ingress: Some("127.0.0.1:0".to_owned()),
            ..Self::default()
        })
    }

    /// Validates the flags.
    pub(crate) fn settings(&self) -> Result<Settings> {
        let address = |flag, value: &Option<String>| -> Result<_> {
            Ok(parse(flag, value.as_slice(), parse_address)?.pop())
        };
        let dns = address("--dns", &self.dns)?;
        if dns.is_none() && self.dns.is_some() {
            return Err(Failure::usage("--dns cannot be none: tasks need the DNS server").into());
        }
        let upstreams = self.upstreams()?;
        if upstreams.iter().flatten().any(|it| Some(*it) == dns) {
            return Err(Failure::usage("--dns-upstream must differ from --dns").into());
        }
        let (domain, trusted) = (
            self.dns_mesos_domain.as_slice(),
            &self.ingress_trusted_proxy,
        );
        let network = |it: &str| parse_network(it).map(|it| it.to_string());
        Ok(Settings {
            dns,
            upstreams,
            mesos_domain: parse("--dns-mesos-domain", domain, parse_domain)?.pop(),
            ingress: address("--ingress", &self.ingress)?,
            ingress_tls: address("--ingress-tls", &self.ingress_tls)?,
            trusted_proxies: parse("--ingress-trusted-proxy", trusted, network)?,
            proxy_protocol: parse(
                "--ingress-proxy-protocol",
                &self.ingress_proxy_protocol,
                network,
            )?,
            telemetry: match self.ingress_telemetry.as_slice() {
                [] => None,
                given => Some(parse("--ingress-telemetry", given, parse_telemetry)?),
            },
            metrics: address("--proxy-metrics", &self.proxy_metrics)?,
            firewall_allow: parse("--firewall-allow", &self.firewall_allow, parse_allowed)?,
            task_ports: None,
        })
    }

    fn upstreams(&self) -> Result<Option<Vec<SocketAddr>>> {
        if !self.dns_upstream.is_empty() {
            return parse("--dns-upstream", &self.dns_upstream, parse_upstream).map(Some);
        }
        let variable = std::env::var(UPSTREAM_VARIABLE).unwrap_or_default();
        let values: Vec<_> = variable.split(',').map(|it| it.trim().to_owned()).collect();
        let parsed = || parse(UPSTREAM_VARIABLE, &values, parse_upstream);
        (!variable.is_empty()).then(parsed).transpose()
    }

    /// The same flags for a child process.
    pub(crate) fn arguments(&self) -> impl Iterator<Item = OsString> {
        let flags = [
            ("dns", self.dns.as_slice()),
            ("dns-upstream", self.dns_upstream.as_slice()),
            ("dns-mesos-domain", self.dns_mesos_domain.as_slice()),
            ("ingress", self.ingress.as_slice()),
            ("ingress-tls", self.ingress_tls.as_slice()),
            (
                "ingress-trusted-proxy",
                self.ingress_trusted_proxy.as_slice(),
            ),
            (
                "ingress-proxy-protocol",
                self.ingress_proxy_protocol.as_slice(),
            ),
            ("ingress-telemetry", self.ingress_telemetry.as_slice()),
            ("proxy-metrics", self.proxy_metrics.as_slice()),
            ("firewall-allow", self.firewall_allow.as_slice()),
        ];
        flags
            .into_iter()
            .flat_map(|(name, values)| values.iter().map(move |it| format!("--{name}={it}").into()))
    }
}

fn parse<T>(flag: &str, values: &[String], one: fn(&str) -> Result<T, String>) -> Result<Vec<T>> {
    if values == [NONE] {
        return Ok(Vec::new());
    }
    let invalid = |error| Failure::usage(format!("invalid {flag}: {error}")).into();
    values.iter().map(|it| one(it).map_err(invalid)).collect()
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let addresses = text.to_socket_addrs().into_iter().flatten();
    let first = addresses.min_by_key(SocketAddr::is_ipv6);
    first.ok_or_else(|| format!("{text:?} is not a known host with a port, such as 127.0.0.1:8080"))
}

fn parse_telemetry(text: &str) -> Result<String, String> {
    match TELEMETRY.contains(&text) {
        true => Ok(text.to_owned()),
        false => Err(format!("{text:?} is not one of {}", TELEMETRY.join(", "))),
    }
}

fn parse_allowed(text: &str) -> Result<String, String> {
    let network = parse_network(text)?;
    if !network.addr().is_ipv4() {
        return Err(format!("{text:?} is not an IPv4 range such as 10.0.0.0/8"));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(
            "it needs a root agent; set it to none, and open the task ports in the firewall"
                .to_owned(),
        );
    }
    Ok(network.trunc().to_string())
}

fn parse_upstream(text: &str) -> Result<SocketAddr, String> {
    let bare = text.parse::<IpAddr>().map(|it| SocketAddr::new(it, 53));
    let address = bare
        .or_else(|_| text.parse())
        .ok()
        .filter(|it| it.port() != 0);
    address.ok_or_else(|| format!("{text:?} is not an address such as 10.0.0.2 or 10.0.0.2:5353"))
}

fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    match domain.split('.').all(is_valid_name) {
        true => Ok(domain),
        false => Err(format!("{text:?} is not a domain name such as mesos")),
    }
}
