//! Identifies API callers by client certificate, cluster token or OIDC token.

use std::net::IpAddr;

use axum::http::HeaderValue;
use kelson_model::access::Subject;
use kelson_model::code::Code;
use kelson_model::request::Refusal;
use kelson_state::State;
use kelson_state::authz::{CallerCredential, Known, Requester};
use kelson_trust::Token;

use crate::api::connections::ConnectionPeer;
use crate::api::handlers::tokens::find_token;
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

/// Identifies the caller.
///
/// # Errors
/// The credential is invalid. This is reported only on routes that require authentication.
pub(crate) async fn authenticate(
    kernel: &Kernel,
    caller: Option<ConnectionPeer>,
    authorization: Option<HeaderValue>,
) -> Result<Requester, Refusal> {
    let Some(ConnectionPeer(peer)) = caller else {
        return Ok(Requester::Anonymous(None));
    };
    if !peer.is_secure {
        return Ok(Requester::Local);
    }
    let from = peer.address.ip();
    match (&peer.certified, authorization) {
        (Some(certified), _) => Ok(Requester::Known(Known {
            name: certified.identity.name.clone(),
            proof: CallerCredential::Certificate {
                role: certified.identity.role,
                from: certified.from,
                until: certified.until,
            },
            from,
        })),
        (None, Some(header)) => authenticate_token(kernel, from, &header).await,
        (None, None) => Ok(Requester::Anonymous(Some(from))),
    }
}

/// The token in an `Authorization` header. The scheme is case-insensitive, and one or more spaces
/// follow it.
pub(crate) fn bearer_token(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Authenticates a cluster token or an OIDC token.
async fn authenticate_token(
    kernel: &Kernel,
    from: IpAddr,
    header: &HeaderValue,
) -> Result<Requester, Refusal> {
    let header = header.to_str().ok();
    let Some(line) = header.and_then(bearer_token) else {
        return Ok(Requester::Anonymous(Some(from)));
    };
    let known = |state: &State| {
        let token = find_token(state, line)?;
        Some(Requester::Known(Known {
            name: token.name.clone(),
            proof: CallerCredential::Token(token.id),
            from,
        }))
    };
    let state = kernel.state();
    if let Some(who) = known(&state) {
        return Ok(who);
    }
    // A token in the cluster's format is never an OIDC token.
    if line.parse::<Token>().is_ok() {
        // This member may be behind.
        let state = read_consistency::state(kernel, ReadConsistency::Linearizable)
            .await
            .ok();
        let who = state.and_then(|state| known(&state));
        return Ok(who.unwrap_or(Requester::Anonymous(Some(from))));
    }
    let Some(provider) = state.provider.clone() else {
        return Ok(Requester::Anonymous(Some(from)));
    };
    let refuse = |message: String| Refusal {
        code: Code::Unauthenticated.into(),
        message,
        hint: "log in to the identity provider again; see `kelson access provider`".to_owned(),
    };
    let provided = kernel.provider().check(&provider, line).await;
    let provided = provided.map_err(|error| refuse(error.to_string()))?;
    let named = |prefix: &str, name: &str| format!("{prefix}{name}").parse::<Subject>();
    let name = named(Subject::OIDC_PREFIX, &provided.name);
    // Skip groups whose names no rule could match.
    let groups = provided.groups.iter();
    let groups = groups.filter_map(|group| named(Subject::GROUP_PREFIX, group).ok());
    Ok(Requester::Known(Known {
        name: name.map_err(|error| refuse(error.to_string()))?.into(),
        proof: CallerCredential::Provided {
            groups: groups.collect(),
            has_unlisted_groups: provided.has_unlisted_groups,
            until: provided.until,
        },
        from,
    }))
}
