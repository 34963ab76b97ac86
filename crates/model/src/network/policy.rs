//! Network policy as it is written: the allow lists of a task template or a Namespace.
//!
//! [`crate::policy_check`] evaluates them.

use core::net::{IpAddr, Ipv4Addr};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::object::{Namespace, ObjectKey, is_valid_name};
use crate::template::Protocol;

/// Starts the problem that a proxy reports while its rules are not current.
pub const ENFORCEMENT_PROBLEM: &str = "cannot enforce network policy";

/// Rules of which one must match. An empty list allows nothing.
pub type AllowList = Arc<[AllowRule]>;

/// The allow lists of one template or Namespace. An absent list allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Policy {
    /// The sources that may connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_from: Option<AllowList>,
    /// The destinations that tasks may connect to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_to: Option<AllowList>,
}

/// Selects one of the two lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// `allowTo`.
    Outbound,
    /// `allowFrom`.
    Inbound,
}

impl Direction {
    /// Both, in the order in which a connection passes them.
    pub const BOTH: [Self; 2] = [Self::Outbound, Self::Inbound];

    /// The name of the list's field.
    pub fn field(self) -> &'static str {
        match self {
            Self::Outbound => "allowTo",
            Self::Inbound => "allowFrom",
        }
    }
}

impl Policy {
    /// One of its lists.
    pub fn list(&self, direction: Direction) -> Option<&AllowList> {
        match direction {
            Direction::Outbound => self.allow_to.as_ref(),
            Direction::Inbound => self.allow_from.as_ref(),
        }
    }

    /// Whether it has a list.
    pub fn restricts(&self) -> bool {
        self.allow_from.is_some() || self.allow_to.is_some()
    }

    /// Every rule, with its list and its index there.
    pub fn rules(&self) -> impl Iterator<Item = (Direction, usize, &AllowRule)> {
        Direction::BOTH.into_iter().flat_map(|direction| {
            let rules = self.list(direction).into_iter().flat_map(|it| it.iter());
            rules
                .enumerate()
                .map(move |(index, it)| (direction, index, it))
        })
    }

    /// Validates the `network` of a template or a Namespace. Returns JSON pointers and messages.
    pub fn problems(parent: &Value) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for direction in Direction::BOTH {
            let list = format!("/network/{}", direction.field());
            let rules = parent.pointer(&list).and_then(Value::as_array);
            for (index, rule) in rules.into_iter().flatten().enumerate() {
                let is_name = |it: &RulePort| matches!(it, RulePort::Name(_));
                let message = match AllowRule::deserialize(rule) {
                    Err(error) => error.to_string(),
                    Ok(AllowRule {
                        peer: Peer::Cidr { .. },
                        ports,
                    }) if direction == Direction::Outbound && ports.iter().any(is_name) => {
                        "a `cidr` destination has no port names: use numbers".to_owned()
                    }
                    Ok(_) => continue,
                };
                found.push((format!("{list}/{index}"), message));
            }
        }
        found
    }
}

/// One entry of an allow list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "WrittenRule", into = "WrittenRule")]
pub struct AllowRule {
    /// The other end of the connection.
    pub peer: Peer,
    /// The destination's ports; empty for all ports and protocols.
    pub ports: Vec<RulePort>,
}

/// What a rule names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// The tasks of a namespace and its descendants.
    Namespace(Namespace),
    /// The tasks of a workload.
    Workload {
        /// Its kind.
        kind: String,
        /// Its name.
        name: String,
        /// By default, the namespace that the list belongs to.
        namespace: Option<Namespace>,
    },
    /// The ingress of any node.
    Ingress,
    /// Addresses.
    Cidr {
        /// The network.
        cidr: Cidr,
        /// The parts that are left out.
        except: Vec<Cidr>,
    },
}

impl Peer {
    /// The workload that it names in a list of the namespace `home`.
    pub fn workload(&self, home: &Namespace) -> Option<ObjectKey> {
        let Self::Workload {
            kind,
            name,
            namespace,
        } = self
        else {
            return None;
        };
        Some(ObjectKey::new(
            kind,
            namespace.as_ref().unwrap_or(home).clone(),
            name,
        ))
    }

    /// Whether it selects the tasks of a workload.
    pub fn selects(&self, home: &Namespace, key: &ObjectKey) -> bool {
        match self {
            Self::Namespace(namespace) => key.namespace.is_within(namespace),
            Self::Workload { name, .. } => {
                *name == key.name && self.workload(home).as_ref() == Some(key)
            }
            Self::Ingress | Self::Cidr { .. } => false,
        }
    }

    /// Whether it names an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (Self::Cidr { cidr, except }, IpAddr::V4(address)) = (self, address) else {
            return false;
        };
        let has = |it: &Cidr| it.covers(address.into());
        has(cidr) && !except.iter().any(has)
    }

    /// Whether `except` removes an address from it.
    pub fn excepts(&self, address: IpAddr) -> bool {
        matches!((self, address), (Self::Cidr { except, .. }, IpAddr::V4(address)) if except.iter().any(|it| it.covers(address.into())))
    }

    /// The same addresses as disjoint networks.
    pub fn networks(&self) -> Vec<Cidr> {
        let Self::Cidr { cidr, except } = self else {
            return Vec::new();
        };
        let (mut pending, mut found) = (vec![*cidr], Vec::new());
        while let Some(next) = pending.pop() {
            if except.iter().any(|it| it.covers(next)) {
                continue;
            }
            if except.iter().any(|it| next.covers(*it)) {
                let (first, prefix) = (next.address.to_bits(), next.prefix + 1);
                let halves = [first, first | 1 << (32 - prefix)].map(Ipv4Addr::from_bits);
                pending.extend(halves.map(|address| Cidr { address, prefix }));
            } else {
                found.push(next);
            }
        }
        found
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespace(namespace) => write!(f, "namespace: {namespace}"),
            Self::Workload {
                kind,
                name,
                namespace,
            } => {
                write!(f, "workload: {kind}/{name}")?;
                namespace
                    .iter()
                    .try_for_each(|it| write!(f, ", namespace: {it}"))
            }
            Self::Ingress => f.write_str("ingress: true"),
            Self::Cidr { cidr, .. } => write!(f, "cidr: {cidr}"),
        }
    }
}

