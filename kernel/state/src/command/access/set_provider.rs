//! Configures the identity provider whose tokens authenticate users.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::Refusal;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{KeySource, Provider};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Maximum length of a setting.
const MAX_SETTING_BYTES: usize = 1000;
/// Maximum size of an inline key set.
const MAX_KEYS_BYTES: usize = 64 << 10;

/// Sets, replaces or removes the identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetProvider {
    /// The provider; `None` removes it.
    pub provider: Option<Provider>,
}

form!(SetProvider { provider });

impl ClientCommand for SetProvider {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        let issuer = self.provider.as_ref().map(|it| it.issuer.as_str());
        Some(issuer.unwrap_or("none").to_owned())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SetProvider,
) -> Result<Reply, Refusal> {
    if let Some(error) = command.provider.as_ref().and_then(validation_error) {
        let hint = "see `kelson access provider set --help`";
        return Err(refusal(Code::GrantRefused, error, hint));
    }
    let message = match &command.provider {
        Some(provider) => format!("users of {} can now authenticate", provider.issuer),
        None => "the identity provider was removed".to_owned(),
    };
    state.push_event(context.event("ProviderSet", None, message));
    state.set_provider(command.provider.clone());
    Ok(context.done(None))
}

/// Why the configuration is invalid, if it is.
fn validation_error(provider: &Provider) -> Option<String> {
    let Provider {
        issuer,
        audience,
        name_claim,
        groups_claim,
        keys,
    } = provider;
    let settings = [issuer, audience, name_claim, groups_claim];
    let has_valid_length = |text: &str| !text.is_empty() && text.len() <= MAX_SETTING_BYTES;
    if !settings.iter().all(|text| has_valid_length(text)) {
        return Some(format!(
            "each setting must be 1 to {MAX_SETTING_BYTES} bytes"
        ));
    }
    // Members fetch keys over plain HTTP only from their own host.
    let is_address = |text: &str| {
        has_valid_length(text) && (text.starts_with("https://") || text.starts_with("http://"))
    };
    let is_found = match keys {
        KeySource::Discovered => is_address(issuer),
        KeySource::Url(url) => is_address(url),
        KeySource::Inline(keys) if keys.len() > MAX_KEYS_BYTES => {
            return Some(format!("inline keys are limited to {MAX_KEYS_BYTES} bytes"));
        }
        KeySource::Inline(_) => true,
    };
    (!is_found).then(|| "the key URL must use https".to_owned())
}
