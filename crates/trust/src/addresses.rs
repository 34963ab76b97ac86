//! Parses member addresses and ordered lists of them.

use std::fmt;
use std::str::FromStr;

use kelson_model::id::Digest;

/// Maximum addresses in a list.
const MAX_ADDRESSES: usize = 16;
const MAX_HOST: usize = 253;

/// `HOST:PORT` of a member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    authority: String,
    port: u16,
}

impl Address {
    /// `HOST:PORT`.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// `HOST`, without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        let host = self.authority.rsplit_once(':').map_or("", |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// `PORT`.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether the host is `localhost` or a loopback address. It does not resolve names.
    pub fn is_loopback(&self) -> bool {
        let host = self.host();
        host == "localhost"
            || host
                .parse::<std::net::IpAddr>()
                .is_ok_and(|address| address.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.authority)
    }
}

/// A string that is not a valid address or list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not a valid address: {why}")]
pub struct ParseAddressError {
    text: String,
    why: &'static str,
}

impl FromStr for Address {
    type Err = ParseAddressError;

    /// Reads `HOST:PORT`, also with `http://` or `https://` before it.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = |why| ParseAddressError {
            text: text.chars().take(80).collect(),
            why,
        };
        let bare = text.trim();
        let bare = bare
            .strip_prefix("http://")
            .or_else(|| bare.strip_prefix("https://"))
            .unwrap_or(bare)
            .trim_end_matches('/');
        let (host, port) = bare
            .rsplit_once(':')
            .ok_or_else(|| invalid("it has no port"))?;
        let port = port
            .parse::<u16>()
            .ok()
            .filter(|port| *port != 0)
            .ok_or_else(|| invalid("its port must be a number from 1 to 65535"))?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        if host.is_empty() || host.len() > MAX_HOST || !host.bytes().all(is_allowed) {
            return Err(invalid("it has no host"));
        }
        Ok(Self {
            authority: format!("{host}:{port}"),
            port,
        })
    }
}

impl From<std::net::SocketAddr> for Address {
    fn from(address: std::net::SocketAddr) -> Self {
        Self {
            authority: address.to_string(),
            port: address.port(),
        }
    }
}

/// A non-empty, ordered list of distinct addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses(Vec<Address>);

impl Addresses {
    /// Parses a list of addresses.
    ///
    /// # Errors
    /// The list is empty or too long, or an address is invalid.
    pub fn new(texts: &[impl AsRef<str>]) -> Result<Self, ParseAddressError> {
        let mut addresses: Vec<Address> = Vec::new();
        for text in texts {
            let address = text.as_ref().parse()?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        let invalid = |why| ParseAddressError {
            text: String::new(),
            why,
        };
        match addresses.len() {
            0 => Err(invalid("it is empty")),
            1..=MAX_ADDRESSES => Ok(Self(addresses)),
            _ => Err(invalid("at most 16 addresses are tried")),
        }
    }

    /// Orders the addresses by rendezvous hashing on `name`. Clients then spread over all members,
    /// and those of a failed member over all the others.
    #[must_use]
    pub fn for_name(mut self, name: &str) -> Self {
        let rank = |address: &Address| Digest::of(format!("{name} {address}").as_bytes());
        self.0.sort_by_cached_key(rank);
        self
    }

    /// Appends the new addresses of `others`, up to the limit.
    #[must_use]
    pub fn and(mut self, others: &Addresses) -> Self {
        for other in others.iter() {
            if self.0.len() < MAX_ADDRESSES && !self.0.contains(other) {
                self.0.push(other.clone());
            }
        }
        self
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Address> {
        self.0.iter()
    }

    /// The first.
    pub fn first(&self) -> Option<&Address> {
        self.0.first()
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, at: usize) -> Option<&Address> {
        self.0.get(at)
    }
}

impl From<Address> for Addresses {
    fn from(address: Address) -> Self {
        Self(vec![address])
    }
}

impl FromStr for Addresses {
    type Err = ParseAddressError;

    /// Reads `A,B,C`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<&str> = text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .collect();
        Self::new(&parts).map_err(|error| ParseAddressError {
            text: text.chars().take(80).collect(),
            ..error
        })
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, address) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(f, "{comma}{address}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_list_holds_each_address_once_in_order() {
        let list: Addresses = "b:2, http://a:1/,b:2,[::1]:3".parse().unwrap();
        assert_eq!(list.to_string(), "b:2,a:1,[::1]:3");
        let last = list.iter().last().unwrap();
        assert_eq!((last.host(), last.port()), ("::1", 3));
        assert!(last.is_loopback() && !list.first().unwrap().is_loopback());
    }

    #[test]
    fn clients_spread_evenly_before_and_after_a_member_fails() {
        let list: Addresses = "a:1,b:1,c:1".parse().unwrap();
        let mut orders = std::collections::BTreeMap::new();
        for agent in 0..600 {
            let own = list.clone().for_name(&format!("agt_{agent}"));
            assert_eq!(own, own.clone().for_name(&format!("agt_{agent}")));
            *orders.entry(own.to_string()).or_insert(0) += 1;
        }
        assert_eq!(orders.len(), 6);
        assert!(orders.values().all(|count| *count > 60), "{orders:?}");
    }

    #[test]
    fn addresses_are_added_once_and_up_to_the_limit() {
        let list: Addresses = "a:1,b:1".parse().unwrap();
        let more: Addresses = "b:1,c:1".parse().unwrap();
        assert_eq!(list.clone().and(&more).to_string(), "a:1,b:1,c:1");
        let many: Vec<String> = (1..=MAX_ADDRESSES)
            .map(|port| format!("x:{port}"))
            .collect();
        let many = Addresses::new(&many).unwrap();
        assert_eq!(list.and(&many).count(), MAX_ADDRESSES);
    }

    #[test]
    fn an_invalid_address_reports_why() {
        for (text, why) in [
            ("", "it is empty"),
            ("a", "has no port"),
            ("a:0", "must be a number from 1 to 65535"),
            (":1", "has no host"),
            ("a:1,b c:2", "has no host"),
        ] {
            let error = text.parse::<Addresses>().unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
        let many: Vec<String> = (1..=17).map(|port| format!("a:{port}")).collect();
        assert!(many.join(",").parse::<Addresses>().is_err());
    }
}