/// A port in a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RulePort {
    /// The number that the destination listens on, or its `servicePort`.
    Number(Protocol, u16),
    /// The name of one of the destination's ports.
    Name(String),
}

impl FromStr for RulePort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        match (number.parse(), protocol) {
            (Ok(number @ 1..), "tcp") => Ok(Self::Number(Protocol::Tcp, number)),
            (Ok(number @ 1..), "udp") => Ok(Self::Number(Protocol::Udp, number)),
            _ if is_valid_name(text) && text.bytes().any(|it| it.is_ascii_lowercase()) => {
                Ok(Self::Name(text.to_owned()))
            }
            _ => Err(format!(
                "'{text}' is not a port: use a number from 1 to 65535, such as 443 or 53/udp, or a port name"
            )),
        }
    }
}

impl fmt::Display for RulePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(Protocol::Tcp, number) => write!(f, "{number}"),
            Self::Number(Protocol::Udp, number) => write!(f, "{number}/udp"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// An IPv4 network of any size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    address: Ipv4Addr,
    prefix: u8,
}

impl Cidr {
    /// The first address.
    pub fn address(self) -> Ipv4Addr {
        self.address
    }

    /// The network mask.
    pub fn mask(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(!u32::MAX.checked_shr(self.prefix.into()).unwrap_or(0))
    }

    fn covers(self, other: Self) -> bool {
        self.prefix <= other.prefix && other.address & self.mask() == self.address
    }
}

impl From<Ipv4Addr> for Cidr {
    fn from(address: Ipv4Addr) -> Self {
        Self {
            address,
            prefix: 32,
        }
    }
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (address, prefix) = text.split_once('/').unwrap_or((text, "32"));
        let (Ok(address), Ok(prefix @ ..=32)) = (address.parse(), prefix.parse()) else {
            return Err(format!(
                "'{text}' is not an IPv4 network such as 10.0.0.0/24"
            ));
        };
        let cidr = Self { address, prefix };
        match address & cidr.mask() {
            first if first == address => Ok(cidr),
            first => Err(format!("'{text}' has host bits set: use {first}/{prefix}")),
        }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WrittenRule {
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<Namespace>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workload: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ingress: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    cidr: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    except: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<Value>,
}

impl TryFrom<WrittenRule> for AllowRule {
    type Error = String;

    fn try_from(rule: WrittenRule) -> Result<Self, String> {
        const PEERS: &str = "`namespace`, `workload`, `cidr` or `ingress: true`";
        if rule.cidr.is_none() && !rule.except.is_empty() {
            return Err("`except` needs `cidr`".to_owned());
        }
        let peer = match (rule.namespace, rule.workload, rule.ingress, rule.cidr) {
            (None, None, false, None) => {
                return Err(format!("the rule names nothing: set {PEERS}"));
            }
            (Some(namespace), None, false, None) => Peer::Namespace(namespace),
            (namespace, Some(text), false, None) => {
                let parts = text.split_once('/').filter(|(kind, name)| {
                    kind.starts_with(|it: char| it.is_ascii_uppercase()) && is_valid_name(name)
                });
                let (kind, name) = parts.ok_or_else(|| {
                    format!("'{text}' is not a workload: use KIND/NAME, such as Service/web")
                })?;
                Peer::Workload {
                    kind: kind.to_owned(),
                    name: name.to_owned(),
                    namespace,
                }
            }
            (None, None, true, None) => Peer::Ingress,
            (None, None, false, Some(text)) => {
                let cidr: Cidr = text.parse()?;
                let except = rule.except.iter().map(|it| it.parse());
                let except: Vec<Cidr> = except.collect::<Result<_, _>>()?;
                if let Some(wrong) = except.iter().find(|it| **it == cidr || !cidr.covers(**it)) {
                    return Err(format!("the exception {wrong} must be a part of {cidr}"));
                }
                Peer::Cidr { cidr, except }
            }
            _ => return Err(format!("a rule takes only one of {PEERS}: split it")),
        };
        let ports = rule.ports.iter().map(|it| match it.as_str() {
            Some(text) => text.parse(),
            None => it.to_string().parse(),
        });
        Ok(Self {
            peer,
            ports: ports.collect::<Result<_, _>>()?,
        })
    }
}

impl From<AllowRule> for WrittenRule {
    fn from(rule: AllowRule) -> Self {
        let mut written = Self {
            ports: rule.ports.iter().map(|it| it.to_string().into()).collect(),
            ..Self::default()
        };
        match rule.peer {
            Peer::Namespace(namespace) => written.namespace = Some(namespace),
            Peer::Workload {
                kind,
                name,
                namespace,
            } => {
                (written.workload, written.namespace) = (Some(format!("{kind}/{name}")), namespace);
            }
            Peer::Ingress => written.ingress = true,
            Peer::Cidr { cidr, except } => {
                written.cidr = Some(cidr.to_string());
                written.except = except.iter().map(Cidr::to_string).collect();
            }
        }
        written
    }
}
