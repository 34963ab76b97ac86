//! Serves self-upgrades: users upload Kelson binaries, and nodes download them and report progress.

use std::io;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State as Shared;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use bytes::BytesMut;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kelson_model::cluster::{ClusterChange, ClusterRequest, ProgramNews, UpgradeNode};
use kelson_model::code::Code;
use kelson_model::quantity::Millis;
use kelson_model::text;
use kelson_proto::BLOB_CHUNK;
use kelson_state::authz::Requester;
use kelson_state::command::{ChangeUpgrade, Command};
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;

use super::tokens::{TrustExtension, parse, require_success};
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

/// How far a signer's clock may be ahead.
const MAX_CLOCK_SKEW: Millis = Millis(600_000);

fn refused(message: impl Into<String>) -> HttpError {
    let hint = "see docs/gitops/upgrades.md";
    HttpError::new(StatusCode::CONFLICT, Code::UpgradeRefused, message, hint)
}

/// The calling node. A node can act only for itself.
fn calling_node(who: &Requester) -> Result<UpgradeNode, HttpError> {
    let node = match who {
        Requester::Known(known) if known.node_role().is_some() => match known.agent() {
            Some(agent) => Some(UpgradeNode::Agent(agent)),
            None => known.name.parse().ok().map(UpgradeNode::Member),
        },
        Requester::Known(_) | Requester::Local | Requester::Anonymous(_) => None,
    };
    node.ok_or_else(|| HttpError::bad_request("only nodes can download binaries"))
}

/// Registers an uploaded binary or resumes an upgrade.
pub(crate) async fn change(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(TrustExtension(trust)): Extension<TrustExtension>,
    body: Bytes,
) -> HttpResult {
    let ClusterRequest { principal, change } = parse(&body)?;
    // Each node verifies the signature again. It is checked here because the log relies on the
    // signed version and time.
    if let ClusterChange::Upload(binary) = &change {
        let signer = trust.map(|trust| trust.signer()).transpose();
        let signer = signer.map_err(|error| HttpError::unavailable(error.to_string()))?;
        let signer = signer.flatten();
        let signer =
            signer.ok_or_else(|| refused("this member has no pinned signer for binaries"))?;
        let name = &binary.signed.name;
        let checked = signer.check(&binary.signed);
        checked.map_err(|why| refused(text::message(&format!("{name} was rejected: {why}"))))?;
        // Until that date, it would count as newer than every binary that is soaking.
        let at = binary.signed.signed_at;
        if at.0 > kernel.wall().0.saturating_add(MAX_CLOCK_SKEW.0) {
            return Err(refused(format!(
                "its signature is dated {at}, which is in the future"
            )));
        }
    }
    let command = Command::ChangeUpgrade(Box::new(ChangeUpgrade::Requested(change.clone())));
    require_success(kernel.propose_for(&who, principal, command).await)?;
    reply(change)
}

/// Returns a node's upgrade instruction. The read is linearizable, because a stale instruction
/// could take a second member down.
pub(crate) async fn get_instruction(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
) -> HttpResult {
    let node = calling_node(&who)?;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    reply(state.upgrade_order_for(node))
}

/// Records a node's report about its binary.
pub(crate) async fn report_progress(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let node = calling_node(&who)?;
    let mut progress: ProgramNews = parse(&body)?;
    if let ProgramNews::Failed(_, why) = &mut progress {
        *why = text::message(why);
    }
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    // An agent that is not being upgraded cannot write entries.
    if matches!(node, UpgradeNode::Member(_)) || state.replacement_of(node).is_some() {
        let command = Command::ChangeUpgrade(Box::new(ChangeUpgrade::Reported(node, progress)));
        require_success(kernel.propose(command).await)?;
    }
    reply(kernel.state().upgrade_order_for(node))
}

/// Streams a node's new binary without buffering a whole part.
pub(crate) async fn download_binary(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
) -> HttpResult {
    let node = calling_node(&who)?;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let both = state.replacement_of(node).zip(state.upgrade.as_ref());
    let binary = both.and_then(|(turn, upgrade)| upgrade.binary(&turn.binary.digest));
    let binary = binary.ok_or_else(|| refused(format!("{node} is not due for its upgrade yet")))?;
    let parts = stream::iter(binary.parts.clone()).then(move |part| {
        let kernel = kernel.clone();
        async move { kernel.open_blob(&part).await.map_err(io::Error::other) }
    });
    let chunks = parts.map_ok(|part| {
        stream::try_unfold(File::from_std(part), async |mut file| {
            let mut chunk = BytesMut::with_capacity(BLOB_CHUNK);
            let count = file.read_buf(&mut chunk).await?;
            io::Result::Ok((count > 0).then_some((chunk.freeze(), file)))
        })
    });
    let content = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((content, Body::from_stream(chunks.try_flatten())).into_response())
}
