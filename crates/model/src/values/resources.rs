//! Resource amounts by name, for task requests and agent capacity.
//!
//! Every agent has CPU, memory and disk, so these have their own fields. Agents declare any others,
//! such as GPUs, licences or tape drive slots. Ports are accounted separately, since each has an
//! identity.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Sum;
use std::str::FromStr;
use std::sync::Arc;

use serde::de::{Deserializer, Error as _, MapAccess, Visitor};
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};

use crate::agent::Devices;
use crate::quantity::{Bytes, MilliCpus, ParseQuantityError, thousandths};

/// Amounts by name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resources {
    /// A share of processor time.
    pub cpus: MilliCpus,
    /// A hard limit.
    pub memory: Bytes,
    /// Space in the task's directory.
    pub disk: Bytes,
    /// Custom resources.
    pub custom: CustomResources,
}

/// Amounts of custom resources, by name. Zero amounts are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CustomResources(Option<Arc<[Named]>>);

/// One entry. Entries are sorted by name.
type Named = (Arc<str>, Amount);

/// Thousandths of a unit; written `1` or `0.5`, with at most three decimals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Amount(pub u64);

impl Amount {
    /// One whole unit.
    pub const ONE: Self = Self(1000);

    /// Whether devices can provide it: whole devices or a share of one, never parts of two.
    pub fn is_device_amount(self) -> bool {
        self < Self::ONE || self.0.is_multiple_of(Self::ONE.0)
    }
}

impl FromStr for Amount {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        thousandths(text, "an amount").map(Self)
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        MilliCpus(self.0).fmt(f)
    }
}

/// The name of the GPU resource.
pub const GPUS: &str = "gpus";

impl CustomResources {
    /// Maximum number of custom resources per task or agent. A sum of several may have more.
    pub const MAX_NAMES: usize = 16;

    /// The amount of one resource; zero if it is absent.
    pub fn get(&self, name: &str) -> Amount {
        let known = self.0.as_deref().unwrap_or_default();
        let index = known.binary_search_by(|(known, _)| (**known).cmp(name));
        let found = index.ok().and_then(|index| known.get(index));
        found.map(|(_, amount)| *amount).unwrap_or_default()
    }

    /// All, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, Amount)> + '_ {
        let known = self.0.iter().flat_map(|known| known.iter());
        known.map(|(name, amount)| (name, *amount))
    }

    /// Whether there are no custom resources.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Combines two sets, name by name.
    fn combine(&self, other: &Self, join: impl Fn(u64, u64) -> u64) -> Self {
        if self.is_empty() && other.is_empty() {
            return Self(None);
        }
        let names = self.iter().chain(other.iter()).map(|(name, _)| name);
        names
            .map(|name| (name.clone(), join(self.get(name).0, other.get(name).0)))
            .map(|(name, amount)| (name, Amount(amount)))
            .collect()
    }
}

impl FromIterator<(Arc<str>, Amount)> for CustomResources {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, Amount)>>(items: I) -> Self {
        let some = items.into_iter().filter(|(_, amount)| amount.0 > 0);
        let some: BTreeMap<Arc<str>, Amount> = some.collect();
        Self((!some.is_empty()).then(|| some.into_iter().collect()))
    }
}

/// Validates the name of a custom resource.
///
/// # Errors
/// It is built in, or is not 1 to 63 characters of `a-z`, `0-9`, `-` and `.` beginning with a
/// letter.
pub fn check_resource_name(name: &str) -> Result<(), String> {
    if matches!(name, "cpus" | "memory" | "disk") {
        return Err(format!(
            "{name} is built in and cannot be a custom resource"
        ));
    }
    let is_known = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    let begins_well = name.starts_with(|first: char| first.is_ascii_lowercase());
    if begins_well && name.len() <= 63 && name.bytes().all(is_known) {
        return Ok(());
    }
    Err(format!(
        "'{name}' is not a valid resource name: use 1 to 63 characters of a-z, 0-9, - and ., starting with a letter"
    ))
}

