//! HTTP handlers that create, list and revoke tokens.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, MemberId};
use kelson_model::principal::Principal;
use kelson_model::request::Refusal;
use kelson_model::time::WallTime;
use kelson_model::token::{RevokeAnswer, RevokeRequest, TokenAnswer, TokenRequest, TokenView};
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::{Command, CreateToken, RevokeToken};
use kelson_state::record::TokenRecord;
use kelson_state::{Reply, State};
use kelson_trust::{Token, hash_of, is_same_hash};
use serde::de::DeserializeOwned;

use crate::api::http::{HttpError, HttpResult, list, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;
use crate::handle::proposals::SubmitError;
use crate::security::trust_store::MemberTrust;

/// The trust store of a TLS listener. A plaintext listener has none.
#[derive(Debug, Clone)]
pub(crate) struct TrustExtension(pub(crate) Option<MemberTrust>);

/// Finds the record that matches a token string, without checking its expiry.
pub(crate) fn find_token<'a>(state: &'a State, line: &str) -> Option<&'a TokenRecord> {
    let token: Token = line.parse().ok()?;
    let known = state.tokens.get(&token.id)?;
    is_same_hash(&known.hash, &token.hash()).then_some(known)
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, HttpError> {
    serde_json::from_slice(body).map_err(|error| HttpError::bad_request(error.to_string()))
}

fn refuse(message: &str, hint: &str) -> HttpError {
    let refusal = Refusal {
        code: Code::TokenRefused.into(),
        message: message.to_owned(),
        hint: hint.to_owned(),
    };
    HttpError::from_refusal(StatusCode::CONFLICT, refusal)
}

/// Converts a failed or refused proposal to an HTTP error.
pub(crate) fn require_success(proposed: Result<Reply, SubmitError>) -> Result<Reply, HttpError> {
    match proposed.map_err(|error| HttpError::unavailable(error.to_string()))? {
        Reply::Refused(refusal) => {
            let is_denied = refusal.code == Code::Denied;
            let status = if is_denied {
                StatusCode::FORBIDDEN
            } else {
                StatusCode::CONFLICT
            };
            Err(HttpError::from_refusal(status, refusal))
        }
        reply => Ok(reply),
    }
}

/// Proposes a command on behalf of the caller.
async fn propose(kernel: &Kernel, who: &Requester, command: Command) -> Result<Reply, HttpError> {
    let principal = Principal::new("somebody", "api");
    require_success(kernel.propose_for(who, principal, command).await)
}

/// Creates a token. The log stores only its hash, and the response carries the secret.
pub(crate) async fn create(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(TrustExtension(trust)): Extension<TrustExtension>,
    body: Bytes,
) -> HttpResult {
    let request: TokenRequest = parse(&body)?;
    let authority = trust.map(|trust| trust.trusted_cas().issuer);
    let Some(authority) = authority else {
        return Err(refuse(
            "this kernel serves only loopback, and has no authentication",
            "create a multi-node cluster with `kelson kernel init`",
        ));
    };
    let secret = Token::new_secret().map_err(|error| HttpError::unavailable(error.to_string()))?;
    let command = CreateToken {
        role: request.role,
        namespace: request.namespace,
        name: request.name,
        hash: hash_of(&secret),
        ttl: request.ttl,
        uses: request.uses,
    };
    match propose(&kernel, &who, Command::CreateToken(command)).await? {
        Reply::TokenCreated { token: id } => {
            let line = Token::new(id, request.role, secret, authority).to_line();
            reply(TokenAnswer::new(id, line.expose()))
        }
        other => Err(HttpError::unavailable(format!(
            "unexpected reply {other:?}"
        ))),
    }
}

/// Lists the unexpired tokens that the caller could revoke.
pub(crate) async fn list_tokens(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
) -> HttpResult {
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let rules = kernel.rules(&state);
    let is_manageable = |token: &TokenRecord| {
        let place = AccessScope::for_namespace(token.namespace.as_ref());
        rules.authorize(&who, &[Role::Admin], &place).is_ok()
    };
    let valid = state.tokens.values();
    let valid = valid.filter(|token| !token.has_expired(rules.now, rules.wall));
    let valid = valid.filter(|token| is_manageable(token));
    list("TokenList", valid.map(|token| view(token)).collect())
}

/// The ID of a node that joined with a token of this role, such as `agt_7` or `mbr_2`.
pub(crate) fn node_id(role: Role, number: u64) -> String {
    if role == Role::Member {
        MemberId(number).to_string()
    } else {
        AgentId(number).to_string()
    }
}

fn view(token: &TokenRecord) -> TokenView {
    let joined = token.joined.iter();
    let joined = joined.map(|joined| node_id(token.role, joined.id));
    TokenView {
        id: token.id.to_string(),
        role: token.role,
        namespace: token.namespace.clone(),
        name: token.name.clone(),
        by: token.by.to_string(),
        created_at: token.created_wall.to_string(),
        expires_at: WallTime(token.created_wall.0.saturating_add(token.ttl.0)).to_string(),
        uses: token.uses,
        joined: joined.collect(),
    }
}

/// Revokes a token.
pub(crate) async fn revoke(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let RevokeRequest { token } = parse(&body)?;
    let command = Command::RevokeToken(RevokeToken { token });
    propose(&kernel, &who, command).await?;
    reply(RevokeAnswer {
        token: token.to_string(),
    })
}
