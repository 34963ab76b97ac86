//! Serves the cluster's CA bundle and the steps of a CA rotation.
//!
//! *Flow:* a node fetches the bundle, renews its certificate if the issuer changed, and
//! acknowledges. The log records the acknowledgements, and the next step waits for them.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Query, State as Shared};
use axum::http::StatusCode;
use kelson_model::access::{Role, Subject};
use kelson_model::ca::{CaChange, CaReport, CaRequest, CaView};
use kelson_model::code::Code;
use kelson_model::enrol::{AuthoritiesAnswer, FollowRequest};
use kelson_model::id::Index;
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::{AcknowledgeCaRotation, Command, RotateCa};
use kelson_trust::{CertificateAuthority, Secret, TrustError};

use super::enrollment::{addresses, require_trust};
use super::tokens::{TrustExtension, parse, require_success};
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;
use crate::replication::ca_rotation::bundle_of;
use crate::security::trust_store::{MemberTrust, TrustedCas};

fn refused(message: impl Into<String>, hint: &str) -> HttpError {
    HttpError::new(StatusCode::CONFLICT, Code::CaRotationRefused, message, hint)
}

fn failed(error: &TrustError) -> HttpError {
    HttpError::unavailable(error.to_string())
}

/// Returns the CA bundle. It is public, and the client verifies it against a fingerprint.
pub(crate) async fn get_bundle(
    Shared(kernel): Shared<Kernel>,
    Extension(TrustExtension(trust)): Extension<TrustExtension>,
) -> HttpResult {
    let trust = require_trust(trust)?;
    let TrustedCas {
        bundle,
        issuer: certifies,
        since,
    } = trust.trusted_cas();
    reply(AuthoritiesAnswer {
        authorities: bundle.to_pem(),
        addresses: addresses(&kernel, &trust),
        certifies,
        since,
    })
}

/// Records that a node trusts the current bundle and has a certificate from the current issuer.
pub(crate) async fn acknowledge(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let FollowRequest { since } = parse(&body)?;
    let machine = match &who {
        Requester::Known(known) if known.node_role().is_some() => &known.name,
        Requester::Known(_) | Requester::Local | Requester::Anonymous(_) => {
            return Err(HttpError::bad_request(
                "only nodes can acknowledge a CA change",
            ));
        }
    };
    let machine: Subject = machine
        .parse()
        .map_err(|_| HttpError::bad_request("this node has no name"))?;
    // Nodes repeat the acknowledgement on startup, which needs no entry.
    let state = kernel.state();
    let known = state.authorities.as_ref().map(|known| known.since);
    if known != Some(since) || !state.has_acknowledged_ca(machine.as_str()) {
        let follow = Command::AcknowledgeCaRotation(AcknowledgeCaRotation {
            node: machine,
            since,
        });
        require_success(kernel.propose(follow).await)?;
    }
    reply(FollowRequest { since })
}

/// The index of the entry that announces the key's CA.
#[derive(Debug, serde::Deserialize)]
pub(crate) struct KeyQuery {
    since: Index,
}

/// Receives the newest CA's key from another member.
pub(crate) async fn receive_key(
    Shared(kernel): Shared<Kernel>,
    Extension(TrustExtension(trust)): Extension<TrustExtension>,
    Query(KeyQuery { since }): Query<KeyQuery>,
    body: Bytes,
) -> HttpResult {
    let trust = require_trust(trust)?;
    let key = Secret::new(parse::<String>(&body)?);
    let key = CertificateAuthority::from_pem(&key)
        .map_err(|error| HttpError::bad_request(error.to_string()))?;
    let _rotation = trust.lock_rotation().await;
    let state = read_consistency::state(&kernel, ReadConsistency::Stale(since)).await?;
    let recorded = state.authorities.as_deref().map(bundle_of).transpose();
    let recorded = recorded.map_err(|error| failed(&error))?;
    let newest = recorded.and_then(|bundle| bundle.fingerprints().pop());
    let fingerprint = key.fingerprint();
    if newest.as_ref() != Some(&fingerprint) {
        return Err(refused(
            "this is not the key of the newest CA",
            "see `kelson access ca`",
        ));
    }
    if trust.ca_with_key(&fingerprint).is_none() {
        trust.store_next_ca(key).map_err(|error| failed(&error))?;
    }
    reply(fingerprint)
}

