//! RecordAcme: stores or deletes an ACME account or certificate.

use std::sync::Arc;

use kelson_model::object::ObjectKey;

use crate::compat;
use crate::context::Context;
use crate::record::AcmeRecord;
use crate::reply::Reply;
use crate::state::State;

/// Replaces the ACME record of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordAcme {
    /// The AgentPool of an account, the Route of a certificate, or a host. The further
    /// certificates of a Route have a dot and a number after its name.
    pub owner: ObjectKey,
    /// Absent: the record is deleted.
    pub record: Option<Arc<AcmeRecord>>,
}

form!(RecordAcme { owner, record });

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordAcme) -> Reply {
    let RecordAcme { owner, record } = command;
    let before = state.acme.get(owner).and_then(|it| it.certificate.as_ref());
    let after = record.as_ref().and_then(|it| it.certificate.as_ref());
    if let Some(issued) = after.filter(|_| after != before) {
        let route = owner.name.split_once('.').map_or(&*owner.name, |it| it.0);
        let name =
            compat::certificate_event_name(state.cluster_version, &owner.name).unwrap_or(route);
        let owner = &ObjectKey::new(&owner.kind, owner.namespace.clone(), name);
        let message = format!(
            "{owner} has a new certificate, valid until {}",
            issued.not_after
        );
        state.push_event(context.event("CertificateIssued", Some(owner), message));
    }
    state.put_acme(owner, record.clone());
    context.done(None)
}
