//! HTTP handlers that list, change and check role grants, lockouts and the OIDC provider.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Query, State as Shared};
use axum::http::Uri;
use kelson_model::access::{Role, Subject};
use kelson_model::code::Code;
use kelson_model::grant::{
    AccessAnswer, AccessChange, AccessCheck, AccessList, AccessRequest, GrantView, LockoutView,
    ProviderView, RightView,
};
use kelson_model::object::Namespace;
use kelson_model::report::API_VERSION;
use kelson_model::request::Refusal;
use kelson_state::authz::{AccessScope, BindingOrigin, Requester, RoleBinding, find_binding};
use kelson_state::command::{Command, GrantRole, LockOut, RevokeRole, SetProvider, Unlock};
use kelson_state::record::{KeySource, Provider};
use kelson_trust::ProviderKeys;
use serde::Deserialize;

use super::tokens::{parse, require_success};
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

/// Lists the grants that the caller could revoke.
pub(crate) async fn list(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
) -> HttpResult {
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let rules = kernel.rules(&state);
    let is_manageable = |namespace: &Option<Namespace>| {
        let place = AccessScope::for_namespace(namespace.as_ref());
        rules.authorize(&who, &[Role::Admin], &place).is_ok()
    };
    let own = state
        .grants
        .iter()
        .filter(|(key, _)| is_manageable(&key.namespace));
    let items = own.map(|(key, grant)| GrantView {
        who: key.who.clone(),
        role: grant.role,
        namespace: key.namespace.clone(),
        by: grant.by.to_string(),
        at: grant.created.to_string(),
    });
    let sees_all = rules
        .authorize(&who, &[Role::Admin], &AccessScope::ClusterWide)
        .is_ok();
    let locked_out = state.lockouts.iter().filter(|_| sees_all);
    let locked_out = locked_out.filter(|(_, lockout)| !lockout.has_expired(rules.wall));
    let locked_out = locked_out.map(|(who, lockout)| LockoutView {
        who: who.clone(),
        by: lockout.by.to_string(),
        at: lockout.created.to_string(),
    });
    let list = AccessList::new(state.rules, items.collect(), locked_out.collect());
    let provider = state.provider.as_ref().filter(|_| sees_all);
    reply(AccessList {
        provider: provider.map(|provider| view(provider)),
        ..list
    })
}

fn view(provider: &Provider) -> ProviderView {
    let (keys, key_set) = match &provider.keys {
        KeySource::Discovered => (None, None),
        KeySource::Url(url) => (Some(url.clone()), None),
        KeySource::Inline(keys) => (None, Some(keys.clone())),
    };
    ProviderView {
        issuer: provider.issuer.clone(),
        audience: provider.audience.clone(),
        name_claim: provider.name_claim.clone(),
        groups_claim: provider.groups_claim.clone(),
        keys,
        key_set,
    }
}

fn provider_from_view(view: ProviderView) -> Result<Provider, HttpError> {
    let keys = match (view.keys, view.key_set) {
        (None, None) => KeySource::Discovered,
        (Some(url), None) => KeySource::Url(url),
        (None, Some(keys)) => {
            ProviderKeys::from_json(&keys)
                .map_err(|error| HttpError::bad_request(error.to_string()))?;
            KeySource::Inline(keys)
        }
        (Some(_), Some(_)) => {
            return Err(HttpError::bad_request(
                "set either a key URL or inline keys, not both",
            ));
        }
    };
    let fetched = match &keys {
        KeySource::Discovered => Some(&view.issuer),
        KeySource::Url(url) => Some(url),
        KeySource::Inline(_) => None,
    };
    if let Some(Err(error)) = fetched.map(|it| kelson_trust::Fetcher::check_url(it)) {
        return Err(HttpError::bad_request(format!(
            "members could not fetch the provider's keys: {error}; use an https:// URL, or http:// \
             with a loopback IP address"
        )));
    }
    Ok(Provider {
        issuer: view.issuer,
        audience: view.audience,
        name_claim: view.name_claim,
        groups_claim: view.groups_claim,
        keys,
    })
}