/// Lists the trusted CAs and the nodes that have not acknowledged them.
pub(crate) async fn report(
    Shared(kernel): Shared<Kernel>,
    Extension(TrustExtension(trust)): Extension<TrustExtension>,
) -> HttpResult {
    let trust = require_trust(trust)?;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let (bundle, newest_certifies) = match state.authorities.as_deref() {
        Some(recorded) => {
            let bundle = bundle_of(recorded).map_err(|error| failed(&error))?;
            (bundle, recorded.newest_issues)
        }
        None => (trust.trusted_cas().bundle, true),
    };
    let fingerprints = bundle.fingerprints();
    let certifies = if newest_certifies {
        fingerprints.last()
    } else {
        fingerprints.first()
    };
    let items = fingerprints.iter().map(|fingerprint| CaView {
        fingerprint: fingerprint.clone(),
        certifies: Some(fingerprint) == certifies,
    });
    let members = state
        .members_pending_ca()
        .map(|member| member.id.to_string());
    let awaited = members.chain(state.agents_pending_ca());
    reply(CaReport::new(items.collect(), awaited.collect()))
}

/// Performs the next rotation step and reports the progress.
pub(crate) async fn rotate(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(TrustExtension(trust)): Extension<TrustExtension>,
    body: Bytes,
) -> HttpResult {
    let trust = require_trust(trust)?;
    let CaRequest { principal, change } = parse(&body)?;
    // Authorize first, so that a denied request stores no key.
    if let Err(refusal) = kernel.allow(&who, &[Role::Admin], &AccessScope::ClusterWide) {
        kernel.record_denial(&who, "/v1/ca", &refusal);
        return Err(HttpError::from_refusal(StatusCode::FORBIDDEN, refusal));
    }
    let rotation = trust.lock_rotation().await;
    let step = match change {
        CaChange::Begin => begin(&kernel, &trust)?,
        CaChange::Certify { anyway } => RotateCa::Switch {
            skip_agents: anyway,
        },
        CaChange::Drop { anyway } => RotateCa::Drop {
            skip_agents: anyway,
        },
    };
    let step = Command::RotateCa(Box::new(step));
    require_success(kernel.propose_for(&who, principal, step).await)?;
    drop(rotation);
    report(Shared(kernel), Extension(TrustExtension(Some(trust)))).await
}

/// Creates a CA and stores its key before announcing it; see [`MemberTrust::lock_rotation`].
fn begin(kernel: &Kernel, trust: &MemberTrust) -> Result<RotateCa, HttpError> {
    let state = kernel.state();
    let begun = state.authorities.as_deref();
    let begun = begun.filter(|recorded| recorded.trusted.len() > 1);
    let newest = begun.and_then(|recorded| bundle_of(recorded).ok()?.fingerprints().pop());
    if newest.is_some_and(|newest| trust.ca_with_key(&newest).is_some()) {
        return Err(refused(
            "a CA rotation is already in progress",
            "check its progress with `kelson access ca`",
        ));
    }
    let pem = |authority: &CertificateAuthority| authority.bundle().map(|bundle| bundle.to_pem());
    let make = || -> Result<RotateCa, TrustError> {
        let present = trust.issuing_ca();
        let next = CertificateAuthority::generate(present.cluster(), kernel.wall())?;
        let step = RotateCa::Begin {
            current: pem(&present)?,
            next: pem(&next)?,
        };
        trust.store_next_ca(next)?;
        Ok(step)
    };
    make().map_err(|error| failed(&error))
}
