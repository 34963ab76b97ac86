//! RecordAcme: stores or deletes an ACME account or certificate.

use std::sync::Arc;

use kelson_model::object::ObjectKey;

use crate::context::Context;
use crate::record::AcmeRecord;
use crate::reply::Reply;
use crate::state::State;

/// Replaces the ACME record of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordAcme {
    /// The AgentPool of an account, or the Route of a certificate.
    pub owner: ObjectKey,
    /// Absent: the record is deleted.
    pub record: Option<Arc<AcmeRecord>>,
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordAcme) -> Reply {
    let RecordAcme { owner, record } = command;
    let before = state.acme.get(owner).and_then(|it| it.certificate.as_ref());
    let after = record.as_ref().and_then(|it| it.certificate.as_ref());
    if let Some(issued) = after.filter(|_| after != before) {
        let message = format!(
            "{owner} has a new certificate, valid until {}",
            issued.not_after
        );
        state.push_event(context.event("CertificateIssued", Some(owner), message));
    }
    state.put_acme(owner, record.clone());
    context.done(None)
}
