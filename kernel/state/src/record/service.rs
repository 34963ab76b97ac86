//! Service records: the owner of a DNS name, its subsets and their virtual IPs.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use imbl::OrdMap;
use kelson_model::address_range::AddressRange;
use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::object::is_valid_name;
use kelson_model::roles::Election;
use serde::Deserialize;

/// The name under which a scheduler stores the subsets of a workload.
const SUBSETS: &str = "kelson.subsets";
/// Maximum number of subsets per workload.
const MAX_SUBSETS: usize = 1024;
/// The largest value of [`SUBSETS`].
const MAX_BYTES: usize = 128 << 10;

/// A name that a workload with ports owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceRecord {
    /// The owner.
    pub workload: WorkloadId,
    /// Absent while the range is full.
    pub address: Option<Ipv4Addr>,
    /// By DNS label.
    pub subsets: OrdMap<String, SubsetRecord>,
    /// The further names that its workload asks for.
    pub aliases: Vec<String>,
}

impl ServiceRecord {
    /// The address of the service, then those of its subsets.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Option<Ipv4Addr>> + '_ {
        std::iter::once(self.address).chain(self.subsets.values().map(|it| it.address))
    }
}

/// A named selection of a service's slots.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SubsetRecord {
    /// The selected slots.
    pub slots: Vec<u32>,
    /// Whether tasks get traffic before they are ready.
    #[serde(default)]
    pub includes_unready: bool,
    /// Absent while the range is full.
    #[serde(skip)]
    pub address: Option<Ipv4Addr>,
    /// Set if the selection follows role checks.
    #[serde(default, deserialize_with = "not_null")]
    pub election: Option<Box<Election>>,
}

/// A null is invalid, as it was in the logs from before role checks.
fn not_null<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Box<Election>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

impl SubsetRecord {
    /// The key of a workload's subsets in its scheduler's state.
    pub(crate) fn key(workload: WorkloadId) -> String {
        format!("of/{}/{SUBSETS}", workload.0)
    }

    /// The workload whose subsets a key holds.
    pub(crate) fn workload_of(key: &str) -> Option<WorkloadId> {
        let id = key.strip_suffix(SUBSETS)?.strip_suffix('/')?;
        id.strip_prefix("of/")?.parse().ok().map(WorkloadId)
    }

    /// Parses the value of such a key.
    pub(crate) fn parse(
        value: &[u8],
        cluster_version: u32,
    ) -> Result<BTreeMap<String, Self>, String> {
        let too_large =
            || format!("{SUBSETS} is limited to {MAX_SUBSETS} subsets and {MAX_BYTES} bytes");
        if value.len() > MAX_BYTES {
            return Err(too_large());
        }
        let is_supported = |all: &BTreeMap<String, Self>| {
            Feature::RoleChecks.is_in(cluster_version)
                || all.values().all(|it| it.election.is_none())
        };
        // The parser's message may differ between releases, and every member stores this one.
        let subsets: BTreeMap<String, Self> = serde_json::from_slice(value).ok().filter(is_supported).ok_or_else(|| {
            format!(r#"{SUBSETS} must be JSON like {{"LABEL": {{"slots": [0], "includesUnready": false}}}}"#)
        })?;
        if subsets.len() > MAX_SUBSETS {
            return Err(too_large());
        }
        match subsets.keys().find(|label| !is_valid_name(label)) {
            Some(label) => Err(format!(
                "{SUBSETS}: the label \"{label:.80}\" must be 1 to 63 characters of [a-z0-9-]"
            )),
            None => Ok(subsets),
        }
    }
}

/// The state of the virtual IP allocator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AddressPool {
    /// The cluster's range.
    pub range: AddressRange,
    /// The offset among the assignable addresses at which the next search starts.
    pub next: u32,
}

impl AddressPool {
    /// The number of assignable addresses.
    pub(crate) fn size(self) -> u32 {
        let all = self.range.assignable();
        all.end - all.start
    }

    /// Moves the search on by `count` addresses, and returns the one that it was at.
    pub(crate) fn advance(&mut self, count: u32) -> Ipv4Addr {
        let offset = self.next % self.size();
        self.next = (offset + count) % self.size();
        Ipv4Addr::from_bits(self.range.assignable().start + offset)
    }
}
