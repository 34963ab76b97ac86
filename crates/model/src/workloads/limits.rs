//! Limits: how much a task may use beyond the resources that it reserves.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::quantity::{Bytes, MilliCpus, ParseQuantityError};
use crate::template::TaskTemplate;

const NONE: &str = "none";

/// The `limits` field of a template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Defaults to the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemoryLimit>,
    /// By default, a task is not throttled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<MilliCpus>,
    /// Processes and threads. It can only lower the agent's own limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<u64>,
}

/// A memory limit, ordered from the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum MemoryLimit {
    /// The task is killed above this amount.
    Bytes(Bytes),
    /// Only eviction bounds the task.
    Unlimited,
}

/// The highest limits that a namespace allows each task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MaxLimits {
    /// Absent: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// Absent: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<MilliCpus>,
}

impl Limits {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Reads a mapping, or the string `none`.
    pub(super) fn read<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(from)?;
        if value == NONE {
            return Ok(Self {
                memory: Some(MemoryLimit::Unlimited),
                ..Self::default()
            });
        }
        Self::deserialize(value).map_err(serde::de::Error::custom)
    }

    /// Lowers them to the maximum of a namespace.
    #[must_use]
    pub fn capped_at(self, max: MaxLimits) -> Self {
        let max_memory = max
            .memory
            .map_or(MemoryLimit::Unlimited, MemoryLimit::Bytes);
        Self {
            memory: self.memory.map(|it| it.min(max_memory)),
            cpus: lower(self.cpus, max.cpus),
            ..self
        }
    }
}

impl MaxLimits {
    /// The lower value for each resource.
    #[must_use]
    pub fn intersect(self, other: Self) -> Self {
        Self {
            memory: lower(self.memory, other.memory),
            cpus: lower(self.cpus, other.cpus),
        }
    }
}

fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl TaskTemplate {
    /// The memory limit to enforce, which is never below the request.
    pub fn memory_limit(&self) -> Option<Bytes> {
        match self.limits.memory {
            None => Some(self.resources.memory),
            Some(MemoryLimit::Bytes(limit)) => Some(limit.max(self.resources.memory)),
            Some(MemoryLimit::Unlimited) => None,
        }
    }

    /// The CPU limit to enforce, which is never below the request.
    pub fn cpu_limit(&self) -> Option<MilliCpus> {
        self.limits.cpus.map(|it| it.max(self.resources.cpus))
    }
}

impl From<MemoryLimit> for String {
    fn from(limit: MemoryLimit) -> Self {
        match limit {
            MemoryLimit::Bytes(bytes) => bytes.to_string(),
            MemoryLimit::Unlimited => NONE.to_owned(),
        }
    }
}

impl TryFrom<String> for MemoryLimit {
    type Error = ParseQuantityError;

    fn try_from(text: String) -> Result<Self, ParseQuantityError> {
        if text == NONE {
            return Ok(Self::Unlimited);
        }
        text.parse().map(Self::Bytes)
    }
}
