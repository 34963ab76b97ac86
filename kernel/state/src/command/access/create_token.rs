//! Issues a join token for nodes or an access token for a user.

use kelson_model::access::{FIRST_ADMIN, Role};
use kelson_model::code::Code;
use kelson_model::id::{Digest, TokenId};
use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::request::Refusal;

use super::audit_target::in_namespace;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{MAX_TOKENS, TokenRecord};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Maximum lifetime of a token.
const MAX_TTL: Millis = Millis(366 * 24 * 60 * 60 * 1000);
/// Maximum number of nodes that can join with one token.
const MAX_USES: u32 = 1000;
/// Maximum number of valid tokens in a top-level namespace and its descendants.
const MAX_PER_TENANT: usize = 200;
/// Maximum number of valid tokens across all namespaces.
const MAX_NAMESPACED: usize = 800;
/// Maximum length of a user name.
const MAX_NAME_BYTES: usize = 64;

/// Issues a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateToken {
    /// The bearer's role.
    pub role: Role,
    /// Limits a user's role to this namespace and its descendants; `None` means cluster-wide.
    pub namespace: Option<Namespace>,
    /// The user's name; the token ID if empty. For a join token it is only a label.
    pub name: String,
    /// The hash of its secret.
    pub hash: Digest,
    /// Its lifetime.
    pub ttl: Millis,
    /// How many nodes may join with it. It is 0 for a user token, whose uses are unlimited.
    pub uses: u32,
}

form!(CreateToken {
    role,
    namespace,
    name,
    hash,
    ttl,
    uses
});

impl ClientCommand for CreateToken {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        // A namespace's administrator manages access to it.
        let scope = AccessScope::for_namespace(self.namespace.as_ref());
        (Role::Admin, scope)
    }

    fn audit_target(&self) -> Option<String> {
        let place = in_namespace(self.namespace.as_ref());
        Some(format!("{} {}{place}", self.role, self.name))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &CreateToken,
) -> Result<Reply, Refusal> {
    if let Some(error) = validation_error(command) {
        let hint = "see `kelson token create --help`";
        return Err(refusal(Code::TokenRefused, error, hint));
    }
    // A known hash is a retry after a lost reply: each secret has one token.
    let mut known = state.tokens.values();
    if let Some(known) = known.find(|token| token.hash == command.hash) {
        return Ok(Reply::TokenCreated { token: known.id });
    }
    state.drop_expired_tokens(context.now, context.wall);
    if state.tokens.len() >= MAX_TOKENS {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!("the limit of {MAX_TOKENS} valid tokens is reached"),
            "revoke some: kelson token revoke",
        ));
    }
    if let Some(namespace) = &command.namespace {
        check_tenant_limit(state, namespace)?;
    }
    // Entry indexes are unique.
    let id = TokenId(context.index.0);
    let name = if command.name.is_empty() {
        id.to_string()
    } else {
        command.name.clone()
    };
    state.push_event(context.event(
        "TokenCreated",
        None,
        format!("{id} was created with the role {}", command.role),
    ));
    state.put_token(TokenRecord {
        id,
        role: command.role,
        namespace: command.namespace.clone(),
        name,
        hash: command.hash.clone(),
        by: context.principal.clone(),
        created: context.now,
        created_wall: context.wall,
        ttl: command.ttl,
        uses: command.uses,
        joined: Vec::new(),
    });
    Ok(Reply::TokenCreated { token: id })
}

/// Prevents one tenant from exhausting the tokens of others, and all tenants from exhausting those
/// that nodes need to join.
fn check_tenant_limit(state: &State, namespace: &Namespace) -> Result<(), Refusal> {
    let root = std::iter::successors(Some(namespace.clone()), Namespace::parent).last();
    let top = root.as_ref().unwrap_or(namespace);
    let bound = state.tokens.values();
    let bound = bound.filter_map(|token| token.namespace.as_ref());
    let (own, others): (Vec<_>, Vec<_>) = bound.partition(|one| one.is_within(top));
    let message = if own.len() >= MAX_PER_TENANT {
        format!(
            "the limit of {MAX_PER_TENANT} valid tokens in {top} and its child namespaces is reached"
        )
    } else if own.len() + others.len() >= MAX_NAMESPACED {
        format!("the limit of {MAX_NAMESPACED} valid namespace tokens is reached")
    } else {
        return Ok(());
    };
    let hint = "revoke some: kelson token revoke";
    Err(refusal(Code::RequestLimitExceeded, message, hint))
}

/// Why the command is invalid, if it is.
fn validation_error(command: &CreateToken) -> Option<String> {
    // Colons are reserved for groups and for users of an identity provider.
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b':';
    if command.name.len() > MAX_NAME_BYTES || !command.name.bytes().all(is_plain) {
        return Some(format!(
            "a name must be at most {MAX_NAME_BYTES} printable ASCII characters, without spaces or colons"
        ));
    }
    if command.name == FIRST_ADMIN && command.namespace.is_some() {
        return Some(format!(
            "the name {FIRST_ADMIN} is reserved for the cluster administrator"
        ));
    }
    if command.ttl.0 == 0 || command.ttl > MAX_TTL {
        return Some("a token's lifetime must be from 1 second to 366 days".to_owned());
    }
    if command.role.is_user_role() {
        return (command.uses != 0)
            .then(|| "a user token cannot be limited to a number of uses".to_owned());
    }
    if command.namespace.is_some() {
        return Some(format!(
            "an {} token cannot be limited to a namespace",
            command.role
        ));
    }
    if !(1..=MAX_USES).contains(&command.uses) {
        return Some(format!("a join token must allow 1 to {MAX_USES} uses"));
    }
    None
}