impl Resources {
    /// The maximum amount of a resource on an agent, in thousandths or bytes. Schedulers cannot
    /// represent larger numbers, and some file systems report an unlimited size.
    pub const MAX_AMOUNT: u64 = (1 << 53) - 1;

    /// Creates resources without custom ones.
    pub fn new(cpus: MilliCpus, memory: Bytes, disk: Bytes) -> Self {
        Self {
            cpus,
            memory,
            disk,
            custom: CustomResources::default(),
        }
    }

    /// The amount of a resource by name, in thousandths or bytes.
    pub fn amount_of(&self, name: &str) -> u64 {
        match name {
            "cpus" => self.cpus.0,
            "memory" => self.memory.0,
            "disk" => self.disk.0,
            other => self.custom.get(other).0,
        }
    }

    /// Sets the amount of each device-backed resource to its number of devices.
    #[must_use]
    pub fn with_devices(mut self, devices: &Devices) -> Self {
        let counted = |(name, ids): (&String, &Vec<String>)| {
            let count = u64::try_from(ids.len()).unwrap_or(u64::MAX);
            let amount = Amount(count.saturating_mul(Amount::ONE.0));
            (Arc::<str>::from(name.as_str()), amount)
        };
        let others = self.custom.iter();
        let others = others.filter(|(name, _)| !devices.contains_key(&***name));
        let others = others.map(|(name, amount)| (name.clone(), amount));
        self.custom = others.chain(devices.iter().map(counted)).collect();
        self
    }

    /// Caps the named resources at these amounts, in thousandths or bytes.
    #[must_use]
    pub fn capped_at(&self, amounts: &BTreeMap<String, u64>) -> Self {
        if amounts.is_empty() {
            return self.clone();
        }
        let of = |name: &str| {
            let cap = amounts.get(name).copied().unwrap_or(u64::MAX);
            self.amount_of(name).min(cap)
        };
        let names = self.custom.iter().map(|(name, _)| name);
        Self {
            cpus: MilliCpus(of("cpus")),
            memory: Bytes(of("memory")),
            disk: Bytes(of("disk")),
            custom: names.map(|name| (name.clone(), Amount(of(name)))).collect(),
        }
    }

    /// The amounts that are lower than in `whole`. [`Resources::capped_at`] rebuilds `self` from
    /// `whole` and these.
    pub fn reductions_from(&self, whole: &Resources) -> BTreeMap<String, u64> {
        if self == whole {
            return BTreeMap::new();
        }
        let others = whole.custom.iter().map(|(name, _)| &**name);
        let names = ["cpus", "memory", "disk"].into_iter().chain(others);
        let amounts = names.map(|name| (name, self.amount_of(name)));
        let less = amounts.filter(|(name, amount)| *amount < whole.amount_of(name));
        less.map(|(name, amount)| (name.to_owned(), amount))
            .collect()
    }

    /// Whether `self` holds at least `wanted` of everything.
    pub fn fits(&self, wanted: &Resources) -> bool {
        let has = |(name, amount): (&Arc<str>, Amount)| self.custom.get(name) >= amount;
        self.cpus >= wanted.cpus
            && self.memory >= wanted.memory
            && self.disk >= wanted.disk
            && wanted.custom.iter().all(has)
    }

    /// Saturating addition.
    pub fn plus(&self, other: &Resources) -> Resources {
        self.combine(other, u64::saturating_add)
    }

    /// Saturating subtraction.
    pub fn minus(&self, other: &Resources) -> Resources {
        self.combine(other, u64::saturating_sub)
    }

    /// Saturating multiplication.
    pub fn times(&self, count: u64) -> Resources {
        self.combine(self, |amount, _| amount.saturating_mul(count))
    }

    fn combine(&self, other: &Resources, join: impl Fn(u64, u64) -> u64) -> Resources {
        Resources {
            cpus: MilliCpus(join(self.cpus.0, other.cpus.0)),
            memory: Bytes(join(self.memory.0, other.memory.0)),
            disk: Bytes(join(self.disk.0, other.disk.0)),
            custom: self.custom.combine(&other.custom, join),
        }
    }

