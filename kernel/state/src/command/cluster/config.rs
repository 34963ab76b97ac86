//! SetConfig, an administrator's change, and RecordShipping, a member's report on a log sink.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::config::ConfigKind;
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::ownership::SELF_FIELD;
use kelson_model::request::Refusal;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{ConfigContent, ConfigRecord};
use crate::reply::{Reply, refusal};
use crate::state::State;

const MAX_ENTRY_BYTES: usize = 64 << 10;

/// Replaces or deletes an entry of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetConfig {
    /// `KIND/NAME`.
    pub key: String,
    /// The version that the change is based on; `None` for a new entry.
    pub replaces: Option<Index>,
    /// `None` deletes the entry.
    pub content: Option<Arc<ConfigContent>>,
}

/// Advances the position from which a new leader ships, or reports a change of a sink's health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordShipping {
    /// The sink's name.
    pub sink: String,
    /// See [`ConfigRecord::shipped`]. An earlier position is ignored.
    pub shipped: Index,
    /// Whether the sink is failing, and the message of the event.
    pub health: Option<(bool, String)>,
}

form!(SetConfig {
    key,
    replaces,
    content
});
form!(RecordShipping {
    sink,
    shipped,
    health
});

impl ClientCommand for SetConfig {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(match self.content {
            Some(_) => self.key.clone(),
            None => format!("{} deleted", self.key),
        })
    }
}

/// Every node holds all registries and log sinks, and a queue for each sink.
fn max_entries(kind: ConfigKind) -> usize {
    match kind {
        ConfigKind::LogSink => 16,
        ConfigKind::Registry | ConfigKind::Prometheus | ConfigKind::Cluster => 32,
        ConfigKind::Receiver | ConfigKind::Git | ConfigKind::Webhook => 256,
    }
}

fn size(content: &ConfigContent) -> usize {
    let fields = content
        .fields
        .iter()
        .flat_map(|(name, value)| [name, value]);
    let all = fields
        .chain(&content.secret_fields)
        .chain([&content.encrypted, &content.key_id]);
    all.map(String::len).sum()
}

pub(crate) fn set(
    state: &mut State,
    context: &Context,
    command: &SetConfig,
) -> Result<Reply, Refusal> {
    let SetConfig {
        key,
        replaces,
        content,
    } = command;
    let refuse = |message: String, hint: &str| Err(refusal(Code::ConfigRefused, message, hint));
    let entry = ConfigKind::split_key(key);
    let entry = entry.filter(|it| it.0 != ConfigKind::Cluster || state.has(Feature::Clusters));
    let Some((kind, name)) = entry else {
        return refuse(
            "invalid name".to_owned(),
            "use lowercase letters, digits and `-_.`",
        );
    };
    let before = state.config.get(key);
    if before.map(|it| it.version) != *replaces {
        return refuse(
            format!("{key} was changed concurrently"),
            "run the command again",
        );
    }
    if content
        .as_deref()
        .is_some_and(|it| size(it) > MAX_ENTRY_BYTES)
    {
        let message = format!("{key} exceeds {MAX_ENTRY_BYTES} bytes");
        return refuse(
            message,
            "include only the certificates and hosts that it needs",
        );
    }
    let is_self = content
        .as_ref()
        .is_some_and(|it| it.fields.contains_key(SELF_FIELD));
    let own = state
        .own_cluster()
        .filter(|_| kind == ConfigKind::Cluster && is_self);
    if let Some(own) = own.filter(|it| *it != name) {
        let message = format!("this cluster is already named \"{own}\"");
        return refuse(message, "to rename it, delete that entry first");
    }
    let limit = max_entries(kind);
    if before.is_none() && state.config_of(kind).count() >= limit {
        let message = format!(
            "a cluster is limited to {limit} entries of kind {}",
            kind.name()
        );
        return refuse(message, "remove one with `kelson config delete`");
    }
    // A new sink starts with the record of its own creation.
    let shipped = before.map_or(Index(context.index.0.saturating_sub(1)), |it| it.shipped);
    let record = content.clone().map(|content| ConfigRecord {
        content,
        version: context.index,
        shipped,
    });
    let change = if record.is_some() { "set" } else { "deleted" };
    state.push_event(context.event("ConfigChanged", None, format!("{key} was {change}")));
    state.put_config(key, record);
    Ok(context.done(None))
}

pub(crate) fn record_shipping(
    state: &mut State,
    context: &Context,
    command: &RecordShipping,
) -> Reply {
    let key = ConfigKind::LogSink.key(&command.sink);
    if let Some(mut record) = state.config.get(&key).cloned() {
        record.shipped = record.shipped.max(command.shipped.min(context.index));
        state.put_config(&key, Some(record));
        if let Some((is_failing, message)) = &command.health {
            let reason = if *is_failing {
                "LogSinkFailing"
            } else {
                "LogSinkRecovered"
            };
            state.push_event(context.event(reason, None, message.clone()));
        }
    }
    context.done(None)
}
