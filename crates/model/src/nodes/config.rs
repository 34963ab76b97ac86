//! The replicated configuration of a cluster: receivers, credentials, registries and log sinks.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::principal::Principal;

/// What an entry configures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConfigKind {
    /// A receiver of notifications.
    Receiver,
    /// Credentials for git repositories.
    Git,
    /// The secret of an incoming webhook.
    Webhook,
    /// The mirrors, CA and credentials of a registry.
    Registry,
    /// An OTLP or syslog destination.
    LogSink,
    /// A Prometheus server that the autoscaler may query.
    Prometheus,
    /// The name of this cluster, or how to read another one.
    Cluster,
}

impl ConfigKind {
    /// Every kind.
    pub const ALL: [Self; 7] = [
        Self::Receiver,
        Self::Git,
        Self::Webhook,
        Self::Registry,
        Self::LogSink,
        Self::Prometheus,
        Self::Cluster,
    ];

    /// Its name in commands and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Receiver => "receiver",
            Self::Git => "git",
            Self::Webhook => "webhook",
            Self::Registry => "registry",
            Self::LogSink => "log-sink",
            Self::Prometheus => "prometheus",
            Self::Cluster => "cluster",
        }
    }

    /// The key of an entry, `KIND/NAME`.
    pub fn key(self, name: &str) -> String {
        format!("{}/{name}", self.name())
    }

    /// Splits a key; `None` if it is invalid.
    pub fn split_key(key: &str) -> Option<(Self, &str)> {
        let (kind, name) = key.split_once('/').filter(|it| is_config_name(it.1))?;
        Some((kind.parse().ok()?, name))
    }
}

impl FromStr for ConfigKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| format!("expected one of {}", Self::ALL.map(Self::name).join(", ")))
    }
}

/// Whether a string can name an entry. It is then also safe as a file name.
pub fn is_config_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 253
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || "-_.:".contains(c))
}

/// Whether an item of `namespaces` is `*`, this namespace or one of its ancestors.
pub fn covers_namespace(item: &str, namespace: &str) -> bool {
    let rest = namespace.strip_prefix(item);
    item == "*" || rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

/// The fields of an entry, including its decrypted secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigValues {
    /// The values, by field name.
    pub fields: BTreeMap<String, String>,
    /// Why the secret fields are missing, if they could not be decrypted.
    pub error: Option<String>,
}

impl ConfigValues {
    /// The value of a field.
    pub fn get(&self, field: &str) -> Option<&str> {
        self.fields.get(field).map(String::as_str)
    }

    /// The items of a field, which are separated by newlines or commas.
    pub fn list<'a>(&'a self, field: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let items = self.get(field).unwrap_or_default().split(['\n', ',']);
        items.map(str::trim).filter(|it| !it.is_empty())
    }
}

impl fmt::Debug for ConfigValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.fields.keys()).finish()
    }
}

/// The entries that every node applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeConfig {
    /// By `HOST[:PORT]`.
    pub registries: BTreeMap<String, ConfigValues>,
    /// By name.
    pub log_sinks: BTreeMap<String, ConfigValues>,
}

/// A request to `/v1/config`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ConfigRequest {
    /// The caller.
    pub principal: Principal,
    /// The entry's kind.
    pub kind: ConfigKind,
    /// The entry's name.
    pub name: String,
    /// The fields to change. An empty string removes one.
    #[serde(default)]
    pub fields: BTreeMap<String, String>,
    /// Deletes the entry instead.
    #[serde(default)]
    pub delete: bool,
}

/// The response to a change of the configuration.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ConfigAnswer {
    /// False if the entry was already as requested.
    pub changed: bool,
}

/// The configuration without its secrets, GET /v1/config.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigReport {
    /// The entries.
    pub items: Vec<ConfigView>,
    /// The status of each log sink on each connected node.
    pub sinks: Vec<SinkStatus>,
    /// The receivers whose last notification failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_receivers: Vec<ReceiverFailure>,
    /// The members that did not respond. `sinks` lacks them and their agents.
    pub unreachable: Vec<String>,
}

/// One entry of the configuration.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigView {
    /// Its kind.
    pub kind: ConfigKind,
    /// Its name.
    pub name: String,
    /// The fields that are not secret.
    pub fields: BTreeMap<String, String>,
    /// The names of the secret fields that are set.
    pub secret_fields: Vec<String>,
    /// Why they cannot be decrypted, if so.
    pub error: Option<String>,
}

/// The failure of a receiver's last notification from one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReceiverFailure {
    /// The receiver's name.
    pub receiver: String,
    /// The source whose event it was.
    pub source: String,
    /// Why it failed.
    pub error: String,
}

/// A log sink on one node. The counters start with the node's process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SinkStatus {
    /// The sink's name.
    pub sink: String,
    /// An agent's name or a member's ID.
    pub node: String,
    /// Why it is failing, if it is.
    pub error: Option<String>,
    /// The bytes that the receiver has not confirmed yet.
    pub pending_bytes: u64,
    /// The records that it has confirmed.
    pub sent_records: u64,
    /// The records that it will never get. A gap of unknown length counts as one.
    pub dropped_records: u64,
    /// Their size, as far as it is known.
    pub dropped_bytes: u64,
    /// The cause of the latest drop.
    pub drop_reason: Option<String>,
}