/// Changes the access rules.
pub(crate) async fn change(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let AccessRequest { principal, change } = parse(&body)?;
    let command = match change {
        AccessChange::Grant {
            who,
            role,
            namespace,
        } => Command::GrantRole(GrantRole {
            who,
            role,
            namespace,
        }),
        AccessChange::Revoke { who, namespace } => {
            Command::RevokeRole(RevokeRole { who, namespace })
        }
        AccessChange::Lock { who: other } => {
            refuse_self_lockout(&who, &other)?;
            Command::LockOut(LockOut { who: other })
        }
        AccessChange::Unlock { who } => Command::Unlock(Unlock { who }),
        AccessChange::Provider(view) => {
            let provider = Some(provider_from_view(view)?);
            Command::SetProvider(Box::new(SetProvider { provider }))
        }
        AccessChange::NoProvider => Command::SetProvider(Box::new(SetProvider { provider: None })),
    };
    require_success(kernel.propose_for(&who, principal, command).await)?;
    let revision = kernel.state().rules;
    reply(AccessAnswer { revision })
}

/// Prevents callers from locking themselves out. It is checked here because their groups are known
/// only from their token.
fn refuse_self_lockout(who: &Requester, locked: &Subject) -> Result<(), HttpError> {
    let is_group = locked.as_str().starts_with(Subject::GROUP_PREFIX);
    let (message, hint) = match who {
        Requester::Known(known) if !is_group && known.matches_lock(locked) => (
            format!(
                "cannot lock your own account ({locked}): the cluster could be left without an \
                 administrator"
            ),
            "ask another administrator; `kelson token create --role admin` creates one",
        ),
        Requester::Known(known) if known.matches_lock(locked) => (
            format!(
                "cannot lock {locked}: you belong to it, so the cluster could be left without an \
                 administrator"
            ),
            "ask an administrator outside that group",
        ),
        Requester::Known(_) | Requester::Local | Requester::Anonymous(_) => return Ok(()),
    };
    let refusal = Refusal {
        code: Code::GrantRefused.into(),
        message,
        hint: hint.to_owned(),
    };
    Err(HttpError::from_refusal(
        axum::http::StatusCode::CONFLICT,
        refusal,
    ))
}

/// The parameters of an access check.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckQuery {
    /// The subject; by default the caller.
    who: Option<Subject>,
    role: Role,
    namespace: Option<Namespace>,
}

/// Reports whether a subject has a role in a scope, and why. Checking another subject requires the
/// admin role in that scope.
pub(crate) async fn check(
    Shared(kernel): Shared<Kernel>,
    Extension(caller): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let query = Query::<CheckQuery>::try_from_uri(&uri);
    let Query(CheckQuery {
        who,
        role,
        namespace,
    }) = query.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let place = AccessScope::for_namespace(namespace.as_ref());
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let rules = kernel.rules(&state);
    let denied = |refusal| HttpError::from_refusal(axum::http::StatusCode::FORBIDDEN, refusal);
    let (name, rights) = match (who, &caller) {
        (Some(who), _) => {
            let allowed = rules.authorize(&caller, &[Role::Admin], &place);
            allowed.map_err(denied)?;
            (who.to_string(), rules.rights_of(&who))
        }
        (None, Requester::Known(known)) => {
            (known.name.clone(), rules.rights(known).map_err(denied)?)
        }
        (None, Requester::Local | Requester::Anonymous(_)) => {
            ("any local user".to_owned(), vec![LOCAL])
        }
    };
    // Report a role once even if both a token and a grant give it.
    let mut distinct: Vec<RoleBinding> = Vec::new();
    for right in &rights {
        let is_same =
            |one: &RoleBinding| one.role == right.role && one.namespace == right.namespace;
        if !distinct.iter().any(is_same) {
            distinct.push(right.clone());
        }
    }
    let decision = find_binding(&name, &distinct, &[role], &place);
    let by =
        |right: &RoleBinding| format!("{name} is {right}, by {}", describe_origin(&right.origin));
    let (allowed, reason) = match decision {
        Ok(right) => (true, right.map(by).unwrap_or_default()),
        Err(refusal) => (false, refusal.message),
    };
    let view = |right: &RoleBinding| RightView {
        role: right.role,
        namespace: right.namespace.clone(),
        by: describe_origin(&right.origin),
    };
    reply(AccessCheck {
        api_version: API_VERSION.to_owned(),
        kind: "AccessCheck".to_owned(),
        rights: rights.iter().map(view).collect(),
        who: name,
        role,
        namespace,
        allowed,
        reason,
    })
}

/// The permission of clients on a plaintext listener.
const LOCAL: RoleBinding = RoleBinding {
    role: Role::Admin,
    namespace: None,
    origin: BindingOrigin::LocalAccess,
};

fn describe_origin(by: &BindingOrigin) -> String {
    match by {
        BindingOrigin::LocalAccess => "local access".to_owned(),
        BindingOrigin::Certificate => "a certificate".to_owned(),
        BindingOrigin::Token(token) => token.to_string(),
        BindingOrigin::Grant(who) => format!("a grant to {who}"),
    }
}