    /// How many times `shape` fits into `self`, up to `limit`.
    pub fn fit_count(&self, shape: &Resources, limit: u64) -> u64 {
        self.paired_with(shape)
            .filter_map(|(have, want)| have.checked_div(want))
            .fold(limit, u64::min)
    }

    /// For each resource of `whole`, the amount in `self` and the amount in `whole`.
    pub fn paired_with<'a>(
        &'a self,
        whole: &'a Resources,
    ) -> impl Iterator<Item = (u64, u64)> + 'a {
        let common = [
            (self.cpus.0, whole.cpus.0),
            (self.memory.0, whole.memory.0),
            (self.disk.0, whole.disk.0),
        ];
        let others = whole.custom.iter();
        let others = others.map(|(name, amount)| (self.custom.get(name).0, amount.0));
        common.into_iter().chain(others)
    }
}

impl<'a> Sum<&'a Resources> for Resources {
    fn sum<I: Iterator<Item = &'a Resources>>(items: I) -> Self {
        items.fold(Resources::default(), |sum, item| sum.plus(item))
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} cpus, {} memory, {} disk",
            self.cpus,
            self.memory.humanize(),
            self.disk.humanize()
        )?;
        let mut others = self.custom.iter();
        others.try_for_each(|(name, amount)| write!(f, ", {amount} {name}"))
    }
}

impl Serialize for Amount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Amount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// Serializes the three built-in resources, then the custom ones by name.
impl Serialize for Resources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("cpus", &self.cpus)?;
        map.serialize_entry("memory", &self.memory)?;
        map.serialize_entry("disk", &self.disk)?;
        for (name, amount) in self.custom.iter() {
            map.serialize_entry(name, &amount)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Resources {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ByName(None))
    }
}

impl Resources {
    /// Deserializes amounts, with `self` as the default for CPU, memory and disk.
    pub(crate) fn deserialize_with_defaults<'de, D: Deserializer<'de>>(
        self,
        from: D,
    ) -> Result<Self, D::Error> {
        from.deserialize_map(ByName(Some(self)))
    }
}

/// Deserializes amounts by name, with optional defaults.
struct ByName(Option<Resources>);

