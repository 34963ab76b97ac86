//! Log records and their labels, independent of the protocol.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The origin of a record. All but task output are JSON objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RecordType {
    /// A line of a task's output.
    Tasks,
    /// A request through the ingress.
    Access,
    /// A cluster event.
    Events,
    /// A change, or a denied request.
    Audit,
}

impl RecordType {
    pub(crate) const ALL: [Self; 4] = [Self::Tasks, Self::Access, Self::Events, Self::Audit];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tasks => "tasks",
            Self::Access => "access",
            Self::Events => "events",
            Self::Audit => "audit",
        }
    }
}

/// What the records of a stream have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Labels {
    pub(crate) record_type: RecordType,
    pub(crate) values: BTreeMap<String, String>,
}

impl Labels {
    /// Creates labels. Their names must be valid syslog parameter names.
    pub fn new(record_type: RecordType, values: &[(&str, &str)]) -> Self {
        let values = values.iter().copied().chain([("type", record_type.name())]);
        Self {
            record_type,
            values: values.map(|(name, it)| (name.into(), it.into())).collect(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// The program that wrote the records.
    pub(crate) fn application(&self) -> &str {
        match self.record_type {
            RecordType::Tasks => self.get("workload").unwrap_or("-"),
            RecordType::Access => "kelson-ingress",
            RecordType::Events | RecordType::Audit => "kelson",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) unix_ms: u64,
    /// Below a million. It orders the records of one millisecond, and is the same in each attempt.
    pub(crate) sequence: u64,
    pub(crate) body: Bytes,
    pub(crate) trace_id: Option<[u8; 16]>,
}

/// Consecutive records with the same labels.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) labels: Labels,
    pub(crate) records: Vec<Record>,
}

/// The fields of a JSON record that become metadata.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    at: Option<String>,
    unix_micros: Option<u64>,
    trace_id: Option<String>,
    namespace: Option<String>,
    kind: Option<String>,
    workload: Option<String>,
    route: Option<String>,
}

impl Record {
    /// Takes the time and trace ID from a JSON body, and returns the record's own labels.
    pub(crate) fn extract_metadata(&mut self, mut labels: Labels) -> Labels {
        let found: Metadata = serde_json::from_slice(&self.body).unwrap_or_default();
        let time = found.at.and_then(|it| it.parse::<jiff::Timestamp>().ok());
        let time = time.and_then(|it| u64::try_from(it.as_millisecond()).ok());
        self.unix_ms = time
            .or(found.unix_micros.map(|it| it / 1000))
            .unwrap_or(self.unix_ms);
        self.trace_id = found
            .trace_id
            .and_then(|it| hex::FromHex::from_hex(it).ok());
        for (name, value) in [
            ("namespace", found.namespace),
            ("kind", found.kind),
            ("workload", found.workload),
            ("route", found.route),
        ] {
            let value = value.filter(|it| !it.is_empty());
            labels.values.extend(value.map(|it| (name.to_owned(), it)));
        }
        labels
    }
}

pub(crate) fn now_ms() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or_default()
}

/// The length of the longest prefix within `limit` that does not end inside a UTF-8 character.
pub(crate) fn prefix_length(text: &[u8], limit: usize) -> usize {
    let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let boundary = (limit.saturating_sub(3)..=limit).rev().find(is_boundary);
    boundary.unwrap_or(limit).min(text.len())
}
