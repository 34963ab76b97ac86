//! A member's name, listen address and advertised address. A member of a multi-node cluster saves
//! them in its data directory, so the flags are needed only once.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_trust::Address;
use serde::{Deserialize, Serialize};

use crate::exit::Failure;
use crate::files;

const VERSION: u32 = 1;
const FILE: &str = "member.json";
/// Maximum size of [`FILE`].
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The member's name and addresses.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct EndpointFlags {
    /// Listen address for members, agents and clients, which must be local without TLS; port 0
    /// picks a free port [default: the previous address, or 127.0.0.1:7460]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// Address to advertise; required when listening on 0.0.0.0 [default: the --listen address]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,
    /// Member name, of lowercase letters, digits and hyphens [default: the host name and port]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
}

/// A member's name and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct MemberEndpoint {
    version: u32,
    /// Its display name.
    pub(crate) name: String,
    /// Its listen address.
    pub(crate) listen: String,
    /// Its advertised address.
    pub(crate) address: String,
}

impl MemberEndpoint {
    /// Merges the flags over the saved values, for a member that listens at `listen`.
    ///
    /// # Errors
    /// An address is invalid, or the advertised one is a wildcard.
    pub(crate) fn new(given: &EndpointFlags, saved: Option<&Self>, listen: &str) -> Result<Self> {
        let parse = |text: &str| {
            text.parse::<Address>()
                .map_err(|error| Failure::usage(error.to_string()).with_hint("write HOST:PORT"))
        };
        let listen = parse(listen)?;
        let is_wildcard = |address: &Address| {
            let host = address.host().parse::<IpAddr>();
            host.is_ok_and(|host| host.is_unspecified())
        };
        let address = match (&given.advertise, saved) {
            (Some(given), _) => parse(given)?,
            (None, Some(saved)) if given.listen.is_none() || is_wildcard(&listen) => {
                parse(&saved.address)?
            }
            (None, _) => listen.clone(),
        };
        if is_wildcard(&address) {
            return Err(Failure::usage(format!("cannot advertise {address}"))
                .with_hint(
                    "pass --advertise with an address at which other nodes can reach this \
                         member",
                )
                .into());
        }
        let name = given.name.clone();
        let name = name.or_else(|| saved.map(|saved| saved.name.clone()));
        Ok(Self {
            version: VERSION,
            name: name.unwrap_or_else(|| default_name(address.port())),
            listen: listen.to_string(),
            address: address.to_string(),
        })
    }

    /// Loads the saved endpoint, if any.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn load(data_dir: &Path) -> Result<Option<Self>> {
        let path = data_dir.join(FILE);
        if !path.exists() {
            return Ok(None);
        }
        let bytes = files::read_bounded(&path, MAX_FILE_BYTES)?;
        let saved = serde_json::from_slice(&bytes);
        saved
            .with_context(|| format!("cannot read {}", path.display()))
            .map(Some)
    }

    /// Saves the endpoint.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn save(&self, data_dir: &Path) -> Result<()> {
        files::replace(&data_dir.join(FILE), &serde_json::to_vec_pretty(self)?)
    }

    /// The hosts that its certificate names.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let addresses = [&self.address, &self.listen];
        let hosts = addresses
            .iter()
            .filter_map(|text| text.parse::<Address>().ok());
        let mut hosts: Vec<String> = hosts.map(|address| address.host().to_owned()).collect();
        hosts.dedup();
        hosts
    }
}

/// The given listen address, with the port that was actually bound.
pub(super) fn with_bound_port(given: &str, bound: SocketAddr) -> String {
    let host = given.rsplit_once(':').map_or(given, |(host, _)| host);
    format!("{host}:{}", bound.port())
}

/// Replaces port 0 with a port that is free now, for an address that is recorded before the member
/// listens. Any other address is not bound, since it may belong to another host.
///
/// # Errors
/// The host is not local.
pub(super) fn with_chosen_port(listen: &str) -> Result<String> {
    if !listen.ends_with(":0") {
        return Ok(listen.to_owned());
    }
    let bound = TcpListener::bind(listen)
        .and_then(|listener| listener.local_addr())
        .map_err(|error| Failure::usage(format!("cannot listen at {listen}: {error}")))?;
    Ok(with_bound_port(listen, bound))
}

/// A name derived from the host name and the port.
fn default_name(port: u16) -> String {
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy().to_lowercase();
    let host = host.split('.').next().unwrap_or_default();
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let host: String = host.chars().filter(|c| good(*c)).take(56).collect();
    if host.is_empty() {
        format!("member-{port}")
    } else {
        format!("{host}-{port}")
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn given(listen: Option<&str>, advertise: Option<&str>) -> EndpointFlags {
        EndpointFlags {
            listen: listen.map(str::to_owned),
            advertise: advertise.map(str::to_owned),
            name: None,
        }
    }

    #[test]
    fn given_flags_override_saved_values_and_omitted_ones_keep_them() {
        let everywhere = given(Some("0.0.0.0:1"), Some("one.example:1"));
        let first = MemberEndpoint::new(&everywhere, None, "0.0.0.0:1").unwrap();
        assert_eq!(first.address, "one.example:1");
        let again = MemberEndpoint::new(&given(None, None), Some(&first), "0.0.0.0:1").unwrap();
        assert_eq!(again, first);
        let still = given(Some("0.0.0.0:2"), None);
        let still = MemberEndpoint::new(&still, Some(&first), "0.0.0.0:2").unwrap();
        assert_eq!(still.address, "one.example:1");
        let moved = given(Some("10.0.0.9:3"), None);
        let moved = MemberEndpoint::new(&moved, Some(&first), "10.0.0.9:3").unwrap();
        assert_eq!(
            (moved.address.as_str(), &moved.name),
            ("10.0.0.9:3", &first.name)
        );
    }

    #[test]
    fn a_wildcard_address_cannot_be_advertised() {
        let nowhere = given(Some("0.0.0.0:1"), None);
        let refused = MemberEndpoint::new(&nowhere, None, "0.0.0.0:1").unwrap_err();
        assert!(
            refused.to_string().contains("cannot advertise"),
            "{refused}"
        );
    }

    #[test]
    fn port_0_becomes_the_one_that_was_picked() {
        let bound = "127.0.0.1:4711".parse().unwrap();
        assert_eq!(with_bound_port("localhost:0", bound), "localhost:4711");
        assert_eq!(with_bound_port("[::1]:0", bound), "[::1]:4711");
    }
}