impl<'de> Visitor<'de> for ByName {
    type Value = Resources;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("amounts of resources by name")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Resources, A::Error> {
        let (mut cpus, mut memory, mut disk) = (None, None, None);
        let mut others: BTreeMap<Arc<str>, Amount> = BTreeMap::new();
        while let Some(name) = map.next_key::<String>()? {
            let is_new = match name.as_str() {
                "cpus" => cpus.replace(map.next_value()?).is_none(),
                "memory" => memory.replace(map.next_value()?).is_none(),
                "disk" => disk.replace(map.next_value()?).is_none(),
                other => {
                    check_resource_name(other).map_err(A::Error::custom)?;
                    let amount = map.next_value()?;
                    others.insert(other.into(), amount).is_none()
                }
            };
            if !is_new {
                return Err(A::Error::custom(format!("'{name}' is listed twice")));
            }
        }
        if let Some(defaults) = self.0 {
            cpus = cpus.or(Some(defaults.cpus));
            memory = memory.or(Some(defaults.memory));
            disk = disk.or(Some(defaults.disk));
        }
        let missing = |name: &'static str| A::Error::missing_field(name);
        Ok(Resources {
            cpus: cpus.ok_or_else(|| missing("cpus"))?,
            memory: memory.ok_or_else(|| missing("memory"))?,
            disk: disk.ok_or_else(|| missing("disk"))?,
            custom: others.into_iter().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn read(text: &str) -> Result<Resources, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn resources_serialize_by_name_with_custom_ones_last() {
        let text = r#"{"cpus":"0.5","memory":"256Mi","disk":"0","gpus":"1.5","tapes":"2"}"#;
        let found = read(text).unwrap();
        assert_eq!(found.custom.get("gpus"), Amount(1500));
        assert_eq!(found.custom.get("none"), Amount(0));
        assert_eq!(serde_json::to_string(&found).unwrap(), text);
        assert_eq!(
            found.to_string(),
            "0.5 cpus, 256Mi memory, 0 disk, 1.5 gpus, 2 tapes"
        );
        let plain = r#"{"cpus":"2","memory":"1Gi","disk":"0"}"#;
        assert!(read(plain).unwrap().custom.is_empty());
        assert_eq!(serde_json::to_string(&read(plain).unwrap()).unwrap(), plain);
    }

    #[test]
    fn an_invalid_resource_is_rejected_by_name() {
        let with = |part: &str| {
            let text = format!(r#"{{"cpus":"1","memory":"1Gi","disk":"0",{part}}}"#);
            read(&text).unwrap_err()
        };
        assert!(with(r#""GPU":"1""#).contains("'GPU' is not a valid resource name"));
        assert!(with(r#""gpus":"one""#).contains("at most 3 decimals"));
        assert!(with(r#""cpus":"1""#).contains("'cpus' is listed twice"));
    }

    #[test]
    fn a_device_resource_equals_its_number_of_devices() {
        let told = r#"{"cpus":"1","memory":"1Gi","disk":"0","gpus":"7","tapes":"2"}"#;
        let ids = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect();
        let devices = Devices::from([("gpus".to_owned(), ids(&["a", "b"]))]);
        let found = read(told).unwrap().with_devices(&devices);
        let all: Vec<(&str, u64)> = found
            .custom
            .iter()
            .map(|(name, it)| (&**name, it.0))
            .collect();
        assert_eq!(all, [("gpus", 2000), ("tapes", 2000)]);
        for (thousandths, is) in [
            (1, true),
            (999, true),
            (1000, true),
            (1500, false),
            (3000, true),
        ] {
            assert_eq!(Amount(thousandths).is_device_amount(), is, "{thousandths}");
        }
    }

    #[test]
    fn a_sum_over_many_agents_round_trips() {
        let each = (0..20).map(|at| (Arc::from(format!("r{at}")), Amount::ONE));
        let sum = Resources {
            custom: each.collect(),
            ..Resources::default()
        };
        let text = serde_json::to_string(&sum).unwrap();
        assert_eq!(read(&text), Ok(sum));
    }

    #[test]
    fn reductions_are_listed_by_name() {
        let whole = r#"{"cpus":"2","memory":"1Gi","disk":"0","gpus":"1","tapes":"2"}"#;
        let whole = read(whole).unwrap();
        let less = BTreeMap::from([("cpus".to_owned(), 500), ("gpus".to_owned(), 0)]);
        let taken = whole.capped_at(&less);
        assert_eq!(taken.to_string(), "0.5 cpus, 1Gi memory, 0 disk, 2 tapes");
        assert_eq!(taken.reductions_from(&whole), less);
        let more = BTreeMap::from([("cpus".to_owned(), 9000), ("films".to_owned(), 1)]);
        assert_eq!(whole.capped_at(&more), whole);
        assert!(whole.reductions_from(&whole).is_empty());
    }

    #[test]
    fn a_request_for_a_missing_resource_does_not_fit() {
        let shape = read(r#"{"cpus":"1","memory":"1Gi","disk":"0","gpus":"0.5"}"#).unwrap();
        let plain = Resources::new(MilliCpus(8000), Bytes(8 << 30), Bytes(0));
        assert!(!plain.fits(&shape));
        assert_eq!(plain.fit_count(&shape, 100), 0);
        let with = plain.plus(&shape.times(3));
        assert!(with.fits(&shape));
        assert_eq!(with.fit_count(&shape, 100), 3);
        assert_eq!(with.minus(&shape.times(3)), plain);
        assert_eq!(plain.fit_count(&Resources::default(), 100), 100);
    }
}
