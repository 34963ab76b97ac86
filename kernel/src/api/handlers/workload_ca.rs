//! Shows the workload CA, and starts its rotation.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::quantity::Millis;
use kelson_model::report::API_VERSION;
use kelson_model::workload_ca::{WorkloadCaReport, WorkloadCaRotation, WorkloadCaView};
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::{ChangeWorkloadCa, Command};
use kelson_trust::WorkloadIssuer;

use super::tokens::{parse, require_success};
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency::{self, ReadConsistency};
use crate::handle::kernel::Kernel;
use crate::replication::workload_ca::generate;

const MAX_LISTED_AGENTS: usize = 100;

/// Lists the trusted CAs, and the agents that have yet to give them to their tasks.
pub(crate) async fn show(Shared(kernel): Shared<Kernel>) -> HttpResult {
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let trusted = state.workload_ca.iter().flat_map(|it| it.trusted());
    let items = trusted.filter_map(|(role, certificate)| {
        let (fingerprint, expires_at) = WorkloadIssuer::describe(certificate)?;
        Some(WorkloadCaView {
            role,
            fingerprint,
            expires_at,
            certificate: certificate.to_owned(),
        })
    });
    let awaited = state.awaited_by_ca();
    let listed = awaited.iter().take(MAX_LISTED_AGENTS);
    reply(WorkloadCaReport {
        api_version: API_VERSION.to_owned(),
        kind: "WorkloadCaList".to_owned(),
        items: items.collect(),
        awaited: listed.map(ToString::to_string).collect(),
        awaited_count: u64::try_from(awaited.len()).unwrap_or(u64::MAX),
    })
}

/// Adds a new CA. The leader completes the rotation.
pub(crate) async fn rotate(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let request: WorkloadCaRotation = parse(&body)?;
    // Authorize first, because generating a CA can create the first secret key.
    if let Err(refusal) = kernel.allow(&who, &[Role::Admin], &AccessScope::ClusterWide) {
        kernel.record_denial(&who, "/v1/workload-ca", &refusal);
        return Err(HttpError::from_refusal(StatusCode::FORBIDDEN, refusal));
    }
    let ca = generate(&kernel).await.map_err(HttpError::unavailable)?;
    let change = ChangeWorkloadCa::Rotate(ca, Millis(request.overlap_ms));
    let command = Command::ChangeWorkloadCa(Box::new(change));
    require_success(kernel.propose_for(&who, request.principal, command).await)?;
    show(Shared(kernel)).await
}
