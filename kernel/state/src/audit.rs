//! Derives audit records: who changed what, from which address, and with what result.
//!
//! A record is derived from its entry during apply, so nothing extra is replicated. Requests from
//! users and git are audited, as are node joins. Actions of the kernel, agents and schedulers, and
//! the reconciler's progress reports, are not. Values are omitted, because a manual edit may
//! contain a secret.

use kelson_model::declared::source_key;
use kelson_model::feature::Feature;
use kelson_model::object::Namespace;
use kelson_model::text;

use crate::access_scope::AccessScope;
use crate::command::{Command, Proposer};
use crate::state::State;

impl Command {
    /// The top-level namespace that it acts in; empty if it is cluster-wide. A tenant can create
    /// tokens, commit authors and child namespaces at will, so none of those identifies it.
    pub(crate) fn tenant(&self, state: &State) -> String {
        if !state.has(Feature::AuditTenants) {
            return String::new();
        }
        let top = |namespace: Option<&Namespace>| {
            let top = namespace.and_then(|it| it.as_str().split('/').next());
            top.unwrap_or_default().to_owned()
        };
        if let Self::Accept(accept) = self {
            // Pushing needs no role, so commits have shares of their own.
            let source = source_key(&accept.source);
            return format!("git:{}", top(source.as_ref().map(|it| &it.namespace)));
        }
        if let Self::UseToken(joining) = self {
            let token = state.tokens.get(&joining.token);
            return format!("join:{}", top(token.and_then(|it| it.namespace.as_ref())));
        }
        let tenant = match self.required_role(state) {
            Some((_, AccessScope::In(namespace))) => top(Some(&namespace)),
            Some((_, AccessScope::Unscoped | AccessScope::ClusterWide)) | None => String::new(),
        };
        // Otherwise a reader could evict the changes of their own tenant.
        if matches!(self, Self::RecordAudit(action) if action.is_read()) {
            return format!("read:{tenant}");
        }
        tenant
    }

    /// The action's name in the audit log.
    pub(crate) fn audit_action(&self) -> &'static str {
        if let Self::RecordAudit(action) = self {
            return action.name();
        }
        if let Self::RecordTaskAccess(access) = self {
            return access.tool.name();
        }
        self.name()
    }

    /// The target shown in the audit log; `None` if the command is not audited.
    pub(crate) fn audit_subject(&self) -> Option<String> {
        let target = match self.proposer() {
            Proposer::Leader | Proposer::Member => return None,
            Proposer::JoiningNode(joining) => joining.token.to_string(),
            Proposer::Client(command) => command.audit_target()?,
        };
        Some(text::message(&target))
    }
}
